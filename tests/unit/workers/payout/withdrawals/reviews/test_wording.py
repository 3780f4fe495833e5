"""How a withdrawal's warnings are worded for operators."""

from workers.payout.withdrawals.reviews.decisions import Cause, ReviewWarning, name_sellers, summarize


def test_ten_sellers_are_all_named_without_a_count():
    sellers = list("abcdefghij")

    assert name_sellers(sellers) == "a, b, c, d, e, f, g, h, i, j"


def test_eleventh_seller_is_counted_instead_of_named():
    sellers = list("abcdefghijk")

    assert name_sellers(sellers) == "a, b, c, d, e, f, g, h, i, j and 1 more"


def test_summary_puts_the_word_limit_only_before_stored_limits():
    warnings = [
        ReviewWarning(Cause.RESET_REQUESTED),
        ReviewWarning(Cause.PER_DAY),
        ReviewWarning(Cause.SHOP_LIMIT),
    ]

    assert summarize(warnings) == "reset requested, limit per day, shop limit"
