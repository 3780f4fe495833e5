"""The manual's cart of A 60.00 and B 40.00, for worked examples of the card rules. There is no commission."""

from collections import Counter

from msgspec import structs

from accounting.cards.orders import add_lines
from ledger.cards.cases import Case, CaseKind, CaseOutcome, deduct_assignments
from ledger.cards.division import decide_position, divide_chargeback
from ledger.cards.outlook import Outlook, decide_kept
from ledger.cards.refunds import SellerLoss, divide_refunds
from ledger.cards.totals import Share, Totals
from workers.escrow.notices.decisions import find_freezing, find_unnamed

SPLITS = {"A": 60_00, "B": 40_00}


class Cart:
    """A card order, with what its shop has sent and its provider has reported; minor units."""

    def __init__(self, *, paid=100_00, splits=SPLITS):
        self._splits = splits
        self._lines = [("payment", paid)]
        self._cases = []
        self._requested = Counter()
        self._resolved = Counter()
        self._reimbursed = 0
        self._assigned_to_sellers = Counter()
        self._assigned_to_cases = Counter()
        self._assignments = {}
        self._withdrawn = Counter()
        self._disputed_ids = set()
        self._shared = 0
        self._shared_case_ids = frozenset()
        self._by_kind = dict.fromkeys(splits, (0, 0))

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

    def assign_and_withdraw(self, **shares):
        self._withdrawn.update(shares)

    def open_own_dispute(self, seller_id):
        self._disputed_ids.add(seller_id)

    def let_all_share(self, amount=100_00):
        self._shared = amount

    def let_all_share_case(self, case_id):
        self._shared_case_ids |= {case_id}

    def name(self, case_id, **shares):
        """Send a case's notice again, with these shares and their sum."""
        changes = {"shares": tuple(sorted(shares.items())), "amount_minor": sum(shares.values())}
        self._cases = [
            structs.replace(case, **changes) if case.case_id == case_id else case for case in self._cases
        ]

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
        """Return what the booked lines leave each seller, including money that waits."""
        totals = self._booked_totals()
        position = decide_position(totals)
        division = self._divide()
        keeps = {id_: room - division.borne_minor[id_] for id_, room in self._rooms().items()}

        # In every example, the parts add up to the money that the provider has not given back.
        owed = sum(keeps.values()) + self.reserved() + self._reimbursed + position.surplus_minor
        assert owed - position.excess_minor - division.undivided_minor == sum(
            gross for _, gross in self._lines
        )
        return keeps

    def undivided(self):
        return self._divide().undivided_minor

    def reserved(self):
        """Return what is declared and not settled."""
        totals = self._booked_totals()
        return totals.declared_minor - decide_position(totals).settled_minor

    def will_keep(self):
        return decide_kept(self._totals(), self._outlook())

    def allocate(self):
        """Book what each seller bears by now, and return it as a refund and a chargeback."""
        shares = self._divide().borne_minor
        losses = {id_: SellerLoss(share, *self._by_kind[id_]) for id_, share in shares.items()}
        refunds = divide_refunds(
            self._booked_totals(), losses, self._assignments, undivided_minor=self.undivided()
        )
        self._by_kind = {id_: (refunds[id_], share - refunds[id_]) for id_, share in shares.items()}
        return self._by_kind

    def shop_bears(self):
        return decide_position(self._booked_totals()).excess_minor

    def freezing_cases(self):
        return {case.case_id for case in find_freezing(self._totals(), self._outlook())}

    def unnamed_cases(self):
        return {case.case_id for case in find_unnamed(self._totals(), self._outlook())}

    def _divide(self):
        totals = self._booked_totals()
        return divide_chargeback(totals, decide_position(totals), self._rooms())

    def _rooms(self):
        declared = self._requested + self._resolved
        return {seller_id: split - declared[seller_id] for seller_id, split in self._splits.items()}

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
                split_minor=split,
                requested_minor=self._requested[seller_id],
                resolved_minor=self._resolved[seller_id],
                standing_minor=self._assigned_to_sellers[seller_id],
                withdrawn_minor=self._withdrawn[seller_id],
                is_disputed=seller_id in self._disputed_ids,
            )
            for seller_id, split in self._splits.items()
        )
        # An assignment replaces the shares of the case with its id.
        cases = tuple(
            structs.replace(case, shares=()) if case.case_id in self._assigned_to_cases else case
            for case in self._cases
        )
        totals = Totals(
            amount_minor=sum(self._splits.values()),
            paid_minor=0,
            declared_minor=self._requested.total() + self._resolved.total() - self._reimbursed,
            deducted_minor=0,
            reimbursed_minor=self._reimbursed,
            resolved_minor=self._resolved.total(),
            shares=shares,
            cases=cases,
            shared_case_ids=self._shared_case_ids,
            shared_minor=self._shared,
        )
        return add_lines(totals, self._lines)

    def _booked_totals(self):
        totals = self._totals()
        return structs.replace(totals, cases=deduct_assignments(totals.cases, self._assigned_to_cases))
