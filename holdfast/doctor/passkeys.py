"""Check that sellers can register and use passkeys, if a shop requires them or a seller has one."""

from collections.abc import Iterator, Mapping
from ipaddress import ip_address
from typing import Final

from sqlalchemy import Connection

from holdfast.doctor.diagnosis import Diagnosis
from holdfast.doctor.environment import not_set
from holdfast.doctor.shops import name_some
from holdfast.monitoring import health
from infra.settings import Settings
from ledger.ids import ShopId
from workers.payout.identity.links.store import find_shops_with_page

_NAME: Final = "passkeys"
_RESTART: Final = "restart `sellers`, `api` and `payout`"


def check_passkeys(connection: Connection, settings: Settings) -> Iterator[Diagnosis]:
    stored = health.count_passkeys(connection)
    if stored is None:
        return
    requiring = health.find_shops_requiring_passkeys(connection)
    shops = requiring | {shop for shop, _ in stored}
    if not shops:
        return
    if settings.sellers_url is None:
        remedy = f"load settings.env into this shell; if the variable is not there, add it and {_RESTART}"
        yield not_set(_NAME, "sellers_url", remedy)
    else:
        yield from _check_host(settings.sellers_url.host or "", stored)
    if without_page := shops - find_shops_with_page(connection, shops):
        yield Diagnosis(
            _NAME,
            # Without the term, new sellers can still enrol.
            requiring.isdisjoint(without_page),
            f"passkeys need the seller page, which is not enabled for {name_some(sorted(without_page))}",
            "run `holdfast shop page enable SHOP --name NAME`",
        )


def _check_host(host: str, stored: Mapping[tuple[ShopId, str], int]) -> Iterator[Diagnosis]:
    if _is_ip_address(host):
        detail = f"HOLDFAST_SELLERS_URL has the IP address {host}, at which browsers offer no passkeys"
        known = " or ".join(sorted({old for _, old in stored}))
        name = f"the stored passkeys' host name {known}" if known else "a host name (locally, localhost)"
        yield Diagnosis(_NAME, False, detail, f"give it {name}, and {_RESTART}")
        return
    stranded = {(shop, old): count for (shop, old), count in stored.items() if old != host}
    yield Diagnosis(_NAME, True, f"{sum(stored.values()) - sum(stranded.values())} registered for {host}")
    if stranded:
        counts = name_some(
            [f"{count} of shop {shop} for {old}" for (shop, old), count in sorted(stranded.items())]
        )
        # A warning, because it lasts after a planned move until the last seller has come back.
        yield Diagnosis(
            _NAME,
            True,
            f"stranded by a new host name: {counts}",
            f"put the old host name back into HOLDFAST_SELLERS_URL and {_RESTART}, or reset those sellers'"
            " passwords (docs/shops/passkeys.md); they can still withdraw",
        )


def _is_ip_address(host: str) -> bool:
    try:
        ip_address(host.strip("[]"))
    except ValueError:
        return False
    return True
