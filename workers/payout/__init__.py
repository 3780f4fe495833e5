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
`seller.schedule_ended`. Operators' commands emit more, such as `seller.frozen` and `seller.erased`.

Subjects, lowest first. Each imports only those listed before it.

    ids                   deterministic ids of withdrawals' payouts and events
    instructions          requests to the bank and its answers, as plain values
    bank                  the bank interface and its HTTP client
    pauses                pauses of payouts, and freezes of sellers
    gate                  whether a transfer may go to the bank
    earlier_events_store  the SQL of `earlier_events.py`
    earlier_events        makes requests and refunds wait for events that arrived before them
    identity              sellers' bank accounts, links, passkeys, passwords and verification
    schedules             sets and ends payout schedules
    transfers             a transfer's life cycle at the bank; shops' payouts
    refunds               buyers' refunds, and returns of credits
    withdrawals           decides withdrawals; their limits and reviews; runs the schedules
    bank_reports          statement entries and returns that report on transfers of any kind
    sellers               receives sellers' other requests, and passes each to its subject
    actor_tools           builds the bank client, the password hasher and the thread pools
    worker                declares the actors

Tables, by the package that writes them:

    pauses/                 payout_pauses seller_freezes shortfall_pauses
    identity/destinations/  destinations
    identity/links/         seller_links
    identity/passwords/     password_attempts password_resets reset_requests sellers
    identity/verification/  seller_verdicts verified_names
    schedules/              payout_schedules
    transfers/              ended_instructions shop_payouts transfers
    refunds/                credit_returns refund_parts refunds
    withdrawals/            seller_payouts transfer_reviews withdrawal_limits withdrawal_reviews
    withdrawals/            withdrawal_terms withdrawals
    bank_reports/           bank_cursors

Start reading at `withdrawals/decisions.py`, and then `transfers/life_cycle.py`.
"""

from infra.stop_signals import prepare_service_imports

prepare_service_imports()
