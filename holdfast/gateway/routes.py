"""The API's paths, derived from the table of inbound events. The server and the OpenAPI document use them."""

from collections.abc import Mapping
from typing import Final

from schemas.event_data import EventData
from schemas.inbound import INBOUND
from schemas.questions import (
    BalanceRequested,
    OrderStatusRequested,
    Question,
    StatementRequested,
    WithdrawalStatusRequested,
)

EVENTS_PATH: Final = "/v1/events"
KEYS_PATH: Final = "/v1/keys"
# With this parameter, `KEYS_PATH` fails unless the broker answers too. Relays check the API with it.
READY_PARAMETER: Final = "ready"
LINKS_PATH: Final = "/v1/seller-links"
BUYER_LINK_PATH: Final = "/v1/buyer-link"
OPENAPI_PATH: Final = "/v1/openapi.json"
IDEMPOTENCY_HEADER: Final = "Idempotency-Key"
REPLAYED_HEADER: Final = "Idempotent-Replayed"
# RFC 7240
PREFER_HEADER: Final = "Prefer"
APPLIED_HEADER: Final = "Preference-Applied"
RESPOND_ASYNC: Final = "respond-async"
IDEMPOTENCY_KEY_PATTERN: Final = r"^[ -~]{1,255}$"
JSON_TYPE: Final = "application/json"

# Every event that a shop may send.
POSTED: Final[Mapping[str, type[EventData]]] = {
    f"/v1/{type_}": model for type_, model in INBOUND.items() if model.SCOPE is not None
}
QUERIED: Final[Mapping[str, type[Question]]] = {
    "/v1/balance": BalanceRequested,
    "/v1/statement": StatementRequested,
    "/v1/order": OrderStatusRequested,
    "/v1/withdrawal": WithdrawalStatusRequested,
}
