"""The closed lists of rejection reasons and quarantine reasons."""

from enum import StrEnum


class Reason(StrEnum):
    """Why an authenticated request was rejected; part of the public contract."""

    # Each member's text has two paragraphs: what it means, and what the shop should do. `make contract`
    # copies them to docs/reference/reasons.md.

    INVALID_DATA = "invalid_data"
    """
    A field is malformed or contradicts the stored data, or `sealed` does not decrypt. `detail` names the
    field.

    Correct the request, and send it as a new event.
    """
    CONFLICTING_DUPLICATE = "conflicting_duplicate"
    """
    The event's id, or an id in it such as `order_id`, was used before with other content.

    The first request stands. To repeat it, send it unchanged; for a different request, use new ids.
    """
    SHOP_SUSPENDED = "shop_suspended"
    """
    Operators have suspended the shop. A shop that is closing gets this for new orders.

    Ask the operators. Once the shop is active, an order can be sent again with its `order_id`, and a refund
    under a new `refund_id`. A suspension pauses the shop's releases.
    """
    UNKNOWN_ORDER = "unknown_order"
    """
    The shop has no accepted order with this id. For `dispute.resolved`, it has no such dispute.

    Check the id, and the answer to the `order.paid` or `dispute.opened`.
    """
    UNKNOWN_SELLER = "unknown_seller"
    """
    The seller has not enrolled, or has no share in this order. For `dispute.resolved`, the dispute did not
    freeze that seller's hold.

    Check `seller_id`. A seller must enrol before withdrawing.
    """
    SELLER_ERASED = "seller_erased"
    """
    The seller's personal data was erased.

    To come back, the seller needs a password reset, and then enrols again.
    """
    UNKNOWN_DESTINATION = "unknown_destination"
    """
    The seller has no such bank account, or has removed it. A new schedule also gets this for an account that
    the bank has reported closed.

    Let the seller choose another account, or enrol one under a new `destination_id`.
    """
    WRONG_PASSWORD = "wrong_password"  # noqa: S105 - a refusal's name, not a secret
    """
    The seller's withdrawal password is wrong.

    Ask the seller again, or offer a password reset. Never retry automatically: five wrong passwords in a row
    lock the seller.
    """
    PASSKEY_REQUIRED = "passkey_required"
    """
    The seller's passkey has not signed this change, or the shop requires one for a new account.

    Send the seller to the seller page. The password was not checked, and this counts towards no lockout.
    """
    LOCKED = "locked"
    """
    The seller has sent too many wrong passwords. This one was not checked.

    Tell the seller to wait until the `locked_until` of `GET /v1/seller`. Without that field, an operator must
    unlock them.
    """
    NOT_VERIFIED = "not_verified"
    """
    The shop requires verified sellers, and this one is not verified.

    Verify the seller and send `seller.verification_changed`. Then request a new withdrawal.
    """
    INSUFFICIENT_FUNDS = "insufficient_funds"
    """
    A withdrawal exceeds the seller's available balance less the holdback, or a debt arose while it was
    pending. For a refund after release or a credit, the seller's or the shop's balance does not cover it.

    Read the balance, and ask for less or try later. A withdrawal or refund needs a new id; a credit keeps its
    `credit_id`.
    """
    BELOW_MINIMUM = "below_minimum"
    """
    The withdrawal is below the seller's minimum, which `detail` gives in minor units.

    Request a new withdrawal of at least that amount.
    """
    UNSUPPORTED_CURRENCY = "unsupported_currency"
    """
    Reserved, and never sent. An unknown currency gets `invalid_data`.

    Nothing.
    """
    NOT_REFUNDABLE = "not_refundable"
    """
    Holdfast does not have that money to give back. A refund or resolution asks for more than is left of the
    seller's share after refunds and chargebacks, or a dispute finds nothing still held. Released money is
    refundable only within the shop's `--refund-days`, and while the order is funded.

    Do not repeat it. Read the order's status, and ask for at most what is left, with a new `refund_id`; a
    dispute stays open for another resolution. To refund released money of a card order, refund what is left
    at the provider, and name the seller in the `shares` of that refund's `notice.reported`. If nothing of a
    transfer order can be refunded, settle with the buyer outside Holdfast.
    """
    CARD_DISPUTE_OPEN = "card_dispute_open"
    """
    The buyer has disputed the card payment, and that open dispute names a seller of this refund, or nobody.
    The provider does not refund a disputed payment.

    Refund nothing, and pass on the dispute's notices. If it is lost, the buyer has the money. If it is won,
    request the refund again under a new `refund_id`.
    """
    ALREADY_RESOLVED = "already_resolved"
    """
    The dispute is already resolved, the order is cancelled, or the delivered share is refunded. For
    `order.cancelled`, the order has a credit, a released hold or a refund at the bank. For `order.postponed`,
    the share is delivered or released.

    Read the order's status. Refund a paid order instead of cancelling it, and cancel again once a refund at
    the bank has ended. To replace a cancelled order, use a new id and reference.
    """
    OVER_LIMIT = "over_limit"
    """
    A withdrawal exceeds a limit of the seller or the shop, and operators decide it. A credit exceeds the
    shop's daily `--credit-limit`, or a postponement its `--postpone-days`.

    After `withdrawal.pending`, wait; a `withdrawal.rejected` is the operators' decision. Send a credit again
    on another UTC day, or once the limit is raised, with the same `credit_id`. Postpone to the date in
    `detail`, in a new event.
    """
    UNDER_REVIEW = "under_review"
    """
    A withdrawal waits for operators, for example because the seller is frozen or the account is in another
    name.

    After `withdrawal.pending`, wait, and do not request it again; a `withdrawal.rejected` is the operators'
    decision.
    """
    COOLING_OFF = "cooling_off"
    """
    A withdrawal waits because the seller's password or account is new.

    Show the seller `until`. The withdrawal then continues by itself.
    """
    UNKNOWN_WITHDRAWAL = "unknown_withdrawal"
    """
    A query names a withdrawal that Holdfast has not booked.

    Check the id. If the request has no answer yet, repeat it unchanged.
    """
    TOO_MANY = "too_many"
    """
    The shop has exceeded its rate limit, a password reset is already waiting or was requested too often, or
    an order has the maximum number of losses or notices.

    Repeat a query after a minute, or after `Retry-After`. In the other cases, ask the operators.
    """
    NO_LINK = "no_link"
    """
    A request from the seller page arrived when the seller had no valid link.

    Send the seller to the page with a new link.
    """
    PAGE_DISABLED = "page_disabled"
    """
    A link was requested, but the shop has no seller page.

    Ask the operators to run `holdfast shop page enable`.
    """
    SCHEDULES_DISABLED = "schedules_disabled"
    """
    The shop does not offer scheduled payouts, or has no seller page, which they need.

    Ask the operators to allow them. Meanwhile, sellers withdraw with their password.
    """
    UNKNOWN_SCHEDULE = "unknown_schedule"
    """
    The seller has no schedule with this id, or a scheduled payout's schedule has ended.

    Check the id. A cancellation uses up even an unknown id, so give the next schedule a new one.
    """


class QuarantineReason(StrEnum):
    """Why a message is not a valid, authenticated event. There is no verified sender to reply to."""

    BODY_TOO_LARGE = "body_too_large"
    NOT_UTF8 = "not_utf8"
    NOT_JSON = "not_json"
    WRONG_FORM = "wrong_form"
    BAD_ENVELOPE = "bad_envelope"
    EVENT_TOO_LARGE = "event_too_large"
    BATCH_TOO_LARGE = "batch_too_large"
    MIXED_BATCH = "mixed_batch"
    UNKNOWN_TYPE = "unknown_type"
    ROUTING_KEY_MISMATCH = "routing_key_mismatch"
    WRONG_QUEUE = "wrong_queue"
    WEBHOOK_ID_MISMATCH = "webhook_id_mismatch"
    UNKNOWN_SENDER = "unknown_sender"
    BAD_SIGNATURE = "bad_signature"
    STALE_TIMESTAMP = "stale_timestamp"
    WRONG_SCOPE = "wrong_scope"
    UNREADABLE_ID = "unreadable_id"
    UNROUTED = "unrouted"
