"""A shop's terms, as the options of the commands that set them."""

from dataclasses import dataclass, fields, replace

from tests.marketplace.promises import money

# The plan deals these in turn, after the draw.
_DEALT = {
    "accept_overpayments",
    "return_after_days",
    "return_limit",
    "unpaid_days",
    "has_rf_references",
    "require_passkey",
    "postpone_days",
    "release_undelivered",
    "notice_share",
}


@dataclass(frozen=True)
class Terms:
    """Amounts are in cents; 0 leaves a term off."""

    # `holdfast shop create`
    protection_days: int = 3
    fee_bps: int = 1000
    funding: str = "confirmed"
    exposure: int = 0
    tolerance: int = 0
    period_starts: str = "payment"
    delivery_days: int = 0
    postpone_days: int = 0
    release_undelivered: bool = False
    refund_days: int = 0
    refund_advance: int = 0
    credit_limit: int = 0
    verification: str = "off"
    scheduled_payouts: bool = False
    accept_overpayments: bool = False
    return_after_days: int = 0
    return_limit: int = 0
    unpaid_days: int = 0
    require_passkey: bool = False
    # `holdfast seller limits`
    per_withdrawal: int = 0
    minimum: int = 0
    holdback: int = 0
    holdback_bps: int = 0
    # What the shop chooses without Holdfast.
    channel: str = "webhooks"
    report_format: str = "generic"
    deposit: int = 0
    card_share: float = 0.5
    has_rf_references: bool = False
    notice_share: float = 0
    """The share of card orders whose cases it passes on as notices, and not with the older events."""

    @classmethod
    def draw(cls, rng):
        def sometimes(*values):
            return rng.choice(values) if rng.random() < 0.5 else 0

        period_starts = rng.choice(("payment", "funding", "funding", "delivery"))
        is_announced = period_starts != "funding" and rng.random() < 0.4
        refund_days = sometimes(5, 400, 400)
        return cls(
            protection_days=rng.choice((3, 3, 4, 7)),
            fee_bps=rng.choice((0, 250, 1000, 1000, 1275)),
            funding="announced" if is_announced else "confirmed",
            exposure=rng.choice((100_00, 5000_00)) if is_announced else 0,
            tolerance=sometimes(2_00),
            period_starts=period_starts,
            delivery_days=rng.randint(1, 3) if period_starts == "delivery" else 0,
            refund_days=refund_days,
            refund_advance=sometimes(50_00, 2000_00) if refund_days else 0,
            credit_limit=sometimes(5000_00),
            verification=rng.choice(("off", "required")),
            scheduled_payouts=rng.random() < 0.5,
            per_withdrawal=sometimes(1000_00),
            minimum=sometimes(10_00),
            holdback=sometimes(5_00, 20_00),
            holdback_bps=sometimes(500),
            channel=rng.choice(("webhooks", "feed", "amqp")),
            report_format=rng.choice(("generic", "stripe")),
            deposit=rng.choice((0, 5_00, 50_00, 500_00)),
            card_share=rng.choice((0.2, 0.5, 0.8)),
        )

    def with_standing_rules(self, rng):
        """Leave a slow machine time to pay each order; a dedicated shop's story covers expiry."""
        returns = {"return_after_days": rng.choice((1, 2)), "return_limit": 50_000_00}
        return replace(self, accept_overpayments=True, unpaid_days=90, **returns)

    def shop_options(self):
        return _options(
            protection_days=self.protection_days,
            fee_bps=self.fee_bps,
            funding=self.funding,
            exposure=euros(self.exposure),
            tolerance=euros(self.tolerance),
            period_starts=self.period_starts,
            delivery_days=self.delivery_days,
            postpone_days=self.postpone_days,
            release_undelivered=self.release_undelivered,
            refund_days=self.refund_days,
            refund_advance=euros(self.refund_advance),
            credit_limit=euros(self.credit_limit),
            verification=self.verification,
            scheduled_payouts=self.scheduled_payouts,
            accept_overpayments=self.accept_overpayments,
            return_after_days=self.return_after_days,
            return_limit=euros(self.return_limit),
            unpaid_days=self.unpaid_days,
            require_passkey=self.require_passkey,
        )

    def seller_options(self):
        return _options(
            per_withdrawal=euros(self.per_withdrawal),
            minimum=euros(self.minimum),
            holdback=euros(self.holdback),
            holdback_bps=self.holdback_bps,
            holdback_days=30 if self.holdback_bps else 0,
        )


def are_varied(drawn):
    """Whether these shops differ in every drawn term, and have every channel and start of the period."""
    names = {field.name for field in fields(Terms)} - _DEALT
    values = {name: {getattr(terms, name) for terms in drawn} for name in names}
    return min(map(len, values.values())) > 1 and len(values["channel"]) == len(values["period_starts"]) == 3


def euros(amount_minor):
    return amount_minor and f"{money(amount_minor)} EUR"


def _options(**values):
    return [
        f"--{name.replace('_', '-')}" + ("" if value is True else f"={value}")
        for name, value in values.items()
        if value
    ]
