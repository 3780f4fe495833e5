"""Which verification verdict applies, in any order of arrival, and which verdicts are rejected."""

import base64
import random
from dataclasses import dataclass
from itertools import permutations

import pytest
from msgspec import structs

from accounting.audit.invariants.verification import was_verified_sql
from accounting.errors import CommandFailed
from holdfast.office.sellers.verification_commands import UnverifySeller, VerifySeller
from infra.crypto.encryption import Vault
from infra.keys.opening import prove_encrypted
from infra.keys.reencryption import ENCRYPTED, reencrypt
from tests.integration.workers.payout.identity.verification.verification_support import (
    ago,
    ahead,
    require,
    run,
    state_of,
    violations,
)
from tests.workflow_support.events import an_event, fresh
from tests.workflow_support.harness import ENCRYPTION_KEY
from workers.payout.identity.verification.names import decrypt_name
from workers.payout.identity.verification.store import find_verifications, list_verdicts


@dataclass(frozen=True)
class Fact:
    minutes_ago: int
    status: str
    # Minutes ago; below 0 it is still to come.
    ended: int | None


def expected_state(facts):
    latest = [fact for fact in facts if fact.minutes_ago == min(other.minutes_ago for other in facts)]
    if any(fact.status == "unverified" for fact in latest):
        return "unverified"
    return "expired" if any((fact.ended or 0) > 0 for fact in latest) else "verified"


def test_verdicts_give_the_same_state_in_every_order_and_batching(harness, platform):
    require(harness, platform)
    chance = random.Random(1)  # noqa: S311 - repeatable
    expected = {}
    arrivals = []
    for size in [1, 2, 3] * 12 + [4] * 4:
        facts = [
            Fact(
                chance.choice([30, 40, 50]),
                chance.choice(["verified", "verified", "unverified"]),
                chance.choice([None, 10, -600]),
            )
            for _ in range(size)
        ]
        for order in permutations(facts):
            expected[platform.shop, (seller := fresh("s"))] = expected_state(facts)
            events = [
                platform.verdict(
                    seller,
                    fact.status,
                    decided_at=ago(fact.minutes_ago),
                    valid_until=fact.ended and ago(fact.ended),
                )
                for fact in order
            ]
            # Each arrives in the same batch as the one before or a later one, and one arrives again.
            batches = sorted(chance.randrange(4) for _ in events)
            arrivals += [*zip(batches, events, strict=True), (chance.randrange(batches[0], 5), events[0])]
    for batch in range(5):
        answers = harness.send_seller_requests(*(event for number, event in arrivals if number == batch))
        assert {answer.type for answer in answers} == {"seller.accepted"}
    assert set(expected.values()) == {"verified", "unverified", "expired"}
    with harness.engine.connect() as connection:
        assert find_verifications(connection, expected) == expected
    audited = harness.execute(
        f"SELECT DISTINCT seller_id, {was_verified_sql('one', 'now()')} FROM seller_verdicts AS one"
        " WHERE shop_id = :shop",
        shop=platform.shop,
    )
    assert dict(audited) == {seller: state == "verified" for (_, seller), state in expected.items()}
    assert violations(harness) == {}


@pytest.mark.parametrize(
    ("changes", "detail"),
    [
        ({"decided_at": 320}, "decided_at: more than 5 minutes in the future"),
        ({"decided_at": 320, "status": "unverified"}, "decided_at: more than 5 minutes in the future"),
        ({"decided_at": 0, "valid_until": -1}, "valid_until: not later than decided_at"),
        ({"sealed": {"seller_id": "other"}}, "sealed.seller_id: differs from the unencrypted field"),
        ({"sealed": {"event_id": "other"}}, "sealed.event_id: differs from the unencrypted field"),
        ({"sealed": {"holder_name": "Ada\nSeller"}}, "sealed.holder_name: Input should contain no control"),
        ({"sealed": "x"}, "sealed: not a compact JWE"),
    ],
)
def test_an_invalid_verdict_is_rejected_and_changes_nothing(harness, platform, changes, detail):
    require(harness, platform)
    changes = {name: ahead(value) if isinstance(value, int) else value for name, value in changes.items()}
    [answer] = harness.send_seller_requests(platform.verdict("s-1", **changes))
    assert (answer.type, answer.data["reason"]) == ("seller.rejected", "invalid_data")
    assert answer.data["detail"].startswith(detail)
    assert harness.value("SELECT count(*) FROM seller_verdicts WHERE shop_id = :s", s=platform.shop) == 0


def test_verdict_dated_long_after_its_signature_is_rejected_even_if_processed_late(harness, platform):
    on_time = platform.verdict("s-1", decided_at=ahead(280))
    late = platform.verdict("s-1", decided_at=ahead(0))
    late = structs.replace(
        late, message=structs.replace(late.message, timestamp=late.message.timestamp - 600)
    )
    types = [harness.send_seller_requests(verdict)[0].type for verdict in (on_time, late)]
    assert types == ["seller.accepted", "seller.rejected"]


def test_only_a_positive_verdict_needs_a_name_and_an_active_shop(harness):
    platform = harness.platform(harness.a_shop(state="suspended"))
    data = {"seller_id": "s-1", "decided_at": ago(1), "reference": "r"}
    source = f"/shops/{platform.shop}"
    type_ = "seller.verification_changed"
    answers = [
        harness.send_seller_requests(event)[0].data.get("reason")
        for event in (
            platform.verdict("s-1"),
            an_event(source, type_, data | {"status": "verified"}),
            an_event(source, type_, data | {"status": "unverified", "sealed": "x"}),
        )
    ]
    assert answers == ["shop_suspended", "invalid_data", None]


def test_verdict_is_accepted_even_if_an_enrolment_used_the_same_event_id(harness, platform):
    require(harness, platform)
    harness.send_seller_requests(platform.enrols("s-1", event_id="e-1"))
    [answer] = harness.send_seller_requests(platform.verdict("s-1", event_id="e-1"))
    assert answer.type == "seller.accepted"
    assert state_of(harness, platform, "s-1") == "verified"


def test_manual_unverification_lasts_until_two_operators_verify_the_seller(harness, platform):
    require(harness, platform)
    whom = {"shop": platform.shop, "seller": "s-1", "why": "ticket 1"}
    with pytest.raises(CommandFailed, match="has no seller s-1"):
        run(harness, UnverifySeller(**whom))
    harness.send_seller_requests(platform.verdict("s-1", decided_at=ago(5)))
    assert [run(harness, UnverifySeller(**whom)).data["changed"] for _ in range(2)] == [True, False]
    harness.send_seller_requests(platform.verdict("s-1", decided_at=ahead(0)))
    assert state_of(harness, platform, "s-1") == "unverified"
    verify = VerifySeller(**whom, reference="case-1")
    assert [run(harness, verify).data["changed"] for _ in range(2)] == [True, False]
    harness.send_seller_requests(platform.verdict("s-1", "unverified", decided_at=ago(1)))
    assert state_of(harness, platform, "s-1") == "verified", "the latest decision counts again"
    harness.send_seller_requests(platform.verdict("s-1", "unverified", decided_at=ahead(200)))
    assert state_of(harness, platform, "s-1") == "unverified"
    with pytest.raises(CommandFailed, match="would outrank this one"):
        run(harness, verify)


def test_a_name_is_stored_only_encrypted_and_survives_a_key_rotation(harness, platform):
    require(harness, platform)
    harness.send_seller_requests(platform.verdict("s-1", name="Quirinia Xanthopoulou", decided_at=ago(5)))
    whom = {"shop": platform.shop, "seller": "s-1", "why": "ticket 1"}
    run(harness, VerifySeller(**whom, reference="r-2"))
    for table in ("safeguard_changes", "operator_actions", "seller_verdicts", "verified_names", "events"):
        stored = harness.value(f"SELECT string_agg(CAST(one AS text), '') FROM {table} AS one")
        assert "Quirinia" not in stored
        assert b"Quirinia".hex() not in stored
    new_key = base64.b64encode(bytes(32)).decode()
    columns = [column for column in ENCRYPTED if column.table == "verified_names"]
    try:
        [moved] = reencrypt(harness.engine, Vault(new_key, [ENCRYPTION_KEY]), columns)
        with harness.engine.connect() as connection:
            verdicts = list_verdicts(connection, platform.shop, "s-1")
            broken = prove_encrypted(connection, harness.vault).broken
    finally:
        list(reencrypt(harness.engine, Vault(ENCRYPTION_KEY, [new_key]), columns))
    assert [decrypt_name(Vault(new_key), verdict) for verdict in verdicts] == ["Quirinia Xanthopoulou"] * 2
    assert len(broken) == moved.count, "the audit opens every name"
