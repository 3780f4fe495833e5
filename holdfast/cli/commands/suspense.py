"""`holdfast suspense` and `holdfast book`: resolve bank credits and debits that match nothing."""

import typer

from holdfast.cli.subcommands import lazy_command, lazy_function

app = typer.Typer(
    help="Resolve bank credits and debits that match no order or transfer.", no_args_is_help=True
)
lazy_command(app, "assign", "holdfast.office.suspense.commands:AssignCredit")
lazy_command(app, "accept", "holdfast.office.suspense.commands:AcceptCredit")
lazy_command(app, "combine", "holdfast.office.suspense.commands:CombineCredits")
lazy_command(app, "split", "holdfast.office.suspense.commands:SplitCredit")
lazy_command(app, "match-return", "holdfast.office.suspense.return_commands:MatchReturn")
lazy_command(app, "match-file", "holdfast.office.bank.files.debit_commands:MatchFile")
lazy_command(app, "match-refund", "holdfast.office.suspense.refund_commands:MatchRefund")
lazy_command(app, "repay", "holdfast.office.suspense.commands:RepayDebt")
lazy_command(app, "return", "holdfast.office.suspense.commands:ReturnCredit")
lazy_command(app, "undo", "holdfast.office.suspense.commands:UndoMatch")
lazy_command(app, "debit", "holdfast.office.suspense.commands:ResolveDebit")
lazy_command(app, "resolve", "holdfast.office.suspense.return_commands:ResolveCreditReturn")
lazy_function(app, "list", "holdfast.office.suspense.cli:list_suspense")

book_app = typer.Typer(help="Book bank charges, interest, funding, write-offs and differences.")
lazy_command(book_app, "charge", "holdfast.office.suspense.commands:BookCharge")
lazy_command(book_app, "interest", "holdfast.office.suspense.commands:BookInterest")
lazy_command(book_app, "write-off", "holdfast.office.suspense.commands:WriteOffEntry")
lazy_command(book_app, "funding", "holdfast.office.suspense.commands:BookFunding")
lazy_command(book_app, "difference", "holdfast.office.suspense.commands:BookDifference")
