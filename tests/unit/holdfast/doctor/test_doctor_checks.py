"""A `holdfast doctor` check that fails or hangs hides neither other checks nor its own earlier findings."""

import json
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from itertools import chain, repeat

import pytest

from holdfast.cli import app as cli
from holdfast.cli.commands import doctor
from holdfast.doctor.diagnosis import Diagnosis, merge_by_name
from holdfast.doctor.running import DoctorCheck, run_checks

FINE = Diagnosis("fine", True, "all is well")


def fine() -> Iterator[Diagnosis]:
    yield FINE


def fails() -> Iterator[Diagnosis]:
    yield Diagnosis("before", True, "found")
    raise ValueError("a mistake\nof two lines")


def hangs() -> Iterator[Diagnosis]:
    yield Diagnosis("before", True, "found")
    threading.Event().wait(60)


@pytest.mark.system
def test_failing_check_reports_one_line_and_hides_no_other_result() -> None:
    found = run_checks([DoctorCheck("broken", fails), DoctorCheck("fine", fine)], seconds=5)
    assert [(finding.name, finding.ok) for finding in found] == [
        ("before", True),
        ("broken", False),
        ("fine", True),
    ]
    assert found[1].detail == "the check failed: ValueError: a mistake"
    assert found[1].remedy


@pytest.mark.system
def test_hanging_checks_time_out_concurrently() -> None:
    began = time.monotonic()
    checks = [*(DoctorCheck(f"hangs {n}", hangs, "look there") for n in range(5)), DoctorCheck("fine", fine)]
    found = run_checks(checks, seconds=0.5)
    assert time.monotonic() - began < 5
    assert [finding.name for finding in found if not finding.ok] == [f"hangs {n}" for n in range(5)]
    assert {finding.remedy for finding in found if not finding.ok} == {"look there"}
    assert found[-1] == FINE


def probe_that(*answers):
    """Return a probe that behaves like each of these checks in turn, and then like the last."""
    turns = chain(answers, repeat(answers[-1]))

    def probe():
        yield from next(turns)()

    return probe


@pytest.mark.system
def test_slow_check_of_a_responsive_server_finishes_with_a_warning() -> None:
    may_end = threading.Event()

    def slow():
        may_end.wait(60)
        yield Diagnosis("slow", True, "up to date")

    def last():
        may_end.set()
        yield FINE

    checks = [DoctorCheck("slow", slow, probe=probe_that(fine, fine, last)), DoctorCheck("fine", fine)]
    found = merge_by_name(run_checks(checks, seconds=2, seconds_if_slow=60))
    assert [(finding.level, finding.detail) for finding in found] == [
        ("warning", "up to date; slow: took over 2 s"),
        ("ok", FINE.detail),
    ]


@pytest.mark.system
@pytest.mark.parametrize(
    ("answers", "detail"),
    [
        ([hangs], "no answer within 3 s"),
        ([fails], "no answer within 3 s"),
        ([fine, hangs], "no answer within 4 s"),
        ([fine], "unfinished after 5 s, although the server answers"),
    ],
)
def test_timed_out_check_distinguishes_a_slow_server_from_a_dead_one(answers, detail) -> None:
    found = run_checks(
        [DoctorCheck("broker", hangs, probe=probe_that(*answers))], seconds=3, seconds_if_slow=5
    )
    assert found[-1].ok is False
    assert found[-1].detail == detail


@pytest.mark.system
def test_responsive_server_does_not_extend_the_timeout_of_a_hanging_one() -> None:
    checks = [DoctorCheck("broker", hangs, probe=fine), DoctorCheck("database", hangs)]
    found = run_checks(checks, seconds=2, seconds_if_slow=60)
    assert [finding.detail for finding in found if not finding.ok] == [
        "unfinished after 2 s, although the server answers",
        "no answer within 2 s",
    ]


@pytest.mark.system
def test_doctor_skips_exit_handlers_after_abandoning_a_check():
    """
    OpenSSL's exit handler can crash while a timed-out check is still running. The test registers a
    handler that simulates this crash.
    """
    script = """if True:
        import atexit, os, sys, threading
        from holdfast.cli.app import main
        from holdfast.cli.commands import doctor
        doctor._CHECKS, doctor._SECONDS = [doctor.DoctorCheck("hangs", threading.Event().wait)], 0
        atexit.register(os._exit, 139)
        sys.exit(main())
    """
    ran = subprocess.run([sys.executable, "-c", script, "doctor", "--json"], capture_output=True, check=False)
    assert (ran.returncode, ran.stderr) == (1, b"")
    assert [check["name"] for check in json.loads(ran.stdout)["checks"]] == ["hangs"]


RISK = Diagnosis("payouts", True, "paused", "resume them")


@pytest.mark.parametrize(
    ("found", "levels", "last_line"),
    [
        ([FINE], ["ok"], "all is well"),
        ([FINE, RISK], ["ok", "warning"], "1 warning in 2 checks"),
        (
            [FINE, RISK, Diagnosis("fine", False, "down", "start it")],
            ["error", "warning"],
            "1 error and 1 warning in 2 checks",
        ),
    ],
)
def test_doctor_exits_1_for_errors_but_not_for_warnings(found, levels, last_line, monkeypatch, capsys):
    exit_code = int("error" in levels)
    monkeypatch.setattr(doctor, "_CHECKS", [DoctorCheck("all", lambda: found)])
    assert cli.main(["doctor"]) == exit_code
    *lines, last = capsys.readouterr().out.splitlines()
    assert ([line.split()[0] for line in lines if line[0] != " "], last) == (levels, last_line)
    assert cli.main(["doctor", "--json"]) == exit_code
    report = json.loads(capsys.readouterr().out)
    assert report["ok"] is (exit_code == 0)
    assert [(check["level"], check["ok"]) for check in report["checks"]] == [
        (level, level != "error") for level in levels
    ]
