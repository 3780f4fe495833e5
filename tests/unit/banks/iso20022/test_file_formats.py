"""Encodings, archives and foreign formats of incoming files."""

import gzip
import io
import zipfile

import pytest

from banks.iso20022.formats import xml_files
from banks.iso20022.formats.detection import MAX_FILE_BYTES, Format, format_of
from banks.iso20022.formats.messages import Unreadable
from banks.iso20022.formats.xml_files import read_elements
from banks.iso20022.transport.archives import unpack
from banks.settlements.reports import CSV_ADVICE

DOCUMENT = '<?xml version="1.0" encoding="{}"?>\n<Document><Nm>Jürgen Groß</Nm></Document>\n'
UTF8 = DOCUMENT.format("UTF-8").encode()
MT940 = (
    b":20:START\r\n:25:DE02120300000000202051\r\n:28C:1/1\r\n:60F:C261221EUR0,00\r\n:62F:C261221EUR0,00\r\n-"
)


def zipped(members):
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, content in members.items():
            archive.writestr(name, content)
    return packed.getvalue()


@pytest.fixture
def file(tmp_path):
    def write(content):
        (tmp_path / "file").write_bytes(content)
        return tmp_path / "file"

    return write


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "in").mkdir()
    return tmp_path / "in"


def names(path):
    return [element.text for _, element in read_elements(path, ("Nm",))]


WRONGLY_DECLARED = [
    DOCUMENT.format("UTF-8").encode("latin-1"),
    DOCUMENT.format("US-ASCII").encode("cp1252"),
    DOCUMENT.format("ANSI").encode("cp1252"),
    DOCUMENT.format("zlib").encode(),
    DOCUMENT.format("UTF-16").encode("utf-16")[:-1],
]


@pytest.mark.parametrize("content", WRONGLY_DECLARED, ids=range(5))
def test_xml_that_declares_the_wrong_encoding_is_refused(file, content):
    with pytest.raises(Unreadable, match=r"cannot be decoded as .* ask the bank for a file in UTF-8"):
        names(file(content))


@pytest.mark.parametrize("content", [*WRONGLY_DECLARED[:4], DOCUMENT.format("UTF-16").encode()], ids=range(5))
def test_wrongly_declared_xml_of_release_0_12_keeps_its_text(file, content):
    read = read_elements(file(content), ("Nm",), as_release_0_12=True)
    assert [element.text for _, element in read] == ["Jürgen Groß"]


def test_utf8_that_declares_utf16_is_refused_with_the_encoding_as_a_cause(file):
    with pytest.raises(Unreadable, match="check that its encoding is utf-16"):
        names(file(DOCUMENT.format("utf-16").encode()))


def test_documents_in_different_encodings_are_refused(file):
    with pytest.raises(Unreadable, match="different encodings"):
        names(file(DOCUMENT.format("ISO-8859-1").encode("latin-1") + UTF8))


def test_deep_xml_with_long_names_is_refused_and_fills_no_memory(file):
    path = file(
        b"<Ntry>"
        + (b"<%b>" % (b"a" * 1_500)) * 60
        + b"<b/>" * 7_000
        + (b"</%b>" % (b"a" * 1_500)) * 60
        + b"</Ntry>"
    )
    with pytest.raises(Unreadable, match="name is longer than any in a bank message"):
        [*read_elements(path, ("Ntry",))]
    for _, element in read_elements(path, ("Ntry",), as_release_0_12=True):
        assert not xml_files.Fields(element).has("a" * 1_500)


@pytest.mark.parametrize("method", [zipfile.ZIP_BZIP2, zipfile.ZIP_LZMA], ids=["bzip2", "LZMA"])
def test_zip_whose_expansion_cannot_be_limited_is_refused(tmp_path, folder, method):
    with zipfile.ZipFile(tmp_path / "day.zip", "w", method) as archive:
        archive.writestr("a.xml", UTF8)
    with pytest.raises(Unreadable, match="bzip2 or LZMA: unpack it yourself"):
        unpack(tmp_path / "day.zip", "day.zip", folder)


@pytest.mark.parametrize(
    "content",
    [
        DOCUMENT.format("ISO-8859-1").encode("latin-1"),
        DOCUMENT.format("windows-1252").encode("cp1252"),
        DOCUMENT.format("IBM850").encode("cp850"),
        DOCUMENT.format("UTF-8").encode("utf-16"),
        DOCUMENT.format("UTF-16").encode("utf-16-be"),
        DOCUMENT.format("ISO-8859-1").encode("utf-8-sig"),
        b"\r\n " + UTF8,
        UTF8 + b"\x1a",
        UTF8 + b"\0" * 200_000,
        UTF8.replace(b"n G", b"n\x0bG"),
    ],
    ids=range(10),
)
def test_xml_is_decoded_as_it_declares_or_by_its_byte_order_mark(file, content):
    assert format_of(file(content)) is Format.XML
    assert names(file(content)) == ["Jürgen Groß"]


def test_every_document_of_a_file_is_read_wherever_a_chunk_ends(file):
    for padding in range((1 << 16) - len(UTF8) * 2 - 4, (1 << 16) - len(UTF8) + 1):
        assert names(file(UTF8 + b" " * padding + b"\xef\xbb\xbf" + UTF8)) == ["Jürgen Groß"] * 2


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (UTF8 + UTF8[:-8], "ends too early"),
        (UTF8[:-12] + UTF8, "ends too early"),
        (UTF8 + MT940, "text outside its documents"),
        (UTF8.replace(b"n G", b"n & G"), "EntityRef"),
        (UTF8.replace(b"<Nm>", b"\0" * 70_000 + b"<Nm>"), "not well-formed XML"),
        ('<!DOCTYPE a [<!ENTITY b "c">]><a/>'.encode("utf-16"), "document type"),
    ],
    ids=range(6),
)
def test_damaged_xml_is_refused(file, content, message):
    with pytest.raises(Unreadable, match=message):
        names(file(content))


def test_foreign_xml_does_not_fill_the_memory(file, monkeypatch):
    monkeypatch.setattr(xml_files, "_MAX_UNREAD_BYTES", 1 << 20)
    assert len(names(file(b"<a>" + b"<Nm>name</Nm>" * 100_000 + b"</a>"))) == 100_000
    with pytest.raises(Unreadable, match="more than 1 MiB in one piece"):
        names(file(b"<a>" + b"<Id>name</Id>" * 100_000 + b"</a>"))


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"Date;Name;Amount\n22.12.2026;Ida;12,50\n", "like CSV: .* provider, export .* camt.053"),
        ("Account 1\n\nDate\tName\tAmount\n".encode("utf-16"), "looks like CSV"),
        (b"%PDF-1.7\n", "looks like a PDF"),
        (b"<!doctype html><html>", "HTML"),
        (b"OFXHEADER:100\n", "OFX"),
        (b'{"transactions": [1, 2, 3]}', "JSON"),
        (MT940.replace(b":60F:C261221", b":34F:"), "MT942"),
        (b"-----BEGIN PGP MESSAGE-----\n", "PGP message: decrypt"),
        (b"7z\xbc\xaf\x27\x1c", "7z archive"),
        (b"\r\n", "is empty"),
        (b"No data today", "text in an unknown format"),
    ],
)
def test_unsupported_format_is_refused_with_the_formats_name(file, content, message):
    with pytest.raises(Unreadable, match=message):
        format_of(file(content), csv_advice=CSV_ADVICE)


@pytest.mark.parametrize("start", [b"", b"\xef\xbb\xbf\r\n", b"\x01{1:F01BANKDEFFAXXX}{2:O940}{4:\r\n"])
def test_mt940_is_recognised(file, start):
    assert format_of(file(start + MT940)) is Format.MT940


def test_file_above_the_size_limit_is_refused(file):
    path = file(UTF8)
    with path.open("ab") as sparse:
        sparse.truncate(MAX_FILE_BYTES + 1)
    with pytest.raises(Unreadable, match="the limit is 4 GiB"):
        format_of(path)


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        (zipped({}), []),
        (gzip.compress(UTF8), ["day"]),
        (zipped({"__MACOSX/._a.xml": b"x", "d/.DS_Store": b"x", "Thumbs.db": b"x", "d/": b""}), []),
        (zipped({"../../a.xml": UTF8, "d\\a.xml": UTF8}), ["day.a.xml", "day.a.2.xml"]),
        (zipped({"a.xml.gz": gzip.compress(UTF8)}), ["day.a.xml"]),
        (zipped({"ä" * 300 + ".xml": UTF8}), ["day." + "ä" * 86 + ".xml"]),
    ],
    ids=range(6),
)
def test_archive_is_unpacked_without_metadata_files_or_folder_paths(file, folder, content, expected):
    unpacked = unpack(file(content), "day.zip", folder)
    assert ([path.name for path in unpacked.files], unpacked.damaged) == (expected, [])
    assert [path.read_bytes() for path in folder.iterdir()] == [UTF8] * len(expected)


def test_damaged_archive_member_is_reported_and_the_others_are_unpacked(file, folder):
    content = zipped({"a.xml": UTF8, "b.xml.gz": gzip.compress(UTF8)[:-9], "c.xml": UTF8})
    unpacked = unpack(file(content), "day.zip", folder)
    assert unpacked.damaged == ["member day.b.xml can't be unpacked (it is damaged or incomplete)"]
    assert sorted(path.name for path in folder.iterdir()) == ["day.a.xml", "day.c.xml"]


@pytest.mark.parametrize(
    ("pack", "message"),
    [
        (lambda: zipped({"a.xml": UTF8, "b.xml": b" " * (17 << 20)}), "compression ratio"),
        (lambda: gzip.compress(b" " * (17 << 20)), "compression ratio"),
        (lambda: zipped(dict.fromkeys("abc", gzip.compress(b" " * (6 << 20)))), "compression ratio"),
        (lambda: gzip.compress(gzip.compress(gzip.compress(gzip.compress(UTF8)))), "nested more than 3"),
        (lambda: zipped({"[Content_Types].xml": b"<Types/>"}), "spreadsheet"),
        (lambda: zipped({"a.xml": UTF8})[:-30], "cannot be unpacked as an archive"),
    ],
)
def test_refused_archive_leaves_no_unpacked_files(file, folder, pack, message):
    with pytest.raises(Unreadable, match=message):
        unpack(file(pack()), "day.zip", folder)
    assert list(folder.iterdir()) == []


@pytest.mark.parametrize("padding", [0, *range(65_440, 65_520, 3)])
def test_payers_text_in_cdata_is_never_parsed_as_markup(file, padding):
    """
    The file is read in chunks. The paddings make a chunk end at different places in the CDATA
    section.
    """
    text = "<!DOCTYPE html> </CstmrPmtStsRpt>"
    content = (
        f"<Document><BkToCstmrStmt>{' ' * padding}<Nm><![CDATA[{text}]]></Nm></BkToCstmrStmt></Document>"
    )
    assert [element.text for _, element in read_elements(file(content.encode()), ("Nm",))] == [text]
    assert not xml_files.has_mixed_messages(file(content.encode()))
    with pytest.raises(Unreadable, match="document type"):
        [*read_elements(file(f"{content}<!DOCTYPE a><a/>".encode()), ("Nm",))]
