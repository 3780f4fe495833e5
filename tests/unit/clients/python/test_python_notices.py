"""The Python client turns Stripe's and Adyen's webhooks into notices that Holdfast accepts."""

from dataclasses import replace

import pytest
import stripe

from holdfast_client import adyen_notice, stripe_notice
from schemas.inbound import validate_data
from schemas.notices import NoticeReported
from tests.integration.webshop.webhooks import SECRET, Adyen, Stripe, ThinStripe

DISPUTE = Stripe("charge.dispute.updated", "lost")
REFUND = Stripe("refund.updated", "succeeded")
MEANINGS = {
    "refund refunded": [
        REFUND,
        Stripe("refund.created", "pending"),
        Stripe("charge.refund.updated", "succeeded"),
        Adyen("REFUND"),
        Adyen("CANCEL_OR_REFUND", action="refund"),
        Adyen("CANCEL_OR_REFUND"),
    ],
    "refund failed": [
        *(replace(REFUND, status=status) for status in ("failed", "canceled")),
        *map(Adyen, ["REFUND_FAILED", "REFUNDED_REVERSED"]),
    ],
    "inquiry open": [
        replace(DISPUTE, status=f"warning_{stage}") for stage in ("needs_response", "under_review")
    ],
    "inquiry ended": [replace(DISPUTE, status="warning_closed")],
    "dispute open": [
        *(replace(DISPUTE, status=status) for status in ("needs_response", "under_review", "a_new_one")),
        Adyen("CHARGEBACK", "Undefended"),
        Adyen("CHARGEBACK_REVERSED", "Pending"),
        *map(Adyen, ["NOTIFICATION_OF_CHARGEBACK", "PREARBITRATION_ISSUER_WITHDRAWN"]),
    ],
    "dispute ended": [
        *(replace(DISPUTE, status=status) for status in ("prevented", "charge_refunded")),
        Adyen("DISPUTE_DEFENSE_PERIOD_ENDED"),
    ],
    "dispute lost": [
        DISPUTE,
        Adyen("CHARGEBACK", "Accepted"),
        Adyen("DISPUTE_DEFENSE_PERIOD_ENDED", "Lost"),
        *map(Adyen, ["SECOND_CHARGEBACK", "PREARBITRATION_LOST", "SCHEME_ARBITRATION_LOST"]),
    ],
    "dispute won": [
        replace(DISPUTE, status="won"),
        Adyen("CHARGEBACK_REVERSED", "Won"),
        *map(Adyen, ["ISSUER_RESPONSE_TIMEFRAME_EXPIRED", "PREARBITRATION_WON", "SCHEME_ARBITRATION_WON"]),
    ],
}


def notice_of(webhook, payment="pay", currency="EUR"):
    body = webhook.body(payment, 1)
    if isinstance(webhook, Stripe):
        body["data"]["object"]["currency"] = currency.lower()
        return stripe_notice(body, provider="acme-cards")
    body["amount"]["currency"] = currency
    return adyen_notice(body, provider="acme-cards")


@pytest.mark.parametrize("meaning", MEANINGS)
def test_refund_or_dispute_webhook_is_converted_to_a_valid_notice(meaning):
    kind, outcome = meaning.split()
    due = {"provider": "acme-cards", "provider_reference": "pay", "case_id": "pay-1", "kind": kind}
    due |= {"outcome": outcome, "amount": 6_000, "currency": "EUR"}
    due |= {"occurred_at": "1970-01-02T00:00:00+00:00"}
    assert [notice_of(webhook) for webhook in MEANINGS[meaning]] == [due] * len(MEANINGS[meaning])
    assert isinstance(validate_data("notice.reported", due), NoticeReported)


@pytest.mark.parametrize(
    "webhook",
    [
        Stripe("charge.refunded", "succeeded"),
        Stripe("payment_intent.canceled", "canceled"),
        Adyen("REFUND", success="false"),
        Adyen("CANCEL_OR_REFUND", action="cancel"),
        *map(Adyen, ["AUTHORISATION", "CANCELLATION", "EXPIRE", "NOTIFICATION_OF_FRAUD"]),
    ],
)
def test_unrelated_webhooks_produce_no_notice(webhook):
    assert notice_of(webhook) is None


@pytest.mark.parametrize("payment", ["pay", None])
def test_stripe_event_object_gives_the_same_notice_as_its_json_body(payment):
    webhooks = [webhook for group in MEANINGS.values() for webhook in group if isinstance(webhook, Stripe)]
    for webhook in (*webhooks, Stripe("charge.refunded", "succeeded")):
        event = stripe.Webhook.construct_event(*webhook.signed(payment), SECRET)
        assert stripe_notice(event, provider="acme-cards") == notice_of(webhook, payment)


def test_stripe_event_object_without_a_payment_intent_produces_no_notice():
    body = DISPUTE.body("pay", 1)
    del body["data"]["object"]["payment_intent"]
    assert stripe_notice(stripe.Event.construct_from(body, None), provider="acme-cards") is None


def thin_events(event_type):
    """Return a thin event as JSON, and as Stripe's library parses it. Nothing is sent to Stripe."""
    webhook = ThinStripe(event_type)
    parsed = stripe.StripeClient("unused").parse_event_notification(*webhook.signed("pay"), SECRET)
    return webhook.body("pay", 1), parsed


@pytest.mark.parametrize(
    "event_type",
    [
        "v1.charge.dispute.created",
        "v1.charge.disputed",
        "v1.charge.refund.updated",
        "v1.charge.refunded",
        "v1.refund.failed",
    ],
)
def test_a_thin_event_of_a_refund_or_dispute_is_an_error(event_type):
    for event in thin_events(event_type):
        with pytest.raises(ValueError, match=f"{event_type} gives no notice.*Choose snapshot events"):
            stripe_notice(event, provider="acme-cards")


@pytest.mark.parametrize(
    "event_type", ["v1.charge.succeeded", "v1.issuing_dispute.created", "v2.core.event_destination.ping"]
)
def test_unrelated_thin_events_produce_no_notice(event_type):
    for event in thin_events(event_type):
        assert stripe_notice(event, provider="acme-cards") is None


def test_dispute_webhook_without_a_payment_produces_no_notice(caplog):
    assert notice_of(DISPUTE, payment=None) is None
    assert notice_of(Adyen("CHARGEBACK_REVERSED"), payment="") is None
    assert "CHARGEBACK_REVERSED '-1' has no originalReference" in caplog.text


@pytest.mark.parametrize(
    ("currency", "at_stripe", "at_adyen", "by_iso"),
    [
        ("JPY", 500, 500, 500),
        ("KWD", 5_120, 5_120, 5_120),
        ("HUF", 50_000, 50_000, 50_000),
        ("ISK", 50_000, 50_000, 500),
        ("ISK", 50_099, 50_099, 500),
        ("ISK", 40, 40, 1),
        ("UGX", 50_000, 500, 500),
        ("MGA", 500, 50_000, 50_000),
        ("CLP", 500, 50_000, 500),
        ("CVE", 50_000, 500, 50_000),
        ("IDR", 50_000, 500, 50_000),
    ],
)
def test_amounts_are_in_the_minor_units_of_iso_4217(currency, at_stripe, at_adyen, by_iso):
    for webhook in (replace(REFUND, amount=at_stripe), Adyen("REFUND", amount=at_adyen)):
        notice = notice_of(webhook, currency=currency)
        assert notice["amount"] == by_iso
        assert type(notice["amount"]) is int
        assert notice["currency"] == currency


def test_case_id_is_hashed_only_if_holdfast_would_refuse_it():
    cases = ["x" * 60, "x" * 61, "x" * 60 + "y", "ü"]
    notices = [notice_of(replace(REFUND, case=case)) for case in cases]
    assert notices[0]["case_id"] == "pay-" + "x" * 60
    assert len({notice["case_id"] for notice in notices}) == len(cases)
    assert all(isinstance(validate_data("notice.reported", notice), NoticeReported) for notice in notices)
