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
"""
