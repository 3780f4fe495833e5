"""The manual's numbered reading path links from page to page, and takes the guide's shop to production."""

import re
from itertools import pairwise
from pathlib import Path

import pytest

from tests.manual.root_shell import FEE_BPS, RootShell, read_booking, read_set_up, read_terms

CHECKOUT = Path(__file__).parents[3]
DOCS = CHECKOUT / "docs"
_STEPS = re.findall(r"(?m)^\| \d+ \|.*?\]\((.*?)\)", (DOCS / "index.md").read_text())
# The site has no README, so the first step links to the quick start.
PAGES = [CHECKOUT / "README.md", *(DOCS / step for step in _STEPS[1:])]


def find_command(phrase):
    [command] = [command for command in read_set_up() if phrase in command]
    return command


@pytest.mark.parametrize(("page", "next_page"), list(pairwise(PAGES)), ids=lambda page: page.stem)
def test_each_page_ends_with_a_link_to_the_next(page, next_page):
    last_paragraph = page.read_text().strip().rpartition("\n\n")[2]
    targets = re.findall(r"\]\(([^)#]+)", last_paragraph)
    assert next_page in [(page.parent / target).resolve() for target in targets]


def test_reading_path_runs_from_the_readme_to_closing_a_month():
    assert "docs/index.md#the-path" in PAGES[0].read_text()
    assert PAGES[-1] == DOCS / "finance/close-a-month.md"


def test_bank_is_connected_before_going_live():
    """The going-live page asks for the bank's profile."""
    assert PAGES.index(DOCS / "operate/banks.md") < PAGES.index(DOCS / "operate/one-machine.md")


def test_readmes_python_blocks_are_excerpts_of_the_script_that_it_runs():
    script = [line.strip() for line in (CHECKOUT / "examples/first_payout.py").read_text().splitlines()]
    excerpts = "".join(re.findall(r"(?s)```python\n(.*?)```", PAGES[0].read_text())).splitlines()
    assert excerpts
    assert [line for line in excerpts if line not in script] == []


def test_going_live_page_creates_a_shop_with_webhooks_for_all_events():
    command = find_command("shop create")
    for option in ("--api-url", "--page-url", "--webhook-url", f"--fee-bps {FEE_BPS}"):
        assert option in command
    assert "--facts-only" not in command


def test_terms_page_and_going_live_page_give_the_same_shop_options():
    page = DOCS / "shops/terms.md"
    assert page in PAGES
    [options] = re.findall(r"\$ holdfast shop create acme (.*)", page.read_text())
    assert options == " ".join(read_terms()).replace("=", " ")


def test_reading_path_links_to_the_bookkeeping_page():
    assert any("books.md)" in page.read_text() for page in PAGES)


def test_documented_provider_payer_account_differs_from_the_client_money_account():
    payer_account = find_command("provider add").partition("--payer-account ")[2]
    assert payer_account
    assert payer_account not in find_command("bank account add")


def test_going_live_page_writes_the_files_that_the_fetch_unit_reads():
    provider = re.search(r"provider add (\S+)", find_command("provider add"))[1]
    unit = (CHECKOUT / "holdfast/deploy/files/systemd/holdfast-fetch@.service.j2").read_text()
    files = re.findall(r"(?m)^\w+=.*\{\{ host.folder }}/(\S*%i\S*)$", unit)
    assert len(files) == 2
    for name in files:
        assert find_command(f"/etc/holdfast/{name.replace('%i', provider)}")
    assert find_command(f"enable --now holdfast-fetch@{provider}.timer")


def test_machine_tests_substitute_every_editor_call_and_placeholder_of_the_page():
    """
    The machine tests run the going-live page's commands but are too slow for CI. This test detects
    at once a page edit that would break them.
    """
    typed = "\n".join(map(RootShell(machine=None).fill_in, read_set_up()))
    assert re.findall(r"nano \S+|\S*example\.com\S*|SHOP_PUBLIC_KEY|ENTRY", typed) == []
    assert "--url http://127.0.0.1" in typed
    assert "--unpaid-days 0" in typed
    for phrase in ("book funding", "shop deposit"):
        show, _propose, approve = read_booking(phrase)
        assert show.endswith("suspense list")
        assert approve.endswith("proposal approve N")


def test_going_live_page_installs_operators_ssh_keys_before_adding_the_bank_key():
    commands = read_set_up()
    proposal = commands.index(find_command("bank key add"))
    for name in ("ada", "ben"):
        [installation] = [command for command in commands[:proposal] if f"sudo -iu {name} " in command]
        assert "authorized_keys" in installation
    assert commands[proposal].startswith("as-operator ada ")
    assert commands[proposal + 1].startswith("as-operator ben ")
