"""Verify the broker against this version's topology, over AMQP and the management API."""

from collections.abc import Collection
from dataclasses import dataclass
from urllib.parse import urlsplit

from infra.rabbitmq.access import MONITOR
from infra.rabbitmq.declaring import STREAM_FLAG, check_version, message_size_findings, verify
from infra.rabbitmq.drift import findings_of, not_checked
from infra.rabbitmq.leases import DEFAULT_REQUEUE_SECONDS
from infra.rabbitmq.management import ManagementApi
from infra.rabbitmq.topology import KEPT_FOR_A_DAY, Drift, Finding, KeptInbound, topology
from infra.rabbitmq.user_rights import findings_of_rights

_NOT_OVER_AMQP = (
    "bindings, foreign exchanges, queues and policies, replicas, shops' event queues: set"
    " HOLDFAST_BROKER_MANAGEMENT_URL to RabbitMQ's management API"
)
_MESSAGE_SIZE = "max_message_size: the broker blocks publishers"
_RIGHTS = (
    "rights of the broker's users: the user of HOLDFAST_BROKER_MANAGEMENT_URL needs the tag `administrator`"
)


@dataclass(frozen=True, slots=True)
class TopologyReport:
    """The differences found, and one message for each check that could not run."""

    findings: tuple[Finding, ...]
    not_checked: tuple[str, ...]

    @property
    def ok(self) -> bool:
        """Whether the checks that ran found no difference."""
        return not self.findings


def verify_broker(
    broker_url: str,
    management_url: str | None,
    day_seconds: int,
    *,
    kept: KeptInbound | None = KEPT_FOR_A_DAY,
    streams: bool = True,
    shop_ids: Collection[str] = (),
    requeue_seconds: int = DEFAULT_REQUEUE_SECONDS,
) -> TopologyReport:
    """
    Compare the broker with the topology, changing nothing.

    The broker itself compares its objects with ours over AMQP; the management API adds what AMQP hides.

    Raises:
        ManagementUnavailable: a management URL is given and does not answer.
        pika.exceptions.AMQPError, OSError: the broker is unreachable.
    """
    # The monitoring user may declare nothing, so it compares through the management API alone.
    only_reads = management_url is not None and (urlsplit(broker_url).username or "").startswith(MONITOR)
    findings = (
        check_version(broker_url) if only_reads else verify(broker_url, day_seconds, kept, streams=streams)
    )
    of_size = message_size_findings(broker_url)
    findings += of_size or []
    skipped = [_MESSAGE_SIZE] if of_size is None else []
    if management_url is None:
        return TopologyReport(
            tuple(findings), (_NOT_OVER_AMQP if streams else f"feature flags, {_NOT_OVER_AMQP}", *skipped)
        )
    with ManagementApi(management_url, broker_url) as api:
        held = api.read()
        rights = api.rights()
    # The API covers the objects that this user may not compare over AMQP.
    findings = [
        finding
        for finding in findings
        if finding.drift is not Drift.NOT_ALLOWED
        or (finding.name == STREAM_FLAG and held.feature_flags is None)
    ]
    known = {(finding.drift, finding.name) for finding in findings}
    findings += [
        finding
        for finding in findings_of(
            held, topology(day_seconds, kept, streams=streams), shop_ids, requeue_seconds
        )
        if (finding.drift, finding.name) not in known
    ]
    if rights is not None:
        findings += findings_of_rights(rights)
    unchecked = not_checked(held, is_flag_probed=streams and not only_reads)
    return TopologyReport(tuple(findings), (*unchecked, *([] if rights else [_RIGHTS]), *skipped))
