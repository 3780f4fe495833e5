"""Statements on a real journal: every entry is booked once, and every statement closes once complete."""

import json
import os
import threading
from itertools import permutations
from pathlib import Path

import pytest

from banks.iso20022.book import reencrypt_payers
from banks.iso20022.payments import store
from banks.iso20022.statements.feed import JournalFeed
from infra.crypto.encryption import Vault
from tests.integration.banks.iso20022.earlier_releases import read_as_release
from tests.integration.banks.iso20022.release_0_2 import FILES, NTRY_REF
from tests.workflow_support.iso_files import BUYERS, OURS
from tests.workflow_support.statement_files import (
    OTHER_BUYER,
    block,
    camt053,
    camt054,
    entry,
    mt940,
    size,
    statement,
    tag,
    tx,
)

A = "ACME-100001"
B = "ACME-100002"
C = "ACME-100003"
DOLLARS = f'[[accounts]]\nid = "{OURS}"\ncurrency = "USD"\nholder = "The House"\n'


# --- identity ---


@pytest.mark.matrix(keep=3)
@pytest.mark.parametrize("second", [tx("25.00", B, payer=OTHER_BUYER), tx("25.00", A)], ids=["other", "same"])
@pytest.mark.parametrize("second_id", ["S-1", "S-2"])
@pytest.mark.parametrize("step", [1, -1])
def test_two_statements_with_one_entry_reference_are_two_credits(bank, second, second_id, step):
    entries = [entry("25.00", tx("25.00", A), more=NTRY_REF), entry("25.00", second, more=NTRY_REF)]
    files = [statement("0", "25", entries[0]), statement("25", "50", entries[1], id_=second_id)]
    bank.send(*files[::step])
    assert len(bank.booked()) == 2
    assert sorted(bank.closed()) == [(0, 2500), (2500, 5000)]
    assert bank.breaks() == []
    for again in (files[0] + b"\n", files[1] + b"\n", statement("0", "50", *entries, id_="whole day")):
        assert bank.send(again).startswith("0 lines booked")


@pytest.mark.parametrize("text", ["", "two orders"])
def test_a_credit_with_two_references_shows_both_and_is_booked_once(bank, text):
    both = "".join(tag("RmtInf/Strd/CdtrRefInf/Ref", reference) for reference in (B, C))
    for remittance in (text, "two orders"):
        booked = entry("25.00", tx("25.00", remittance, more=both), more=NTRY_REF)
        bank.send(statement("0", "25", booked, id_=f"S-{len(bank.emitted())}"))
    [line] = bank.emitted()
    assert (line["bank_reference"], line["text"]) == ("", f"{text} | also quoted: {B}, {C}")


def test_credit_with_two_references_keeps_the_text_that_release_0_5_booked(bank):
    both = "".join(tag("RmtInf/Strd/CdtrRefInf/Ref", reference) for reference in (B, C))
    booked = entry("25.00", tx("25.00", "two orders", more=both), more=NTRY_REF)
    read_as_release(bank, "0.5", statement("0", "25", booked))
    bank.send(statement("0", "25", booked, id_="again"))
    assert [line["text"] for line in bank.emitted()] == ["two orders"]


def test_notifications_with_one_entry_reference_are_distinguished_by_content(bank):
    bank.configure('book_by = "camt.054"')
    structured = [tx("25.00", more=tag("RmtInf/Strd/CdtrRefInf/Ref", reference)) for reference in (B, C)]
    details = [tx("25.00", A), tx("25.00", A, payer=OTHER_BUYER), *structured, tx("25.00", A)]
    bank.send(
        *(camt054(entry("25.00", detail, more=NTRY_REF), id_=f"N-{n}") for n, detail in enumerate(details))
    )
    assert bank.booked() == [(2500, A), (2500, A), (2500, B), (2500, C)]


@pytest.mark.parametrize("step", [1, -1])
@pytest.mark.parametrize(
    ("less", "more"),
    [
        (
            entry("5.00", reference="R-1"),
            entry("5.00", tx("5.00", A, id_="T-1"), reference="R-1", more=NTRY_REF),
        ),
        (entry("5.00", tx("5.00", id_="T-1")), entry("5.00", tx("5.00", A, id_="T-1"), reference="R-1")),
    ],
)
def test_entry_repeated_with_its_bank_id_and_more_detail_is_booked_once(bank, less, more, step):
    first, second = (less, more)[::step]
    bank.send(statement("0", "5", first), statement("0", "5", second), statement("0", "5", second, id_="S-2"))
    assert len(bank.booked()) == 1
    assert bank.closed() == [(0, 500)]
    assert not [*bank.profile.folders.refused.iterdir()]


def test_one_servicer_reference_with_two_transaction_ids_is_two_entries(bank):
    bank.configure('book_by = "camt.054"')
    bank.send(*(camt054(entry("5.00", tx("5.00", A, id_=id_), reference="R-1")) for id_ in ("T-1", "T-2")))
    bank.execute(
        "UPDATE connector.received_files SET state = 'retry', reads_anyway = true WHERE state <> 'read'"
    )
    bank.reader.read_new()
    assert len(bank.booked()) == 2


def test_entry_repeated_in_a_next_statement_that_does_not_add_up_is_skipped(bank):
    repeated = entry("5.00", reference="R-1")
    sentence = bank.send(statement("0", "5", repeated), statement("5", "12", repeated, id_="S-2"))
    assert "1 entries were not booked, because an adjoining statement" in sentence


# --- release 0.2 ---


@pytest.fixture
def released(bank):
    """The journal and folders as release 0.2.0 left them, after the upgrade; returns the journal's lines."""
    journal = json.loads(Path(__file__).with_name("release_0_2.json").read_text())
    with bank.engine.begin() as connection:
        for table, rows in journal.items():
            store.insert_rows(connection, table, rows, returning="1")
    for name, content in FILES.items():
        (bank.profile.folders.done / name).write_bytes(content)
    (bank.profile.folders.kept / ".read-by-0.2.json").unlink()
    bank.configure()
    return [row["data"] for row in journal["lines"]]


def test_files_booked_by_version_0_2_book_nothing_when_resent(bank, released):
    for content in FILES.values():
        assert bank.send(content + b"\n").startswith("0 lines booked")
        assert bank.send(content.replace(b"<Stmt><Id>", b"<Stmt><Id>copy of ")).startswith("0 lines booked")
    assert bank.emitted() == released
    assert len(bank.closed()) == len(FILES)


def test_release_0_2_entries_repeated_with_more_detail_are_not_rebooked(bank, released):
    detailed = entry("10.00", tx("10.00", B, id_="T-9"), reference="R-bare")
    other_payer = entry("10.00", tx("10.00", C, payer=OTHER_BUYER), more=NTRY_REF)
    bank.send(statement("", "", detailed, other_payer, id_="again"))
    assert bank.booked()[len(released) :] == [(1000, C)]


def test_last_page_closes_a_statement_whose_first_page_version_0_2_read(bank, released):
    bank.closed()
    last = block("147.25", "150.25", entry("3.00"), id_="paged", kinds=("OPBD/INTM", "CLBD"))
    bank.send(camt053(last, page=2, is_last=True))
    assert bank.closed() == [(14725, 15025)]
    assert len(bank.emitted()) == len(released) + 1


def test_files_read_by_version_0_2_publish_same_entries_after_restore(bank, released):
    """
    Holdfast may still have these entries. If they were published under new ids, it would book their
    money again.
    """
    bank.forget_everything()
    bank.reader.start()
    assert {line["statement_line"]: line["amount"] for line in bank.emitted()} == {
        line["statement_line"]: line["amount"] for line in released
    }


# --- pages ---


@pytest.mark.matrix(keep=2)
@pytest.mark.parametrize("order", [(0, 1, 2), (2, 1, 0), (0, 2, 1)])
@pytest.mark.parametrize(
    "pages",
    [
        [
            ("0", "10", "OPBD", "CLBD/INTM"),
            ("10", "20", "OPBD/INTM", "CLBD/INTM"),
            ("20", "30", "OPBD/INTM", "CLBD"),
        ],
        [("0", "10", "PRCD", "ITBD"), ("10", "20", "ITBD", "ITBD"), ("20", "30", "ITBD", "CLBD")],
        [("0", "", "OPBD", ""), ("", "", "", ""), ("", "30", "", "CLBD")],
        [("0", "30", "OPBD", "CLBD")] * 3,
    ],
    ids=["sub-type", "interim", "only the ends", "repeated"],
)
def test_a_statement_closes_with_its_last_missing_page(bank, pages, order):
    for number in order:
        assert bank.closed() == []
        opening, closing, *kinds = pages[number]
        page = block(opening, closing, entry("10.00", tx("10.00", A)), kinds=kinds)
        assert "warning" not in bank.send(camt053(page, page=number + 1, is_last=number == 2))
    assert bank.booked() == [(1000, A)] * 3
    assert bank.closed() == [(0, 1000), (1000, 2000), (2000, 3000)]
    assert bank.breaks() == []


def test_complete_statements_in_a_paged_message_are_each_closed(bank):
    bank.configure(accounts=DOLLARS)
    dollars = block("0", "0", id_="S-2", currency="USD")
    bank.send(camt053(block("0", "10", entry("10.00")), page=1), camt053(dollars, page=2, is_last=True))
    assert bank.closed() == [(0, 1000), (0, 0)]


def test_paged_statement_closes_a_day_booked_from_notifications(bank):
    bank.configure('book_by = "camt.054"')
    first = entry("10.00", reference="R-1")
    second = entry("20.00", reference="R-2")
    bank.send(camt054(first, second), camt053(block("0", "10", first, kinds=("OPBD", "ITBD")), page=1))
    bank.send(camt053(block("10", "30", second, kinds=("ITBD", "CLBD")), page=2, is_last=True))
    assert bank.closed() == [(0, 3000)]


# --- camt.054 as a breakdown ---

PARTS = (tx("10.00", A), tx("20.00", B, payer=OTHER_BUYER))
NAMES_N1 = tag("AddtlInfInd/MsgId", "N-1")


def unreversed_credits(bank):
    """Return the credits that no debit reverses."""
    lines = bank.emitted()
    offset = {line["takes_back"] for line in lines if "takes_back" in line}
    return {
        line["statement_line"]: (line["amount"], line["bank_reference"])
        for line in lines
        if line["kind"] == "payment" and line["statement_line"] not in offset
    }


@pytest.mark.parametrize(
    ("batch", "notifications"),
    [
        (entry("30.00", size(2), reference="R-1"), [camt054(entry("30.00", *PARTS, reference="R-1"))]),
        (entry("30.00", more=NAMES_N1), [camt054(entry("30.00", *PARTS), entry("7.00", tx("7.00", C)))]),
        (entry("30.00", more=NAMES_N1), [camt054(entry("10.00", PARTS[0]), entry("20.00", PARTS[1]))]),
        (
            entry("30.00", size(2), PARTS[0], reference="R-1"),
            [camt054(entry("30.00", *PARTS, reference="R-1"))],
        ),
        (
            entry("30.00", size(2), reference="R-1"),
            [
                camt054(entry("30.00", size(2), part, reference="R-1"), id_=f"N-{n}")
                for n, part in enumerate(PARTS)
            ],
        ),
    ],
    ids=["by reference", "by message", "single entries", "shown in part", "pages"],
)
def test_batch_is_split_identically_whether_statement_or_notification_arrives_first(
    bank, batch, notifications
):
    day = statement("0", "35", batch, entry("5.00", tx("5.00", C), reference="R-2"))
    results = []
    for files in ([*notifications, day], [day, *notifications]):
        bank.forget_everything()
        for path in bank.profile.folders.done.iterdir():
            path.unlink()
        bank.send(*files, *(content + b"\n" for content in files))
        results.append(unreversed_credits(bank))
        assert sorted(results[-1].values()) == [(500, C), (1000, A), (2000, B)]
        assert bank.closed()[-1][1] == 3500
        assert bank.breaks() == []
        assert bank.query(
            "SELECT sum(CASE WHEN is_credit THEN 1 ELSE -1 END * amount_minor) FROM connector.lines"
        ) == [3500]
    assert results[0] == results[1]


@pytest.mark.parametrize(
    "other",
    [
        entry("31.00", PARTS[0], tx("21.00", B), reference="R-1"),
        entry("30.00", *PARTS, reference="R-2"),
        entry("30.00", *PARTS, reference="R-1", booked="2026-12-17"),
        entry("-30.00", *PARTS, reference="R-1"),
        entry("30.00", size(2), PARTS[0], reference="R-1"),
    ],
)
def test_notification_that_does_not_match_a_batch_does_not_split_it(bank, other):
    sentence = bank.send(statement("0", "30", entry("30.00", size(2), reference="R-1")))
    assert "batches with missing transactions: 1" in sentence
    bank.send(camt054(other))
    assert bank.booked() == [(3000, "")]


def test_breakdown_that_matches_two_batches_splits_only_one_of_them(bank):
    batches = [entry("30.00", reference=reference, more=NAMES_N1) for reference in ("R-1", "R-2")]
    bank.send(camt054(entry("30.00", *PARTS)), statement("0", "60", *batches))
    assert bank.booked() == [(1000, A), (2000, B), (3000, "")]


def test_stored_batch_breakdown_is_encrypted_reencrypted_and_expires(bank):
    bank.send(camt054(entry("30.00", *PARTS, reference="R-1"), entry("1.00", tx("1.00", C))))
    assert all(
        BUYERS.encode() not in stored for stored in bank.query("SELECT entry FROM connector.breakdowns")
    )
    with bank.engine.begin() as connection:
        assert reencrypt_payers(connection, Vault("B" * 43 + "=", ["A" * 43 + "="])) == 2
    bank.vault = Vault("B" * 43 + "=")
    bank.configure()
    bank.send(statement("0", "30", entry("30.00", reference="R-1")))
    assert bank.booked() == [(1000, A), (2000, B)]
    bank.execute("UPDATE connector.breakdowns SET read_at = read_at - interval '401 days'")
    bank.apply_retention()
    assert bank.query("SELECT id FROM connector.breakdowns") == []


@pytest.mark.parametrize("is_read", [True, False], ids=["read", "still waiting"])
def test_batch_split_by_late_breakdown_is_republished_with_reversal_after_restore(bank, is_read):
    """
    The batch entry may already be booked as one amount, so it must be reversed before its parts
    are published, or the money is booked twice. That sequence must hold even if the breakdown
    file has an older modification time than the statement.
    """
    day = statement("0", "30", entry("30.00", size(2), reference="R-1"))
    bank.receive("day.xml", day)
    [batch] = bank.emitted()
    folders = bank.profile.folders
    (folders.incoming / "parts.xml").write_bytes(camt054(entry("30.00", *PARTS, reference="R-1")))
    os.utime(folders.incoming / "parts.xml", (1, 1))
    if is_read:
        bank.receive("day-again.xml", day)
    bank.forget_everything()
    bank.configure()
    bank.reader.start()
    assert bank.emitted()[0] == batch
    assert [line.get("takes_back") for line in bank.emitted()] == [None, batch["statement_line"], None, None]


@pytest.mark.parametrize(
    "batch",
    [entry("-30.00", more=NAMES_N1), entry("-30.00", size(2), reference="R-1")],
    ids=["by message", "by reference"],
)
def test_batch_debit_that_is_split_while_being_published_is_published_again(bank, batch):
    bank.send(statement("30", "0", batch))
    feed = JournalFeed(bank.engine)
    on_its_way = feed.wait(threading.Event(), 100, 0)
    bank.send(camt054(entry("-30.00", *PARTS, reference="R-1")))
    feed.mark_published(on_its_way, "")
    again, *_ = feed.wait(threading.Event(), 100, 0)
    assert (again.id, again.data["takes_back"]) == (on_its_way[0].id, f"{again.data['statement_line']}.b0")


# --- currencies, warnings and formats ---


def test_one_iban_has_an_account_for_each_currency(bank):
    euros = block("0", "10", entry("10.00", reference="R-1"))
    assert "empty statement in USD ignored" in bank.send(camt053(euros, block("0", "0", currency="USD")))
    both = camt053(euros, block("0", "7", entry("7.00", currency="USD"), currency="USD"))
    assert "list it in the profile once for each" in bank.send(both)
    bank.configure(accounts=DOLLARS)
    bank.send(both + b"\n")
    assert [(line["account"], line["currency"]) for line in bank.emitted()] == [
        (OURS, "EUR"),
        (f"{OURS}/USD", "USD"),
    ]
    assert bank.closed() == [(0, 1000), (0, 700)]
    assert bank.breaks() == []
    assert {bank.profile.account(name, "USD").currency for name in (OURS, f"{OURS}/USD")} == {"USD"}
    bank.profile = bank.profile.model_copy(update={"accounts": bank.profile.accounts[::-1]})
    bank.kept.close()
    bank.open()
    assert "list its EUR account first" in bank.send(both + b"\n\n")


@pytest.mark.parametrize(
    ("content", "warning"),
    [
        (
            statement("0", "99", entry("10.00")),
            "does not add up: its balances and its entries differ by 89.00 EUR",
        ),
        (
            camt053(block("0", "10", entry("10.00"), kinds=("OPAV", "CLAV"))),
            "no booked opening balance (OPBD or PRCD) and no booked closing balance (CLBD)",
        ),
        (
            statement("0", "10", entry("10.00"), entry("3.00", more=tag("Sts", "PDNG"))),
            "1 entry not booked (status is not BOOK), at line 3",
        ),
        (
            statement("0", "10", entry("10.00"), entry("0.00")),
            "1 entry not booked (amount is zero), at line 3",
        ),
        (
            statement("0", "10", entry("10.00", booked="01/02/2026")),
            "BookgDt is not a valid date), at line 2",
        ),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_statement_with_an_anomaly_is_booked_with_a_warning(bank, content, warning):
    assert warning in bank.send(content)
    assert bank.booked() == [(1000, "")]


MT940_CREDIT = (":61:2612181218C10,00NTRFNONREF", f":86:166?20SVWZ+{A}")


@pytest.mark.parametrize("book_by", ["camt.053", "mt940"])
def test_a_day_in_two_formats_is_booked_once(bank, book_by):
    files = (statement("0", "10", entry("10.00", tx("10.00", A))), mt940("0", "10", *MT940_CREDIT))
    bank.configure(f'book_by = "{book_by}"')
    for order in permutations(files):
        bank.forget_everything()
        bank.send(*order)
        assert bank.booked() == [(1000, A)]
        assert bank.closed() == [(0, 1000)]
        assert bank.query("SELECT format FROM connector.statements") == [book_by]


def test_a_change_of_format_does_not_book_a_day_again(bank):
    bank.send(statement("0", "10", entry("10.00", tx("10.00", A))))
    bank.configure('book_by = "mt940"')
    assert bank.send(mt940("0", "10", *MT940_CREDIT)).startswith("0 lines booked")
    assert bank.send(mt940("0", "20", *MT940_CREDIT * 2)).startswith("1 lines booked")
    bank.send(mt940("20", "30", *MT940_CREDIT, number="8"))
    assert bank.closed() == [(0, 1000), (1000, 2000), (2000, 3000)]
    assert bank.breaks() == []


def test_mt940_pages_are_joined_repeats_skipped_and_gaps_reported(bank):
    bank.configure(accounts=DOLLARS.replace("USD", "EUR").replace(OURS, BUYERS) + 'book_by = "mt940"\n')
    first = mt940("0", "10", *MT940_CREDIT, account=BUYERS, ends="FM")
    second = mt940("10", "30", *MT940_CREDIT * 2, account=BUYERS, number="7/2", ends="MF")
    bank.send(first)
    assert bank.closed() == []
    bank.send(first + second, second)
    assert bank.booked() == [(1000, A)] * 3
    assert bank.closed() == [(0, 1000), (1000, 3000)]
    assert bank.breaks() == []
    bank.send(mt940("35", "45", *MT940_CREDIT, account=BUYERS, number="9/1"))
    assert bank.breaks() == ["gap"]
