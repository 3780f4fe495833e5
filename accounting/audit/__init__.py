"""
The audit of the ledger and its safeguards.

The audit only detects changes. The database owner can do these unnoticed:

- Forge the evidence too. An operator action, a proposal or a log entry is not signed by its author, so one in
  an operator's name, or in that of `holdfast migrate`, passes.
- Change a row and change it back between two audits with triggers disabled, if no command touches it.
- Remove new evidence before the relay chains it, or before its signed head is exported.
- Anything that was done before the log began: in an upgraded database, the rows of that time are the
  baseline. While a release took operators' names on trust, a row could also be added and changed with SQL.
- Remove the passkey of a seller whose reset is open or has lapsed. Only an audit with the encryption key
  finds a swapped passkey; workers accept no signature of such a passkey.
- Move a card loss among the sellers whom the order's refunds and disputes name, or forge the decision that
  all share it. The audit checks the sums, and that no seller of a cart bears more than names them or was
  decided. Of a loss that was divided before 0.14, it checks only the sums.
- Imitate a worker, with triggers enabled. These changes are logged but need no action: pausing payouts,
  recording and replaying a data loss, ending a replayed one, the time of a password change, a proposal's
  state other than `approved`, and filling an empty column of a seller's destination. An invented seller or
  destination is found only by an audit that has the encryption key.
- Change columns that no evidence repeats: sellers' failed attempts and locks; masked account numbers;
  `deployment.oldest_code`; most timestamps of money rows, including `withdrawals.reserved_at`, by which daily
  limits count; the bank's answers and the paying account on transfers and refunds; the optional details of
  bank entries; the credit that a submitted refund names; the order and name of a clawback; the advanced part
  of a debt; the day on which a shop's credit counts; and free text.
- Change the funding policy stored on an open hold, or delete a withdrawal whose password is not checked yet.
  The audit reports the first once the hold is released without a credit, and the second after 15 minutes.

These tables are covered only in part, or not at all:

- `inbox`, `signed_messages`: compared with each other and with the senders' signatures; a message that had no
  effect can be deleted from both.
- `settlements`, `settlement_lines`, `card_movements`, `card_adjustments`: compared with each other, with bank
  entries, orders and postings; lines also with their signed events, until those are archived.
- `losses`: compared with signed events or operators' actions, with their answers, and with what each seller
  bears; a loss that is marked as waiting suspends the last comparison, and shows in `holdfast trace`.
- `unnamed_losses`: a cart's sellers share no more than is dismissed there; the dismissal itself, like
  `losses.is_shared`, is not compared with its decision.
- `card_notices`: compared with their signed events, answers and orders, and with the cases in `losses` and
  the freezes in `disputes`; `sent_at` only until its message is archived. Not noticed, if the case is
  changed to match: marking a notice as waiting, which the relay undoes; detaching one that preceded its
  order; and changing `received_at`, which orders the notices of one second. Nor is ending the freeze of a
  lost or refunded case before it has its line and its sellers, with a forged `dispute.accepted`.
- `password_attempts`: accepted attempts are compared with withdrawals, schedules and password changes;
  refused ones are not.
- `seller_links`: compared with their signed events, and with the seller page's requests of the last 30 days;
  ending or deleting an unused one is not noticed.
- `verified_names`: each must decrypt for its own verdict; deleting one sends the seller's next payout to
  review.
- `day_records`, `chain_links`, `chain_heads`, `chain_progress`: in the hash chain, or the chain itself; only
  exported heads show a complete rewrite.
- `archives`: signed and in the hash chain; only `audit --archive` and `retention run` read the files, and
  verify the signed record of a file's deletion.
- `subtotals`, `cash_subtotals`, `day_subtotals`, `seal`: recomputed from postings.
- `bank_cursors`, `webhook_secrets`: authenticated with keys that the database does not hold.
- `proven_marks`: not checked; an added row can change when an audit seems to have last passed.
- `pause_causes`: not checked; deleting a row can keep open a proposal that a second pause has closed.
- `outbox`: every recent event must have passed through it; commands are not checked.
- `outages`, `api_check`, `platform_losses`, `reset_requests`, `recorded_messages`, `quarantine_overflow`,
  `replays`, `high_water_marks`, `sweep_marks`, `asked_again`, `full_queues`, `set_aside_events`,
  `question_allowances`, `trace_contexts`, `pending_events`, `pending_messages`, `deferred_commands`,
  `queue_progress`, `queue_backlogs`, `probe_reports`, `consumer_leases`, `audit_failures`, `webhook_states`,
  `webhook_deliveries`, `webhook_processes`, `needed_deposits`, and the bank connector's schema: not audited.
"""
