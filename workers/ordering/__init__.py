"""
Order work across queues by arrival at the broker; RabbitMQ itself orders nothing across queues.

Work that depends on earlier events waits for two things: the watermarks of their queues
(`infra.messaging.queue_progress`), and any pending event about the same order, dispute or seller. An event is
pending from its first failed or deferred attempt until it is in the inbox or an operator discards it.

Each event type declares what it can reduce (`schemas.handling`). Money leaves only after these, as far as
they arrived before its last other condition was met:

- a release: disputes, refunds, notices, cancellations, bank debits and providers' reports;
- a payout to a seller: refunds, debits and reports with their clawbacks, and seller events;
- a refund of released money, or sending a refund to the bank: debits and reports.

An event about an unknown order, dispute, credit or link waits for the events that could create it. A
cancellation waits for bank credits, and a change of password, account or schedule for seller events. After a
data loss, new password requests also wait for the replay (`replay_store`).

A quarantined message blocks nothing, unless only its queue or binding was missing. Work waits ten seconds for
a relay to record such a message, and then goes on, so that junk cannot stop it. A relay that could not look
for five seconds starts this wait again, once.

For example, a hold of 100.00 is frozen past its `release_at`, and one of two escrow processes stalls:

    12:00:00  A refund of 100.00 arrives, and goes to the stalled process.
    12:00:01  The other process resolves the dispute. The release waits for the watermark 12:00:01.
    12:00:02  The relay probes the queue, and only one consumer reports.
    12:05:00  The stalled process books the refund, and reports. The watermark becomes 12:00:02.
    12:05:01  The relay sends the deferred release, which finds the hold refunded.

Deadlines use the same watermark, so while no relay runs or the queue is behind, a late message can count as
in time. These are not ordered:

- A later event may take effect first. A password change can stop a withdrawal that was sent just before, and
  a dispute after `release_at` freezes a hold that is not released yet.
- A refund of held money does not wait for bank debits. If a hold of 100.00 has a chargeback of 30.00 queued,
  a refund of 100.00 is accepted, and is reduced to 70.00 before it is sent.
- Operators' payouts reserve their money at the approval, so a refund that is still queued may get
  `insufficient_funds`. A payout of a shop's platform balance does not wait at all.
"""
