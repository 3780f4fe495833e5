"""Apart from the password hash, a withdrawal's cost is that of its statements, which a batch shares."""

from infra.keys.senders import KeyStore
from tests.integration.changing.transcripts import written_down
from tests.integration.workers.payout.withdrawals.withdrawal_support import ACCEPTED, withdrawal_answers
from tests.workflow_support.passkeys import Device


def count_statements(harness, platform, sellers):
    requests = [platform.withdraws(seller, 1) for seller in sellers]
    with written_down(harness.engine) as transcript:
        assert withdrawal_answers(harness.seller_withdraws(*requests)) == [ACCEPTED] * len(sellers)
    return sum(len(transaction) for transaction in transcript.transactions)


def test_batch_of_eight_withdrawals_runs_as_many_sql_statements_as_one_withdrawal(harness, platform):
    sellers = [harness.a_seller(platform, available=1_000) for _ in range(8)]
    eight, single = (count_statements(harness, platform, batch) for batch in (sellers, sellers[:1]))
    # The key cache can expire at any moment. Here it does so in the middle of the booking transaction.
    harness.keys = KeyStore(harness.engine, harness.vault, cache_seconds=0)
    assert eight == single == count_statements(harness, platform, sellers) > 0


def test_passkey_adds_no_sql_statement_to_a_withdrawal(harness, platform):
    seller = harness.a_seller(platform, available=1_000)
    without = count_statements(harness, platform, [seller])
    harness.execute("UPDATE shops SET require_passkey = true WHERE shop_id = :shop", shop=platform.shop)
    [answer] = harness.send_seller_requests(platform.sets_passkey(seller, Device()))
    assert answer.data["has_new_passkey"]
    assert count_statements(harness, platform, [seller]) == without
