"""The rule of `ledger.release_conditions` in SQL: which held money may be released once it is due."""

from typing import Final

from accounting.reconciliation.reversal_store import AWAITS_DEBIT

# For a hold `h`, its payment `p` and its shop `s`.
FUNDING: Final = "coalesce(h.funding, s.funding)"
IS_BACKED: Final = f"""(
    ({FUNDING} = 'announced' OR p.funded_at IS NOT NULL) AND p.charged_back_at IS NULL AND NOT {AWAITS_DEBIT}
)"""
