"""Export how far back the stream of inbound messages reaches: its size limit may cut its retention short."""

import structlog

from infra.observability.metrics import REPLAY_STREAM_AGE_SECONDS, REPLAY_STREAM_SHORTFALL_SECONDS
from infra.rabbitmq.amqp import CONNECTION_ERRORS
from infra.rabbitmq.kept_inbound import KeptReader
from infra.rabbitmq.topology import KeptInbound
from workers.runtime.errors import RoundFailed

log = structlog.get_logger(__name__)

# Each measurement writes a marker message, so a gap in an idle stream cannot look like a shortfall.
INTERVAL_SECONDS = 300.0


def export_coverage(broker_url: str, kept: KeptInbound) -> bool:
    """Measure the stream and set its gauges, or remove them if it cannot be read."""
    stream = kept.queue.name
    try:
        coverage = KeptReader(broker_url, stream).measure(kept.age_seconds)
    except CONNECTION_ERRORS as error:
        REPLAY_STREAM_AGE_SECONDS.clear()
        REPLAY_STREAM_SHORTFALL_SECONDS.clear()
        log.warning("replay_stream_not_measured", stream=stream, error=type(error).__name__)
        raise RoundFailed from error
    # A stream that has deleted nothing is merely young.
    shortfall = max(0.0, kept.age_seconds - coverage.age_seconds) if coverage.is_truncated else 0.0
    REPLAY_STREAM_AGE_SECONDS.labels(stream).set(coverage.age_seconds)
    REPLAY_STREAM_SHORTFALL_SECONDS.labels(stream).set(shortfall)
    return False
