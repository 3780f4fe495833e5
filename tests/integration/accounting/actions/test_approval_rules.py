"""One operator may always restrict; discarding a bank's message needs two."""

import json
import re
from concurrent.futures import ThreadPoolExecutor

import psycopg
from psycopg.types.json import Jsonb

from holdfast.doctor.diagnosis import merge_by_name
from holdfast.doctor.operators import check_operators
from ledger.ids import derive_id
from schemas.outgoing import FreezeReason, SellerFrozen
from tests.integration.command_support.proven import claim, wait_for_proposal_state
from tests.integration.command_support.recorded_messages import a_message, record, rows
from tests.workflow_support.events import DESTINATION, fresh
from tests.workflow_support.harness import database_engine
from tests.workflow_support.plain_shops import PLAIN
from workers.payout.pauses.store import find_frozen

WHY = ("--why", "ticket 1")


def test_in_production_one_operator_can_lower_but_not_raise_risk_limits(back_office, harness):
    shop = harness.a_shop(prefix="LOW")
    assert back_office.ada("operator", "production", "on", *WHY).exit_code == 0

    def change(*options, currency="CNY"):
        ran = back_office.ada("shop", "update", shop, *options, "--currency", currency, *WHY, "--json")
        assert ran.exit_code == 0, ran.err
        return ran.json.get("proposal")

    def limits():
        return tuple(
            harness.value(f"SELECT {column} FROM {table} WHERE (shop_id, currency) = (:s, 'CNY')", s=shop)
            for column, table in (("bound_minor", "exposure_bounds"), ("tolerance_minor", "shop_tolerances"))
        )

    raised = change("--exposure", "1000", "--tolerance", "50")
    assert back_office.ben("proposal", "approve", str(raised)).exit_code == 0
    assert change("--exposure", "999") is None
    assert change("--exposure", "0", "--tolerance", "51") is not None
    assert change("--exposure", "0", "--fee-bps", "1") is not None
    assert change("--exposure", "1", currency="USD") is not None
    assert limits() == (999, 50)
    assert change("--exposure", "0", "--tolerance", "0") is None
    assert limits() == (0, 0)
    raised = change("--refund-advance", "500", "--credit-limit", "100")
    assert back_office.ben("proposal", "approve", str(raised)).exit_code == 0
    assert change("--refund-advance", "501") is not None
    assert change("--refund-advance", "0", "--credit-limit", "101") is not None
    assert change("--credit-limit", "0") is None
    assert harness.execute("SELECT * FROM shop_cost_limits WHERE shop_id = :s", s=shop) == [
        (shop, "CNY", 500, 0, 0)
    ]
    raised = change("--return-after-days", "3", "--return-limit", "200")
    assert back_office.ben("proposal", "approve", str(raised)).exit_code == 0
    assert change("--return-limit", "201") is not None
    assert change("--return-limit", "0", "--accept-overpayments") is not None
    assert change("--return-limit", "0") is None
    new_shop = back_office.ada(
        "shop", "create", *PLAIN, fresh("new"), "--exposure", "0", "--currency", "CNY", "--json"
    )
    assert new_shop.exit_code or new_shop.json["state"] == "proposed"


def test_renamed_commands_are_proposed_under_their_stored_names(back_office, harness):
    shop = harness.a_shop()
    seller = harness.a_seller(harness.platform(shop), available=500_000)
    number = str(back_office.ada(*claim(shop, seller, 200_000, "c-1"), "--json").json["proposal"])
    assert back_office.ben("proposal", "show", number, "--json").json["command"] == "claim add"
    assert harness.value("SELECT count(*) FROM claims WHERE shop_id = :s", s=shop) == 0
    assert back_office.ben("proposal", "approve", number).exit_code == 0
    assert harness.value("SELECT count(*) FROM claims WHERE shop_id = :s", s=shop) == 1

    raised = back_office.ada("limit", "set", "clawbacks", "--amount", "9000.00 CNY", "--json").json
    assert raised["state"] == "proposed"
    done = back_office.ben("proposal", "approve", str(raised["proposal"]), "--json").json
    assert (done["kind"], done["amount"]) == ("claims", 900_000)


def test_approving_a_proposed_rejection_rejects_the_payout(back_office, harness):
    shop = harness.a_shop(fee_bps=1_000)
    harness.released_order(shop, splits={"s-1": 100_000})
    sue = back_office.team.login("sue")
    hired = back_office.ada(
        "operator", "add", "sue", "--login", sue.login, "--role", "support", "--json"
    ).json
    assert back_office.ben("proposal", "approve", str(hired["proposal"])).exit_code == 0
    harness.execute("UPDATE deployment SET production = false")
    account = ("shop", "destination", "add", shop, "main", "--file", "-", *WHY)
    assert back_office.ada(*account, stdin=json.dumps(DESTINATION)).exit_code == 0
    payout = (shop, "p-1", *WHY)
    proposed = back_office.ada(
        "shop", "payout", "propose", *payout, "--from=fees", "--amount=1 CNY", "--to=main"
    )
    assert proposed.exit_code == 0, proposed.err

    rejection = sue("shop", "payout", "reject", *payout, "--json").json["proposal"]
    assert back_office.ben("proposal", "approve", str(rejection), *WHY).exit_code == 0
    assert harness.value("SELECT state FROM shop_payouts WHERE shop_id = :s", s=shop) == "rejected"


def test_adding_the_database_owner_as_an_operator_gives_a_warning(back_office, harness):
    def operators():
        with database_engine(back_office.owner.url) as engine, engine.connect() as connection:
            [found] = merge_by_name(check_operators(connection))
        return found

    harness.execute("UPDATE deployment SET production = true")
    # As if the owner had never been an operator, like on a production installation.
    harness.execute("DELETE FROM operators WHERE login = :login", login=back_office.owner.login)
    assert operators().level == "ok"
    proposed = back_office.ada(
        "operator", "add", "root", "--login", back_office.owner.login, "--role", "admin", "--json"
    )
    assert proposed.exit_code == 0
    assert "can bypass dual control" in proposed.err
    number = str(proposed.json["proposal"])
    assert "can bypass dual control" in back_office.ben("proposal", "show", number).out
    assert back_office.ben("proposal", "approve", number).exit_code == 0
    assert operators().level == "warning"
    assert "owner's login" in operators().detail


def freezes_of(harness, shop):
    """Return each freeze with the text of its event, the outbox rows for that, and its action."""
    found = []
    for row in harness.execute("SELECT * FROM seller_freezes WHERE shop_id = :s ORDER BY frozen_at", s=shop):
        event = derive_id("seller_frozen", row.freeze_id)
        data = harness.value("SELECT min(CAST(data AS text)) FROM events WHERE event_id = :id", id=event)
        found.append(
            (
                row.reason,
                row.is_silent,
                row.ended_at is None,
                data and re.sub(r'"sequence":\d{16}', '"sequence":1', data),
                harness.value("SELECT count(*) FROM outbox WHERE :id = ANY(event_ids)", id=event),
                *harness.execute(
                    "SELECT operator, reason, details - 'freeze_id' FROM operator_actions"
                    " WHERE action = 'seller_frozen' AND details ->> 'freeze_id' = :id",
                    id=str(row.freeze_id),
                ),
            )
        )
    return found


SELLER = 's "1"'
FROZEN = SellerFrozen(seller_id=SELLER, reason=FreezeReason.REVIEW, sequence=1).model_dump_json()
FREEZES = [
    ("review", False, False, FROZEN, 1, ("ada", "ticket 1", {"reason": "review", "silent": False})),
    ("legal", True, True, None, 0, ("ada", "ticket 1", {"reason": "legal", "silent": True})),
]


def test_a_seller_is_frozen_while_approvals_is_down(staff, harness):
    shop = harness.a_shop()
    harness.released_order(shop, splits={SELLER: 100})
    freeze = ("seller", "freeze", shop, SELLER, *WHY, "--reason")
    assert staff.ada(*freeze, "review").out.endswith("is frozen\n")
    assert "already" in staff.ada(*freeze, "review").out
    assert staff.ada(*freeze, "legal", "--silent").exit_code == 0
    assert freezes_of(harness, shop) == FREEZES
    assert "has no seller" in staff.ada("seller", "freeze", shop, "nobody", "--reason", "legal").err
    assert "no operator" in staff.team.login("eve")(*freeze, "request").err


def test_seller_freeze_submitted_in_an_earlier_versions_format_is_still_executed(back_office, harness):
    shop = harness.a_shop()
    harness.released_order(shop, splits={SELLER: 100})
    for options in ({"reason": "review"}, {"reason": "legal", "silent": True}):
        with psycopg.connect(back_office.ada.url) as connection:
            [(number,)] = connection.execute(
                "SELECT give_instruction('seller freeze', %s, NULL, 'ticket 1', false)",
                [Jsonb({"shop": shop, "seller": SELLER, **options})],
            )
        assert wait_for_proposal_state(back_office.ada.url, number) == "done"
    assert freezes_of(harness, shop) == FREEZES


def test_seller_freeze_waits_for_a_transaction_that_read_the_seller_unfrozen(staff, harness):
    shop = harness.a_shop()
    harness.released_order(shop, splits={"s": 100})
    with ThreadPoolExecutor(1) as pool:
        with harness.engine.begin() as worker:
            assert find_frozen(worker, [(shop, "s")]) == {}
            freezing = pool.submit(staff.ada, "seller", "freeze", shop, "s", "--reason", "legal")
            while not harness.value(
                "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"
            ):
                assert not freezing.done()
        assert freezing.result().exit_code == 0


def test_discarding_a_banks_message_needs_two_operators(back_office, engine):
    route = {"queue": "payment.bank", "routing_key": "bank.debited"}
    for changes, needs_two in (
        ({"sender": "banks/sim", "queue": "", "routing_key": "bank.debited", "headers": {}}, True),
        ({"kind": "dead_letter", **route}, True),
        ({"kind": "orphan", "queue": "orphans", "routing_key": "0.1.payment.bank"}, True),
        ({"reason": "not_json", **route}, True),
        ({"reason": "bad_signature", **route}, False),
        ({"headers": {}, **route}, False),
        ({"sender": "shops/acme"}, False),
    ):
        message = a_message(**changes)
        record(engine, message)
        ran = back_office.ada("quarantine", "discard", "--reason", message.reason, *WHY, "--json")
        assert ("proposal" in ran.json) is needs_two, changes
        assert [row.state for row in rows(engine, message.reason)] == ["open" if needs_two else "discarded"]

    # An approval covers only what was there when it was proposed.
    reason = fresh("reason")
    record(engine, a_message(reason=reason), a_message(reason=reason, sender="banks/sim"))
    proposal = back_office.ada("quarantine", "discard", "--reason", reason, *WHY, "--json").json["proposal"]
    assert {row.state for row in rows(engine, reason)} == {"open"}
    record(engine, a_message(reason=reason, sender="banks/sim"))
    assert back_office.ben("proposal", "approve", str(proposal)).out == "2 discarded\n"
    latest = back_office.ada(
        "actions", "list", "--action", "message_discarded", "--limit", "2", "--json"
    ).json
    assert [action["details"]["second_operator"] for action in latest] == ["ben", "ben"]
