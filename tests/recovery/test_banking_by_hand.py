"""Two operators run an installation by online banking, with real processes, and lose its machine."""

import pytest

from tests.console import banking_by_hand as steps
from tests.console.browser import chromium
from tests.recovery.by_hand_site import site
from tests.workflow_support import iso_files as iso
from tests.workflow_support.days import stay_within_one_day
from tests.workflow_support.portal import running_portal

__all__ = ["site"]

pytestmark = pytest.mark.timeout(900)


def test_manual_banking_pays_each_withdrawal_once_despite_a_lost_machine(site, tmp_path):
    stay_within_one_day(600)
    with running_portal(tmp_path, iso.OURS, days=steps.BANK_DAYS) as portal, chromium() as open_tab:
        operators = steps.Operators(open_tab, site.ada, site.ben)
        steps.fund_orders_with_an_export(site, operators, portal)
        frozen_id = steps.pay_only_the_seller_who_is_not_frozen(site, operators, portal)

        steps.let_a_credit_and_a_payment_wait(site, operators, portal)
        site.back_up()
        steps.add_the_credit(site, operators, portal)
        operators.pay(portal, steps.SECOND_ACCOUNT)
        site.lose_the_machine()
        assert site.count("connector.payment_files") == 1, "the restored database must lack the take"
        site.restore()

        operators = steps.Operators(open_tab, site.ada, site.ben)
        operators.confirm_received_files(2, "140.00 EUR")
        steps.add_the_credit(site, operators, portal)
        site.end_the_data_loss()
        steps.pay_only_what_is_new_after_the_restore(site, operators, portal, frozen_id)
