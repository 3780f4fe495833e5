"""
Counters and histograms of the workers: base units, bounded labels, no label by seller or order.

`make contract` generates docs/reference/metrics.md from the help texts, so each ends with "Normal: …".
"""

import itertools
from bisect import bisect_left
from collections.abc import Iterable

from prometheus_client import Counter, Gauge, Histogram


def begin_at_zero(counter: Counter, *labels: Iterable[str]) -> None:
    """
    Initialise a counter to 0 for every combination of these label values.

    Prometheus ignores a series' first value, so without this `rate` and `increase` miss the first event. Call
    it in the module that counts, so that other processes need not export the series.
    """
    for values in itertools.product(*labels):
        counter.labels(*values)


def observe_repeated(histogram: Histogram, value: float, *, times: int) -> None:
    """Record a value in a histogram `times` times at the cost of one; its labels must be set.

    The library observes only one value at a time. A test compares both ways in case its internals change.
    """
    bucket = bisect_left(histogram._upper_bounds, value)  # noqa: SLF001 - see above
    histogram._sum.inc(value * times)  # noqa: SLF001
    histogram._buckets[bucket].inc(times)  # noqa: SLF001


BATCH_SECONDS = Histogram(
    "holdfast_batch_seconds",
    "Batch processing time, including retries of single messages. Normal: milliseconds.",
    ["actor"],
    buckets=(0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1, 5, 15, 60, 300),
)
BATCH_MESSAGES = Histogram(
    "holdfast_batch_messages",
    "Messages per batch. Normal: 1 when idle.",
    ["actor"],
    buckets=(1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 2048),
)
MESSAGES = Counter(
    "holdfast_messages_total",
    "Messages processed. Label becomes: done, retried, dead_letter. Normal: nearly all done.",
    ["queue", "becomes"],
)
PUBLISHES_NOT_TAKEN = Counter(
    "holdfast_publishes_not_taken_total",
    "Publishes that the broker did not accept, and that are retried. Label outcome: refused (full queue),"
    " unroutable (no queue), missing (no exchange), forbidden, unknown (no confirm). Normal: 0.",
    ["exchange", "outcome"],
)
INBOUND_WAIT_SECONDS = Histogram(
    "holdfast_inbound_wait_seconds",
    "Time from an authenticated message's signed timestamp to its first processing. Normal: below 2.",
    ["queue"],
    buckets=(0.5, 1, 2, 5, 10, 30, 60, 120, 300, 600, 3600, 86400),
)
QUARANTINED = Counter(
    "holdfast_quarantined_total",
    "Inbound messages quarantined. The runbook explains each reason under 'Quarantine is growing'."
    " Normal: 0.",
    ["reason"],
)
WORKER_THREADS = Gauge(
    "holdfast_worker_threads", "Live threads of this process that handle batches. Normal: as configured."
)
CONSUMER_CONNECTED = Gauge(
    "holdfast_consumer_connected",
    "1 while this process consumes the queue, else 0. Normal: 1.",
    ["queue"],
)
DATABASE_AVAILABLE = Gauge(
    "holdfast_database_available",
    "1 while this process consumes messages, 0 while it waits for the database or broker."
    " Normal: 1, but 0 in the exporter.",
)
CLOCK_OFFSET_SECONDS = Gauge(
    "holdfast_clock_offset_seconds",
    "How far this machine's clock was ahead of the database's at the last check. Normal: within 1.",
)
CLOCK_AGREES = Gauge(
    "holdfast_clock_agrees",
    "1 while this machine's clock is within the tolerated offset from the database's, else 0."
    " Normal: 1, but 0 in the exporter.",
)
QUEUE_WAITS = Gauge(
    "holdfast_queue_waits",
    "1 while this process has paused the queue because the broker rejects its retries or dead letters; see"
    " 'A queue is blocked' in the runbook. Normal: absent.",
    ["queue", "waits_for", "because"],
)
UNCLASSIFIED_DATABASE_ERRORS = Counter(
    "holdfast_unplaced_database_errors_total",
    "Database errors with an unclassified SQLSTATE; the affected messages are retried. Normal: 0.",
)
RELEASE_LAG_SECONDS = Histogram(
    "holdfast_release_lag_seconds",
    "Time from when a hold became releasable to its release. Waits for a credit, a dispute, an exposure limit"
    " or an interruption do not count. Normal: 1 to 2.",
    buckets=(0.1, 0.5, 1, 2, 5, 10, 30, 60, 300, 3600),
)
HOLDS_AWAITING_CREDIT = Counter(
    "holdfast_holds_awaiting_credit_total",
    "Release timers that found a due hold whose payment the bank has not confirmed. Normal: those of"
    " late and abandoned orders.",
)
HOLDS_AWAITING_CLOCK = Counter(
    "holdfast_holds_awaiting_clock_total",
    "Release timers that found a hold due by the database clock only, and were rescheduled. Normal: 0.",
)
SWEPT = Counter(
    "holdfast_swept_total",
    "Stuck rows whose message the overdue scan resent. Label what: unheld_payments, overdue_holds,"
    " unsettled_claims, matchable_credits, resting_attempts, resting_transfers, cooled_off_withdrawals,"
    " undecided_runs, resting_refunds, unjudged_lines, pending_events. Normal: 0.",
    ["what"],
)
QUEUE_LOOK_REFUSED = Gauge(
    "holdfast_queue_look_refused",
    "1 while the broker denies the relay access to the queue's length, which suspends its overdue scan."
    " Normal: 0.",
    ["queue"],
)
RELAY_LOOP_STALLED = Gauge(
    "holdfast_relay_loop_stalled",
    "1 while the last round of one of the relay's loops has failed, or its round has lasted for 5 minutes."
    " Normal: 0.",
    ["loop"],
)
STALE_DISPUTES = Gauge(
    "holdfast_stale_disputes",
    "Disputes open for longer than HOLDFAST_DISPUTE_ALARM_SECONDS. Normal: 0.",
)
WITHDRAWALS_IN_REVIEW = Gauge(
    "holdfast_withdrawals_in_review",
    "Withdrawals awaiting manual review by two operators. Normal: 0 each evening.",
)
RELEASED_WITHOUT_CREDIT = Gauge(
    "holdfast_released_without_credit",
    "Holds released over 5 days ago whose payment the bank has still not confirmed; capped at 5,000."
    " Normal: 0.",
)
PAYOUT_PAUSES = Gauge(
    "holdfast_payout_pauses",
    "Active payout pauses: one per paused shop, and one for a global pause. Normal: 0.",
)
DATA_LOSSES = Counter(
    "holdfast_database_forgot_total",
    "Times that a relay detected data loss in the database. Normal: 0.",
)
SEALED_NOT_VERIFIED = Counter(
    "holdfast_sealed_not_proven_total",
    "Stored messages with encrypted content whose signature failed verification, counted again in every"
    " round. Normal: 0.",
)
CHAIN_REWRITTEN = Gauge(
    "holdfast_chain_rewritten",
    "1 while the database lacks a link of the hash chain whose signed head was exported. Normal: 0.",
)
PASSWORD_LOCKS = Counter(
    "holdfast_password_locks_total",
    "Sellers locked out by wrong passwords. Label until: 15_minutes, 24_hours, operator. Normal: few.",
    ["until"],
)
PASSWORD_CHECKS = Counter(
    "holdfast_password_checks_total",
    "Withdrawal passwords checked. Label result: right, wrong. Normal: mostly right.",
    ["result"],
)
PAYOUTS = Counter(
    "holdfast_payouts_total",
    "Payouts by final bank status; a returned one also counts as settled. Label result: settled, failed,"
    " returned. Normal: nearly all settled.",
    ["result"],
)
BANK_DISCREPANCIES = Counter(
    "holdfast_bank_surprises_total",
    "Bank reports on a payout or refund that need manual review. Label what: last_word (final status"
    " changed), other_money (wrong amount or currency), denial (accepted, then unknown), line (unmatched"
    " statement entry), late (contradicts a manual resolution). Normal: 0.",
    ["what"],
)
REFUNDS = Counter(
    "holdfast_refunds_total",
    "Refunds by final bank status; a returned one also counts as settled. Label result: settled, failed,"
    " returned. Normal: nearly all settled.",
    ["result"],
)
QUARANTINE_OVERFLOW = Counter(
    "holdfast_quarantine_overflow_total",
    "Messages dropped because quarantine was full. Label bound: sender (limit per sender), all (total"
    " limit). Normal: 0.",
    ["bound"],
)
RECORDED_MESSAGES = Counter(
    "holdfast_recorded_messages_total",
    "Unprocessed messages moved from their queues into the database. Label kind: quarantine, dead_letter,"
    " orphan. Normal: 0.",
    ["kind"],
)
LOG_LINES_LOST = Counter(
    "holdfast_log_lines_lost_total",
    "Log lines that could not be written, because the disk is full or the reader is blocked. Normal: 0.",
)
QUESTIONS = Counter(
    "holdfast_questions_total",
    "Queries from shops. Label result: answered, rejected, too_many. Normal: mostly answered.",
    ["result"],
)
ANSWERS_AGE_SECONDS = Gauge(
    "holdfast_answers_age_seconds",
    "Lag of the query replica at the last answer; 0 without a replica. Normal: below 2.",
)
WEBHOOK_REQUESTS = Counter(
    "holdfast_webhook_requests_total",
    "Requests to shops' webhook endpoints. Label result: delivered, failed. Normal: nearly all delivered.",
    ["result"],
)
REPLAYED = Counter(
    "holdfast_replayed_messages_total",
    "Inbound messages replayed after data loss. Normal: 0.",
)
REPLAYING = Gauge(
    "holdfast_replay_under_way",
    "1 while a replay after data loss is pending or running, on any relay. Normal: 0.",
)
REPLAY_STREAM_AGE_SECONDS = Gauge(
    "holdfast_replay_stream_age_seconds",
    "Age of the oldest entry in the stream of inbound messages: how far back a replay can go."
    " Normal: about HOLDFAST_KEEP_INBOUND_SECONDS or more, once the stream is that old.",
    ["stream"],
)
REPLAY_STREAM_SHORTFALL_SECONDS = Gauge(
    "holdfast_replay_stream_shortfall_seconds",
    "Retention lost to the stream's size limit: HOLDFAST_KEEP_INBOUND_SECONDS minus the stream's age, at"
    " least 0; 0 until the stream deletes entries. Normal: 0.",
    ["stream"],
)
BANK_STATEMENT_BREAKS = Gauge(
    "holdfast_bank_statement_breaks",
    "Continuity breaks in the last 60 days of bank statements. Label what: gap, overlap, missing_day,"
    " does_not_add_up. Normal: 0.",
    ["what"],
)
BANK_FILES_REFUSED = Gauge(
    "holdfast_bank_files_refused",
    "Files from the bank that could not be imported and need manual review. Normal: 0.",
)
BANK_FILES_UNANSWERED = Gauge(
    "holdfast_bank_files_unanswered",
    "Payment files with no status from the bank a day after their submission or, with `bank.by_hand`, two"
    " business days after their execution day. Normal: 0.",
)
BANK_FILES_UNKNOWN = Gauge(
    "holdfast_bank_files_unknown",
    "Payment files that the bank may or may not have received. Normal: 0.",
)
BANK_FILES_STOPPED = Gauge(
    "holdfast_bank_files_stopped",
    "Payment files that are not uploaded because a stop caught one of their payments. Normal: 0.",
)
BANK_PAYMENTS_HELD = Gauge(
    "holdfast_bank_payments_held",
    "Payments that the bank has neither accepted nor rejected, as after a Verification of Payee mismatch."
    " Normal: 0.",
)
BANK_PGP_KEY_REMAINING_SECONDS = Gauge(
    "holdfast_bank_pgp_key_remaining_seconds",
    "Time until a PGP key of the bank profile expires; +Inf if it never does. Normal: more than 30 days.",
    ["fingerprint"],
)
BANK_HOLIDAYS_REMAINING_SECONDS = Gauge(
    "holdfast_bank_holidays_remaining_seconds",
    "Time until the last holiday in the bank profile; +Inf for TARGET or an empty list. Normal: more than 30"
    " days.",
    ["bank"],
)
TLS_CERTIFICATE_REMAINING_SECONDS = Gauge(
    "holdfast_tls_certificate_remaining_seconds",
    "Time until the served certificate expires; also from `sellers`, `console` and `bank`."
    " Normal: more than 10 days.",
    ["server"],
)
PROVIDER_FETCH_AGE_SECONDS = Gauge(
    "holdfast_provider_fetch_age_seconds",
    "Time since `provider fetch` last got all of a provider's reports. Normal: below the timer's interval.",
    ["provider"],
)
BANK_REJECTIONS_UNMATCHED = Gauge(
    "holdfast_bank_rejections_unmatched",
    "Status reports of the last day that reject a file but name none that the connector wrote. Normal: 0.",
)
BANK_ROUND_FAILS = Gauge(
    "holdfast_bank_round_fails",
    "1 while a connector task is failing. Label what: payments, statements, publishing, payers, watch,"
    " retention."
    " Normal: 0.",
    ["what"],
)
API_REQUESTS = Counter(
    "holdfast_api_requests_total",
    "HTTP requests to known paths. Label status: 200, 202, 400, 401, 403, 413, 415, 422, 429, 500, 503."
    " Normal: none from 500 on, and few with 202.",
    ["route", "status"],
)
API_REQUEST_SECONDS = Histogram(
    "holdfast_api_request_seconds",
    "Time from an HTTP request to its response, including the wait for the answer. Normal: below 0.5.",
    buckets=(0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 20),
)
API_REQUESTS_IN_PROGRESS = Gauge(
    "holdfast_api_requests_in_progress",
    "Authenticated HTTP requests without a response yet; the limit is 2,000. Normal: below 100.",
)
SELLER_PAGE_REQUESTS = Counter(
    "holdfast_seller_page_requests_total",
    "HTTP requests to the seller page's known paths. Label status: 200, 500, 503. Other statuses appear when"
    " they first occur. Normal: none from 500 on.",
    ["route", "status"],
)
SCHEDULER_FAILS = Gauge(
    "holdfast_scheduler_fails",
    "1 while the scheduler cannot plan payouts, or the broker does not confirm them. Normal: 0.",
)
SELLER_PAGE_REQUEST_SECONDS = Histogram(
    "holdfast_seller_page_request_seconds",
    "Time from a request to the seller page to its response, with any wait for the answer. Normal: below 2.",
    buckets=(0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 20),
)
