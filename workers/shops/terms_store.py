"""SQL for a shop's terms, exposure limits and underpayment tolerances."""

from dataclasses import asdict, dataclass, fields
from datetime import datetime

from sqlalchemy import Connection, exists, func, select, update
from sqlalchemy.dialects.postgresql import insert

from infra.postgres.tables import exposure_bounds, shop_cost_limits, shop_tolerances, shops
from ledger.ids import ShopId
from ledger.platform_balance import CostLimits
from ledger.protection_period import PeriodStart


@dataclass(frozen=True, slots=True)
class Terms:
    """The terms agreed with a shop."""

    protection_days: int
    funding: str
    fee_bps: int
    period_starts: str = PeriodStart.PAYMENT.value
    delivery_days: int = 30
    refund_days: int = 0
    scheduled_payouts: bool = False
    accept_overpayments: bool = False
    return_after_days: int = 0
    unpaid_days: int = 0
    postpone_days: int = 0
    release_undelivered: bool = False

    def standing_rules(self) -> dict[str, object]:
        """Return the rules for incoming transfers that are on."""
        names = ("accept_overpayments", "return_after_days", "unpaid_days")
        return {name: getattr(self, name) for name in names if getattr(self, name)}

    def optional(self) -> dict[str, object]:
        """Return the delivery and refund-after-release terms; empty if all have their default values."""
        defaults = Terms(self.protection_days, self.funding, self.fee_bps)
        terms = {name: getattr(self, name) for name in ("period_starts", "delivery_days", "refund_days")}
        return terms if any(value != getattr(defaults, name) for name, value in terms.items()) else {}

    def reported(self) -> dict[str, object]:
        """Return the terms as commands print and record them."""
        basic = {"protection_days": self.protection_days, "funding": self.funding, "fee_bps": self.fee_bps}
        schedules = {"scheduled_payouts": True} if self.scheduled_payouts else {}
        postponements = {"postpone_days": self.postpone_days} if self.postpone_days else {}
        undelivered = {"release_undelivered": True} if self.release_undelivered else {}
        return basic | self.optional() | postponements | undelivered | schedules | self.standing_rules()


def lock_terms(connection: Connection, shop_id: ShopId) -> Terms | None:
    """Lock a shop and return its terms; None if it is not registered."""
    terms = select(*(shops.c[field.name] for field in fields(Terms)))
    row = connection.execute(terms.filter_by(shop_id=shop_id).with_for_update()).one_or_none()
    return None if row is None else Terms(**row._asdict())


def insert_shop(connection: Connection, shop_id: ShopId, terms: Terms) -> bool:
    """Register a shop; False if a concurrent transaction has just registered it."""
    new = insert(shops).values(shop_id=shop_id, **asdict(terms))
    inserted = new.on_conflict_do_nothing(index_elements=["shop_id"]).returning(shops.c.shop_id)
    return connection.scalar(inserted) is not None


def change_terms(connection: Connection, shop_id: ShopId, terms: Terms) -> None:
    """Change a shop's terms; existing holds keep theirs."""
    connection.execute(update(shops).filter_by(shop_id=shop_id).values(asdict(terms)))


def has_exposure_limit(connection: Connection, shop_id: ShopId) -> bool:
    return bool(connection.scalar(select(exists().where(exposure_bounds.c.shop_id == shop_id))))


def lock_exposure_limit(connection: Connection, shop_id: ShopId, currency: str) -> int | None:
    """Lock and return the limit on releases without a credit, in minor units; None if there is none."""
    limit = select(exposure_bounds.c.bound_minor).filter_by(shop_id=shop_id, currency=currency)
    return connection.execute(limit.with_for_update()).scalar_one_or_none()


def write_exposure_limit(connection: Connection, shop_id: ShopId, currency: str, limit_minor: int) -> None:
    new = insert(exposure_bounds).values(shop_id=shop_id, currency=currency, bound_minor=limit_minor)
    changes = {"bound_minor": new.excluded.bound_minor, "changed_at": func.clock_timestamp()}
    connection.execute(new.on_conflict_do_update(index_elements=["shop_id", "currency"], set_=changes))


def lock_tolerance(connection: Connection, shop_id: ShopId, currency: str) -> int:
    """Lock and return how far a credit may fall short of its order, in minor units; 0 if none is set."""
    tolerance = select(shop_tolerances.c.tolerance_minor).filter_by(shop_id=shop_id, currency=currency)
    return int(connection.scalar(tolerance.with_for_update()) or 0)


def write_tolerance(connection: Connection, shop_id: ShopId, currency: str, tolerance_minor: int) -> None:
    new = insert(shop_tolerances).values(shop_id=shop_id, currency=currency, tolerance_minor=tolerance_minor)
    changes = {"tolerance_minor": new.excluded.tolerance_minor}
    connection.execute(new.on_conflict_do_update(index_elements=["shop_id", "currency"], set_=changes))


def lock_requires_verification(connection: Connection, shop_id: ShopId) -> bool:
    since = select(shops.c.verification_since).filter_by(shop_id=shop_id)
    return connection.scalar(since.with_for_update()) is not None


def write_verification_since(connection: Connection, shop_id: ShopId, since: datetime | None) -> None:
    connection.execute(update(shops).filter_by(shop_id=shop_id).values(verification_since=since))


def lock_requires_passkey(connection: Connection, shop_id: ShopId) -> bool:
    return bool(
        connection.scalar(select(shops.c.require_passkey).filter_by(shop_id=shop_id).with_for_update())
    )


def write_requires_passkey(connection: Connection, shop_id: ShopId, *, is_required: bool) -> None:
    connection.execute(update(shops).filter_by(shop_id=shop_id).values(require_passkey=is_required))


def write_cost_limits(connection: Connection, shop_id: ShopId, currency: str, limits: CostLimits) -> None:
    """Store the cost limits of a shop whose terms are locked."""
    new = insert(shop_cost_limits).values(shop_id=shop_id, currency=currency, **asdict(limits))
    connection.execute(new.on_conflict_do_update(index_elements=["shop_id", "currency"], set_=asdict(limits)))


def find_return_limits(connection: Connection, shop_id: ShopId) -> dict[str, int]:
    """Return the most that a shop's rule may return to payers in a day, in minor units by currency."""
    limits = select(*shop_cost_limits.c["currency", "return_limit_minor"]).filter_by(shop_id=shop_id)
    return dict(connection.execute(limits).all())


def write_return_limit(connection: Connection, shop_id: ShopId, currency: str, limit_minor: int) -> None:
    """Store the daily limit on returns of a shop whose terms are locked."""
    limit = {"return_limit_minor": limit_minor}
    new = insert(shop_cost_limits).values(shop_id=shop_id, currency=currency, **limit)
    connection.execute(new.on_conflict_do_update(index_elements=["shop_id", "currency"], set_=limit))
