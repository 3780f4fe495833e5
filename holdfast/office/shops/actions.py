"""The kinds of operator actions on shops, and on the keys of shops and banks."""

from typing import Final

from accounting.actions.kinds import ActionKind, SubjectKind
from workers.payout.identity.passkeys.store import ENDED, REQUIRED

_FEE: Final = {"fee_bps": "fee"}
_LIMIT: Final = ("before", "after")

SHOP_ADDED: Final = ActionKind("shop_added", SubjectKind.SHOP, "shop added", rates=_FEE)
SHOP_SUSPENDED: Final = ActionKind("shop_suspended", SubjectKind.SHOP, "shop suspended")
SHOP_RESUMED: Final = ActionKind("shop_resumed", SubjectKind.SHOP, "shop resumed")
SHOP_CLOSED: Final = ActionKind("shop_closed", SubjectKind.SHOP, "shop closed")
SHOP_COLLECTION_ADDED: Final = ActionKind("shop_collection_added", SubjectKind.SHOP, "shop collection added")
SHOP_COLLECTION_ENDED: Final = ActionKind("shop_collection_ended", SubjectKind.SHOP, "shop collection ended")
SHOP_PAGE_ENABLED: Final = ActionKind(
    "shop_page_enabled", SubjectKind.SHOP, "shop page enabled", random_ids=("key_id",)
)
BALANCES_CARRIED_OVER: Final = ActionKind(
    "balances_carried_over",
    SubjectKind.ENTRY,
    "balances carried over",
    amounts=("amount",),
    internal_ids=("credit_id",),
    unlisted=("balances",),
    shop_detail=("shop",),
)

SHOP_TERMS_CHANGED: Final = ActionKind(
    "shop_terms_changed", SubjectKind.SHOP, "shop terms changed", rates=_FEE
)
SHOP_EXPOSURE_CHANGED: Final = ActionKind(
    "shop_exposure_changed", SubjectKind.SHOP, "shop exposure changed", amounts=_LIMIT
)
SHOP_TOLERANCE_CHANGED: Final = ActionKind(
    "shop_tolerance_changed", SubjectKind.SHOP, "shop tolerance changed", amounts=_LIMIT
)
SHOP_REFUND_ADVANCE_CHANGED: Final = ActionKind(
    "shop_refund_advance_changed", SubjectKind.SHOP, "shop refund advance changed", amounts=_LIMIT
)
SHOP_CREDIT_LIMIT_CHANGED: Final = ActionKind(
    "shop_credit_limit_changed", SubjectKind.SHOP, "shop credit limit changed", amounts=_LIMIT
)
SHOP_RETURN_LIMIT_CHANGED: Final = ActionKind(
    "shop_return_limit_changed", SubjectKind.SHOP, "shop return limit changed", amounts=_LIMIT
)
VERIFICATION_REQUIRED: Final = ActionKind("verification_required", SubjectKind.SHOP, "verification required")
VERIFICATION_ENDED: Final = ActionKind("verification_ended", SubjectKind.SHOP, "verification ended")
PASSKEYS_REQUIRED: Final = ActionKind(REQUIRED, SubjectKind.SHOP, "passkeys required")
PASSKEY_REQUIREMENT_ENDED: Final = ActionKind(ENDED, SubjectKind.SHOP, "passkey requirement ended")

SHOP_WEBHOOK_SET: Final = ActionKind("shop_webhook_set", SubjectKind.SHOP, "shop webhook set")
SHOP_WEBHOOK_TESTED: Final = ActionKind("shop_webhook_tested", SubjectKind.SHOP, "shop webhook tested")
SHOP_WEBHOOK_RETRIED: Final = ActionKind("shop_webhook_retried", SubjectKind.SHOP, "shop webhook retried")
SHOP_WEBHOOK_REMOVED: Final = ActionKind("shop_webhook_removed", SubjectKind.SHOP, "shop webhook removed")
EVENTS_REPLAYED: Final = ActionKind("events_replayed", SubjectKind.SHOP, "events replayed")

SHOP_KEY_ADDED: Final = ActionKind(
    "shop_key_added", SubjectKind.SHOP, "shop key added", random_ids=("key_id",)
)
SHOP_API_KEY_ADDED: Final = ActionKind(
    "shop_api_key_added", SubjectKind.SHOP, "shop API key added", random_ids=("key_id",)
)
SHOP_KEY_REVOKED: Final = ActionKind("shop_key_revoked", SubjectKind.SHOP, "shop key revoked")
SHOP_KEY_EXPIRES: Final = ActionKind("shop_key_expires", SubjectKind.SHOP, "shop key expires")
BANK_ADDED: Final = ActionKind("bank_added", SubjectKind.BANK, "bank added")
BANK_KEY_ADDED: Final = ActionKind(
    "bank_key_added", SubjectKind.BANK, "bank key added", random_ids=("key_id",)
)
BANK_KEY_REVOKED: Final = ActionKind("bank_key_revoked", SubjectKind.BANK, "bank key revoked")
BANK_KEY_EXPIRES: Final = ActionKind("bank_key_expires", SubjectKind.BANK, "bank key expires")
