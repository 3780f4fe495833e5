"""Support sees when a seller's accounts or password changed, and which requests were rejected."""

import html
import re

import pytest
from sqlalchemy import text

from holdfast.office.sellers.requests import find_latest_requests
from holdfast.office.shops.terms.commands import UpdateShop
from tests.workflow_support.commands import execute
from tests.workflow_support.events import PASSWORD, WRONG_PASSWORD
from tests.workflow_support.passkeys import Device
from tests.workflow_support.shops import HandlerShop

pytestmark = pytest.mark.custom_plans


@pytest.fixture
def shop(office):
    shop = HandlerShop(office.harness)
    shop.enrol("s-1", "s-2")
    return shop


def requests(browser, shop):
    """Return the request, the destination and the outcome of each row, the oldest first."""
    page = browser.get(f"/seller?shop={shop.id}&id=s-1").raise_for_status().text
    table = page.partition('aria-label="Requests"')[2].partition("</table>")[0]
    rows = re.findall(r'"Request">(.*?)<td data-label="Decided"', table, re.DOTALL)
    return [" ".join(html.unescape(re.sub("<[^>]*>", " ", row)).split()) for row in reversed(rows)]


def test_each_password_or_destination_request_is_listed_with_its_outcome(sam, shop):
    platform = shop.platform
    for event in (
        platform.enrols("s-1", destination_id="<i>"),
        platform.removes_destination("s-1", "<i>"),
        # Its password is right, so its attempt is stored as accepted.
        platform.enrols("s-1", destination_id="<i>"),
        platform.changes_password("s-1", old=WRONG_PASSWORD, new="a thief's password"),
        platform.requests_reset("s-1"),
        platform.changes_password("s-1", old=PASSWORD, new="a second password", event_id="e-1"),
        platform.changes_password("s-1", old=PASSWORD, new="a second password", event_id="e-1"),
        platform.changes_password("s-1", old=PASSWORD, new="a third password", event_id="e-1"),
    ):
        shop.harness.send_seller_requests(event)
    shop.harness.book_seller_requests(platform.removes_destination("s-1", "d-1"))
    assert [re.sub(r"\w*…\w*", "…", row) for row in requests(sam, shop)] == [
        "Set password and add destination d-1 … Accepted",
        "Add destination <i> … Accepted",
        "Remove destination <i> … Accepted",
        "Add destination <i> Rejected Conflicting duplicate: destination_id <i> was removed; use a new id",
        "Change password Rejected Wrong password: the withdrawal password is wrong",
        "Reset password Closed",
        "Change password Accepted",
        "Repeat of a request Accepted",
        (
            "Repeat of a request Rejected Conflicting duplicate: id e-1 was already received with different"
            " sealed content; use a new id"
        ),
        "Remove destination d-1 Being checked",
    ]
    page = sam.get(f"/seller?shop={shop.id}&id=s-1").text
    stored = shop.harness.execute("SELECT sealed, fingerprint FROM password_attempts")
    assert not [secret for row in stored for secret in row if secret and secret in page]
    shop.harness.run()


def test_each_registration_of_a_passkey_is_shown(office, sam):
    shop = HandlerShop(office.harness)
    phone = Device()
    shop.enrol("s-2")
    execute(shop.harness, UpdateShop(shop=shop.id, require_passkey=True))
    first = {"event_id": "e-1", "sealed": {"new_passkey": phone.register("e-1")}}
    for event in (
        shop.platform.enrols("s-1", **first),
        shop.platform.enrols("s-1", **first),
        shop.platform.sets_passkey("s-1", Device()),
        shop.platform.sets_passkey("s-1", Device(), signed_by=phone),
    ):
        shop.harness.send_seller_requests(event)
    assert [re.sub(r"\w*…\w* |:.*", "", row) for row in requests(sam, shop)] == [
        "Set password and add destination With a new passkey d-1 Accepted",
        "Repeat of a request d-1 Accepted",
        "Register passkey Rejected Passkey required",
        "Register passkey Accepted",
    ]
    assert re.search(r"Passkey registered \d", sam.read(f"/seller?shop={shop.id}&id=s-1"))
    assert "Passkey" not in sam.read(f"/seller?shop={shop.id}&id=s-2")


def test_support_sees_that_a_seller_needs_a_passkey_to_be_paid(sam, shop):
    shop.order(splits={"new": 100})
    shop.harness.send_seller_requests(shop.platform.removes_destination("s-1", "d-1"))
    for is_on in (False, True):
        execute(shop.harness, UpdateShop(shop=shop.id, require_passkey=is_on))
        assert ("a device that supports passkeys" in sam.read(f"/seller?shop={shop.id}&id=new")) is is_on
        assert ("on the seller page, with a passkey" in sam.read(f"/seller?shop={shop.id}&id=s-1")) is is_on


def test_seller_page_reads_only_the_newest_fifty_requests(sam, shop):
    shop.harness.execute(
        """INSERT INTO password_attempts (attempt_id, answer_id, shop_id, seller_id, purpose, event_id,
                                          destination_id, state, requested_at, decided_at)
           SELECT gen_random_uuid(), gen_random_uuid(), :shop, 's-1', 'destination_removal', n, n, 'refused',
                  now() - n * interval '1 hour', now()
           FROM generate_series(1, 3000) AS n""",
        shop=shop.id,
    )
    shop.harness.execute("ANALYZE password_attempts")
    shop.harness.send_seller_requests(shop.platform.requests_reset("s-1"))
    rows = requests(sam, shop)
    assert len(rows) == 50
    assert rows[0] == "Remove destination 48 Rejected"
    assert rows[-1] == "Reset password Open"
    rows_read = text("""SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables
                        WHERE relid = 'password_attempts'::regclass""")
    with shop.harness.engine.begin() as connection:
        before = connection.scalar(rows_read)
        find_latest_requests(connection, shop.id, "s-1", limit=50)
        assert connection.scalar(rows_read) - before == 50
