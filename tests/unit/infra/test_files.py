"""Text files are read the same way whatever editor or shell saved them."""

import io

import pytest

from banks.keys import make_signing_key, public_key, read_signing_key
from infra.files import BadText, decode_text, read_bytes, read_json_object, read_text

ENCODINGS = ["utf-8", "utf-16-le", "utf-16-be"]


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_a_byte_order_mark_and_crlf_are_dropped(encoding, tmp_path, monkeypatch):
    raw = '\ufeff{"name":\r\n"Müller"}\r\n'.encode(encoding)
    path = tmp_path / "file"
    path.write_bytes(raw)
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(raw)))
    assert read_text(path) == decode_text(read_bytes(None)) == '{"name":\n"Müller"}\n'
    assert read_json_object(path) == {"name": "Müller"}


@pytest.mark.parametrize(
    ("raw", "message"),
    [
        ("Müller".encode("cp1252"), "is not UTF-8 text"),
        (b"password\x00", "NUL"),
        ("password".encode("utf-16-le"), "save the file as UTF-8"),
        ("password".encode("utf-32"), "save the file as UTF-8"),
    ],
)
def test_other_encodings_are_refused_with_advice(raw, message):
    with pytest.raises(BadText, match=message):
        decode_text(raw)


def test_a_file_above_the_limit_is_refused_instead_of_cut(tmp_path):
    (tmp_path / "file").write_bytes(b"12345")
    assert read_text(tmp_path / "file", max_bytes=5) == "12345"
    with pytest.raises(BadText, match="longer than 4 bytes"):
        read_text(tmp_path / "file", max_bytes=4)


def test_bank_key_file_with_a_bom_gives_the_same_key(tmp_path):
    path = tmp_path / "bank.key"
    public = make_signing_key(path)
    path.write_text(path.read_text(), encoding="utf-8-sig")
    assert public_key(read_signing_key(path)) == public
