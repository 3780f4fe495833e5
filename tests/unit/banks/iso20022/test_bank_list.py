"""The CSV file with the bank's list of received payment files."""

import pytest

from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.payments.bank_list import ListedFile, ListedPayment, read_bank_list

HEADER = "file,end_to_end_id,amount,currency,account\n"
FILE = "HFNR6JLFHCQEWMJW"
OTHER = "HF7TQ2XKD4MZ9BWA"
A = "a" * 32
B = "b" * 32
IBAN = "DE89370400440532013000"


def test_bank_list_saved_by_a_spreadsheet_is_parsed():
    text = (
        "File;End to end id;Amount;Currency;Account\r\n"
        f"pain_{FILE}.xml;{A.upper()};1.200,50;eur;DE89 3704 0044 0532 0130 00\r\n"
        f"{OTHER};;;;\r\n{FILE};;;;\r\n{FILE};{B};3,00;EUR;00123\r\n"
    )
    assert read_bank_list(text.encode("utf-16")) == [
        ListedFile(FILE, "EUR", "", [ListedPayment(A, 120_050, IBAN), ListedPayment(B, 300, "00123")]),
        ListedFile(OTHER),
    ]


def test_bank_list_with_only_a_header_is_empty():
    assert read_bank_list(HEADER.encode()) == []


@pytest.mark.parametrize(
    ("row", "problem"),
    [
        (f"../x,{B},1.00,EUR,{IBAN}", "not the id of a payment file"),
        (f"{FILE},w-1,1.00,EUR,{IBAN}", "not 32 hexadecimal digits"),
        (f"{FILE},,1.00,EUR,{IBAN}", "not 32 hexadecimal digits"),
        (f"{FILE},{B},,EUR,{IBAN}", "above 0"),
        (f"{FILE},{B},-1.00,EUR,{IBAN}", "above 0"),
        (f"{FILE},{B},1.001,EUR,{IBAN}", "1.001"),
        (f"{FILE},{B},99999999999999999999.00,EUR,{IBAN}", ""),
        (f"{FILE},{B},1.00,EURO,{IBAN}", "not a code"),
        (f"{FILE},{B},1.00,USD,{IBAN}", "another currency"),
        (f"{FILE},{B},1.00,EUR,", "account must be"),
        (f"{FILE},{B},1.00,EUR,1.23E+11", "all its digits"),
        (f"{FILE},{B},1.00,EUR,{IBAN[:-1]}1", "mistyped"),
        (f"{OTHER},{A},1.00,EUR,{IBAN}", "listed twice"),
    ],
)
def test_invalid_row_is_refused_with_its_line_number(row, problem):
    with pytest.raises(Unreadable, match=f"^line 3: .*{problem}"):
        read_bank_list(f"{HEADER}{FILE},{A},1.00,EUR,{IBAN}\n{row}\n".encode())


@pytest.mark.parametrize("content", [b"", b"file,amount\n"])
def test_file_without_the_header_is_refused(content):
    with pytest.raises(Unreadable, match="needs a header"):
        read_bank_list(content)
