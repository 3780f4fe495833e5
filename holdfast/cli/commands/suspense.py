"""`holdfast suspense` and `holdfast book`: resolve bank credits and debits that match nothing."""

import typer

from holdfast.cli.commands.lists import list_suspense
from holdfast.cli.running import add_command
from workers.banking.files.debit_commands import MatchFile
from workers.payment.statement_entries import commands
from workers.payment.statement_entries.refund_commands import MatchRefund
from workers.payment.statement_entries.return_commands import MatchReturn
from workers.payout.refunds.commands import ResolveCreditReturn

app = typer.Typer(
    help="Resolve bank credits and debits that match no order or transfer.", no_args_is_help=True
)
add_command(app, "assign", commands.AssignCredit)
add_command(app, "accept", commands.AcceptCredit)
add_command(app, "combine", commands.CombineCredits)
add_command(app, "split", commands.SplitCredit)
add_command(app, "match-return", MatchReturn)
add_command(app, "match-file", MatchFile)
add_command(app, "match-refund", MatchRefund)
add_command(app, "repay", commands.RepayDebt)
add_command(app, "return", commands.ReturnCredit)
add_command(app, "undo", commands.UndoMatch)
add_command(app, "debit", commands.ResolveDebit)
add_command(app, "resolve", ResolveCreditReturn)
app.command("list")(list_suspense)

book_app = typer.Typer(help="Book bank charges, interest, funding, write-offs and differences.")
add_command(book_app, "charge", commands.BookCharge)
add_command(book_app, "interest", commands.BookInterest)
add_command(book_app, "write-off", commands.WriteOffEntry)
add_command(book_app, "funding", commands.BookFunding)
add_command(book_app, "difference", commands.BookDifference)
