"""
The payout pool: enrols sellers, decides their withdrawals, and sends every outgoing transfer to the bank.

    queue              actor                     does
    payout.seller      receive_seller_events     books enrolments, account changes, links, schedules, verdicts
    payout.withdrawal  receive_withdrawals       books `withdrawal.requested`
    payout.password    check_passwords           checks a request's passkey and password, and then decides it
    payout.bank        decide_scheduled_payouts  decides scheduled withdrawals, which have no password
    payout.bank        resume_withdrawals        continues a withdrawal after its cooling-off or a freeze
    payout.bank        submit_transfers          submits payouts to the bank
    payout.bank        check_transfers           polls the bank until a payout is settled or has failed
    payout.bank        submit_refunds            submits buyers' refunds to the bank
    payout.bank        check_refunds             polls the bank for those
    payout.bank        return_due_credits        creates returns of surplus credits that a shop's terms allow
    payout.bank        submit_credit_returns     submits returns of credits to the bank
    payout.bank        check_credit_returns      polls the bank for those
    payout.bank        collect_returns           reads the bank's list of transfers that came back
    payout.bank        reconcile_entries         books the transfers' outcomes that statement entries confirm

Emits: `withdrawal.accepted`, `withdrawal.pending`, `withdrawal.rejected`, `payout.*`, `refund.settled`,
`refund.failed`, `seller.accepted`, `seller.rejected`, `seller.link_created`, `seller.reset_pending` and
`seller.schedule_ended`. Its operator commands emit more, such as `seller.frozen` and `seller.erased`.

Tables, by the package that writes them:

    destinations/  destinations
    passwords/     password_attempts password_resets reset_requests sellers
    links/         seller_links
    verification/  seller_verdicts verified_names
    schedules/     payout_schedules
    withdrawals/   seller_payouts transfer_reviews withdrawal_limits withdrawal_reviews withdrawal_terms
    withdrawals/   withdrawals
    transfers/     ended_instructions shop_payouts transfers
    refunds/       credit_returns refund_parts refunds
    pauses/        payout_pauses seller_freezes
    bank_reports/  bank_cursors

Start reading at `withdrawals/decisions.py`, and then `transfers/life_cycle.py`.
"""

from infra.stop_signals import prepare_service_imports

prepare_service_imports()
