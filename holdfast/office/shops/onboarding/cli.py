"""
`holdfast shop create`: proposes a new shop, and writes the file that the shop is given.

Secrets are generated here, because `approvals` stores its output. They reach the disk before the request is
submitted, and a second run reuses them, so an approved proposal never has a secret that nobody knows.
"""

import base64
import json as json_text
import os
import secrets
from pathlib import Path
from typing import Any, Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from sqlalchemy import Connection

from accounting.actions.fields import InputFile
from accounting.actions.policy import Resource
from accounting.errors import BadUsage, CommandFailed
from holdfast.cli.declarations import CustomCommand
from holdfast.cli.output import print_error
from holdfast.cli.running import run
from holdfast.deploy.urls import Login, login_of, vhost_of, with_login
from holdfast.environment import Environment
from holdfast.office.shops.onboarding.commands import CreateShop, already_registered, own_key_required
from holdfast.office.shops.onboarding.connection import CONNECTION_OPTIONS
from holdfast.office.shops.terms.commands import UpdateShop
from holdfast.office.shops.webhook_cli import generate_secret
from holdfast.sandbox.variables import SELLERS_URL_VARIABLE, SHOPS_API_VARIABLE, SHOPS_VARIABLE
from infra.crypto.bearer_keys import generate_bearer_key, parse_bearer_key
from infra.files import BadText, read_text, write_whole
from infra.keys.own import find_own_public_keys
from infra.postgres.deployment import is_production
from infra.rabbitmq.access import shop_user, user_definitions
from infra.settings import Environment as Stage
from infra.settings import read_schema
from ledger.references import MAX_DERIVING_PREFIX_LENGTH, is_prefix
from workers.shops.collection_store import find_overlapping_prefix
from workers.shops.store import is_shop

_OWNER_ONLY = 0o600
OPTION_HEADINGS: Final = {
    "Protection period": (
        "protection_days", "period_starts", "delivery_days", "postpone_days", "release_undelivered",
        "funding", "exposure",
    ),
    "Commission, refunds and sellers": (
        "fee_bps", "refund_days", "refund_advance", "credit_limit",
        "verification", "require_passkey", "scheduled_payouts",
    ),
    "Incoming transfers": (
        "prefix", "account", "bank", "grace_days", "tolerance", "accept_overpayments",
        "return_after_days", "return_limit", "unpaid_days",
    ),
    "Connection": (*CONNECTION_OPTIONS, "terms_only"),
}  # fmt: skip
_MAX_FILE_BYTES = 64 * 1024
_SECRETS = ("webhook_secret", "api_key", "signing_key")


def onboard(command: CreateShop, *, operator: str | None, json: bool) -> int:
    """Write the files, and submit the command. A refusal by `approvals` removes the files that are new."""
    if command.terms_only:
        # A request without a key means the same.
        command = command.model_copy(update={"terms_only": False})
        return run(command, operator=operator, json=json)
    path = Path(command.out or f"{command.shop}.holdfast.json")
    environment = Environment(Resource.DATABASE)
    with environment.reading() as connection:
        if is_shop(connection, command.shop):
            raise already_registered(command.shop)
        keys = find_own_public_keys(connection)["keys"]
        in_production = environment.settings.environment is Stage.PRODUCTION or is_production(connection)
        if in_production and command.ed25519 is None:
            raise own_key_required(command.shop)
        command = command.model_copy(
            update={"prefix": command.prefix or _choose_prefix(connection, command.shop)}
        )
    earlier = _read_earlier(path, command.shop, keys)
    local: dict[str, str] = {}
    if command.ed25519 is None:
        command, local = _set_up_locally(command, earlier)
    secret = None
    if command.webhook_url is not None:
        given = command.webhook_secret_file
        secret = given.text.strip() if given else earlier.get("webhook_secret") or generate_secret()
    broker_url, definitions = _broker_user(command, earlier.get("broker_url"))
    content = {
        "shop": command.shop,
        "scopes": [scope.value for scope in command.scopes],
        "reference_prefix": command.prefix,
        "collection_account": command.account,
        "api_url": command.api_url or os.environ.get(SHOPS_API_VARIABLE) or None,
        "page_url": command.page_url or os.environ.get(SELLERS_URL_VARIABLE) or None,
        "webhook_url": command.webhook_url,
        "webhook_secret": secret,
        "broker_url": broker_url,
        **local,
        # Under this name, the whole file is a JWK Set.
        "keys": keys,
    }
    _refuse_to_lose_secrets(path, earlier, content)
    files: dict[Path, object] = {path: {name: value for name, value in content.items() if value is not None}}
    user_path = path.with_suffix(".broker-user.json")
    if definitions is not None:
        files[user_path] = definitions
    new_files = [file for file in files if not file.exists()]
    _write(files)
    secret_file = None if secret is None else InputFile("(secret)", secret)
    # These concern only the file, so the proposal leaves them out.
    only_for_file = dict.fromkeys(("out", "page_url", *(("api_url",) if broker_url else ())))
    command = command.model_copy(update={"webhook_secret_file": secret_file, **only_for_file})
    exit_code = run(command, operator=operator, json=json)
    if exit_code:
        for file in new_files:
            file.unlink()
        return exit_code
    _print_next_steps(path, content, None if definitions is None else user_path)
    return 0


def _print_next_steps(path: Path, content: dict[str, Any], user_path: Path | None) -> None:
    has_secret = content["webhook_secret"] or content["broker_url"]
    print_error(
        f"wrote {path}, with the shop's private keys: keep it out of version control"
        if "signing_key" in content
        else f"once the shop is registered, give it {path}{' in private' if has_secret else ''}"
    )
    if user_path is not None:
        print_error(f"and have RabbitMQ's administrator run: rabbitmqctl import_definitions {user_path}")
        if content["api_url"] is None:
            print_error("the file has no api_url (--api-url), which the Python client needs for `request`")


def _choose_prefix(connection: Connection, shop: str) -> str:
    """Return the start of the shop's id, short enough for derived references."""
    prefix = shop.replace("-", "").upper()[:MAX_DERIVING_PREFIX_LENGTH]
    advice = f"give --reference-prefix, with up to {MAX_DERIVING_PREFIX_LENGTH} letters and digits"
    if not is_prefix(prefix):
        raise BadUsage(f"the id {shop} makes no valid reference prefix: {advice}")
    if (other := find_overlapping_prefix(connection, prefix, but_of=shop)) is not None:
        raise BadUsage(f"the prefix {prefix} would overlap with {other[0]} of shop {other[1]}: {advice}")
    return prefix


def _set_up_locally(command: CreateShop, earlier: dict[str, Any]) -> tuple[CreateShop, dict[str, str]]:
    """Return the command with generated keys, and the file's private keys and local broker."""
    api_key = parse_bearer_key(earlier.get("api_key", "")) or generate_bearer_key(command.shop)
    try:
        signing_key = Ed25519PrivateKey.from_private_bytes(base64.b64decode(earlier.get("signing_key", "")))
    except ValueError:
        signing_key = Ed25519PrivateKey.generate()
    public = {"ed25519": api_key.public, "generated_key": signing_key.public_key().public_bytes_raw()}
    command = command.model_copy(
        update={name: base64.b64encode(key).decode() for name, key in public.items()}
    )
    local = {
        "api_key": api_key.reveal(),
        "signing_key": base64.b64encode(signing_key.private_bytes_raw()).decode(),
    }
    if command.uses_amqp and command.broker_url is None:
        local["broker_url"] = os.environ.get(SHOPS_VARIABLE, "")
        if not local["broker_url"]:
            raise BadUsage(
                f"{SHOPS_VARIABLE} is not set: source the env file of `holdfast up`, or give --broker-url or"
                " --http"
            )
    return command, local


def _read_earlier(path: Path, shop: str, keys: object) -> dict[str, Any]:
    """Return what an earlier run wrote for this shop and installation; refuse to replace any other file."""
    try:
        content = json_text.loads(read_text(path, max_bytes=_MAX_FILE_BYTES))
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise BadUsage(f"--out: cannot read {path}: {error.strerror}") from None
    except BadText, ValueError:
        content = None
    if not (
        isinstance(content, dict)
        and (content.get("shop"), content.get("keys")) == (shop, keys)
        and all(isinstance(content.get(name, ""), str) for name in (*_SECRETS, "broker_url"))
    ):
        raise BadUsage(
            f"{path} exists, and was not written for this shop and Holdfast's current keys: move it away,"
            f" with any {shop}.sqlite3 beside it, or give another --out"
        )
    return content


def _refuse_to_lose_secrets(path: Path, earlier: dict[str, Any], content: dict[str, Any]) -> None:
    """Refuse to overwrite the only copy of a secret, which a pending proposal may still install."""
    drops_login = "broker_url" in earlier and content["broker_url"] is None
    if drops_login or any(earlier[name] != content.get(name) for name in _SECRETS if name in earlier):
        raise BadUsage(
            f"{path} has a secret that these options would drop: reject the shop's earlier proposal and"
            " delete the file, or give another --out"
        )


def _broker_user(command: CreateShop, earlier_url: str | None) -> tuple[str | None, object]:
    """Return an AMQP shop's URL with its password, and the definitions that create its user."""
    if command.broker_url is None:
        return None, None
    user = shop_user(command.shop, {scope.value for scope in command.scopes}).of_installation(read_schema())
    password = login_of(earlier_url or "").password or secrets.token_hex(24)
    return (
        with_login(command.broker_url, Login(user.name, password)),
        user_definitions([user], vhost_of(command.broker_url), {user.name: password}),
    )


def _write(files: dict[Path, object]) -> None:
    for path, content in files.items():
        try:
            write_whole(path, json_text.dumps(content, indent=2) + "\n", mode=_OWNER_ONLY, durable=True)
        except OSError as error:
            raise CommandFailed(f"cannot write {path}: {error.strerror}; give another --out") from error


CREATE = CustomCommand(CreateShop, runner=onboard, headings=OPTION_HEADINGS)
UPDATE = CustomCommand(UpdateShop, headings=OPTION_HEADINGS, show_defaults=False)
