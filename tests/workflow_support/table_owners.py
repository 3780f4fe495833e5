"""The package that writes each table; a new table needs an entry."""

OWNERS = {
    "accounting/actions/": "bound_uses bounds operator_actions pause_causes",
    "accounting/audit/": "proven_marks audit_failures",
    "accounting/day_close/": "day_records",
    "accounting/journal/": """
        available_balances cash_subtotals chain_heads chain_links chain_progress day_subtotals
        platform_losses postings receivables safeguard_changes seal subtotals
    """,
    "accounting/operators/": "operators",
    "accounting/retention/": "archives",
    "holdfast/approvals/": "proposals",
    "infra/keys/": "holdfast_keys sender_keys",
    "infra/messaging/": """
        asked_again consumer_leases events full_queues inbox outbox probe_reports quarantine_overflow
        queue_backlogs queue_progress recorded_messages set_aside_events signed_messages
    """,
    "infra/postgres/": "deployment sweep_marks",
    "workers/escrow/card_orders/": "losses unnamed_losses",
    "workers/escrow/notices/": "card_notices",
    "workers/escrow/clawbacks/": "claims taken_parts",
    "workers/escrow/credits/": "seller_credits",
    "workers/escrow/disputes/": "dispute_holds disputes",
    "workers/escrow/holds/": "holds",
    "workers/escrow/interruptions/": "api_check outages release_pauses",
    "workers/ordering/": "deferred_commands pending_events pending_messages",
    "workers/payment/orders/": "payments",
    "workers/payment/settlements/": "card_adjustments card_movements providers settlement_lines settlements",
    "workers/payment/statement_entries/": "bank_credits bank_debits bank_statements",
    "workers/payout/bank_reports/": "bank_cursors",
    "workers/payout/identity/destinations/": "destinations",
    "workers/payout/identity/links/": "seller_links",
    "workers/payout/identity/passwords/": "password_attempts password_resets reset_requests sellers",
    "workers/payout/pauses/": "payout_pauses seller_freezes shortfall_pauses",
    "workers/payout/refunds/": "credit_returns refund_parts refunds",
    "workers/payout/schedules/": "payout_schedules",
    "workers/payout/transfers/": "ended_instructions shop_payouts transfers",
    "workers/payout/identity/verification/": "seller_verdicts verified_names",
    "workers/payout/withdrawals/": """
        seller_payouts transfer_reviews withdrawal_limits withdrawal_reviews withdrawal_terms withdrawals
    """,
    "workers/query/": "question_allowances",
    "workers/recovery/": "forgotten high_water_marks replays",
    "workers/relay/": "needed_deposits",
    "workers/runtime/": "trace_contexts",
    "workers/webhooks/": """
        webhook_deliveries webhook_endpoints webhook_processes webhook_secrets webhook_states
    """,
    "workers/banking/": "bank_accounts",
    "workers/shops/": """
        banks collection_accounts exposure_bounds reference_prefixes shop_tolerances shops
        shop_cost_limits
    """,
}
