"""
A simulated marketplace that checks who ends with the money; see docs/internals/guarantees.md.

It uses euros, camt.053 and local folders. Its days last three seconds, but calendar days do not shrink, so it
reaches no second run of a schedule and no lapsed password reset. Settings have their defaults, except those
in `installation`. Amounts must be right within a cent for each rounding. Sellers' balances and safeguarding
are also checked at quiet moments. The fixed seed fails unless it reaches all that `coverage` lists.

`make simulate SEED=1 STORY=...` runs one of the stories that are named below.

Postage and pre-orders (`refunds-postage-and-single-articles`, `sells-pre-orders`). Nearly half of the shares
list articles: goods with the shop's postage, or a book at 5 % and a toy at 20 %. The shop refunds an article
with its `fee`, and the seller must get the price of each kept article, less its commission. A chargeback
lowers all prices alike. A pre-order arrives late, and its buyer must still get the whole period.

Parcels (`has-missing-parcels`, `sends-parcels-without-tracking`). Where the period starts at delivery, three
in ten parcels miss their deadline. The shop and operators must learn of each, and no seller may be paid
before the buyer has had a full period. One shop has `--release-undelivered`, and reports no delivery.

Card refunds and disputes (`passes-on-webhooks`, `gets-webhooks-while-suspended`). Of five shops, two use
`dispute.opened` and `loss.assigned`, and two only `notice.reported`. The fifth, which CI runs, does both.
Webhooks come up to a day and a half late, a third come twice, and a quarter of those that are not a case's
last never come. While a case is open, its seller gets no release, and cannot withdraw what it will take. No
seller bears a cart's deduction until a notice names one, and the cart's other seller must get their money.

Support (`leaves-complaints-to-support`). Operators decide half of the returns and upheld disputes in the
rough mix. In one shop they compete with the shop's own refunds, and the buyer must be refunded once.

Passkeys (`has-its-key-and-passwords-stolen`). One shop in five requires them. A thief with a shop's key and
its sellers' passwords tries every guarded change, and the bank must pay him nothing.

Days and months. The bank closes several days during the run. Afterwards, SQL views shift every stored time
into those days. Each day must reconcile, and show no client money as a surplus, and no larger shortfall than
its events explain. Up to three days also end a month: the journal, imported into hledger, must equal the
trial balance and the bank's balance. Sellers' totals must count a provider's refund as a refund, and an
assigned chargeback not, unless the order had both.
"""
