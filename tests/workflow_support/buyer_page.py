"""Reads the buyer's page as a browser without scripts does, and compares it with `GET /v1/order`."""

import re
from datetime import datetime

from lxml import html

PROBLEM_URL = "https://acme.example.com/help?order=1&from=page"
_UNPAID_STAGES = {"no_account", "checking", "expired"}
_PROTECTIONS = {
    "held": {"until", "ended", "from_payment", "from_delivery", "from_delivery_or_date"},
    "frozen": {"frozen"},
    "released": {"released"},
    "refunded": {"returned"},
}


class Part:
    """The page, or one element of it."""

    def __init__(self, element):
        self._element = element

    @classmethod
    def of(cls, response):
        return cls(html.fromstring(response.raise_for_status().text))

    def first(self, path):
        return next(iter(self._element.xpath(path)), None)

    def text(self, field):
        element = self.first(f".//*[@data-field='{field}']")
        return None if element is None else element.text_content()

    def minor(self, field):
        return int(re.sub(r"\D", "", self.text(field) or "0"))

    @property
    def stage(self):
        return self.first(".//@data-stage")

    @property
    def refund(self):
        return self.first(".//@data-refund")

    @property
    def protection(self):
        return self.first(".//@data-protection")

    @property
    def time(self):
        shown = self.first(".//time/@datetime")
        return shown and datetime.fromisoformat(shown)

    @property
    def problem_url(self):
        return self.first(".//*[@data-field='order.report']/@href")

    @property
    def shares(self):
        return [Part(element) for element in self._element.xpath(".//*[@data-protection]")]


def find_disagreements(page, order):
    """Return what the page shows differently from the `data` of `GET /v1/order`."""
    instructions = order.get("payment_instructions", {})
    holds = [] if page.stage in {"cancelled", "expired"} else order["holds"]
    refunded = sum(hold["refunded"] for hold in order["holds"]) + order["provider_refunded"]
    agreements = {
        "stage": page.stage in _possible_stages(order),
        "total": page.minor("order.total") == order["amount"],
        "due": page.minor("order.due") == page.minor("pay.amount") == instructions.get("amount", 0),
        "iban": page.text("pay.iban") == instructions.get("iban"),
        "reference": page.text("pay.reference") == instructions.get("reference"),
        "refunded": page.minor("refund.amount") == refunded,
        "reversed": page.minor("order.reversed") == order["charged_back"],
        "shares": len(page.shares) == len(holds) and all(map(_share_agrees, page.shares, holds, strict=True)),
        "report": _report_agrees(page, holds),
    }
    return [name for name, agrees in agreements.items() if not agrees]


def _possible_stages(order):  # noqa: PLR0911 - one return for each state
    if order["state"] in {"cancelled", "rejected"}:
        return {"cancelled"}
    if "payment_instructions" in order:
        return {"unpaid"}
    is_paid = order["funded"] or "provider" in order
    if order["state"] == "refunded":
        return {"reversed"} if order["charged_back"] else {"refunded" if is_paid else "refunded_unpaid"}
    if not is_paid:
        return _UNPAID_STAGES
    if order["charged_back"] and order["charged_back"] + order["provider_refunded"] == order["amount"]:
        return {"reversed"}
    if order["provider_refunded"] == order["amount"]:
        return {"refunded"}
    if any(hold["state"] == "frozen" for hold in order["holds"]):
        return {"frozen"}
    return {"released" if order["state"] == "released" else "held"}


def _share_agrees(share, hold):
    release_at = datetime.fromisoformat(hold.get("delayed_until", hold["release_at"]))
    awaits_delivery = hold["state"] == "held" and hold.get("awaits_delivery", False)
    return (
        share.minor("share.amount") == hold["amount"]
        and share.minor("share.refunded") == hold["refunded"]
        and share.protection in _PROTECTIONS[hold["state"]]
        and (share.protection == "from_delivery") == awaits_delivery
        and (share.time is None or share.time <= release_at)
    )


def _report_agrees(page, holds):
    held = [hold for hold in holds if hold["state"] == "held"]
    if any(hold.get("why") in {"period", "delivery", "no_credit"} for hold in held):
        return page.problem_url is not None
    return bool(held) or page.problem_url is None
