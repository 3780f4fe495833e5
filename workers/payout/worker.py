"""`python -m workers.payout.worker`: validates withdrawals and pays them out through the bank."""

import sys
import threading
from collections.abc import Sequence
from typing import cast

from infra.crypto.encryption import Vault
from ledger.states import Purpose
from workers.payout.actor_tools import build_password_tools, build_transfer_tools
from workers.payout.bank import HttpBank
from workers.payout.bank_reports.handlers import collect_returns, reconcile_entries
from workers.payout.bank_reports.recalled_payments import keep_comparing_payees
from workers.payout.identity.passwords.checked import Requests
from workers.payout.identity.passwords.handlers import PasswordTools, check_passwords
from workers.payout.identity.passwords.repeats import Repeats
from workers.payout.refunds.credit_returns import check_credit_returns, submit_credit_returns
from workers.payout.refunds.handlers import check_refunds, submit_refunds
from workers.payout.refunds.return_rule import return_due_credits
from workers.payout.sellers.handlers import receive_seller_events
from workers.payout.sellers.processing import SellerRequests
from workers.payout.transfers.handlers import check_transfers, submit_transfers
from workers.payout.withdrawals.handlers import receive_withdrawals, resume_withdrawals
from workers.payout.withdrawals.processing import WithdrawalRequests, remove_destination, send_to_review
from workers.payout.withdrawals.scheduled.handlers import decide_scheduled_payouts
from workers.recovery.restore_reconciliation import keep_reviewing_withdrawals, resume_payouts_when_safe
from workers.runtime.process import WorkerProcess, run_worker

# Password checks and bank calls are slow: a process takes only the commands that it finishes in seconds.
_PREFETCH = 128


def declare_actors(process: WorkerProcess) -> None:
    requests = requests_by_purpose(process.vault, cooling_off_seconds=process.settings.cooling_off)
    transfer_tools = build_transfer_tools(process)
    password_tools = build_password_tools(process, requests)
    transactions = process.transactions
    opener = process.keys.opener
    process.declare(receive_withdrawals, transactions, opener=opener)
    process.declare(receive_seller_events, transactions, opener=opener, vault=process.vault)
    process.declare(check_passwords, transactions, tools=password_tools)
    process.declare(resume_withdrawals, transactions)
    process.declare(decide_scheduled_payouts, transactions, requests=withdrawal_requests(password_tools))
    process.declare(submit_transfers, transactions, tools=transfer_tools)
    process.declare(check_transfers, transactions, tools=transfer_tools)
    process.declare(collect_returns, transactions, tools=transfer_tools)
    process.declare(reconcile_entries, transactions, tools=transfer_tools)
    process.declare(submit_refunds, transactions, tools=transfer_tools)
    process.declare(check_refunds, transactions, tools=transfer_tools)
    process.declare(return_due_credits, transactions)
    process.declare(submit_credit_returns, transactions, tools=transfer_tools)
    process.declare(check_credit_returns, transactions, tools=transfer_tools)
    for queue in (check_passwords.queue, submit_transfers.queue):
        process.broker.limit_prefetch(queue, _PREFETCH)


def requests_by_purpose(vault: Vault, *, cooling_off_seconds: int) -> dict[Purpose, Requests]:
    """Return the handler that acts on a checked password, for each purpose."""
    of_sellers = SellerRequests(
        vault, on_password_change=send_to_review, remove_destination=remove_destination
    )
    return {
        Purpose.WITHDRAWAL: WithdrawalRequests(vault, cooling_off_seconds=cooling_off_seconds),
        Purpose.ENROLMENT: of_sellers,
        Purpose.PASSWORD_CHANGE: of_sellers,
        Purpose.DESTINATION_REMOVAL: of_sellers,
        Purpose.SCHEDULE: of_sellers,
        Purpose.PASSKEY: of_sellers,
        Purpose.REPEAT: Repeats(),
    }


def withdrawal_requests(tools: PasswordTools) -> WithdrawalRequests:
    """Return the handler of withdrawals, so that scheduled ones follow the same rules."""
    return cast(WithdrawalRequests, tools.requests[Purpose.WITHDRAWAL])


def _loops(process: WorkerProcess, stopping: threading.Event) -> Sequence[threading.Thread]:
    settings = process.settings
    # A separate client from the one that pays, because these responses are large.
    bank = HttpBank(str(settings.bank_url), timeout_s=settings.bank_timeout_seconds)
    arguments = (process.engine, bank, stopping)
    review = threading.Thread(target=keep_reviewing_withdrawals, args=arguments, name="review", daemon=True)
    resume = threading.Thread(target=resume_payouts_when_safe, args=arguments, name="resume", daemon=True)
    comparing = (process.engine, build_transfer_tools(process), stopping)
    payees = threading.Thread(target=keep_comparing_payees, args=comparing, name="payees", daemon=True)
    return [review, payees, resume] if settings.resume_by_itself else [review, payees]


if __name__ == "__main__":
    sys.exit(run_worker("payout", declare_actors, loops=_loops))
