"""How a withdrawal's warnings are worded for operators."""

from workers.payout.withdrawals.reviews.decisions import Cause, ReviewWarning, name_sellers, summarize


def test_warning_about_ten_sellers_lists_all_of_them():
    sellers = list("abcdefghij")

    assert name_sellers(sellers) == "a, b, c, d, e, f, g, h, i, j"


def test_warning_about_eleven_sellers_lists_ten_and_says_one_more():
    sellers = list("abcdefghijk")

    assert name_sellers(sellers) == "a, b, c, d, e, f, g, h, i, j and 1 more"


def test_warning_summary_adds_the_word_limit_to_the_per_day_cause():
    warnings = [
        ReviewWarning(Cause.RESET_REQUESTED),
        ReviewWarning(Cause.PER_DAY),
        ReviewWarning(Cause.SHOP_LIMIT),
    ]

    assert summarize(warnings) == "reset requested, limit per day, shop limit"
