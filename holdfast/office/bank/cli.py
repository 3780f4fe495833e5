"""`holdfast bank`: bank accounts, files and profiles, and the connectors' signing keys."""

import tempfile
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Any

import typer
from sqlalchemy import Connection

from accounting.actions.policy import Resource
from accounting.amounts import money
from accounting.errors import CommandFailed, unknown
from banks.iso20022.payments.file_store import find_bank_file, find_bank_files
from banks.iso20022.payments.take_store import TakenFile
from banks.iso20022.profile import BadProfile, read_profile
from holdfast.cli.broker_passwords import DEFAULT_VHOST, PasswordFileOption, VhostOption, read_password
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.options import (
    AsOfOption,
    BankArgument,
    JsonOption,
    LimitOption,
)
from holdfast.cli.output import print_json, print_line, print_table
from holdfast.cli.running import print_result, submitting
from holdfast.environment import Environment
from holdfast.office.bank.files.signing import find_file_to_sign
from holdfast.office.bank.files.take_commands import TakePayments
from holdfast.office.bank.taking import SentRequest, send_request
from holdfast.office.shops.keys.commands import describe_keys
from infra.files import write_whole
from infra.rabbitmq.access import bank_user, permission_definitions
from infra.settings import read_schema
from workers.banking.account_store import find_accounts_with_cash
from workers.shops.store import is_bank

BANK_GROUP = Group("bank", "Manage bank accounts, files, profiles and connector keys.")
BANK_KEY_GROUP = Group("bank key", "A bank connector's signing keys.")
BANK_ACCOUNT_GROUP = Group("bank account", "Your accounts at the banks: client money and operating accounts.")
BANK_FILES_GROUP = Group("bank files", "Payment files, status reports and statements exchanged with banks.")
BANK_PROFILE_GROUP = Group("bank profile", "Bank profiles, which describe a bank's file formats.")


FileArgument = Annotated[
    str, typer.Argument(metavar="FILE", help="The file name, as `bank files list` shows it.")
]


@subcommand("bank broker-user")
@example("house --password-file bank.password")
def print_broker_user(
    bank: BankArgument,
    password_file: PasswordFileOption = None,
    *,
    vhost: VhostOption = DEFAULT_VHOST,
    json: JsonOption = True,  # noqa: ARG001 - the output is always JSON
) -> None:
    """
    Print a bank connector's RabbitMQ user and permissions, for import into RabbitMQ.

    The user may only publish the bank's events to holdfast.inbound. Needs no broker or database.
    """
    Environment(Resource.NOTHING)
    user = bank_user(bank).of_installation(read_schema())
    passwords = {} if password_file is None else {user.name: read_password(password_file)}
    print_json(permission_definitions([user], vhost, passwords))


@subcommand("bank key list")
@example("house")
def list_keys(bank: BankArgument, *, json: JsonOption = False) -> None:
    """List a bank's keys. Secrets are never shown."""
    with Environment(Resource.DATABASE).reading() as connection:
        if not is_bank(connection, bank):
            raise unknown("bank", bank)
        keys = describe_keys(connection, "bank", bank)
    print_result(keys, as_json=json)


@subcommand("bank account list")
@example("--as-of 2026-12-01T00:00:00Z")
def list_accounts(as_of: AsOfOption = None, *, json: JsonOption = False) -> None:
    """
    List your company's bank accounts, including those no longer in use, with their ledger balances.

    Cash that is assigned to no account, such as cash booked before any was registered, has a row of its own.
    """
    with Environment(Resource.DATABASE).reading() as connection:
        accounts = find_accounts_with_cash(connection, as_of)
    if json:
        print_json(accounts)
        return
    print_table(
        ("bank", "account", "currency", "cash#", "purpose", "opening#", "as of", "payouts", "ended (UTC)"),
        [
            (
                row["bank"],
                row["account"],
                row["currency"],
                money(row["cash"], row["currency"]),
                row["purpose"],
                "" if row["opening"] is None else money(row["opening"], row["currency"]),
                row["as_of"],
                "this account" if row["payouts"] else "",
                row["ended_at"],
            )
            for row in accounts
        ],
    )


@subcommand("bank files list")
@example("--limit 10")
def list_files(*, limit: LimitOption = 100, json: JsonOption = False) -> None:
    """List the latest payment files sent to the bank, and the files received, with the reason if refused."""
    with Environment(Resource.DATABASE).reading() as connection:
        files = find_bank_files(connection, limit=limit)
    if json:
        print_json(files)
        return
    print_table(
        ("file", "", "state", "statements#", "entries#", "summary"),
        [
            (row["file"], row["direction"], row["state"], row["statements"], row["entries"], row["sentence"])
            for row in files
        ],
    )


@subcommand("bank files take")
@example("payment-files")
def take_files(
    folder: Annotated[Path, typer.Argument(metavar="FOLDER", help="Where to save the files; it is created.")],
    *,
    json: JsonOption = False,
) -> None:
    """
    Take all waiting payments, as files for your online banking.

    It needs the role finance, and `bank.by_hand` in the bank profile. Each file goes to you alone, and only
    once: upload it once, and have another operator sign it at the bank. No stop holds its payments any more.

    Files are written only now, with at most `payments.at_most` payments each, and their execution day counts
    from now. It is refused while all payouts are paused, and during a data loss. A pause of one shop leaves
    out that shop's payments.

    Your request expires after a minute, and when the database is restarted or restored. A file that was
    written but not handed out, as with a slow `copy_command`, comes with the next run. The sent-file archive
    and the action log (bank_file_taken) record who got each file.
    """
    _require_writable(folder)
    saved = []
    problems = []
    with submitting(command := TakePayments()) as me, Environment(Resource.DATABASE).engine() as engine:
        sent = send_request(me, command)
        problem = sent.wait(engine).problem
        with engine.connect() as connection:
            for file in sent.files(connection):
                try:
                    saved.append(_save(connection, sent, file, folder))
                except (CommandFailed, OSError) as error:
                    problems.append(f"{file} is taken, but not saved ({error}): see `bank files resolve`")
    if json:
        print_json(saved)
    else:
        for row in saved:
            print_line(
                f"{row['path']}: {money(row['amount'], row['currency'])} (payments: {row['payments']})"
            )
    if problem or problems or not saved:
        nothing = "nothing was taken: another operator was first, or the payments were stopped"
        raise CommandFailed("; ".join(filter(None, [problem, *problems])) or nothing)


def _require_writable(folder: Path) -> None:
    """Refuse before anything is taken, because a file is handed out only once."""
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        tempfile.TemporaryFile(dir=folder).close()
    except OSError as error:
        raise CommandFailed(f"nothing was taken: {folder} cannot be written: {error.strerror}") from None


def _save(connection: Connection, sent: SentRequest, file: str, folder: Path) -> dict[str, Any]:
    download = sent.open_file(connection, file)
    path = folder / download.name
    write_whole(path, download.content, mode=0o600, durable=True)
    taken = download.taken
    return {
        "file": file,
        "path": str(path),
        "payments": taken.payments,
        "amount": taken.amount_minor,
        "currency": taken.currency,
    }


def _warn_signer(taken: TakenFile) -> None:
    if taken.objections and not taken.is_finished:
        print_line(f"do not sign: {'; '.join(taken.objections)}")
    elif taken.is_late:
        print_line(f"its execution day, {taken.execution_day}, has passed: add the statement, or resend it")


@subcommand("bank files show")
@example("HFNR6JLFHCQEWMJW")
def show_file(file: FileArgument, *, json: JsonOption = False) -> None:
    """Show a file's payments and their status, or the statements or settlements that it contains."""
    with Environment(Resource.DATABASE).reading() as connection:
        found = find_bank_file(connection, file)
        taken = find_file_to_sign(connection, file)
    if found is None:
        raise CommandFailed(f"there is no file {file}: see `holdfast bank files list`")
    if json:
        print_json(found)
        return
    if taken is not None:
        _warn_signer(taken)
    print_line(f"{found['file']}: {found['state']}{'. ' if found['sentence'] else ''}{found['sentence']}")
    if found["direction"] == "out":
        print_table(
            ("payment", "amount#", "state", "reason"),
            [
                (
                    payment["end_to_end_id"],
                    money(payment["amount"], payment["currency"]),
                    "held at the bank" if payment["hold_reason"] else payment["state"],
                    f"its debit in {payment['other_account_in']} names another account"
                    if payment["other_account_in"]
                    else payment["hold_reason"] or payment["reason"] or "",
                )
                for payment in found["payments"]
            ],
        )
        return
    if "settlements" in found:
        print_table(
            ("provider", "settlement", "net#", "lines#", "published"),
            [
                (
                    settlement["provider"],
                    settlement["settlement_id"],
                    money(settlement["net"], settlement["currency"]),
                    settlement["lines"],
                    "yes" if settlement["published"] else "not yet",
                )
                for settlement in found["settlements"]
            ],
        )
        return
    print_table(
        ("account", "statement", "to", "opening#", "closing#", "entries#"),
        [
            (
                statement["account"],
                statement["statement_id"],
                statement["to"],
                "" if statement["opening"] is None else money(statement["opening"], statement["currency"]),
                "" if statement["closing"] is None else money(statement["closing"], statement["currency"]),
                statement["entries"],
            )
            for statement in found["told"]
        ],
    )


@subcommand("bank profile check")
@example("examples/banks/german.toml")
def check_profile(
    file: Annotated[Path, typer.Argument(metavar="FILE", help="The profile (a TOML file).")],
    *,
    json: JsonOption = False,
) -> None:
    """Validate a bank profile and list every error. Needs no broker or database."""
    Environment(Resource.NOTHING)
    mistakes: list[str] = []
    warnings: list[str] = []
    accounts = ""
    try:
        profile = read_profile(file)
        accounts = ", ".join(account.id for account in profile.accounts)
        warnings = [*profile.warnings()]
        warnings += profile.bank.holiday_warnings(datetime.now(UTC).date())
    except BadProfile as error:
        mistakes = error.mistakes
    if json:
        print_json({"file": str(file), "ok": not mistakes, "mistakes": mistakes, "warnings": warnings})
    else:
        for line in (*mistakes, *(f"warning: {warning}" for warning in warnings)):
            print_line(line)
        if not mistakes:
            print_line(f"{file} is valid, for {accounts}")
    if mistakes:
        raise typer.Exit(1)
