"""Which shops get a link to the seller page, and how long it lasts (docs/shops/sellers.md)."""

from datetime import datetime

import pytest

from workers.payout.identity.links.decisions import decide_expiry, find_refusal


def at(time):
    return datetime.fromisoformat(f"2027-01-04T{time}Z")


@pytest.mark.parametrize(
    ("is_shop_active", "has_page", "reason"),
    [
        (True, True, None),
        (True, False, "page_disabled"),
        (False, True, "shop_suspended"),
        (False, False, "shop_suspended"),
    ],
)
def test_link_is_refused_for_a_suspended_shop_or_disabled_seller_page(is_shop_active, has_page, reason):
    refusal = find_refusal(is_shop_active=is_shop_active, has_page=has_page)
    assert (refusal and refusal.reason) == reason


def test_seller_link_expires_30_minutes_after_it_is_issued():
    assert decide_expiry(now=at("12:00"), replayed_signed_at_s=None) == at("12:30")


@pytest.mark.parametrize(
    ("signed", "expires"),
    [
        pytest.param("09:00", "09:30", id="an expired link stays expired"),
        pytest.param("11:50", "12:20", id="a live link keeps its remaining time"),
        pytest.param("12:04", "12:30", id="a fast clock at the shop adds nothing"),
    ],
)
def test_replayed_link_request_does_not_extend_the_links_expiry(signed, expires):
    assert decide_expiry(now=at("12:00"), replayed_signed_at_s=int(at(signed).timestamp())) == at(expires)
