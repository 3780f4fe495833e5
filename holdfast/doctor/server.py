"""Check the server's settings that no session can change; each session sets the others itself."""

from sqlalchemy import Connection

from holdfast.doctor.diagnosis import Diagnosis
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
