"""Check the server's collation, and its settings that no session can change."""

from collections.abc import Iterator

from sqlalchemy import Connection

from holdfast.doctor.diagnosis import Diagnosis
from holdfast.monitoring.health import has_collation_changed, quote_database_name
from infra.postgres.fitness import find_risks
from infra.settings import Settings


def check_server(connection: Connection, settings: Settings) -> Diagnosis:
    """Check durability, connection limits and hosts; session settings are checked on connecting."""
    risks = list(find_risks(connection, settings))
    if not risks:
        return Diagnosis("server", True, "durability, connection limits and session settings are fine")
    return Diagnosis(
        "server",
        all(risk.is_warning for risk in risks),
        "; ".join(risk.detail for risk in risks),
        "; ".join(dict.fromkeys(risk.remedy for risk in risks)),
    )


def check_collation(connection: Connection, _settings: Settings) -> Iterator[Diagnosis]:
    """Warn if text may sort differently than when its indexes were built, as after a system upgrade."""
    if has_collation_changed(connection):
        name = quote_database_name(connection)
        yield Diagnosis(
            "collation",
            True,
            "the system's collation has changed since the indexes were built: lookups may miss rows, and"
            " unique indexes may admit duplicates",
            f"stop all processes. As the database's owner, run `REINDEX DATABASE {name}`, and only if that"
            f" succeeds, `ALTER DATABASE {name} REFRESH COLLATION VERSION`. If it finds a duplicate, delete"
            ' nothing: see "The collation has changed" in docs/runbook.md',
        )
