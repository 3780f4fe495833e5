"""A verified name is compared with an account's holder as a clerk would compare them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from workers.payout.identity.verification.name_matching import is_same_name


@pytest.mark.parametrize(
    ("name", "other"),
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
        ("Jörg Müller", "JOERG MUELLER"),
        ("Søren Åberg", "Soeren Aaberg"),
        ("Þóra Guðrún", "Thora Gudrun"),
        ("Dr. Ada Seller", "Seller, Ada"),
        ("Acme Trading Limited", "ACME TRADING LTD."),
        ("Acme Company, Incorporated", "Acme Co Inc"),
        ("Acme Limited Liability Company", "Acme L.L.C."),
        ("Acme Gesellschaft mit beschränkter Haftung", "Acme GmbH"),
        ("Smith & Sons", "Smith and Sons"),
        ("Smith & Sons", "Smith Sons"),
        ("Müller + Söhne", "Mueller und Soehne"),
        ("王小明", "王 小明"),
        ("王 小 明", "王 小明"),
        ("山田太郎", "山田\u3000太郎"),
        ("김민준", "김 민준"),
        ("WANG XIAOMING", "Xiao Ming Wang"),
        ("Min-jun Kim", "KIM MINJUN"),
        ("Jan van der Berg", "Jan Vanderberg"),
        ("Sean O Brien", "Sean O'Brien"),
    ],
)
def test_spelling_variants_of_a_name_match(name, other):
    assert is_same_name(name, other)
    assert is_same_name(other, name)


@pytest.mark.parametrize(
    ("name", "other"),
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
        ("Hans Müller", "Hans Möller"),
        ("Hans Muller", "Hans Mueller"),
        ("Michael Samuel", "Michal Samul"),
        ("Mr John Smith", "Mrs John Smith"),
        ("Dr Smith", "Smith"),
        ("Acme Limited", "Acme Inc"),
        ("Acme Limited", "Acme"),
        ("Acme Limited", "Acme Limited Liability Company"),
        ("Ada and Bob Seller", "Ada Seller"),
        ("Acme 10 20 Ltd", "Acme 1020 Ltd"),
        ("王小明", "王晓明"),
        ("王小明", "王明小"),
        ("王小明", "Wang Xiaoming"),
        ("Wang Xiaoming", "Wang Ming Xiao"),
        ("Wang Xiaoming", "Wang Xiao"),
        ("Li Na", "Lina"),
        ("Alan Smith", "A. Lan Smith"),
        ("and", "&"),
        ("", ""),
        ("...", "-"),
    ],
)
def test_different_names_do_not_match(name, other):
    assert not is_same_name(name, other)
    assert not is_same_name(other, name)


def test_long_name_is_compared_without_trying_every_word_grouping():
    assert is_same_name("ab cd " * 23, "cd ab " * 23)
    assert not is_same_name("ab cd " * 23, "abcd " * 23)


# Too short for two words to make a third.
_WORDS = st.lists(st.text("abcde", min_size=2, max_size=3), min_size=1, max_size=4)


@given(_WORDS, _WORDS, st.sampled_from([" ", ", ", " - ", ". "]), st.data())
def test_names_match_exactly_when_they_have_the_same_words_in_any_order(words, others, separator, drawn):
    others = drawn.draw(st.permutations(drawn.draw(st.sampled_from([words, others]))))
    written = separator.join(others).upper().replace("E", "É")
    assert is_same_name(" ".join(words), written) == (sorted(words) == sorted(others))
