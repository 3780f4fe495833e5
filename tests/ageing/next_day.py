"""More trading on the installation of a finished simulation, in one of its shops."""

import itertools
from types import SimpleNamespace

from tests.marketplace.seller import Seller
from tests.marketplace.shop import Shop
from tests.marketplace.world import World

# Above every id of the finished run.
_FIRST_NUMBER = 1_000_000


class NextDay(World):
    """No operator works here, and the shop uses AMQP, so that only Holdfast itself reads the database."""

    def __init__(self, holdfast, finished, say):
        super().__init__(holdfast, finished.seed, say)
        self.public_keys = finished.public_keys
        self.bank._numbers = itertools.count(_FIRST_NUMBER)
        self.bank._statements, finished.bank._statements = itertools.tee(finished.bank._statements)
        on_amqp = [shop for shop in finished.shops.values() if shop.terms.channel == "amqp"]
        self._closed = max(on_amqp, key=lambda shop: len(shop.orders))

    async def trade(self, story):
        await self.run(SimpleNamespace(is_rough=False, story=story))

    async def _run(self, plan):
        self.start(self.bank.work())
        await self.play(self.company.owner, plan.story())

    async def new_seller(self):
        """Reopen the shop, and enrol a seller."""
        shop = Shop(self, self._closed)
        shop.orders = dict(self._closed.orders)
        shop._numbers = itertools.count(_FIRST_NUMBER)
        await self.operators.set_up("shop", "resume", shop.id)
        shop.channel = await shop._connect()
        self.start(shop.channel.listen())
        seller = Seller(shop, "newcomer")
        await seller.join()
        return seller
