"""A verified name is compared with an account's holder as a clerk would compare them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from workers.payout.verification.decisions import is_same_name


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ("Zoë Müller", "MULLER, Zoe"),
        ("Søren Łukasz Weiß", "soren lukasz WEISS"),
        ("Nguyễn Văn Đức", "DUC NGUYEN VAN"),
        ("İPEK IŞIK", "Ipek Is\u0131k"),
        ("Anne-Marie O\u2019Brien", "OBrien Anne Marie"),
        ("Acme G.m.b.H.", "ACME GmbH"),
        ("Acme Co.,Ltd.", "Acme Co Ltd"),
        ("Acme S. à r. l.", "Acme SARL"),
        ("Acme Sp. z o.o.", "Acme sp z oo"),
        ("Acme A/S", "Acme AS"),
        ("\uff21\uff43\uff4d\uff45\u3000Ltd", "Acme Ltd"),
        ("张 伟", "张伟"),
        ("Ελένη Παππάς", "ΠΑΠΠΑΣ ΕΛΕΝΗ"),
    ],
)
def test_these_are_one_name(one, other):
    assert is_same_name(one, other)
    assert is_same_name(other, one)


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ("Ada Seller", "Ada Seller Trading"),
        ("Ada Seller", "A. Seller"),
        ("Ada Seller", "Ada Ada Seller"),
        ("Anna Smith", "Ann Asmith"),
        ("Acme GmbH", "Acme AG"),
        ("Acme 1 Ltd", "Acme 2 Ltd"),
        ("Ada", "\u0410da"),
        ("张伟", "伟张"),
        ("カト", "ガド"),
        ("कमल", "कमला"),
        ("", ""),
        ("...", "-"),
    ],
)
def test_these_are_not(one, other):
    assert not is_same_name(one, other)
    assert not is_same_name(other, one)


_WORDS = st.lists(st.text("abcde", min_size=2, max_size=4), min_size=1, max_size=4)


@given(_WORDS, _WORDS, st.sampled_from([" ", ", ", " - ", ". "]), st.data())
def test_names_are_equal_exactly_if_their_words_are(words, others, separator, drawn):
    others = drawn.draw(st.permutations(drawn.draw(st.sampled_from([words, others]))))
    written = separator.join(others).upper().replace("E", "É")
    assert is_same_name(" ".join(words), written) == (sorted(words) == sorted(others))
