"""The manual's cart of A 60.00 and B 40.00, for worked examples of the card rules. There is no commission."""

from collections import Counter

from msgspec import structs

from accounting.cards.orders import add_lines
from ledger.cards.cases import Case, CaseKind, CaseOutcome, deduct_assignments
from ledger.cards.outlook import Outlook
from ledger.cards.refunds import SellerLoss, divide_refunds
from ledger.cards.totals import Share, Totals, decide_position, divide_chargeback, find_unnamed_loss
from workers.escrow.notices.decisions import find_freezing, find_unnamed

SPLITS = {"A": 60_00, "B": 40_00}


class Cart:
    """A card order, with what its shop has sent and its provider has reported; minor units."""

    def __init__(self, *, paid=100_00):
        self._lines = [("payment", paid)]
        self._cases = []
        self._requested = Counter()
        self._resolved = Counter()
        self._reimbursed = 0
        self._assigned_to_sellers = Counter()
        self._assigned_to_cases = Counter()
        self._assignments = {}
        self._won = {}
        self._disputed = Counter()
        self._by_kind = dict.fromkeys(SPLITS, (0, 0))

    def request_refund(self, **amounts):
        self._requested.update(amounts)

    def resolve_complaint(self, **amounts):
        self._resolved.update(amounts)

    def refund_another_way(self, **amounts):
        """Declare a refund that the shop pays itself, so that it gets no line."""
        self._requested.update(amounts)
        self._reimbursed += sum(amounts.values())

    def assign(self, loss_id, **shares):
        self._assigned_to_sellers.update(shares)
        self._assigned_to_cases[loss_id] = sum(shares.values())
        self._assignments[loss_id] = shares

    def open_own_dispute(self, seller_id):
        self._disputed[seller_id] = SPLITS[seller_id]

    def win_own_dispute(self, seller_id, charged_back):
        """Win a `dispute.opened` whose chargeback awaits the order's first reversal."""
        self._won[seller_id] = ((charged_back, charged_back),)

    def notify(self, case_id, state, amount, *, is_estimate=False, **shares):
        """Add a case, which is newer than the others. `state` is, say, "dispute lost"."""
        kind, outcome = state.split()
        case = Case(
            case_id=case_id,
            kind=CaseKind(kind),
            outcome=CaseOutcome(outcome),
            amount_minor=amount,
            occurred_at_us=len(self._cases),
            shares=tuple(sorted(shares.items())),
            is_estimate=is_estimate,
        )
        self._cases.append(case)

    def book(self, kind, amount):
        """Book a line of the report: a refund, a chargeback, or the reversal of either."""
        gross = amount if kind.endswith("_reversal") else -amount
        self._lines.append((kind, gross))

    def sellers_keep(self):
        """Return what the booked lines leave each seller."""
        totals = self._booked_totals()
        position = decide_position(totals)
        rooms = self._rooms()
        borne = divide_chargeback(totals, position, rooms)
        keeps = {seller_id: room - borne[seller_id] for seller_id, room in rooms.items()}

        # In every example, the parts add up to the money that the provider has not given back.
        unsettled_refunds = totals.declared_minor - position.settled_minor
        owed = sum(keeps.values()) + unsettled_refunds + self._reimbursed + position.surplus_minor
        assert owed - position.excess_minor == sum(gross for _, gross in self._lines)
        return keeps

    def allocate(self):
        """Book what each seller bears by now, and return it as a refund and a chargeback."""
        rooms = self._rooms()
        shares = {seller_id: rooms[seller_id] - kept for seller_id, kept in self.sellers_keep().items()}
        losses = {id_: SellerLoss(share, *self._by_kind[id_]) for id_, share in shares.items()}
        refunds = divide_refunds(self._booked_totals(), losses, self._assignments)
        self._by_kind = {id_: (refunds[id_], share - refunds[id_]) for id_, share in shares.items()}
        return self._by_kind

    def shop_bears(self):
        return decide_position(self._booked_totals()).excess_minor

    def freezing_cases(self):
        freezing = find_freezing(self._totals(), self._outlook(), self._requested + self._resolved)
        return {case.case_id for case in freezing}

    def unnamed_cases(self):
        unnamed = find_unnamed(self._totals(), self._outlook(), self._requested + self._resolved)
        return {case.case_id for case in unnamed}

    def unnamed_loss(self, *exempt_ids):
        loss = find_unnamed_loss(self._booked_totals(), exempt_ids)
        return loss.amount_minor, list(loss.case_ids)

    def _rooms(self):
        declared = self._requested + self._resolved
        return {seller_id: split - declared[seller_id] for seller_id, split in SPLITS.items()}

    def _outlook(self):
        return Outlook(
            rooms_minor=self._rooms(),
            requested_minor=self._requested,
            resolved_minor=self._resolved,
            assigned_minor=self._assigned_to_cases,
        )

    def _totals(self):
        shares = tuple(
            Share(
                seller_id=seller_id,
                room_minor=room,
                standing_minor=self._assigned_to_sellers[seller_id],
                withdrawn_minor=0,
                disputed_minor=self._disputed[seller_id],
                won=self._won.get(seller_id, ()),
                split_minor=SPLITS[seller_id],
            )
            for seller_id, room in self._rooms().items()
        )
        # An assignment replaces the shares of the case with its id.
        cases = tuple(
            structs.replace(case, shares=()) if case.case_id in self._assigned_to_cases else case
            for case in self._cases
        )
        totals = Totals(
            amount_minor=sum(SPLITS.values()),
            paid_minor=0,
            declared_minor=self._requested.total() + self._resolved.total() - self._reimbursed,
            deducted_minor=0,
            reimbursed_minor=self._reimbursed,
            shares=shares,
            cases=cases,
        )
        return add_lines(totals, self._lines)

    def _booked_totals(self):
        totals = self._totals()
        return structs.replace(totals, cases=deduct_assignments(totals.cases, self._assigned_to_cases))
