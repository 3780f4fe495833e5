"""
Republish the events that a restored database lacks or had not processed, except queries, in arrival order.

The search begins where the restored database had processed every queue, normally less than six minutes before
the restore point. After a loss that was not detected, it covers the whole stream. A dispute that was in time
still is, if the shop's clock is right and the replay starts automatically. Every replay, even one that
operators start, ends by looking for displaced events, and stops payouts if it finds any.

Duration. Events whose order matters are replayed one window after another, at one or two seconds each.
Withdrawals whose money may still come add up to two minutes together, and each missing release or bank status
up to 30 seconds. A killed worker adds the time until another gets its messages. A killed relay adds five
seconds; the next one repeats the unfinished windows, and the two minutes start again.

Withdrawals. A lost one is decided against the present balance, freezes and limits. Without its money it is
withheld and logged, because a rejection would be final. A card refund or dispute stops it only if the bank
does not have it. Stops do not wait for the replay: a new `unverified` result or a cancelled schedule can
reject a withdrawal that the bank has paid, and so can a password change from the second after the restore
point. `recover report` lists those payments.

Password requests. In a complete automatic replay, each seller's enrolments, password changes, passkeys,
account removals, schedules and withdrawals are decided in the order of their first arrival. If the change
from password A to B is lost, a new request with A waits until that change is replayed, and then fails.

- While it waits, the API answers 202, a withdrawal is `checking`, and the seller page shows it as waiting.
- That seller's pending withdrawals and unsent transfers wait too, and no cooling-off period ends, because the
  change that stops a thief may be a lost one. A transfer that the bank has is never cancelled.
- A lost request that the shop resends is decided in its first place, with its first content.
- Lockouts begin and end by the times of the signatures, as they did the first time.

Passkeys. A lost one is registered again if HOLDFAST_SELLERS_URL is unchanged, and a stored one is always
required. `--require-passkey` is ignored if it may have changed since the restore point, because nothing tells
which requests came before the change. That is the case if the lost actions include such a change or are
unknown, or if operators have changed it since. A shop that has lost the setting is checked for
`passkey_not_restored` only if the lost actions include it. If they include the cancellation of a password
reset, that reset is open again but removes no passkey.

Accounts that the bank's profile cannot pay. The replay uses the connector's record of the profile at the
restore point, so it normally decides as before. Otherwise the shop gets a second, contradicting answer.

- A refused account is accepted if the connector has since recorded a profile that can pay it, or if the
  request came over a day after the restore point and the connector is not back with the same profile. The
  password in that request then counts. A correction under the same `destination_id` becomes a
  `conflicting_duplicate`, and a lost withdrawal to the corrected account a `transfer_to_another_account`.
- An accepted account is refused if the profile changed and the workers started before the connector, if the
  connector was replaced, or if it was accepted only because the connector had been down for a day.
- A QR-IBAN is refused again only if the restored database has the connector's record of that rule.

Cards. A lost resolution of a card freeze, without refunds, is rejected if a later notification of that refund
or dispute has arrived first. The money stays frozen, as that notification would have frozen it again.
"""
