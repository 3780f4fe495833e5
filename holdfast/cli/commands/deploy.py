"""`holdfast init` and `holdfast deploy`: set up a production installation, and write its deployment files."""

import getpass
import os
import warnings
from contextlib import nullcontext
from pathlib import Path
from typing import Annotated
from urllib.parse import urlsplit

import typer

from accounting.errors import BadUsage, CommandFailed
from holdfast.cli.command_line import example
from holdfast.cli.declarations import Group, subcommand
from holdfast.cli.options import JsonOption, read_text_file
from holdfast.cli.output import print_error, print_json, print_line
from holdfast.deploy.backup import read_backup
from holdfast.deploy.host import DEFAULT_PROGRAMS, Host, read_host, running_environment_problem
from holdfast.deploy.identity import Identity, find_identity
from holdfast.deploy.installation import Installation, InstallRequest, Platform, locked
from holdfast.deploy.manifests import DEFAULT_IMAGE, write_files
from holdfast.deploy.secret_files import OPERATORS, SETTINGS
from holdfast.deploy.trust import Service
from holdfast.deploy.verifiers import check_password, is_verifier, make_verifier
from infra.database_hosts import BadDatabaseUrl, check_database_url
from infra.settings import PUBLIC_SCHEMA, read_schema, read_secret, variable_of
from infra.tls import split_ca_file, verifying_context
from infra.urls import UNENCODED_PASSWORD, has_host_after_authority
from ledger.names import person

DEPLOY_GROUP = Group("deploy", "Write deployment files, and prepare operators' passwords.")


_UNUSED_PASSWORD = "a dry run asks for none"  # noqa: S105
_SERVERS = "Servers and bank"
_WEB = "Web addresses"

OutOption = Annotated[
    Path, typer.Option("--out", metavar="DIR", help="The folder for the settings and secrets. Back it up.")
]
PlatformOption = Annotated[
    Platform | None,
    typer.Option("--for", help="Where the processes will run. Default: as in the last run, else host."),
]
InstallationOption = Annotated[
    str | None,
    typer.Option(
        "--installation",
        metavar="NAME",
        help=(
            "A name, such as staging, that separates its namespace and alerts from other installations'."
            " The folder remembers it."
        ),
    ),
]
OperatorsOption = Annotated[
    list[str] | None,
    typer.Option(
        "--operator",
        rich_help_panel="Options",
        metavar="LOGIN[=FILE]",
        help=(
            "One of the first two operators: an existing database login, or a new one with the verifier in"
            " FILE (see `deploy verifier`). Without either, the operator types a password."
        ),
    ),
]
CaFileOption = Annotated[
    Path | None,
    typer.Option(
        "--ca-file",
        rich_help_panel=_SERVERS,
        metavar="FILE",
        help="A PEM file with the CA certificates of the servers.",
    ),
]
CaForOption = Annotated[
    list[Service] | None,
    typer.Option(
        "--ca-for",
        rich_help_panel=_SERVERS,
        help=(
            "Use --ca-file, which replaces the system's authorities, only for this server; repeatable."
            " Default: as in the first run, else for all. A database that is left out needs"
            " ?sslmode=verify-full&sslrootcert=FILE in its URL, with a file that every process has, such as"
            " /etc/ssl/certs/ca-certificates.crt."
        ),
    ),
]
PlainPasswordsOption = Annotated[
    bool,
    typer.Option(
        "--plain-passwords",
        rich_help_panel=_SERVERS,
        help="Send new logins' passwords to PostgreSQL unhashed, as Neon requires. The server may log them.",
    ),
]
BrokerUrlOption = Annotated[
    str | None,
    typer.Option(
        "--broker-url",
        rich_help_panel=_SERVERS,
        metavar="URL",
        help="amqps://HOST:PORT/VHOST, without credentials. Default: vhost holdfast on the API's host.",
    ),
]
BankUrlOption = Annotated[
    str | None,
    typer.Option(
        "--bank-url",
        rich_help_panel=_SERVERS,
        metavar="URL",
        help="The bank connector's URL, without credentials. Default: port 8700; the host depends on --for.",
    ),
]
BankProfileOption = Annotated[
    Path | None,
    typer.Option(
        "--bank-profile",
        rich_help_panel=_SERVERS,
        metavar="FILE",
        help="A bank's profile (TOML); also sets up the connector for that bank.",
    ),
]
ApiUrlOption = Annotated[
    str | None,
    typer.Option(
        "--api-url",
        rich_help_panel=_WEB,
        metavar="URL",
        help=(
            "Serve the HTTP API at this https address, with api.crt and api.key from --out, and have the"
            " relays check it."
        ),
    ),
]
SellersUrlOption = Annotated[
    str | None,
    typer.Option(
        "--sellers-url",
        rich_help_panel=_WEB,
        metavar="URL",
        help="Serve the seller page at this address, with sellers.crt and sellers.key.",
    ),
]
ConsoleUrlOption = Annotated[
    str | None,
    typer.Option(
        "--console-url",
        rich_help_panel=_WEB,
        metavar="URL",
        help="The same for the web console, with console.crt.",
    ),
]
ProxiesOption = Annotated[
    str | None,
    typer.Option(
        "--proxies",
        rich_help_panel=_WEB,
        metavar="ADDRESSES",
        help="The TLS proxy that serves those URLs, comma-separated; then no certificates are needed.",
    ),
]
DevelopmentOption = Annotated[
    bool, typer.Option("--development", help="Turn off the production checks, for servers without TLS.")
]
BackupToOption = Annotated[
    Path | None,
    typer.Option(
        "--backup-to",
        metavar="DIR",
        help=(
            "Also write backup/, which backs up one machine with pgBackRest to the storage that is mounted"
            " here. Needs --env-dir, and switches nothing on."
        ),
    ),
]
DryRunOption = Annotated[bool, typer.Option("--dry-run", help="Only list the steps.")]


@subcommand("init")
@example("--out /etc/holdfast --ca-file ca.pem --operator ada --operator ben=ben.verifier --dry-run")
def init(
    *,
    out: OutOption,
    platform: PlatformOption = None,
    installation: InstallationOption = None,
    operator: OperatorsOption = None,
    ca_file: CaFileOption = None,
    ca_for: CaForOption = None,
    broker_url: BrokerUrlOption = None,
    bank_url: BankUrlOption = None,
    bank_profile: BankProfileOption = None,
    api_url: ApiUrlOption = None,
    sellers_url: SellersUrlOption = None,
    console_url: ConsoleUrlOption = None,
    proxies: ProxiesOption = None,
    plain_passwords: PlainPasswordsOption = False,
    development: DevelopmentOption = False,
    dry_run: DryRunOption = False,
    json: JsonOption = False,
) -> None:
    """
    Set up PostgreSQL and RabbitMQ for production, and write each process's secrets.

    Needs administrators' URLs in HOLDFAST_DATABASE_URL and HOLDFAST_BROKER_MANAGEMENT_URL, and stores
    neither. Run it again after an interruption or an upgrade: it only adds, and never replaces a secret.

    It keeps your edits to the files. So to take over an installation that was set up by hand, first write its
    variables into set-up.env and each process's file. If a password is lost, set a new one on the server, and
    write the URL with it into that process's file.
    """
    request = InstallRequest(
        folder=out,
        database_url=_database_url(),
        management_url=_management_url(),
        platform=platform,
        schema=read_schema() if os.environ.get(variable_of("database_schema")) else None,
        broker_url=broker_url and _checked_url("--broker-url", broker_url, "amqp", has_login=False),
        bank_url=bank_url and _checked_url("--bank-url", bank_url, "http", has_login=False),
        bank_profile=bank_profile,
        broker_streams=os.environ.get(variable_of("broker_streams")) or None,
        ca_file=ca_file and _checked_ca_file(ca_file),
        operators=dict(map(_read_operator, operator or ())),
        is_production=not development,
        ca_for=ca_for or (),
        hashes_passwords=not plain_passwords,
        public_urls={
            name: _checked_url(f"--{name}-url", url, "http", has_login=False)
            for name, url in {"api": api_url, "sellers": sellers_url, "console": console_url}.items()
            if url is not None
        },
        proxies=proxies,
        name=installation,
    )
    if plain_passwords and any(request.operators.values()):
        raise BadUsage("with --plain-passwords, give --operator without a file: a verifier is a hash")
    try:
        _install(request, dry_run=dry_run, json=json)
    except OSError as error:
        raise CommandFailed(f"cannot use {error.filename or out}: {error.strerror}") from error


def _install(request: InstallRequest, *, dry_run: bool, json: bool) -> None:
    with nullcontext() if dry_run else locked(request.folder):
        installation = Installation(request)
        steps = installation.plan((lambda _login: _UNUSED_PASSWORD) if dry_run else _ask_for_password)
        for step in steps:
            if not json:
                print_line(f"would {step.description}" if dry_run else step.description)
            if not dry_run:
                step.run()
    problems = [] if dry_run else installation.find_warnings()
    if json:
        print_json(
            {
                "dry_run": dry_run,
                "steps": [step.description for step in steps],
                "operator_database_url": installation.operator_url,
                "installation": installation.identity.name or None,
                "database_schema": installation.schema,
                "bank_public_key": None if dry_run else installation.bank_key,
                "warnings": problems,
            }
        )
    elif not dry_run:
        print_line(f"done. Back up {request.folder} apart from the database, whose keys it holds")
        print_line(f"operators connect with HOLDFAST_DATABASE_URL='{installation.operator_url}'")
        if installation.schema != PUBLIC_SCHEMA:
            print_line(f"and HOLDFAST_DATABASE_SCHEMA={installation.schema}")
        print_line(
            f"for `doctor` and `topology verify`, give them copies of {SETTINGS}.env and {OPERATORS}.env"
        )
        if commands := installation.find_bank_commands():
            print_line(
                "they register the bank with these (--purpose own for an account with your own money):"
            )
            for command in commands:
                print_line(f"  {command}")
    for problem in problems:
        print_error(f"warning: {problem}")


def _required(setting: str, whose: str) -> str:
    value = read_secret(setting, os.environ)
    if not value:
        raise BadUsage(f"set {variable_of(setting)} to the URL of {whose}")
    return value


def _database_url() -> str:
    try:
        return check_database_url(_required("database_url", "a PostgreSQL administrator with CREATEROLE"))
    except BadDatabaseUrl as error:
        raise BadUsage(f"HOLDFAST_DATABASE_URL: {error}") from None


def _management_url() -> str:
    url = _required("broker_management_url", "a RabbitMQ administrator: https://USER:PASSWORD@HOST:15671")
    return _checked_url("HOLDFAST_BROKER_MANAGEMENT_URL", url, "http", has_login=True)


def _checked_url(source: str, url: str, scheme: str, *, has_login: bool) -> str:
    if has_host_after_authority(url.partition("://")[2]):
        raise BadUsage(f"{source} {UNENCODED_PASSWORD}")
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme in {scheme, f"{scheme}s"} and bool(parts.hostname) and parts.port != 0
    except ValueError:
        is_valid = False
    if not is_valid or ("@" in parts.netloc, bool(parts.password)) != (has_login, has_login):
        login = "USER:PASSWORD@" if has_login else ""
        raise BadUsage(f"{source} must have the form {scheme}s://{login}HOST:PORT")
    if (ca_file := split_ca_file(url)[1]) is not None:
        _checked_ca_file(Path(ca_file))
    return url


def _checked_ca_file(path: Path) -> Path:
    try:
        verifying_context(str(path))
    except OSError as error:
        raise BadUsage(f"cannot load certificates from {path}: {error.strerror}") from None
    if b"PRIVATE KEY" in path.read_bytes():
        raise BadUsage(
            f"{path} holds a private key, and every process would get a copy: give only certificates"
        )
    return path


def _read_operator(given: str) -> tuple[str, str | None]:
    login, has_file, path = given.partition("=")
    if not person(login) or not login.isprintable():
        raise BadUsage("--operator must begin with a person's login")
    verifier = read_text_file(path, f"--operator {login}").strip() if has_file else None
    if verifier is not None and not is_verifier(verifier):
        raise BadUsage(
            f"{path} does not hold a SCRAM-SHA-256 verifier: make one with `holdfast deploy verifier`"
        )
    return login, verifier


def _ask_for_password(login: str) -> str:
    try:
        # Without a terminal, getpass warns and reads standard input.
        with warnings.catch_warnings(action="ignore", category=getpass.GetPassWarning):
            password = check_password(getpass.getpass(f"New password for {login}: "))
            if getpass.getpass("Repeat it: ") != password:
                raise BadUsage("the two passwords differ")
    except EOFError:
        raise BadUsage(f"no password was typed for {login}") from None
    return password


@subcommand("deploy verifier")
def print_verifier(*, json: JsonOption = False) -> None:
    """
    Prompt for an operator's new password and print its salted hash (a SCRAM verifier).

    Pass the output to `holdfast init --operator NAME=FILE`, so that whoever runs `init` never learns the
    password. Needs no server.
    """
    verifier = make_verifier(_ask_for_password("your database login"))
    if json:
        print_json({"verifier": verifier})
    else:
        print_line(verifier)


@subcommand("deploy write")
@example("deploy --image registry.example.com/holdfast:0.13.0")
def write_deployment_files(
    folder: Annotated[Path, typer.Argument(metavar="DIR", help="The folder to write to.")],
    *,
    image: Annotated[str, typer.Option("--image", help="The container image to run.")] = DEFAULT_IMAGE,
    env_dir: Annotated[
        Path | None,
        typer.Option(
            "--env-dir",
            metavar="DIR",
            help=(
                "The folder that `init` wrote, for the installation's name, its virtual host, and the systemd"
                " units' TLS files and bank folders. The units then start the environment that runs this"
                " command, unless it is under /home, /root or a temporary folder; otherwise they start"
                " /opt/holdfast/venv."
            ),
        ),
    ] = None,
    installation: InstallationOption = None,
    backup_to: BackupToOption = None,
    force: Annotated[bool, typer.Option("--force", help="Overwrite files that differ.")] = False,
    json: JsonOption = False,
) -> None:
    """Write the systemd, Compose, Kubernetes, alert and dashboard files. They hold no secrets."""
    try:
        host = None if env_dir is None else read_host(env_dir)
        identity = find_identity(folder, installation, env_dir)
        backup = None if backup_to is None else read_backup(backup_to, env_dir)
        written = write_files(
            folder, image=image, overwrite=force, host=host, identity=identity, backup=backup
        )
    except OSError as error:
        raise CommandFailed(f"cannot use {error.filename or folder}: {error.strerror}") from error
    if host is not None and (problem := running_environment_problem()):
        print_error(
            f"warning: the systemd units start {DEFAULT_PROGRAMS}/holdfast and not this environment, because"
            f" {problem}. If you use them, run this command from a virtual environment under /opt"
        )
    if json:
        print_json({"files": written, "installation": identity.name or None, "vhost": identity.vhost})
        return
    print_line(f"wrote {len(written)} files to {folder}")
    _describe_files(host, identity)
    if backup is not None:
        print_line(f"to switch the backup on, or to update it, run {folder}/backup/holdfast-backup start")


def _describe_files(host: Host | None, identity: Identity) -> None:
    if host is None:
        print_line(
            f"the systemd units start {DEFAULT_PROGRAMS}/holdfast; with --env-dir they start the"
            " environment that runs this command"
        )
    else:
        print_line(f"the systemd units start {host.programs}/holdfast")
    if identity.name:
        print_line(f"they are for the installation {identity.name}, in the namespace {identity.namespace}")
    if identity.name and identity.vhost is None:
        print_line("if it shares its broker, add --env-dir, so that alerts read only its virtual host")
    if host is not None and host.bank_folders:
        print_line(f"the user holdfast-bank must own {' '.join(map(str, host.bank_folders))}")
