"""A balance list is read in spreadsheets' formats; a doubtful row is refused with its line number."""

import pytest

from holdfast.office.shops.carry_over.balance_files import MAX_SELLERS, BadBalanceFile, read_balances

HEADER = "seller_id;amount;currency\n"


@pytest.mark.parametrize(
    "content",
    [
        b"seller_id,amount,currency\n007,1234.5,EUR\ns 2,3,EUR",
        b'seller_id,amount,currency\n007,"1,234.50",EUR\ns 2,3.00,EUR\n,,\n',
        b"\xef\xbb\xbfseller_id;amount;currency\r\n007;1.234,50;EUR\r\ns 2;3;eur\r\n",
        "Balances\n\nName\tCurrency\tSeller ID\tAmount\nJ\xf6rg\tEUR\t007\t1234,5\nLi\tEUR\ts 2\t3\n".encode(
            "utf-16"
        ),
        "sep=;\nseller_id;amount;currency\n007;1\xa0234,50 €;EUR\ns 2;EUR 3,00;EUR\n".encode("cp1252"),
        b'seller_id,amount,currency\n="007",1234.50,EUR\n s 2 ,3,EUR\n',
    ],
    ids=["plain", "thousands", "semicolons", "other columns in UTF-16", "symbols in Windows-1252", "formula"],
)
def test_balance_list_is_read_in_common_spreadsheet_formats(content):
    balances = read_balances(content)
    assert (balances.amounts_minor, balances.currency) == ({"007": 123_450, "s 2": 300}, "EUR")


@pytest.mark.parametrize(
    ("currency", "cell", "minor"),
    [
        ("JPY", "1500", 1_500),
        ("KWD", "0,125", 125),
        ("KWD", "1.2500", 1_250),
        ("KWD", "1250", 1_250_000),
        ("BRL", "R$ 1.234,50", 123_450),
        ("CAD", "1 234,50 $", 123_450),
        ("MXN", "$1,234.50", 123_450),
        ("PLN", "12,50 zł", 1_250),
        ("SEK", "12,50 kr", 1_250),
        ("DKK", "kr.50", 5_000),
        ("USD", "$.50", 50),
        ("EUR", "EUR .50", 50),
        ("INR", "Rs.500", 50_000),
        ("INR", "1,25,000.00", 12_500_000),
        ("INR", "1,25,000", 12_500_000),
        ("INR", "₹ 12,34,56,789.50", 12_345_678_950),
        ("INR", "₹125,000.00", 12_500_000),
        ("INR", "Rs.1,25,000/-", 12_500_000),
        ("PKR", "Rs 50", 5_000),
        ("CNY", "￥1,250.00", 125_000),
        ("CNY", "1250元", 125_000),
        ("JPY", "1,250,000円", 1_250_000),
        ("KRW", "₩1,250,000", 1_250_000),
        ("IDR", "Rp1.250.000", 125_000_000),
        ("JPY", "¥12,500", 12_500),
        ("JPY", "12,000", 12_000),
        ("KRW", "₩125,000", 125_000),
        ("INR", "₹48,000", 4_800_000),
        ("INR", "Rs.48,000/-", 4_800_000),
        ("INR", "48,50", 4_850),
        ("INR", "0,500", 50),
    ],
)
def test_amounts_are_in_the_major_units_of_their_currency(currency, cell, minor):
    assert read_balances(f"{HEADER}a;{cell};{currency}".encode()).amounts_minor == {"a": minor}


@pytest.mark.parametrize(
    ("rows", "problem"),
    [
        ("a;5;EUR\nb;1.234;EUR", "line 3: amount 1.234 may have decimals or a thousands separator"),
        ("a;5,50;EUR\nb;1.25;EUR", r"mixes decimal points and commas \(1.25 in line 3, 5,50 in line 2\)"),
        ("a;5,50;EUR\nb;0,125;EUR", "line 3: amount .* has a fraction of a minor unit"),
        ("a;1E+05;EUR", "line 2: amount .* is not a plain number"),
        ("a;$5;EUR", "line 2: amount .* is not a plain number"),
        ("a;R$ 5;USD", "line 2: amount .* is not a plain number"),
        ("a;5 kr;PLN", "line 2: amount .* is not a plain number"),
        *(
            (f"a;{cell};INR", "line 2: amount .* is not a plain number")
            for cell in ("1,25,00", "1,25,0000", "1,2,500", "1,250,00,000", "1.25.000", "₹1.25 L", "¥5")
        ),
        *((f"a;{cell};JPY", "is not a plain number") for cell in ("5元", "CN¥5", "RMB 5", "5万円")),
        *((f"a;{cell};CNY", "is not a plain number") for cell in ("5円", "JP¥5", "1.5万元", "\\5")),
        ("a;1,25,000;INR\nb;1,25;INR", r"mixes decimal points and commas \(1,25,000 in line 2, 1,25 in"),
        ("a;₹1,25;INR", "line 2: amount ₹1,25 would have a decimal comma"),
        ("a;12,50;INR\nb;₹45,000;INR", "line 3: amount ₹45,000 would have a decimal comma"),
        *(
            (f"a;{row}", "^line 2: amount .* is not a plain number$")
            for row in ("₹.500;INR", "₹ .500/-;INR", "₨.500;PKR", "Rs .500;INR", "RM.50;MYR", "RM,50;MYR")
        ),
        ("a;INR.500;INR", "^line 2: amount .* is not a plain number$"),
        ("a;₹1.250;INR", "may have decimals or a thousands separator"),
        *((f"a;980.000;{code}", "may have decimals or a thousands") for code in ("JPY", "KRW", "INR")),
        ("a;12,500;JPY\nb;980.000;JPY", "^line 3: amount 980.000 may have decimals or a thousands"),
        *((f"a;12,500;{code}", "may have decimals or a thousands") for code in ("EUR", "ISK", "KWD")),
        ("a;¥12,50;JPY", "has a fraction of a minor unit"),
        ("a;₹48,50;INR", "would have a decimal comma"),
        ("a;48,50;INR\nb;48,000;INR", "^line 3: amount 48,000 has a thousands comma, but another"),
        ("a;1.250.000;KRW\nb;₩12,000;KRW", "^line 3: amount 12,000 has a thousands comma, but another"),
        *((f"a;{cell};JPY", "is negative") for cell in ("-¥12,500", "(12,500)", "¥-12,500")),
        ("a;? 1,25,000.00;INR", "is not a plain number; .*save it as CSV in UTF-8"),
        ("a;;EUR", "line 2: amount is empty"),
        ("a;0;EUR", "lists no seller with a balance above 0"),
        ("a;.0;JPY", "lists no seller with a balance above 0"),
        ("a;0;EUR\na;5;EUR", "line 3: seller a is already in line 2"),
        *(
            (f"a;{cell};EUR", "line 2: amount .* is negative, and a debt cannot be carried over")
            for cell in ("-5", "(5)", "5-", "-€5", "€ -5", "(€5)", "€ (5)", "\u22125 €")
        ),
        *(
            (f"a;5;EUR\nb;7;EUR\n{total}", "^line 4: this looks like a total row: remove it$")
            for total in (";12;", ";12 €;EUR", "Total;12;", "All sellers;12", "Summe:;99;", "合计;12;EUR")
        ),
        ("a;1.250;KWD", "KWD allows both.* write 1.2500 for decimals, or 1250 for thousands"),
        *(
            (f"a;5;EUR\n\n{id_};5;EUR", "line 4: .* a spreadsheet has rounded")
            for id_ in ("1.23E+11", "1,23E+11", "1E+11")
        ),
        *((f"{id_};5;EUR", "line 2: seller_id must be 1 to 64") for id_ in ("", "x" * 65, "J\xf6rg")),
        ("a;5;EUR\nb;5;EUR\na;5;EUR", "line 4: seller a is already in line 2"),
        ("a;5;EUR\nb;5;USD", "line 3: currency is USD, but EUR above"),
        ("a;5;", "line 2: currency must be an ISO 4217 code"),
        ("a;5;50;EUR", "line 2 has 4 cells"),
        ("", "lists no seller"),
    ],
)
def test_ambiguous_or_invalid_row_is_refused_with_its_line_number(rows, problem):
    with pytest.raises(BadBalanceFile, match=problem):
        read_balances(f"{HEADER}{rows}".encode())


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        (b"", "no header"),
        (b"PK\x03\x04\x00\xff", 'save it as "CSV UTF-8"'),
        ("seller_id,amount,currency\na,1.00,EUR".encode("utf-16-le"), "its encoding may be the cause"),
        (b"seller_id,amount\na,1", "lacks the column currency"),
        (
            b"Balances, May;;\nVendor;Balance;Currency\na;1,50;EUR",
            "line 2: the header lacks the columns seller_id, amount, and has 'vendor, balance, currency'",
        ),
    ],
)
def test_file_without_seller_id_amount_and_currency_columns_is_refused(content, problem):
    with pytest.raises(BadBalanceFile, match=problem):
        read_balances(content)


def test_comma_in_yen_is_decimal_if_another_row_groups_thousands_with_dots():
    balances = read_balances(f"{HEADER}a;980,000;JPY\nb;1.250,000;JPY".encode())
    assert balances.amounts_minor == {"a": 980, "b": 1_250}


def test_lakh_grouping_identifies_the_comma_as_thousands_separator():
    balances = read_balances(f"{HEADER}a;1,250;INR\nb;1,25,000;INR\nc;1.25;INR".encode())
    assert balances.amounts_minor == {"a": 125_000, "b": 12_500_000, "c": 125}


@pytest.mark.parametrize(
    ("encoding", "row"),
    [
        ("gbk", "张三|￥1,250.00|CNY"),
        # The second byte of 億 and of ポ is the delimiter.
        ("gbk", "億|1250|CNY"),
        ("cp932", "ポチ|\\1,250,000|JPY"),
        ("cp949", "김|1250원|KRW"),
        ("cp950", "陳|1250元|TWD"),
    ],
)
def test_list_that_an_asian_encoding_garbles_is_refused_and_can_be_saved_as_utf8(encoding, row):
    text = f"seller_id|name|amount|currency\na|{row}"
    with pytest.raises(BadBalanceFile, match="such as GBK, save it as CSV in UTF-8"):
        read_balances(text.encode(encoding))
    assert [*read_balances(text.encode()).amounts_minor] == ["a"]


def test_names_in_an_asian_encoding_do_not_change_the_amounts():
    content = "seller_id,name,amount,currency\na,张三,1250.00,CNY".encode("gbk")
    assert read_balances(content).amounts_minor == {"a": 125_000}


def test_rupee_amount_with_a_decimal_comma_is_still_read():
    """Version 0.9 accepted this format, so files written for that version must stay readable."""
    assert read_balances(f"{HEADER}a;1,25;INR\nb;INR 2,50;INR".encode()).amounts_minor == {"a": 125, "b": 250}


def test_balances_of_zero_are_skipped_and_counted():
    rows = "a;0;PLN\nb;5,00 zł;PLN\nc;-0,00;PLN\nd; -   zł ;PLN"
    balances = read_balances(f"{HEADER}{rows}".encode("cp1250"))
    assert (balances.amounts_minor, balances.lines, balances.skipped) == ({"b": 500}, {"b": 3}, 3)


def test_the_first_twenty_bad_lines_are_reported_together():
    rows = "a;5;\nb;5;50;EUR\ngood;5;EUR\n" + "".join(f"s-{number};x;EUR\n" for number in range(21))
    with pytest.raises(BadBalanceFile) as refusal:
        read_balances(f"{HEADER}{rows}".encode())
    *first, rest = refusal.value.args
    assert [int(message.split()[1].rstrip(":")) for message in first] == [2, 3, *range(5, 23)]
    assert rest == "and 3 more"


def test_seller_ids_that_look_like_spreadsheet_artefacts_are_accepted_unchanged():
    """Version 0.8 accepted these ids, so files written for that version must stay readable."""
    balances = read_balances(f"{HEADER}1001.0;1;EUR\n#N/A;2;EUR\nTotal;3;EUR".encode())
    assert balances.amounts_minor == {"1001.0": 100, "#N/A": 200, "Total": 300}


def test_a_file_has_at_most_ten_thousand_sellers():
    full = HEADER + "".join(f"{number}e5;1;EUR\n" for number in range(MAX_SELLERS))
    assert read_balances(f"{full}none;0;EUR".encode()).total_minor == 1_000_000
    with pytest.raises(BadBalanceFile, match="more than 10,000 sellers: move in waves"):
        read_balances(f"{full}last;1;EUR".encode())
