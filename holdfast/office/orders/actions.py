"""The kinds of operator actions on orders and their release."""

from typing import Final

from accounting.actions.kinds import ActionKind, SubjectKind

ORDER_CANCELLED: Final = ActionKind("order_cancelled", SubjectKind.ORDER, "order cancelled")
DELIVERY_RECORDED: Final = ActionKind("delivery_recorded", SubjectKind.ORDER, "delivery recorded")
POSTPONEMENT_ENDED: Final = ActionKind("postponement_ended", SubjectKind.SHOP, "postponement ended")
RELEASES_PAUSED: Final = ActionKind("releases_paused", SubjectKind.SHOP, "releases paused")
RELEASES_RESUMED: Final = ActionKind("releases_resumed", SubjectKind.SHOP, "releases resumed")
