"""An accountant's books in hledger, into which the journal is imported with the example's rules."""

import csv
import subprocess
from decimal import Decimal
from pathlib import Path

_EXAMPLES = Path(__file__).parents[2] / "examples"


class Hledger:
    """A new set of books in a folder."""

    def __init__(self, folder):
        self.folder = folder
        folder.mkdir(exist_ok=True)
        (folder / "books.journal").touch()
        (folder / "examples").symlink_to(_EXAMPLES)

    def run(self, *arguments):
        return subprocess.check_output(
            ["env", "LC_ALL=C.UTF-8", *arguments], cwd=self.folder, encoding="utf-8"
        )

    def import_file(self, name, content, rules="journal"):
        (self.folder / name).write_text(content)
        self.run("hledger", "-f", "books.journal", "import", name, "--rules-file", f"examples/{rules}.rules")

    def balances(self, *options):
        """Return the debits less credits that are not 0, by `shop:account` and currency."""
        command = ("hledger", "-f", "books.journal", "balance", "--no-total", "--layout=bare", "-O", "csv")
        rows = csv.DictReader(self.run(*command, *options).splitlines())
        return {(row["account"], row["commodity"]): Decimal(row["balance"]) for row in rows}


def as_in_hledger(trial_balance):
    """Read the CSV of a trial balance into the form of `Hledger.balances`."""
    balances = {}
    for row in csv.DictReader(trial_balance.splitlines()):
        amount = Decimal(row["debit"]) - Decimal(row["credit"])
        if amount:
            balances[f"{row['shop']}:{row['account']}", row["currency"]] = amount
    return balances
