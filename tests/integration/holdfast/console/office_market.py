"""A marketplace that banks by hand, on the console's database."""

import json
from contextlib import contextmanager

from accounting.actions.fields import InputFile
from holdfast.office.payouts.destination_commands import AddShopDestination
from tests.integration.command_support.command_runs import outbox_mark, relay_since
from tests.integration.workers.payout.gate.market import (
    Market,
)
from tests.workflow_support import iso_files as iso
from tests.workflow_support.harness import Harness
from tests.workflow_support.takes import connector_by_hand


class OfficeMarket(Market):
    """What needs two operators goes through the console, since this database enforces their logins."""

    def __init__(self, harness, connector, office):
        self.office = office
        super().__init__(harness, connector)

    def agree(self, form, **values):
        office = self.office
        with office.logged_in(office.ada) as ada, office.logged_in(office.ben) as ben:
            proposal = ada.run(f"/actions/{form}", office.ada.password, shop=self.shop, why="x", **values)
            assert "approved and executed" in ben.approve(proposal.url.params["id"], office.ben.password).text
            # A login has few sessions, and a further one would end the module's.
            for browser in (ada, ben):
                browser.submit("/logout")

    def pay_shop(self):
        account = json.dumps({"type": "iban", "iban": iso.BUYERS, "holder_name": "The Shop"})
        self.run(AddShopDestination(shop=self.shop, why="x", destination="own", file=InputFile("a", account)))
        mark = outbox_mark(self.harness)
        self.agree(
            "shop-payout", reference="fees", source="fees", amount="3", currency="EUR", destination="own"
        )
        relay_since(self.harness, mark)


@contextmanager
def open_market(office, tmp_path):
    harness = Harness(office.harness.engine)
    # The connector then pays from its own account.
    harness.execute("UPDATE bank_accounts SET pays_out = false")
    with connector_by_hand(harness.engine, tmp_path) as connector:
        yield OfficeMarket(harness, connector, office)
    harness.execute("DELETE FROM payout_pauses")
    harness.close()
