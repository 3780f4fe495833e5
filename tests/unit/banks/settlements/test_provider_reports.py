"""A provider's report gives the same lines however it was saved, or is refused with the cause."""

import csv
import io
import json
import re
from pathlib import Path

import pytest

from banks.iso20022.formats.messages import Unreadable
from banks.settlements.layouts import LAYOUTS
from banks.settlements.reports import as_events, read_settlements, recognise
from banks.settlements.row_types import ADYEN_TYPES, STRIPE_CATEGORIES
from schemas.provider_settled import LineKind, ProviderSettled, ReportFormat
from tests.workflow_support.provider_reports import ADYEN, GENERIC, STRIPE, generic, payments

# The same settlement in each format.
SAMPLES = {"stripe": STRIPE, "adyen": ADYEN, "generic": GENERIC}
EACH_FORMAT = pytest.mark.parametrize("report", SAMPLES.values(), ids=SAMPLES)
EACH_LAYOUT = pytest.mark.parametrize("layout", LAYOUTS, ids=lambda layout: layout.format)


@pytest.fixture
def read(tmp_path):
    def events(content, name="cards_1.csv"):
        path = tmp_path / "report"
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        return dict(
            part for settlement in read_settlements(recognise(path), name) for part in as_events(settlement)
        )

    return events


def lines_of(events):
    parts = [ProviderSettled.model_validate_json(json.dumps(data)) for data in events.values()]
    return sorted((x.kind, x.reference, x.gross, x.fee, x.net) for part in parts for x in part.lines)


def resaved(report, delimiter=",", cell=str, rows=list):
    out = io.StringIO()
    table = rows([[cell(value) for value in row] for row in csv.reader(io.StringIO(report))])
    csv.writer(out, delimiter=delimiter).writerows(table)
    return out.getvalue()


def number(write):
    return lambda cell: write(float(cell)) if re.fullmatch(r"-?\d+\.\d\d", cell) else cell


GERMAN = number(lambda value: f"{value:,.2f}".translate(str.maketrans(",.", ".,")))


def test_each_format_has_one_layout_and_a_sample():
    assert sorted(layout.format for layout in LAYOUTS) == sorted(ReportFormat) == sorted(SAMPLES)


@EACH_LAYOUT
def test_a_report_is_recognised_as_its_own_format(read, layout):
    """
    Layouts are tried in order, so a report that shares column names with an earlier layout could be
    mistaken for that format.
    """
    assert {data["format"] for data in read(SAMPLES[layout.format]).values()} == {layout.format}


@EACH_LAYOUT
def test_every_column_that_a_layout_uses_is_listed_as_required_or_optional(layout):
    """A column that is in neither list would silently be read as empty."""
    assert {layout.settlement, layout.currency, layout.provider} - {None} <= set(layout.required)
    named = {*layout.amounts, layout.account, layout.own_payout} - {None}
    assert named <= {*layout.required, *layout.optional}


@EACH_LAYOUT
def test_missing_required_column_is_refused_with_export_instructions(read, layout):
    for column in layout.required:
        report = resaved(SAMPLES[layout.format], cell=lambda cell, gone=column: "x" if cell == gone else cell)
        with pytest.raises(Unreadable, match=re.escape(f"the columns {column}: export {layout.export} with")):
            read(report)


@EACH_FORMAT
def test_each_format_gives_the_same_report_entries(read, report):
    events = read(report)
    assert lines_of(events) == [
        ("chargeback", "pi_0", -4000, 1500, -5500),
        ("fee", None, -200, 0, -200),
        ("payment", "pi_1", 125000, 1900, 123100),
        ("payment", "pi_2", 10050, 176, 9874),
        ("refund", "pi_1", -2000, 0, -2000),
        ("reserve", None, -10000, 0, -10000),
    ]
    [data] = events.values()
    assert (data["provider"], data["currency"], data["net"], data["line_count"]) == (
        "cards",
        "EUR",
        115274,
        6,
    )


@EACH_FORMAT
@pytest.mark.parametrize(
    "save",
    [
        lambda report: report.encode("utf-8-sig"),
        lambda report: resaved(report, "\t").encode("utf-16"),
        lambda report: resaved(report, ";", GERMAN).encode("cp1252"),
        lambda report: resaved(report, ",", GERMAN),
        lambda report: resaved(report, cell=number(lambda value: f"{value:,g}")),
        lambda report: "sep=;\nDecember's payouts;;\n\n" + resaved(report, ";") + ";;;\n",
        lambda report: resaved(report, rows=lambda rows: [row[::-1] for row in (rows[0], *rows[:0:-1])]),
        lambda report: report.replace("\n", "\r").rstrip(),
        lambda report: report + report.splitlines()[0] + "\n" + report.splitlines()[1],
    ],
    ids=["bom", "utf-16", "german", "quoted", "short", "titles", "reordered", "cr", "repeated"],
)
def test_a_file_that_was_saved_again_gives_the_same_events(read, report, save):
    assert read(save(report)) == read(report)


@pytest.mark.parametrize(
    ("report", "cause"),
    [
        (STRIPE.replace("1231.00", "1231.01"), "line 2: net: 1231.01 is not gross 1250.00 less fee 19.00"),
        (STRIPE.replace("payment_intent_id", "x"), "lacks the columns payment_intent_id"),
        (STRIPE.replace("po_1,txn_2", ",txn_2"), "line 3: automatic_payout_id: it is empty"),
        (STRIPE.replace("description", "net"), "two columns named net"),
        (STRIPE.replace('brass"', "brass"), "is not valid CSV"),
        (ADYEN.replace("1152.74", "1152.00"), "add up to 1152.74 EUR, but its payout is 1152.00"),
        (ADYEN.replace("1.76", "1.75"), "line 3: the net amount is not the gross amount less"),
        (ADYEN.replace("pi_2", "8.8153E+15"), "line 3: Psp Reference: a spreadsheet has rounded it"),
        (ADYEN.replace("AcmeShop,pi_2", "Other,pi_2"), "several merchant accounts"),
        (GENERIC.replace("l-2", "l-1"), "line 3: an earlier row has the same id"),
        (GENERIC.replace("98.74,EUR", "98.74,USD"), "line 3: settlement s-1 mixes EUR and USD"),
        (GENERIC.replace("100.50", '"100,50"'), "mixes decimal points and commas"),
        (GENERIC.replace("100.50", "100,50"), "line 3 has 10 cells"),
        (GENERIC.replace("100.50", "100.505"), "line 3: gross: .* fraction of a minor unit"),
        (GENERIC.replace("100.50", "NaN"), "line 3: gross: 'NaN' is not a plain number"),
        (GENERIC.replace("refund", "payment"), "line 4: gross: it must be positive"),
        (GENERIC.replace("reserve", "bonus"), "line 7: kind: 'bonus' is not one of"),
        (GENERIC.replace("pi_2", "pi_é"), "line 3: reference: .* printable ASCII"),
        (generic("cards,s,1,payment,p,1.000,0,1.000,JPY"), "line 2: gross: 1.000 may have decimals or"),
        (generic(*(f"cards,s,{n},payment,88153023456789{n}0,1,0,1,EUR" for n in range(6))), "to 15 digits"),
    ],
    ids=lambda value: value[:30] if "\n" not in value else "",
)
def test_a_bad_report_is_refused_with_its_line_and_cause(read, report, cause):
    with pytest.raises(Unreadable, match=cause):
        read(report)


@pytest.mark.parametrize("name", ["settlement_detail_report_batch_17.csv", "My report.csv"])
def test_a_file_name_without_a_provider_is_refused(read, name):
    with pytest.raises(Unreadable, match="NAME_anything"):
        read(ADYEN, name)


@pytest.mark.parametrize(("amount", "minor"), [("1250,0,1250,JPY", 1250), ("1.250,0,1.250,KWD", 1250)])
def test_amounts_have_their_currencys_decimals(read, amount, minor):
    assert lines_of(read(generic(f"cards,s,1,payment,p,{amount}"))) == [("payment", "p", minor, 0, minor)]


def test_a_batch_number_with_decimals_is_the_same_batch(read):
    assert read(ADYEN.replace(",17\n", ",17.0\n")) == read(ADYEN)


def test_equal_rows_without_an_id_are_separate_report_entries(read):
    header, *rows = ADYEN.splitlines()
    refund = rows[2].replace("M3", "")
    fee = rows[4]
    kinds = [line[0] for line in lines_of(read(f"{header}\n{refund}\n{refund}\n{fee}\n{fee}"))]
    assert kinds == ["fee", "fee", "refund", "refund"]


def test_an_unknown_category_is_left_for_manual_review(read):
    assert ("other", "pi_1", -2000, 0, -2000) in lines_of(read(STRIPE.replace("refund", "not_invented_yet")))


@pytest.mark.parametrize(
    ("report", "converted"),
    [
        (STRIPE, STRIPE.replace("eur,pi_2", "usd,pi_2").replace(",,eur,pi_0", ",,usd,pi_0")),
        (ADYEN, ADYEN.replace("M2,EUR,,100.50", "M2,KWD,,33.125").replace("M4,EUR,40.00", "M4,JPY,6500")),
    ],
    ids=["stripe", "adyen"],
)
def test_currency_conversion_sends_a_payment_to_manual_review_but_not_a_chargeback(read, report, converted):
    expected = [("other", *line[1:]) if line[1] == "pi_2" else line for line in lines_of(read(report))]
    assert lines_of(read(converted)) == sorted(expected)


def documented(column):
    """Return the (name, kind, sign) of each type in a column of the docs' table, and of the other types."""
    table = Path("docs/reference/bank-files.md").read_text().split("## Row types")[1].split("\n## ")[0]
    rows = [row.split("|")[1:] for row in table.splitlines() if row.startswith("| `")]
    listed = [
        (name, row[0].strip(" `"), 1 if "above" in row[1] else -1)
        for row in rows
        for name in re.findall(r"`(\w+)`", row[column])
    ]
    types = {2: STRIPE_CATEGORIES, 3: ADYEN_TYPES}[column]
    return listed + [(name, "other", -1) for name in types[LineKind.OTHER]]


@pytest.mark.parametrize(("column", "types"), [(2, STRIPE_CATEGORIES), (3, ADYEN_TYPES)])
def test_the_docs_list_each_row_type_once_with_its_kind(column, types):
    listed = [(name, kind) for name, kind, _ in documented(column)]
    assert listed == [(name, kind) for kind, names in types.items() for name in names]
    assert len(dict(listed)) == len(listed)
    assert set(types) == set(LineKind)


def test_each_row_type_is_read_as_the_docs_say(read):
    def stripe(name, sign):
        return f"{STRIPE.splitlines()[0]},source_id\npo_1,t,,eur,{sign * 7},0,{sign * 7},{name},,,pi_1,other"

    def adyen(name, sign):
        amounts = ",7" if sign > 0 else "7,"
        return f"{ADYEN.splitlines()[0]}\nA,B,pi_1,o,{name},M1,EUR,{amounts},1,EUR,{amounts},,,,,17"

    for column, report in ((2, stripe), (3, adyen)):
        for name, kind, sign in documented(column):
            assert lines_of(read(report(name, sign))) == [(kind, "pi_1", sign * 700, 0, sign * 700)], name
            [(opposite, *_)] = lines_of(read(report(name, -sign)))
            assert opposite == (kind if kind in {"fee", "reserve"} else "other"), name


def test_payment_settled_by_another_acquirer_is_skipped(read):
    external = "Acme,AcmeShop,pi_9,o,SettledExternallyWithInfo,M9,EUR,,80.00,1,EUR,,,,,,,17\n"
    assert read(ADYEN + external) == read(ADYEN)


@pytest.mark.parametrize(
    ("header", "export"),
    [
        ("id,Created date (UTC),Amount,Amount Refunded,Currency,Status", "Stripe's itemised payout"),
        ("id,Type,Source,Amount,Fee,Net,Currency,Created (UTC),Available On (UTC)", "Stripe's itemised"),
        ("reporting_category,currency,count,gross,fee,net", "Stripe's itemised payout"),
        ("balance_transaction_id,currency,gross,fee,net,reporting_category", "Stripe's itemised payout"),
        ("Company Account,Merchant Account,Psp Reference,Record Type,Main Amount", "Adyen's settlement"),
    ],
)
def test_wrong_export_type_is_refused_with_the_one_to_choose(read, header, export):
    with pytest.raises(Unreadable, match=f"export {export}"):
        read(f"{header}\n", "My export.csv")


def test_the_docs_example_is_a_report_whose_ids_survive_a_spreadsheet(read):
    example = Path("docs/reference/bank-files.md").read_text().split("```csv\nprovider,")[1].split("```")[0]
    [data] = read(f"provider,{example}").values()
    assert data["settlement_id"][0].isalpha()


def test_every_event_of_a_large_settlement_carries_the_whole_settlements_totals(read):
    events = read(payments(2000) + "cards,s-2,x,fee,,0,1.00,-1.00,USD\n")
    assert len(lines_of(events)) == 2001
    totals = {(data["settlement_id"], data["net"], data["line_count"]) for data in events.values()}
    assert totals == {("s-1", 1950000, 2000), ("s-2", -100, 1)}
