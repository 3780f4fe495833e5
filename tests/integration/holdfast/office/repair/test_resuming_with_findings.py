"""A restore has lost a payout of 200.00, all that its seller had. The bank must not pay it again."""

from tests.integration.command_support.command_runs import outbox_mark, relay_since
from tests.integration.command_support.data_losses import record_a_loss
from tests.integration.command_support.lost_transfers import WHY, lost_payout

BY_TWO = (*WHY, "--second-operator", "bob")


def test_lost_payout_is_not_paid_twice_if_operators_resume_too_early(cli, make_harness, bank):
    harness = make_harness(bank)
    platform = harness.platform(harness.a_shop())
    seller = harness.a_seller(platform, available=20_000)
    lost_payout(bank, platform.shop, "w-1", 20_000)
    with harness.engine.begin() as connection:
        record_a_loss(connection)

    refused = cli("recover", "resume", *BY_TWO)
    harness.seller_withdraws(platform.withdraws(seller, 20_000))
    assert sum(amount_minor for amount_minor, _ in bank.amounts.values()) == 20_000
    assert refused.exit_code == 1
    assert "1 transfer_unknown_to_us: the bank has paid money that can be withdrawn" in refused.err
    assert "`--override transfer_unknown_to_us=1`" in refused.err

    mark = outbox_mark(harness)
    assert cli("recover", "resume", "--override=transfer_unknown_to_us=2", *BY_TWO).exit_code == 1
    assert cli("recover", "resume", "--override=transfer_unknown_to_us=1", *WHY).exit_code == 2
    relay_since(harness, mark)
    assert sum(amount_minor for amount_minor, _ in bank.amounts.values()) == 20_000
