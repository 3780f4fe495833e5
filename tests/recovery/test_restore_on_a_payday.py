"""The database is restored to a moment before a payday, while the scheduler keeps running."""

import pytest

from tests.recovery.restored_system import (
    ADA,
    BEN,
    an_order,
    back_to,
    database_time,
    enrol,
    ids_at_bank,
    is_recovered,
    replay,
    report,
)
from tests.workflow_support.days import stay_within_one_day
from tests.workflow_support.postgres_pair import eventually
from tests.workflow_support.schedules import set_schedule
from tests.workflow_support.seller_page import running_page

pytestmark = pytest.mark.release

CY = "s-cy"


def payouts(shop, count):
    settled = shop.wait_for_events(lambda event: event.type == "payout.settled", count)
    return {event.data["seller_id"]: (event.data["amount"], event.data["end_to_end_id"]) for event in settled}


@pytest.mark.timeout(600)
def test_a_restore_on_a_payday_pays_nobody_twice(system, postgres, tmp_path):
    # The schedules are daily, so midnight would rightly pay Ada and Ben again.
    stay_within_one_day(240)
    with running_page(system, tmp_path) as page:
        shop = page.a_shop("--scheduled-payouts")
        page.kill()
        enrol(shop, ADA, BEN, CY)
        an_order(system, shop, {ADA: 50_000})
        set_schedule(shop, ADA)
        set_schedule(shop, CY)
        postgres.back_up()
        moment = database_time(postgres)

        # Lost: part of Ada's money, so that her run would now have another amount, and all of Ben's schedule.
        an_order(system, shop, {ADA: 7_000, BEN: 20_000})
        set_schedule(shop, BEN)
        page.start()
        paid = payouts(shop, 2)
        assert {seller: amount for seller, (amount, _) in paid.items()} == {ADA: 57_000, BEN: 20_000}
        an_order(system, shop, {ADA: 1_000, BEN: 2_000})

        back_to(system, postgres, moment)
        shop.received.clear()
        replayed = replay(system, moment)
        assert (replayed["state"], replayed["not_taken"], replayed["withheld"]) == ("finished", 0, 0)
        eventually(lambda: is_recovered(system), "the loss is found and replayed")
        assert report(system) == (True, {})
        system.holdfast("recover", "resume", "--why", "everything is known again")
        assert payouts(shop, 2) == paid

        # Cy's run shows that the scheduler has looked at everybody again.
        an_order(system, shop, {CY: 300})
        assert payouts(shop, 3)[CY][0] == 300
        assert len(ids_at_bank(system)) == 3
        assert shop.count_received("withdrawal.rejected") == 0
        assert system.broken_promises() == []
        assert "scheduler_failed" not in page.log_file.read_text()
