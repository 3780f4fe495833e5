"""`holdfast suspense` and `holdfast book`: resolve bank credits and debits that match nothing."""

import typer

from holdfast.cli.subcommands import lazy_command, lazy_function

app = typer.Typer(
    help="Resolve bank credits and debits that match no order or transfer.", no_args_is_help=True
)
lazy_command(app, "assign", "workers.payment.statement_entries.commands:AssignCredit")
lazy_command(app, "accept", "workers.payment.statement_entries.commands:AcceptCredit")
lazy_command(app, "combine", "workers.payment.statement_entries.commands:CombineCredits")
lazy_command(app, "split", "workers.payment.statement_entries.commands:SplitCredit")
lazy_command(app, "match-return", "workers.payment.statement_entries.return_commands:MatchReturn")
lazy_command(app, "match-file", "workers.banking.files.debit_commands:MatchFile")
lazy_command(app, "match-refund", "workers.payment.statement_entries.refund_commands:MatchRefund")
lazy_command(app, "repay", "workers.payment.statement_entries.commands:RepayDebt")
lazy_command(app, "return", "workers.payment.statement_entries.commands:ReturnCredit")
lazy_command(app, "undo", "workers.payment.statement_entries.commands:UndoMatch")
lazy_command(app, "debit", "workers.payment.statement_entries.commands:ResolveDebit")
lazy_command(app, "resolve", "workers.payout.refunds.commands:ResolveCreditReturn")
lazy_function(app, "list", "holdfast.cli.commands.suspense_list:list_suspense")

book_app = typer.Typer(help="Book bank charges, interest, funding, write-offs and differences.")
lazy_command(book_app, "charge", "workers.payment.statement_entries.commands:BookCharge")
lazy_command(book_app, "interest", "workers.payment.statement_entries.commands:BookInterest")
lazy_command(book_app, "write-off", "workers.payment.statement_entries.commands:WriteOffEntry")
lazy_command(book_app, "funding", "workers.payment.statement_entries.commands:BookFunding")
lazy_command(book_app, "difference", "workers.payment.statement_entries.commands:BookDifference")
