"""The entry point of `holdfast demo`."""

import os
import signal
from importlib.util import find_spec

import httpx
import psycopg
from pika.exceptions import AMQPError

from holdfast.sandbox.demo.bank_files import BankDays
from holdfast.sandbox.demo.display import Display
from holdfast.sandbox.demo.disputes import build_disputes_shop
from holdfast.sandbox.demo.errors import DemoFailed
from holdfast.sandbox.demo.scenario import build_scenario
from holdfast.sandbox.demo.stage import Stage
from holdfast.sandbox.demo.story import Story
from holdfast.sandbox.errors import LocalServiceError
from holdfast.sandbox.installation import shown_path

_INTERRUPTED = 130
_WHAT_NEXT = """
What to try next
  holdfast demo --keep   run it again and leave it running, to explore in the web console
  holdfast up            run Holdfast in the background for your own clients; `holdfast down` stops it
"""
_SELLER_PAGE = """
  a seller's page, for the next 30 minutes; enrol, then withdraw:
    {link}"""
_KEPT = """
The demo is still running
  {console}{page}
  . {env_file}
      points `holdfast` at it; try `holdfast shop list`, `holdfast audit` and `holdfast --help`
  holdfast down
      stops it; the next demo deletes its data
"""


def run_demo(*, bank_files: bool, keep: bool) -> int:
    """Run the demo and return its exit code: 0 only if every check passed."""
    if bank_files and find_spec("mockbank") is None:
        raise LocalServiceError("--bank-files needs a bank simulator: run `pip install mock-bank`")
    display = Display()
    for number in (signal.SIGTERM, signal.SIGHUP):
        # Keep ignoring a signal that the caller ignores, as under `nohup`.
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, signal.default_int_handler)
    try:
        return _demonstrate(display, bank_files=bank_files, keep=keep)
    except DemoFailed as error:
        display.failure(f"demo: {error}")
        return 1
    except KeyboardInterrupt:
        display.failure("demo: interrupted; its services are stopped and removed")
        return _INTERRUPTED


def _demonstrate(display: Display, *, bank_files: bool, keep: bool) -> int:
    stage = Stage(os.environ, bank="iso20022" if bank_files else "", keep=keep)
    with stage:
        display.title("Holdfast: an escrow engine on RabbitMQ and PostgreSQL")
        if stage.given:
            display.plain(
                f"  using the given {' and '.join(stage.given)}; the demo's shops and orders remain there\n"
            )
        try:
            stage.start(display.report)
            if bank_files:
                checks = BankDays(stage, display).play()
                link = None
            else:
                shops = build_scenario(stage.suffix)
                disputes_shop = build_disputes_shop(stage.suffix)
                story = Story(stage, display, shops, disputes_shop)
                checks = story.play()
                link = story.seller_link
        except (DemoFailed, LocalServiceError, AMQPError, httpx.HTTPError, psycopg.Error) as error:
            return _failed(stage, display, f"{error}" or type(error).__name__)
        for check in checks:
            display.result(check.name, ok=check.ok, detail=check.detail)
        wrong = sum(not check.ok for check in checks)
        if wrong:
            return _failed(stage, display, f"{wrong} of {len(checks)} checks failed, see above")
        passed = f"\nAll {len(checks)} checks passed in {display.elapsed_seconds:.0f} s."
        if keep:
            installation = stage.leave_running()
            display.plain(passed)
            console = "\n    ".join(installation.describe_console())
            page = "" if link is None else _SELLER_PAGE.format(link=link)
            display.plain(
                _KEPT.format(console=console, page=page, env_file=shown_path(installation.env_file))
            )
            return 0
    display.plain(f"{passed} The demo's services are stopped and removed.")
    display.plain(_WHAT_NEXT)
    return 0


def _failed(stage: Stage, display: Display, message: str) -> int:
    logs = stage.keep_logs()
    display.failure(f"demo: {message}" + (f"\nWorker logs: {logs}" if logs else ""))
    return 1
