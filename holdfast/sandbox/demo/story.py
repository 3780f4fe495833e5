"""The demo's steps, from shop registration to the audit."""

import secrets
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import replace

from holdfast.sandbox.demo import clients
from holdfast.sandbox.demo.cards import CardsAct, build_card_shop
from holdfast.sandbox.demo.checks import (
    Expectation,
    check_accounts,
    check_audit,
    check_balances,
    check_bank,
    check_holds,
    check_quarantine,
    check_refusals,
    check_releases,
    check_repeats,
    check_signatures,
    check_withdrawals,
    outcomes_of,
)
from holdfast.sandbox.demo.clients import BankClient, EventReader, Inbox, Message, Publisher, Sign
from holdfast.sandbox.demo.display import Display, ShopView, money
from holdfast.sandbox.demo.disputes import DisputesAct
from holdfast.sandbox.demo.scenario import (
    DemoOrder,
    DemoShop,
    DemoSplit,
    Withdrawal,
    WithdrawalOutcome,
    reference_prefix,
)
from holdfast.sandbox.demo.stage import Stage
from holdfast.sandbox.demo.web_shop import WebShopAct
from holdfast.sandbox.demo.working_day import CLIENT_ACCOUNTS, WorkingDay
from workers.escrow.holds.decisions import Funding

# Generous for slow machines; a step that takes longer is stuck.
_STEP_SECONDS = 30.0
_POLL_SECONDS = 0.1
_CREDIT_EVERY = 100
# Number of orders whose credit arrives before the shop announces them.
_CREDITED_AHEAD = 10
_VICTIM = "escrow.1"
# Kill the worker when the first orders are held and most are still queued.
_HELD_WHEN_KILLED = 150


class Story:
    """Runs the demo scenario on a started installation, then checks the results."""

    def __init__(
        self, stage: Stage, display: Display, shops: Sequence[DemoShop], disputes_shop: DemoShop
    ) -> None:
        self._stage = stage
        self._display = display
        self._shops = shops
        self._inboxes = {shop.shop_id: Inbox() for shop in shops}
        self._views = {shop.shop_id: ShopView(shop, self._inboxes[shop.shop_id]) for shop in shops}
        self._complaints = DisputesAct(disputes_shop, Inbox(), display)
        self._inboxes[disputes_shop.shop_id] = self._complaints.inbox
        # Only on the demo's own database: it registers a bank account, and needs two operators.
        self._cards = [CardsAct(build_card_shop(), Inbox(), stage, display)] if stage.has_own_database else []
        self._inboxes |= {act.shop.shop_id: act.inbox for act in self._cards}
        # A database that the caller provides may be in production mode, where no API key is generated.
        self._web_shops = [WebShopAct(stage, display, shops[0].currency)] if stage.has_own_database else []
        # For somebody who explores the demo afterwards.
        self.seller_link: str | None = None
        self._signs: Mapping[str, Sign] = {}
        self._public_keys: Sequence[Mapping[str, str]] = []
        self._bank = BankClient(stage.bank_url, CLIENT_ACCOUNTS if stage.is_explored else None)
        # Keyed by their defect, for comparison with the quarantine.
        self._not_authentic: dict[str, Message] = {}
        self._refused: dict[str, dict[str, str]] = {shop.shop_id: {} for shop in shops}

    def play(self) -> list[Expectation]:
        """Run the scenario once and return its checks.

        Raises:
            DemoFailed: a step timed out.
        """
        self._register()
        with ExitStack() as cleanup:
            cleanup.callback(self._bank.close)
            cleanup.enter_context(self._reading_events())
            for web_shop in self._web_shops:
                cleanup.enter_context(web_shop.connected())
            with self._display.watching(list(self._views.values())):
                self._prepare_bank_and_sellers()
                for web_shop in self._web_shops:
                    web_shop.sell(self._bank)
                self._sell()
                self._misbehave()
                with self._publisher(self._complaints.shop) as publisher:
                    self._complaints.complain(publisher, self._bank)
                self._await_releases()
                self._complaints.await_end()
                self._withdraw()
                for act in self._cards:
                    with self._publisher(act.shop) as publisher:
                        act.play(publisher, self._bank, self._sealing_key)
                for web_shop in self._web_shops:
                    web_shop.await_webhooks()
                self._await_quarantine()
            checks = self._check()
            if self._stage.is_explored:
                shop = self._shops[0]
                day = WorkingDay(shop, self._inboxes[shop.shop_id], self._stage, self._display)
                with self._publisher(shop) as publisher:
                    day.leave_work(publisher, self._bank, self._sealing_key)
                checks += day.close(self._bank)
                self.seller_link = self._web_shops[0].invite_seller()
            return [*checks, *self._stage.try_as_insiders()]

    # --- steps, in order ---

    def _register(self) -> None:
        with ThreadPoolExecutor() as pool:
            public_keys = pool.submit(self._stage.public_keys)
            shops = [*self._shops, self._complaints.shop, *(act.shop for act in self._cards)]
            signs = list(pool.map(self._stage.register, shops))
        self._public_keys = public_keys.result()
        for currency, account in CLIENT_ACCOUNTS.items() if self._stage.is_explored else ():
            self._stage.add_client_account(account, currency)
        self._signs = {shop.shop_id: sign for shop, sign in zip(shops, signs, strict=True)}
        for shop in shops:
            word = "the bank's credit" if shop.funding is Funding.CONFIRMED else "the order alone"
            self._report(
                f"shop {shop.shop_id}: {shop.protection_days} days of protection from"
                f" {word}, signs with {shop.signing.value}"
            )

    @contextmanager
    def _reading_events(self) -> Iterator[None]:
        keys = [jwk for jwk in self._public_keys if jwk["use"] == "sig"]
        readers = [
            EventReader(self._stage.broker_url(shop_id), shop_id, keys, inbox)
            for shop_id, inbox in self._inboxes.items()
        ]
        for reader in readers:
            reader.start()
        try:
            yield
        finally:
            for reader in readers:
                reader.stop()

    def _prepare_bank_and_sellers(self) -> None:
        for shop in self._shops:
            with self._publisher(shop) as publisher:
                for seller in shop.sellers:
                    self._bank.behave(seller)
                    publisher.send(clients.seller_enrolled(seller, self._sealing_key))
        for shop in self._shops:
            self._await_events(shop, "seller.accepted", len(shop.sellers))
        count = sum(len(shop.sellers) for shop in self._shops)
        self._report(
            f"{count} sellers enrolled; passwords and accounts are encrypted (JWE) so that only "
            "Holdfast can read them"
        )

    def _sell(self) -> None:
        """Publish all orders of both shops at once, and kill a worker while they are being processed."""
        total = sum(len(shop.orders) for shop in self._shops)
        self._report(
            f"the shops publish {total:,} signed orders, singly and in batches; buyers pay at the bank"
        )
        with ThreadPoolExecutor() as pool:
            selling = [pool.submit(self._publish_orders, shop) for shop in self._shops]
            self._kill_a_worker(selling)
            for future in selling:
                future.result()
        self._report(f"all {total:,} orders published, each confirmed by the broker")
        for shop in self._shops:
            self._await_events(shop, "order.held", len(shop.orders))
        self._report(f"all {total:,} orders are held")

    def _publish_orders(self, shop: DemoShop) -> None:
        self._bank.credit(shop.orders[:_CREDITED_AHEAD])
        unpaid = list(shop.orders[_CREDITED_AHEAD:])
        with self._publisher(shop) as publisher:
            for message, orders in _order_messages(shop):
                publisher.send(message)
                view = self._views[shop.shop_id]
                view.note_announced([order.order_id for order in orders])
                if view.announced % _CREDIT_EVERY == 0:
                    paid = unpaid[:_CREDIT_EVERY]
                    unpaid = unpaid[_CREDIT_EVERY:]
                    self._bank.credit(order for order in paid if order.credited)
        self._bank.credit(order for order in unpaid if order.credited)

    def _kill_a_worker(self, selling: Sequence[Future[None]]) -> None:
        shop = self._shops[0]
        inbox = self._inboxes[shop.shop_id]

        def in_the_middle() -> bool:
            failed = any(future.done() and future.exception() for future in selling)
            return failed or inbox.count("order.held") >= _HELD_WHEN_KILLED

        self._wait(shop, in_the_middle, "the first orders to be held")
        pid = self._stage.kill(_VICTIM)
        self._report(f"kill -9 {pid}: worker {_VICTIM} is killed while processing", style="bold yellow")
        seconds = self._stage.wait_until_back(_VICTIM, killed_pid=pid)
        self._report(f"{_VICTIM} is back after {seconds:.1f} s", style="bold yellow")

    def _misbehave(self) -> None:
        """Send invalid, duplicate and forged messages."""
        for shop in self._shops:
            with self._publisher(shop) as publisher:
                self._send_repeats(shop, publisher)
        first = self._shops[0]
        second = self._shops[-1]
        forged = clients.single(
            clients.order_paid(replace(first.orders[0], order_id="o-forged"), event_id="forged")
        )
        self._not_authentic["forgery"] = forged
        # An attacker with a shop's broker credentials still lacks its signing key.
        sign = clients.sign_with_hmac(secrets.token_bytes(32))
        with Publisher(self._stage.broker_url(first.shop_id), sign) as forger:
            forger.send(forged)
        whole = clients.single(
            clients.order_paid(replace(second.orders[0], order_id="o-torn"), event_id="torn")
        )
        torn = replace(whole, body=whole.body[: len(whole.body) // 2])
        self._not_authentic["malformed body"] = torn
        with self._publisher(second) as publisher:
            publisher.send(torn)
        self._report(
            "also sent: exact duplicates, a conflicting duplicate, splits that do not add up, a "
            "forgery, a truncated body"
        )
        for shop in self._shops:
            self._await_events(shop, "order.rejected", len(self._refused[shop.shop_id]))

    def _send_repeats(self, shop: DemoShop, publisher: Publisher) -> None:
        same_event, *same_order = shop.repeated_orders
        publisher.send(clients.single(clients.order_paid(same_event)))
        again = [clients.order_paid(order, event_id=f"{order.event_id}-again") for order in same_order]
        broken = replace(
            shop.orders[0], order_id="o-broken", bank_reference=f"{reference_prefix(shop.shop_id)}broken"
        )
        # Batched with valid events, which must not be affected.
        publisher.send(
            clients.batch([*again, clients.order_paid(broken, event_id="broken", amount=broken.amount + 1)])
        )
        other = replace(shop.contested_order, splits=(DemoSplit("s-01", shop.contested_order.amount + 100),))
        publisher.send(clients.single(clients.order_paid(other, event_id="contest")))
        self._refused[shop.shop_id] = {"contest": "conflicting_duplicate", "broken": "invalid_data"}

    def _await_releases(self) -> None:
        longest = max(order.protection_days or 0 for shop in self._shops for order in shop.orders)
        self._report(
            f"protection periods end: 3 to {longest} days of {self._stage.day_seconds} s each, for the"
            " demonstration only"
        )
        for shop in self._shops:
            holds = sum(len(order.splits) for order in shop.orders if shop.is_released(order))
            periods = longest * self._stage.day_seconds
            self._await_events(shop, "hold.released", holds, timeout_s=_STEP_SECONDS + periods)
            self._await_events(shop, "order.funded", sum(order.credited for order in shop.orders))
            inbox = self._inboxes[shop.shop_id]
            self._wait(shop, _answered_again(shop, inbox), "the duplicates' answers")
        self._report("all releasable money is withdrawable")

    def _withdraw(self) -> None:
        for shop in self._shops:
            with self._publisher(shop) as publisher:
                for withdrawal in shop.withdrawals:
                    publisher.send(clients.withdrawal_requested(withdrawal, self._sealing_key))
                    if withdrawal.outcome in {
                        WithdrawalOutcome.WRONG_PASSWORD,
                        WithdrawalOutcome.INSUFFICIENT_FUNDS,
                    }:
                        # Show the reply before the next attempt.
                        self._await_outcome(shop, withdrawal)
        for shop in self._shops:
            for withdrawal in shop.withdrawals:
                if withdrawal.outcome in {WithdrawalOutcome.SETTLED, WithdrawalOutcome.REJECTED_BY_BANK}:
                    self._await_outcome(shop, withdrawal)

    def _await_outcome(self, shop: DemoShop, withdrawal: Withdrawal) -> None:
        inbox = self._inboxes[shop.shop_id]
        self._wait(
            shop, lambda: bool(outcomes_of(withdrawal, inbox)), f"the end of {withdrawal.withdrawal_id}"
        )
        ended = outcomes_of(withdrawal, inbox)[0]
        amount = f"{money(withdrawal.amount, withdrawal.currency)} {withdrawal.currency}"
        self._report(
            f"{shop.shop_id}/{withdrawal.seller.seller_id} withdraws {amount} {withdrawal.note}: {ended}",
            style="green" if ended == WithdrawalOutcome.SETTLED else "yellow",
        )

    def _await_quarantine(self) -> None:
        deadline = time.monotonic() + _STEP_SECONDS
        while None in self._quarantined().values() and time.monotonic() < deadline:
            time.sleep(_POLL_SECONDS)

    # --- results ---

    def _check(self) -> list[Expectation]:
        totals = {shop.shop_id: self._stage.account_totals(shop.shop_id) for shop in self._shops}
        self._display.accounts(self._shops, totals)
        with ThreadPoolExecutor() as pool:
            audit = pool.submit(self._stage.audit)
            balances = list(pool.map(self._stage.balances, self._shops))
        checks: list[Expectation] = []
        for shop, found in zip(self._shops, balances, strict=True):
            inbox = self._inboxes[shop.shop_id]
            checks += [
                check_holds(shop, inbox),
                check_releases(shop, inbox),
                check_repeats(shop, inbox),
                check_refusals(shop, inbox, self._refused[shop.shop_id]),
                check_signatures(shop, inbox),
                check_withdrawals(shop, inbox),
                check_balances(shop, found),
                check_accounts(shop, totals[shop.shop_id]),
            ]
        expected = {"forgery": "bad_signature", "malformed body": "not_json"}
        checks.append(check_quarantine(self._quarantined(), expected))
        wharf = self._complaints.shop
        checks += self._complaints.check(
            self._stage.balances(wharf), self._stage.account_totals(wharf.shop_id)
        )
        checks += [check for act in self._cards for check in act.check()]
        checks += [check for web_shop in self._web_shops for check in web_shop.check()]
        paying = [*self._shops, *(act.shop for act in self._cards)]
        checks.append(check_bank(paying, self._inboxes, self._bank.journal(), self._complaints.sent_back))
        if self._stage.suspense_is_empty() is not None:
            problems = [] if self._stage.suspense_is_empty() else ["bank credits that match no order"]
            checks.append(Expectation("every bank credit matched an order", problems))
        result = audit.result()
        checks.append(check_audit(ok=result.ok, checks=result.checks))
        return checks

    def _quarantined(self) -> dict[str, str | None]:
        return {
            what: self._stage.quarantine_reason(message.body) for what, message in self._not_authentic.items()
        }

    # --- helpers ---

    @property
    def _sealing_key(self) -> Mapping[str, str]:
        return next(jwk for jwk in self._public_keys if jwk["use"] == "enc")

    def _publisher(self, shop: DemoShop) -> Publisher:
        return Publisher(self._stage.broker_url(shop.shop_id), self._signs[shop.shop_id])

    def _report(self, text: str, *, style: str = "") -> None:
        self._display.report(text, style=style)

    def _await_events(
        self, shop: DemoShop, type_: str, count: int, *, timeout_s: float = _STEP_SECONDS
    ) -> None:
        inbox = self._inboxes[shop.shop_id]

        def all_there() -> bool:
            return inbox.count(type_) >= count

        self._wait(shop, all_there, f"{count:,} {type_}", timeout_s=timeout_s)

    def _wait(
        self, shop: DemoShop, arrived: Callable[[], bool], what: str, *, timeout_s: float = _STEP_SECONDS
    ) -> None:
        inbox = self._inboxes[shop.shop_id]
        inbox.wait_for(arrived, what=f"{what} for {shop.shop_id}", timeout_s=timeout_s)


def _answered_again(shop: DemoShop, inbox: Inbox) -> Callable[[], bool]:
    return lambda: check_repeats(shop, inbox).ok


def _order_messages(shop: DemoShop) -> Iterator[tuple[Message, Sequence[DemoOrder]]]:
    for order in shop.single_orders:
        yield clients.single(clients.order_paid(order)), [order]
    for orders in shop.batches:
        yield clients.batch([clients.order_paid(order) for order in orders]), orders
