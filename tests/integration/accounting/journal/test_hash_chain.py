"""The hash chain detects and locates changes that the database owner makes to past postings."""

import hashlib
import json
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from uuid import UUID

import pytest
from sqlalchemy import Connection, Engine, text

from accounting.audit.run import run_audit
from accounting.journal.chain import chain_postings, chain_records, find_links, find_unsigned_head
from accounting.journal.postings import record_postings
from infra.crypto.chain_heads import (
    EXPORT_FILE,
    Head,
    SignedHead,
    export_heads,
    is_signed_by,
    read_lines,
    sign_head,
    write_line,
)
from infra.crypto.own_keys import KeyUse, generate_own_key
from ledger.ids import new_id
from ledger.postings import Posting, PostingKind
from tests.workflow_support.events import fresh
from tests.workflow_support.harness import database_engine, ensure_deployment
from tests.workflow_support.races import wait_for_autovacuum

NOW = datetime(2026, 11, 25, tzinfo=UTC)
_CHECKS = (
    "chain_links_follow_each_other",
    "chained_postings_are_unchanged",
    "past_postings_are_chained",
    "chained_records_are_unchanged",
    "past_records_are_chained",
)


@pytest.fixture
def books(databases: object, migrated_template: str) -> Iterator[Engine]:
    """A separate ledger, because these tests corrupt it permanently."""
    name = databases.create(template=migrated_template)  # type: ignore[attr-defined]
    with database_engine(databases.url(name)) as engine:  # type: ignore[attr-defined]
        ensure_deployment(engine)
        yield engine
    databases.drop(name)  # type: ignore[attr-defined]


def post(engine: Engine, count: int = 1) -> list[UUID]:
    postings = [
        Posting(
            kind=PostingKind.HELD,
            cause_id=new_id(),
            shop_id=fresh("shop"),
            seller_id="s-1",
            currency="CNY",
            amount_minor=100,
        )
        for _ in range(count)
    ]
    with engine.begin() as connection:
        record_postings(connection, postings, booked_at=NOW)
    return [posting.posting_id for posting in postings]


def chain(engine: Engine, **bound: int) -> int:
    wait_for_autovacuum(engine)
    with engine.begin() as connection:
        return chain_postings(connection, **bound)


def audit_violations(engine: Engine) -> dict[str, tuple[str, ...]]:
    with engine.connect() as connection:
        return {
            finding.check.name: finding.examples
            for finding in run_audit(connection)
            if finding.check.name in _CHECKS and not finding.ok
        }


def as_owner(connection: Connection, statement: str, **values: object) -> None:
    """Run a statement with triggers disabled. The tests' user owns the tables and is a superuser."""
    connection.execute(text("SET LOCAL session_replication_role = replica"))
    connection.execute(text(statement), values)


@pytest.fixture
def chained(books: Engine) -> list[UUID]:
    ids = []
    for _ in range(3):
        ids += post(books, 3)
        assert chain(books) == 3
    assert audit_violations(books) == {}
    return ids


def test_audit_reports_an_edited_posting(books: Engine, chained: list[UUID]) -> None:
    with books.begin() as connection:
        as_owner(connection, "UPDATE postings SET amount_minor = 101 WHERE posting_id = :id", id=chained[4])
    assert audit_violations(books) == {
        "chained_postings_are_unchanged": (f"posting {chained[4]} of link 2 was changed",)
    }


def test_audit_reports_a_deleted_posting(books: Engine, chained: list[UUID]) -> None:
    with books.begin() as connection:
        as_owner(connection, "DELETE FROM postings WHERE posting_id = :id", id=chained[0])
    assert audit_violations(books) == {
        "chained_postings_are_unchanged": (f"posting {chained[0]} of link 1 is gone",)
    }


def test_audit_reports_a_posting_inserted_into_the_past(books: Engine, chained: list[UUID]) -> None:
    forged = new_id()
    with books.begin() as connection:
        as_owner(
            connection,
            """
            INSERT INTO postings SELECT :forged, kind, cause_id, shop_id, seller_id, currency, debit, credit,
                                        amount_minor, booked_at, xact FROM postings WHERE posting_id = :id
            """,
            forged=forged,
            id=chained[4],
        )
    assert audit_violations(books) == {"past_postings_are_chained": (f"posting {forged} was put in",)}


def test_audit_reports_an_altered_chain_link(books: Engine, chained: list[UUID]) -> None:
    with books.begin() as connection:
        as_owner(connection, "UPDATE chain_links SET digest = sha256('other') WHERE link_id = 2")
        as_owner(connection, "DELETE FROM chain_links WHERE link_id = 1")
    assert audit_violations(books)["chain_links_follow_each_other"] == ("link 2",)


def test_rewritten_hash_chain_passes_the_audit_but_its_head_changes(
    books: Engine, chained: list[UUID]
) -> None:
    """
    After the rewrite the database is consistent again. Only a chain head that was exported earlier
    can reveal the edited posting.
    """
    with books.connect() as connection:
        before = find_links(connection, [3])
    with books.begin() as connection:
        as_owner(connection, "UPDATE postings SET amount_minor = 101 WHERE posting_id = :id", id=chained[4])
        as_owner(connection, "DELETE FROM chain_links")
        as_owner(connection, "UPDATE chain_progress SET chained_below = '0'")
    assert chain(books) == 9
    assert audit_violations(books) == {}
    with books.connect() as connection:
        assert find_links(connection, [3]) != before


def test_posting_of_an_open_transaction_is_chained_after_its_commit(books: Engine) -> None:
    """
    The open transaction has a lower id than one that has already committed. If chaining moved past
    the committed one, it would skip the open transaction's posting.
    """
    with books.begin() as open_one:
        late = Posting(
            kind=PostingKind.HELD,
            cause_id=new_id(),
            shop_id=fresh("shop"),
            seller_id="s-1",
            currency="CNY",
            amount_minor=100,
        )
        record_postings(open_one, [late], booked_at=NOW)
        post(books)
        assert chain(books) == 0
    assert chain(books) == 2
    assert audit_violations(books) == {}


def test_a_backlog_is_chained_in_bounded_steps_and_each_posting_once(books: Engine) -> None:
    for _ in range(5):
        post(books, 4)
    steps = []
    while chained := chain(books, at_most=6):
        steps.append(chained)
    assert steps == [8, 8, 4]
    assert audit_violations(books) == {}


def test_concurrent_writers_extend_the_chain_once(books: Engine) -> None:
    post(books, 2)
    wait_for_autovacuum(books)
    with books.begin() as first, books.begin() as second:
        assert chain_postings(first) == 2
        assert chain_postings(second) == 0
    assert audit_violations(books) == {}


def test_chaining_continues_after_a_restore_onto_lower_transaction_ids(
    books: Engine, chained: list[UUID]
) -> None:
    """
    After a restore onto another server, the chain's saved position can be a transaction id that the
    new server will not reach for a long time.
    """
    with books.begin() as connection:
        connection.execute(text("UPDATE chain_progress SET chained_below = '9000000000'"))
    new = post(books, 2)
    assert chain(books) == 2
    assert chain(books) == 0
    assert audit_violations(books) == {}
    with books.connect() as connection:
        last = connection.execute(
            text("SELECT posting_ids FROM chain_links ORDER BY link_id DESC LIMIT 1")
        ).scalar_one()
    assert set(last) == set(new)


def an_action(connection: Connection, **values: object) -> int:
    columns = {"operator": "ada", "action": "a", "subject": "s", "reason": "", "details": "{}", **values}
    return int(
        connection.execute(
            text(f"""
                INSERT INTO operator_actions ({", ".join(columns)})
                VALUES ({", ".join(map(repr, columns.values()))}) RETURNING action_id
            """)
        ).scalar_one()
    )


def chain_beside(engine: Engine) -> int:
    wait_for_autovacuum(engine)
    with engine.begin() as connection:
        return chain_records(connection)


def test_operator_actions_are_chained_and_the_audit_reports_changed_ones(
    books: Engine, chained: list[UUID]
) -> None:
    with books.begin() as connection:
        first = an_action(connection)
    assert chain_beside(books) == 1
    with books.begin() as connection:
        an_action(connection)
        late = an_action(connection)
    assert chain_beside(books) == 2
    assert chain_beside(books) == 0
    post(books)
    assert chain(books) == 1
    assert audit_violations(books) == {}
    with books.begin() as connection:
        connection.execute(text("DELETE FROM operator_actions WHERE action_id = :id"), {"id": first})
        connection.execute(
            text("UPDATE operator_actions SET operator = 'eve' WHERE action_id = :id"), {"id": late}
        )
    assert set(audit_violations(books)["chained_records_are_unchanged"]) == {
        f"action {first} of link 4 is gone",
        f"action {late} of link 5 was changed",
    }


def test_records_that_predate_the_chain_are_added_to_it(books: Engine) -> None:
    with books.begin() as connection:
        for _ in range(3):
            an_action(connection)
        connection.execute(text("UPDATE operator_actions SET xact = NULL"))
    assert [chain_beside(books), chain_beside(books)] == [3, 0]
    with books.begin() as connection:
        an_action(connection)
    assert chain_beside(books) == 1
    assert audit_violations(books) == {}


def test_chain_link_hash_can_be_recomputed_with_plain_sha_256(books: Engine, chained: list[UUID]) -> None:
    with books.connect() as connection:
        links = connection.execute(
            text("SELECT *, extract(epoch FROM sealed_at) AS epoch FROM chain_links ORDER BY link_id")
        ).all()
    previous = hashlib.sha256(b"holdfast-chain-1").digest()
    for link in links:
        digest = hashlib.sha256(b"".join(bytes(row_hash) for row_hash in link.row_hashes)).hexdigest()
        line = f"holdfast-chain-1|{previous.hex()}|{link.link_id}|{digest}|{link.total_postings}|{link.epoch}"
        assert bytes(link.hash) == hashlib.sha256(line.encode()).digest()
        previous = bytes(link.hash)
    assert len(links) == 3


# --- heads ------------------------------------------------------------------------------------------------

KEY = generate_own_key(KeyUse.SIGN)
PUBLIC = {KEY.kid: KEY.public_jwk}


def signed_head(link: int = 1) -> SignedHead:
    return sign_head(KEY, Head(link, bytes([link]) * 32, link * 10), NOW + timedelta(seconds=link))


def test_a_signed_head_survives_being_written_and_read() -> None:
    assert list(read_lines([write_line(signed_head())])) == [signed_head()]
    assert is_signed_by(signed_head(), PUBLIC)


@pytest.mark.parametrize(
    "change",
    [
        {"link": 2},
        {"hash": "00" * 32},
        {"total_postings": 11},
        {"signed_at": "2026-11-26T00:00:00+00:00"},
        {"kid": "another"},
    ],
)
def test_signature_fails_if_any_field_of_a_head_changes(change: dict[str, object]) -> None:
    [changed] = read_lines([json.dumps(json.loads(write_line(signed_head())) | change)])
    assert not is_signed_by(changed, PUBLIC)


def test_chain_heads_are_exported_once_and_a_partly_written_head_is_rewritten(tmp_path: Path) -> None:
    heads = [signed_head(1), signed_head(2), signed_head(3)]
    assert export_heads(tmp_path, lambda last: heads[:2] if last is None else []) == 2
    file = tmp_path / EXPORT_FILE
    file.write_text(file.read_text()[:-5])

    def above(last: SignedHead | None) -> list[SignedHead]:
        assert last is not None
        return [head for head in heads if head.head.link_id > last.head.link_id]

    assert export_heads(tmp_path, above) == 2
    assert list(read_lines(file.read_text().splitlines())) == heads


def test_newest_chain_link_is_selected_for_signing(books: Engine, chained: list[UUID]) -> None:
    with books.begin() as connection:
        head = find_unsigned_head(connection, older_than=timedelta(minutes=1))
        assert head is not None
        assert (head.link_id, head.total_postings) == (3, 9)
