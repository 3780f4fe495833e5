"""`holdfast worker` and `holdfast run`: processes in the foreground."""

import os
import re
import tempfile
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NoReturn

from holdfast.launcher.catalogue import PROCESSES, LaunchError, find_process, read_scale
from holdfast.launcher.env_files import NotConfigured, read_variables
from holdfast.launcher.supervisor import METRICS_PORT_VARIABLE, Folders, Plan, Supervisor, log, stop_seconds
from infra.stop_signals import exit_if_stopped

# Each further copy of a process serves its metrics this many ports higher.
_PORT_STEP = 100
# honcho and foreman name each copy in one of these, as in `escrow.2`.
_COPY_VARIABLES = ("HONCHO_PROCESS_NAME", "PS")
_COPY_NAME = re.compile(r"[\w-]+\.(?P<number>[1-9][0-9]{0,2})")


def become(name: str, env_dir: Path | None, *, optional: bool) -> NoReturn:
    """
    Replace this process with the named one, which keeps the process id and so receives its signals.

    Procfile runners stop everything when one process exits. So each of their copies gets its own metrics
    port, and a surplus copy idles. With `optional`, so does a process that is not configured.

    Raises:
        LaunchError: the process is unknown or not configured.
    """
    try:
        variables = read_variables(name, env_dir)
    except NotConfigured as reason:
        if not optional:
            raise
        _idle(name, str(reason))
    process = find_process(name)
    number = _copy_number()
    if number > 1 and process.runs_once:
        _idle(name, f"only one copy of {name} may run, and this is copy {number}")
    environment = os.environ | variables
    if port := _metrics_port(environment, number):
        environment[METRICS_PORT_VARIABLE] = str(port)
    os.execve(process.command[0], process.command, environment)  # noqa: S606 - our own module, no shell


def _idle(name: str, reason: str) -> NoReturn:
    exit_if_stopped()
    log("process_skipped", name=name, reason=reason)
    # Not `signal.pause`: it would wait for ever if the signal arrived just before the system call.
    while True:
        time.sleep(1)


def _copy_number() -> int:
    """Return the number that a Procfile runner has given this copy, or 1."""
    for variable in _COPY_VARIABLES:
        if found := _COPY_NAME.fullmatch(os.environ.get(variable, "")):
            return int(found["number"])
    return 1


def _metrics_port(environment: Mapping[str, str], number: int) -> int | None:
    """Return the metrics port of a process's copy; None if the process has none."""
    given = environment.get(METRICS_PORT_VARIABLE, "")
    # The process itself reports a value that is not a number.
    if not given.isdecimal() or not int(given):
        return None
    return int(given) + _PORT_STEP * (number - 1)


def supervise(names: Sequence[str], env_dir: Path | None, scale: str) -> int:
    """
    Run the named processes, or all that are configured, until a signal stops them; return the exit code.

    Raises:
        LaunchError: the request is invalid; nothing was started.
    """
    counts = read_scale(scale, names or PROCESSES)
    variables = {}
    for name, count in counts.items():
        if not count:
            continue
        try:
            variables[name] = read_variables(name, env_dir)
        except NotConfigured as reason:
            if names:
                raise
            log("process_skipped", name=name, reason=str(reason))
    if not variables:
        raise LaunchError("nothing to run: every process is scaled to 0")
    commands = {name: find_process(name).command for name in variables}
    plan = Plan(
        commands,
        counts,
        max(stop_seconds(os.environ | additions) for additions in variables.values()),
        variables,
    )
    ports = _metrics_ports(plan)
    with tempfile.TemporaryDirectory(prefix="holdfast-run-") as folder:
        return Supervisor(Folders(Path(folder), Path(folder)), plan, ports.get, foreground=True).run()


def _metrics_ports(plan: Plan) -> dict[str, int]:
    """Return the port of each instance that has one; refuse two on the same port."""
    users: dict[int, str] = {}
    for instance in plan.instances():
        name, _, number = instance.partition(".")
        port = _metrics_port(os.environ | dict(plan.variables[name]), int(number))
        if port is None:
            continue
        if users.setdefault(port, instance) != instance:
            raise LaunchError(
                f"{users[port]} and {instance} would both listen on port {port}: give each process its own"
                f" {METRICS_PORT_VARIABLE} in its file under --env-dir"
            )
    return {instance: port for port, instance in users.items()}
