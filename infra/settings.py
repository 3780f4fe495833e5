"""Settings of every Holdfast process, read once from `HOLDFAST_*` environment variables."""

import base64
import binascii
import ipaddress
import os
import re
from collections.abc import Iterator, Mapping
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Self

from pydantic import (
    AfterValidator,
    AmqpDsn,
    BeforeValidator,
    DirectoryPath,
    Field,
    FilePath,
    HttpUrl,
    NonNegativeInt,
    PositiveFloat,
    PositiveInt,
    SecretStr,
    ValidationError,
    field_validator,
    model_validator,
)
from pydantic_core import ErrorDetails
from pydantic_settings import BaseSettings, PydanticBaseSettingsSource, SettingsConfigDict

from infra import production
from infra.crypto.peppers import BadPeppers, Peppers, parse_peppers
from infra.database_hosts import check_database_url, check_reading_url, refused_value
from infra.files import BadText, read_text
from infra.tls import CA_FILE_PARAMETER, split_ca_file, verifying_context
from infra.urls import UNENCODED_PASSWORD, has_host_after_authority

DAY_SECONDS = 86_400
ENCRYPTION_KEY_BYTES = 32
# If one clock is wrong, holds are released at most this much early.
PRODUCTION_MAX_CLOCK_OFFSET_SECONDS = 300
# Each of these can also come from the file that `HOLDFAST_<NAME>_FILE` names.
SECRET_SETTINGS = (
    "broker_url",
    "broker_management_url",
    "database_url",
    "query_database_url",
    "bank_url",
    "encryption_key",
    "old_encryption_keys",
    "password_peppers",
    "sellers_signing_key",
)
_MAX_SECRET_BYTES = 64 << 10
# In `HOLDFAST_API_CHECK_URL`: where to connect instead of the host's own address.
ADDRESS_PARAMETER = "address"
PUBLIC_SCHEMA = "public"
# The names of roles and logins include the schema's, and PostgreSQL truncates names at 63 bytes.
_MAX_SCHEMA_CHARACTERS = 30
# The contract promises to remember an event's id for this long.
EVENT_ID_DAYS = 400
_CENTURY_DAYS = 36_500
# At least the contract's signature window, within which a message may still arrive again.
_RetentionDays = Annotated[int, Field(ge=30, le=_CENTURY_DAYS)]


class Environment(StrEnum):
    DEVELOPMENT = "development"
    PRODUCTION = "production"


class PausePayoutsOn(StrEnum):
    """The findings of a closed day that pause payouts: a shortfall, or also unexplained money."""

    SHORTFALL = "shortfall"
    DIFFERENCE = "difference"
    NEVER = "never"


_CLOSING_NOTICE_DAYS = 14


class SettingsError(Exception):
    """The environment is not a valid configuration; the message names each offending variable."""


def _is_256_bit_key(value: SecretStr) -> SecretStr:
    try:
        raw = base64.b64decode(value.get_secret_value(), validate=True)
    except binascii.Error as error:
        raise ValueError("must be standard base64") from error
    if len(raw) != ENCRYPTION_KEY_BYTES:
        raise ValueError(f"must be {ENCRYPTION_KEY_BYTES} bytes in base64, is {len(raw)}")
    return value


def _are_encryption_keys(value: SecretStr) -> SecretStr:
    for key in _listed(value):
        _is_256_bit_key(key)
    return value


def _are_peppers(value: SecretStr) -> SecretStr:
    try:
        parse_peppers(value.get_secret_value())
    except BadPeppers as error:
        raise ValueError(str(error)) from None
    return value


def _listed(value: SecretStr) -> list[SecretStr]:
    return [SecretStr(part.strip()) for part in value.get_secret_value().split(",")]


def _is_schema_name(name: str) -> str:
    if not re.fullmatch(r"[a-z][a-z0-9_]*", name) or len(name) > _MAX_SCHEMA_CHARACTERS:
        raise ValueError(
            f"must be 1 to {_MAX_SCHEMA_CHARACTERS} characters of a-z, 0-9 and _, and begin with a letter"
        )
    if re.fullmatch(r"pg(_.*)?|information_schema|(.*_)?connector", name):
        raise ValueError("is reserved for PostgreSQL or for a bank connector's journal")
    return name


def _names_its_user(value: HttpUrl) -> HttpUrl:
    if not value.username or not value.password:
        raise ValueError("must name a user and password of the broker: https://user:password@host:15671")
    return value


def _is_check_url(value: HttpUrl) -> HttpUrl:
    if value.username or value.password or value.fragment:
        raise ValueError("must have no user, password or fragment")
    parameters = value.query_params()
    names = [name for name, _ in parameters]
    if len(set(names)) < len(names) or not set(names) <= {ADDRESS_PARAMETER, CA_FILE_PARAMETER}:
        raise ValueError(
            f"may have only the parameters {ADDRESS_PARAMETER} and {CA_FILE_PARAMETER}, once each"
        )
    if ADDRESS_PARAMETER in names:
        try:
            ipaddress.ip_address(dict(parameters)[ADDRESS_PARAMETER])
        except ValueError:
            raise ValueError(f"its {ADDRESS_PARAMETER} must be an IP address") from None
    return value


def _none_if_empty(value: object) -> object:
    return value or None


# Pydantic would look through all installed packages for plugins, and show them each secret that it validates.
os.environ.setdefault("PYDANTIC_DISABLE_PLUGINS", "__all__")


class Settings(BaseSettings):
    """
    Everything that differs between installations.

    Names end in their unit. Secrets never appear in `repr` or in errors. Each field's docstring is its row in
    docs/reference/settings.md, which `make contract` generates.
    """

    model_config = SettingsConfigDict(env_prefix="HOLDFAST_", frozen=True, hide_input_in_errors=True)

    environment: Environment = Environment.DEVELOPMENT
    """`production` enables the [production checks](../operate/security.md#production-checks)."""
    broker_url: AmqpDsn = Field(repr=False)
    """RabbitMQ's address: `amqp://…` or `amqps://…`, with user, password and vhost."""
    broker_management_url: Annotated[HttpUrl, AfterValidator(_names_its_user)] | None = Field(
        default=None, repr=False
    )
    """
    RabbitMQ's management API, `https://user:password@host:15671`, for
    [verifying the broker](../operate/servers.md#verify-the-broker) in `topology verify` and `doctor`.
    Production allows `http` only on loopback.
    """
    database_url: Annotated[str, AfterValidator(check_database_url)] = Field(repr=False)
    """
    PostgreSQL's address in libpq's form, `postgresql://…`, optionally with
    [several hosts](../operate/servers.md#failover).
    """
    database_schema: Annotated[str, AfterValidator(_is_schema_name)] = PUBLIC_SCHEMA
    """
    The schema of this installation's tables: up to 30 of `a-z`, `0-9` and `_`. It is fixed by the first
    `holdfast migrate`. Each schema has its own group roles and advisory locks.
    """
    bank_url: HttpUrl | None = None
    """Where the bank connector listens, and where `payout` and `approvals` reach it."""
    bank_profile: FilePath | None = None
    """
    Path of the [profile](../operate/banks.md) with the bank's file formats. Only the connector reads it.
    """
    encryption_key: Annotated[SecretStr, AfterValidator(_is_256_bit_key)]
    """32 bytes in base64. Encrypts private keys, HMAC secrets and bank accounts at rest (AES-256-GCM)."""
    old_encryption_keys: Annotated[SecretStr, AfterValidator(_are_encryption_keys)] | None = None
    """
    Comma-separated keys for [rotation](../operate/rotate-secrets.md). They only decrypt what
    `holdfast keys reencrypt` has not reached yet.
    """
    password_peppers: Annotated[SecretStr, AfterValidator(_are_peppers)] | None = None
    """
    Secrets mixed into every password hash: comma-separated `version:base64`, at least 32 bytes each. New
    hashes use the highest version.
    """

    protection_day_seconds: PositiveInt = DAY_SECONDS
    """Length of a day in protection periods; shorten it for tests. Fixed by the first `holdfast migrate`."""
    signature_max_age_seconds: PositiveInt = 30 * DAY_SECONDS
    """Maximum age of a message's signature."""
    signature_max_ahead_seconds: PositiveInt = 300
    """How far a signature's timestamp may be in the future."""
    key_cache_seconds: Annotated[PositiveFloat, Field(le=1.0)] = 0.5
    """
    How long workers cache senders' keys. At most 1, because a revocation must take effect within a second,
    including the time to read the keys and verify a message.
    """

    query_database_url: Annotated[str, AfterValidator(check_reading_url)] | None = Field(
        default=None, repr=False
    )
    """A read replica that answers shops' [queries](contract.md#queries); by default the main database."""
    query_max_age_seconds: PositiveFloat = 30.0
    """Replica lag above which queries wait instead of getting a stale answer."""
    questions_per_minute: PositiveInt = 600
    """
    Query rate limit per shop. Every 256 republished events count as one more query. Each `api` process counts
    its GET queries separately.
    """

    worker_threads: PositiveInt = 2
    """Threads per process that handle batches; `escrow` adds one."""
    batch_bound: PositiveInt = 2048
    """
    Maximum messages per batch, and orders or bank events per transaction. Batches are also limited by size,
    and twice as many messages are prefetched.
    """
    max_attempts: PositiveInt = 8
    """Attempts before a message is dead-lettered."""
    drain_seconds: PositiveFloat = 25.0
    """Time to finish current work on shutdown."""
    publish_timeout_seconds: PositiveFloat = 10.0
    """How long to wait for a publisher confirm."""
    statement_timeout_ms: PositiveInt = 30_000
    """
    Limit for a statement or idle transaction. Audits, migrations and `recover rebuild-rollup` may run longer.
    """
    lock_timeout_ms: PositiveInt = 10_000
    """How long to wait for a database lock."""
    commit_timeout_seconds: PositiveFloat = 300.0
    """
    How long to wait for a commit while the server responds, for example without its synchronous standby.
    """
    database_pool_size: PositiveInt = 4
    """Database connections per process; two more open under load."""

    clock_max_offset_seconds: PositiveFloat = 30.0
    """
    Tolerated offset between a worker's clock and the database's; at most 300 in production. Beyond it the
    worker is not ready, and a hold is released only if it is due by both clocks.
    """

    outbox_grace_seconds: PositiveFloat = 2.0
    """Age at which the relay publishes an outbox row that its own process has not published."""
    outbox_max_rows_per_shop: PositiveInt = 10_000
    """Outbox quota of a shop whose queue is full. The rest is published later from stored events."""
    outbox_retention_seconds: PositiveInt = 7 * DAY_SECONDS
    """How long published outbox rows are kept."""
    broker_requeue_seconds: Annotated[int, Field(ge=20, le=3_600)] = 140
    """
    The longest time that the broker takes to requeue the messages of a lost node's consumers. Releases then
    pause for 20 seconds more. [Lower it](../operate/servers.md#losing-a-broker-node) only with the broker's
    timeouts.
    """
    broker_streams: bool = True
    """
    False for a [broker without streams](../operate/servers.md#managed-services), such as Amazon MQ. That
    overrides `HOLDFAST_KEEP_INBOUND`, and each relay then keeps its data-loss checkpoints in memory.
    """
    keep_inbound: bool = True
    """
    Keep inbound events in a stream, for [replay](../operate/recover.md) after data
    loss. Read by the relay and `holdfast topology`.
    """
    keep_inbound_seconds: Annotated[PositiveInt, Field(ge=600)] = DAY_SECONDS
    """How long that stream keeps events; at least 10 minutes."""
    keep_inbound_bytes: Annotated[PositiveInt, Field(ge=16 << 20)] = 4 << 30
    """That stream's size limit per node; at least 16 MiB."""
    replay_by_itself: bool = True
    """Start the replay automatically after data loss. Otherwise run `holdfast recover replay`."""
    resume_by_itself: bool = True
    """Resume payouts automatically after a replay, if all lost data is accounted for."""
    sweep_seconds: PositiveFloat = 5.0
    """Interval of the relay's scan for overdue work."""
    sweep_grace_seconds: PositiveFloat = 15.0
    """How late work must be before that scan resends its message."""

    end_unknown_after_seconds: PositiveInt = DAY_SECONDS
    """Time without a bank status after which two operators may resolve a payout or refund."""
    proposal_seconds: Annotated[PositiveInt, Field(le=30 * DAY_SECONDS)] = 3 * DAY_SECONDS
    """How long a proposal can be approved; at most 30 days."""
    pause_payouts_on: PausePayoutsOn = PausePayoutsOn.SHORTFALL
    """
    Which [daily result](../finance/safeguarding.md#daily-records) pauses payouts until operators resume them:
    `shortfall`, `difference` (also an unreconciled account) or `never`.
    """
    dispute_alarm_seconds: PositiveInt = 30 * DAY_SECONDS
    """Age at which an open dispute raises an alert, and operators may resolve it."""

    argon2_memory_kib: PositiveInt = 19_456
    """Memory per password check. Changed Argon2 settings apply at each seller's next correct password."""
    argon2_iterations: PositiveInt = 2
    """Argon2 iterations."""
    argon2_parallelism: PositiveInt = 1
    """Argon2 lanes."""
    password_threads: PositiveInt = 2
    """Concurrent password checks per process. Each uses `HOLDFAST_ARGON2_MEMORY_KIB`."""
    cooling_off_seconds: Annotated[NonNegativeInt, Field(le=30 * DAY_SECONDS)] | None = None
    """
    How long [withdrawals wait](../shops/sellers.md#pending-withdrawals) after a new password or bank
    account: one `HOLDFAST_PROTECTION_DAY_SECONDS` if unset, disabled by 0.
    """

    closing_notice_seconds: Annotated[NonNegativeInt, Field(le=365 * DAY_SECONDS)] | None = None
    """
    Time for objections before operators may pay out a [closed shop's seller](../runbook.md#a-shop-is-gone):
    14 times `HOLDFAST_PROTECTION_DAY_SECONDS` if unset.
    """

    mark_seconds: PositiveFloat = 1.0
    """
    How often a relay [checks for data loss](../operate/recover.md) and writes a
    checkpoint. A shorter [outage](../operate/monitoring.md#outages-delay-releases) can go unnoticed.
    """

    chain_head_seconds: PositiveFloat = 60.0
    """How often the head of the ledger's [hash chain](../operate/security.md#hash-chain) is signed."""
    chain_export_folder: DirectoryPath | None = None
    """Existing folder to which signed heads are written, preferably on another machine."""

    retain_events_days: _RetentionDays | None = None
    """[Retention](../operate/backup.md#retention) of `order.funded` and `hold.released`; at least 30."""
    retain_messages_days: _RetentionDays | None = None
    """Retention of signed messages; at least 30."""
    retain_inbox_days: Annotated[int, Field(ge=EVENT_ID_DAYS, le=_CENTURY_DAYS)] | None = None
    """Retention of the event ids of orders and credits; at least 400."""
    retain_password_attempts_days: _RetentionDays | None = None
    """Retention of refused password attempts; at least 30."""
    retain_payees_days: _RetentionDays | None = None
    """
    Retention of an [erased](../finance/personal-data.md) seller's paid accounts and name, from the last
    payout.
    """
    retain_bank_texts_days: _RetentionDays | None = None
    """Retention of the texts and counter-accounts of settled bank entries; at least 30."""
    retain_archives_days: _RetentionDays | None = None
    """Retention of archive files, from the end of the period that they cover; at least 30."""
    archive_folder: DirectoryPath | None = None
    """An existing folder for the files of `holdfast retention run`."""
    retain_traces_days: Annotated[PositiveInt, Field(le=_CENTURY_DAYS)] = 90
    """The relay deletes older trace contexts, without archiving them."""

    quarantine_max_records: PositiveInt = 100_000
    """Limit on open quarantine records. Further unauthenticated messages are only counted."""
    quarantine_max_bytes: PositiveInt = 1024 * 1024 * 1024
    """Limit on the total size of open quarantine records."""
    quarantine_max_records_per_sender: PositiveInt = 10_000
    """
    Limit on one sender's quarantine records. A sender is identified by signature, or else by `user_id`;
    unidentified senders share one quota.
    """
    quarantine_max_bytes_per_sender: PositiveInt = 128 * 1024 * 1024
    """Limit on the size of one sender's quarantine records."""

    bank_timeout_seconds: PositiveFloat = 5.0
    """How long to wait for the bank connector's response."""
    bank_poll_seconds: PositiveFloat = 5.0
    """How often the bank connector is polled for returned transfers."""

    tracing: bool = False
    """
    Enable [OpenTelemetry traces](../operate/monitoring.md#traces), from a shop's message to the payout. Needs
    the extra `tracing`.
    """
    log_format: str = Field(default="auto", pattern="^(auto|json|console)$")
    """`json`, `console`, or `auto` (console on a terminal)."""
    log_sample_lines: NonNegativeInt = 100
    """Maximum log lines per event name in ten seconds, errors excepted; 0 means unlimited."""
    metrics_address: str = "127.0.0.1"
    """Listen address for `/livez`, `/readyz` and `/metrics`; use `0.0.0.0` in containers."""
    metrics_port: NonNegativeInt = 0
    """Port for those paths. 0 disables them, except that the exporter picks a free port and logs it."""
    exporter_seconds: PositiveFloat = 15.0
    """How often the exporter reads the database."""

    console_address: str = "127.0.0.1"
    """
    Listen address of the [web console](../operate/security.md#web-console). Any but loopback needs a
    TLS certificate or a TLS proxy.
    """
    console_port: Annotated[NonNegativeInt, Field(le=65_535)] = 8480
    """The console's port; 0 picks a free one and logs it."""
    console_url: HttpUrl | None = None
    """
    The address that operators open, such as `https://console.example.com`; requests for other hosts are
    refused. Required unless the console listens on loopback.
    """
    console_tls_certificate: FilePath | None = None
    """Path of the console's certificate chain, in PEM."""
    console_tls_key: FilePath | None = None
    """Path of the console's private key."""
    console_proxies: str | None = None
    """Comma-separated addresses or networks of the console's TLS proxy; only they may connect."""
    console_identity_header: str | None = None
    """
    The header in which that proxy names whom it has
    [authenticated](../operate/security.md#add-a-second-factor), such as `X-Forwarded-Email`.
    """
    console_identities: str | None = None
    """The one database login that each such person may use: `ada@example.com=ada,ben@example.com=ben`."""

    api_address: str = "127.0.0.1"
    """
    Listen address of the [HTTP API](../operate/deploying.md#serve-the-api-and-the-seller-page). Any but
    loopback needs a TLS certificate or a TLS proxy.
    """
    api_port: Annotated[NonNegativeInt, Field(le=65_535)] = 8470
    """The API's port, which its copies on one machine share; 0 picks a free one and logs it."""
    api_tls_certificate: FilePath | None = None
    """Path of the API's certificate chain, in PEM."""
    api_tls_key: FilePath | None = None
    """Path of the API's private key."""
    api_proxies: str | None = None
    """Comma-separated addresses or networks of the API's TLS proxy; only they may connect."""
    api_requests_per_minute: PositiveInt = 60_000
    """Request rate limit per shop in each `api` process."""
    api_wait_seconds: Annotated[PositiveFloat, Field(le=20)] = 10.0
    """How long a confirmed request waits for its answer before it gets the status 202; at most 20."""
    api_check_url: Annotated[
        Annotated[HttpUrl, AfterValidator(_is_check_url)] | None, BeforeValidator(_none_if_empty)
    ] = None
    """
    The API's address as shops use it, such as `https://escrow.example.com`. Relays
    [check it](../operate/monitoring.md#check-the-api) every second, and delay releases while it cannot take a
    dispute. `init --api-url` sets it. An empty value switches the check off.
    """

    sellers_address: str = "127.0.0.1"
    """
    Listen address of the [seller page](../operate/deploying.md#serve-the-api-and-the-seller-page). Any but
    loopback needs a TLS certificate or a TLS proxy.
    """
    sellers_port: Annotated[NonNegativeInt, Field(le=65_535)] = 8490
    """The page's port; 0 picks a free one and logs it."""
    sellers_url: HttpUrl | None = None
    """
    The address that sellers open, such as `https://payouts.example.com`. `api` needs it too, to create links,
    and `payout` to verify passkeys. A [new host name](../operate/deploying.md#change-the-pages-address) makes
    every passkey unusable.
    """
    sellers_tls_certificate: FilePath | None = None
    """Path of the page's certificate chain, in PEM."""
    sellers_tls_key: FilePath | None = None
    """Path of the page's private key."""
    sellers_proxies: str | None = None
    """Comma-separated addresses or networks of the page's TLS proxy; only they may connect."""
    sellers_signing_key: Annotated[SecretStr, AfterValidator(_is_256_bit_key)] | None = None
    """The Ed25519 key with which the page signs events: 32 random bytes in base64. Only `sellers` gets it."""
    sellers_public_key: str | None = None
    """Its public half in base64, which `approvals` registers for `holdfast shop page enable`."""

    @field_validator("broker_url", "broker_management_url", "bank_url", mode="before")
    @classmethod
    def _has_its_password_encoded(cls, url: object) -> object:
        if isinstance(url, str) and has_host_after_authority(url.partition("://")[2]):
            raise ValueError(UNENCODED_PASSWORD)
        return url

    @field_validator("broker_management_url", "bank_url", "api_check_url")
    @classmethod
    def _has_a_usable_ca_file(cls, url: HttpUrl | None) -> HttpUrl | None:
        ca_file = None if url is None else split_ca_file(str(url))[1]
        if ca_file is not None:
            try:
                verifying_context(ca_file)
            except OSError as error:
                raise ValueError(f"cannot load {CA_FILE_PARAMETER} {ca_file}: {error.strerror}") from None
        return url

    @model_validator(mode="after")
    def _is_fit_for_production(self) -> Self:
        if self.environment is not Environment.PRODUCTION:
            return self
        problems = [*self._production_problems()]
        if problems:
            raise ValueError("; ".join(problems))
        return self

    @model_validator(mode="after")
    def _database_url_has_values_that_work(self) -> Self:
        given = {
            "HOLDFAST_DATABASE_URL": self.database_url,
            "HOLDFAST_QUERY_DATABASE_URL": self.query_database_url,
        }
        for variable, url in given.items():
            refused = None if url is None else refused_value(url)
            if refused is not None:
                raise ValueError(f"{variable}: {refused}")
        return self

    @model_validator(mode="after")
    def _retention_fits_together(self) -> Self:
        inbox_days = self.retain_inbox_days
        messages_days = self.retain_messages_days
        if inbox_days is not None and (messages_days is None or messages_days > inbox_days):
            raise ValueError(
                "HOLDFAST_RETAIN_INBOX_DAYS needs a HOLDFAST_RETAIN_MESSAGES_DAYS of at most as many days:"
                " stored messages are verified against the inbox"
            )
        for name, others in (
            ("retain_inbox_days", ("keep_inbound_seconds", "signature_max_age_seconds")),
            ("retain_events_days", ("outbox_retention_seconds",)),
        ):
            days = getattr(self, name)
            for other in others:
                if days is not None and days * DAY_SECONDS <= getattr(self, other):
                    raise ValueError(f"{variable_of(name)} must be longer than {variable_of(other)}")
        return self

    def _production_problems(self) -> Iterator[str]:
        if self.protection_day_seconds != DAY_SECONDS:
            yield f"HOLDFAST_PROTECTION_DAY_SECONDS must be {DAY_SECONDS} in production"
        if self.clock_max_offset_seconds > PRODUCTION_MAX_CLOCK_OFFSET_SECONDS:
            yield (
                "HOLDFAST_CLOCK_MAX_OFFSET_SECONDS must be at most"
                f" {PRODUCTION_MAX_CLOCK_OFFSET_SECONDS} in production"
            )
        if os.environ.get("HOLDFAST_CRASH_AT"):
            yield "HOLDFAST_CRASH_AT must not be set in production"
        yield from production.broker_problems(str(self.broker_url))
        yield from production.database_problems("HOLDFAST_DATABASE_URL", self.database_url)
        if self.query_database_url is not None:
            yield from production.database_problems("HOLDFAST_QUERY_DATABASE_URL", self.query_database_url)
        yield from production.libpq_problems(os.environ)
        if self.broker_management_url is not None:
            yield from production.http_problems(
                "HOLDFAST_BROKER_MANAGEMENT_URL", str(self.broker_management_url)
            )
        if self.bank_url is not None:
            yield from production.http_problems("HOLDFAST_BANK_URL", str(self.bank_url))
        yield from production.floor_problems(
            cooling_off_s=self.cooling_off,
            signature_max_age_s=self.signature_max_age_seconds,
            argon2_memory_kib=self.argon2_memory_kib,
            argon2_iterations=self.argon2_iterations,
        )
        raw = base64.b64decode(self.encryption_key.get_secret_value())
        yield from production.encryption_key_problems("HOLDFAST_ENCRYPTION_KEY", raw)

    @property
    def broker_place(self) -> str:
        """The broker's address without credentials."""
        url = self.broker_url
        return f"{url.host}:{url.port or (5671 if url.scheme == 'amqps' else 5672)}{url.path or '/'}"

    @property
    def cooling_off(self) -> int:
        """How long a change cools off, in seconds."""
        given = self.cooling_off_seconds
        return self.protection_day_seconds if given is None else given

    @property
    def closing_notice(self) -> int:
        """How long after its proposal a payout for a closed shop can be approved, in seconds."""
        given = self.closing_notice_seconds
        return _CLOSING_NOTICE_DAYS * self.protection_day_seconds if given is None else given

    @property
    def listed_old_encryption_keys(self) -> list[SecretStr]:
        return [] if self.old_encryption_keys is None else _listed(self.old_encryption_keys)

    @property
    def peppers(self) -> Peppers | None:
        given = self.password_peppers
        return None if given is None else parse_peppers(given.get_secret_value())


_NEW_KEY = f"`openssl rand -base64 {ENCRYPTION_KEY_BYTES}`"
# For the settings that have no default to show as an example.
_HINTS = {
    "broker_url": "example: amqps://USER:PASSWORD@rabbitmq.example.com/holdfast",
    "broker_management_url": "example: https://USER:PASSWORD@rabbitmq.example.com:15671",
    "database_url": "example: postgresql://USER:PASSWORD@db.example.com/holdfast",
    "query_database_url": "example: postgresql://USER:PASSWORD@replica.example.com/holdfast",
    "bank_url": "example: https://bank-connector.example.com:8443",
    "bank_profile": "example: /etc/holdfast/bank.toml",
    "chain_export_folder": "example: /var/lib/holdfast/chain",
    "archive_folder": "example: /var/lib/holdfast/archive",
    "retain_events_days": "example: 90",
    "retain_messages_days": "example: 90",
    "retain_inbox_days": f"the contract remembers event ids for {EVENT_ID_DAYS} days",
    "retain_password_attempts_days": "example: 90",
    "retain_payees_days": "example: 1825",
    "retain_bank_texts_days": "example: 1825",
    "retain_archives_days": "example: 1825",
    "console_proxies": "example: 10.0.0.7,10.1.0.0/24",
    "console_url": "example: https://console.example.com",
    "console_tls_certificate": "example: /etc/holdfast/console.crt",
    "console_tls_key": "example: /etc/holdfast/console.key",
    "api_check_url": "example: https://escrow.example.com",
    "api_proxies": "example: 10.0.0.7,10.1.0.0/24",
    "api_tls_certificate": "example: /etc/holdfast/api.crt",
    "api_tls_key": "example: /etc/holdfast/api.key",
    "sellers_url": "example: https://payouts.example.com",
    "sellers_proxies": "example: 10.0.0.7,10.1.0.0/24",
    "sellers_tls_certificate": "example: /etc/holdfast/sellers.crt",
    "sellers_tls_key": "example: /etc/holdfast/sellers.key",
    "sellers_signing_key": f"`holdfast init` generates it, or use {_NEW_KEY}",
    "sellers_public_key": "`holdfast init` derives it from HOLDFAST_SELLERS_SIGNING_KEY",
    "cooling_off_seconds": "example: 86400",
    "closing_notice_seconds": "example: 1209600",
    "encryption_key": f"use the installation's key, or for a new installation generate one with {_NEW_KEY}",
    "old_encryption_keys": "example: KEY1,KEY2, each an earlier HOLDFAST_ENCRYPTION_KEY",
    "password_peppers": f"example: 1:KEY, with a key generated by {_NEW_KEY}",
}


class _GivenSettings(Settings):
    """Settings that ignore this process's environment."""

    @classmethod
    def settings_customise_sources(
        cls,
        settings_cls: type[BaseSettings],  # noqa: ARG003
        init_settings: PydanticBaseSettingsSource,
        *_sources: PydanticBaseSettingsSource,
        **_named_sources: PydanticBaseSettingsSource,
    ) -> tuple[PydanticBaseSettingsSource, ...]:
        return (init_settings,)


def variable_of(name: str) -> str:
    """Return the environment variable of a setting."""
    return f"HOLDFAST_{name.upper()}"


def load_settings(**given: str) -> Settings:
    """
    Read the settings from the environment; given values override the variables of the same name.

    Raises:
        SettingsError: one line that names each wrong variable and why.
    """
    return _validated(Settings, _secrets_in(os.environ, besides=given) | given)


def parse_settings(variables: Mapping[str, str]) -> Settings:
    """
    Read the settings of another process from its variables.

    Raises:
        SettingsError: as `load_settings`.
    """
    given = {
        name: variables[variable_of(name)] for name in Settings.model_fields if variable_of(name) in variables
    }
    return _validated(_GivenSettings, given | _secrets_in(variables, besides={}))


def read_schema(variables: Mapping[str, str] = os.environ) -> str:
    """
    Return the installation's schema, for callers that need no other setting.

    Raises:
        SettingsError: the name is invalid.
    """
    variable = variable_of("database_schema")
    try:
        return _is_schema_name(variables.get(variable) or PUBLIC_SCHEMA)
    except ValueError as error:
        raise SettingsError(f"{variable}: {error}") from None


def read_secret(name: str, variables: Mapping[str, str]) -> str | None:
    """
    Return a secret setting from its variable, or from the file that its `_FILE` variable names.

    Raises:
        SettingsError: both variables are set, or the file is unreadable or empty.
    """
    variable = variable_of(name)
    path = variables.get(f"{variable}_FILE")
    if not path:
        return variables.get(variable)
    if variables.get(variable):
        raise SettingsError(f"{variable} and {variable}_FILE are both set: unset one of them")
    try:
        value = read_text(Path(path), max_bytes=_MAX_SECRET_BYTES).strip()
    except (OSError, BadText) as error:
        # The path is not repeated: it may be the secret itself, set in the wrong variable.
        cause = error.strerror if isinstance(error, OSError) else error
        raise SettingsError(f"{variable}_FILE: cannot read the file: {cause}") from None
    if not value:
        raise SettingsError(f"{variable}_FILE: the file is empty")
    return value


def _secrets_in(variables: Mapping[str, str], *, besides: Mapping[str, str]) -> dict[str, str]:
    found = {name: read_secret(name, variables) for name in SECRET_SETTINGS if name not in besides}
    return {name: value for name, value in found.items() if value is not None}


def _validated(model: type[Settings], given: Mapping[str, str]) -> Settings:
    try:
        return model(**given)  # type: ignore[arg-type]  # pydantic converts what is text
    except ValidationError as error:
        details = error.errors(include_input=False, include_url=False)
        raise SettingsError("; ".join(map(_describe_problem, details))) from error


def _describe_problem(detail: ErrorDetails) -> str:
    """Name a wrong variable and the cause, with an example; never repeat its value."""
    cause = "is not set" if detail["type"] == "missing" else detail["msg"].removeprefix("Value error, ")
    if not detail["loc"]:
        return cause
    name = str(detail["loc"][0])
    hint = _HINTS.get(name) or f"default: {Settings.model_fields[name].default}"
    return f"{variable_of(name)}: {cause} ({hint})"
