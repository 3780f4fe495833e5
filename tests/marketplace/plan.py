"""Draws the shops, their terms and all stories from a seed. Nothing here runs anything."""

import random
import string
from dataclasses import dataclass, field, replace

from tests.marketplace.after_sale import AFTER_SALE, keeps_everything
from tests.marketplace.behaviours import Behaviour
from tests.marketplace.order import Article
from tests.marketplace.paying import PAYMENTS, leaves_out_the_reference, pays_exactly
from tests.marketplace.seller_stories import SELLER_STORIES, sells
from tests.marketplace.shop_stories import INCIDENTS, OWN_SHOPS
from tests.marketplace.terms import Terms, are_varied

# The weights in which each mix differs from the stories' ordinary ones; the rough mix ignores weights.
MIXES = {"rough": {}, "ordinary": {}, "unreferenced": {leaves_out_the_reference: 30}}
BEHAVIOURS = (*PAYMENTS, *AFTER_SALE, *SELLER_STORIES, *INCIDENTS)
_UNEVENTFUL = {pays_exactly, keeps_everything, sells}
_ORDERS_PER_SHOP = 80
_ORDERS_PER_SELLER = 8
_FEWEST_SHOPS = 5
# By whether the mix is rough: the share of a delivering shop's orders that are pre-orders.
_PRE_ORDERS = {True: 0.3, False: 0.03}
# Dealt in turn. The second shop is changing over to notices.
_NOTICE_SHARES = (0, 0.5, 1, 0, 1)


def weight(behaviour, mix):
    return MIXES[mix].get(behaviour.play, behaviour.ordinary)


@dataclass(frozen=True)
class OrderPlan:
    id: str
    items: list
    """Each item's seller, price, own fee and articles."""
    method: str
    payment: Behaviour
    after_sale: Behaviour
    is_pre_order: bool


@dataclass
class ShopPlan:
    id: str
    prefix: str
    terms: Terms
    behaviours: list = field(default_factory=list)
    """The subset from which its stories are drawn."""
    sellers: dict = field(default_factory=dict)
    orders: list = field(default_factory=list)
    incidents: list = field(default_factory=list)
    own_story: object = None


class Plan:
    """
    The shops and stories of one run.

    The rough mix assigns every behaviour once, and then each shop draws evenly from its own subset. Two shops
    in five have standing rules. In the ordinary mix all shops draw from all behaviours at their assumed
    rates, and have standing rules and a tolerance. One shop in five requires passkeys.
    """

    def __init__(self, seed, orders, mix="rough"):
        self._rng = random.Random(f"{seed} plan")
        self.is_rough = mix == "rough"
        self._mix = mix
        self._prefixes = set()
        self._goods_rng = random.Random(f"{seed} goods")
        self.shops = self._draw_shops(max(_FEWEST_SHOPS, orders // _ORDERS_PER_SHOP))
        self._deal_terms(random.Random(f"{seed} rules"))
        self._draw_sellers(max(2 * len(self.shops), orders // _ORDERS_PER_SELLER))
        self._draw_orders(orders)
        self._draw_incidents()
        if self.is_rough:
            self.shops += [self._own_shop(play, terms) for play, terms in OWN_SHOPS.items()]

    def _own_shop(self, play, terms):
        return ShopPlan(play.__name__.replace("_", "-"), self._new_prefix(), terms, own_story=play)

    def _new_prefix(self):
        while (prefix := "M" + "".join(self._rng.choices(string.ascii_uppercase, k=4))) in self._prefixes:
            pass
        self._prefixes.add(prefix)
        return prefix

    def _draw_shops(self, count):
        while True:
            drawn = [Terms.draw(self._rng) for _ in range(count)]
            if are_varied(drawn) and all(any(map(behaviour.needs, drawn)) for behaviour in BEHAVIOURS):
                break
        return [
            ShopPlan(f"shop-{number}", self._new_prefix(), terms, self._draw_subset(terms))
            for number, terms in enumerate(drawn, 1)
        ]

    def _deal_terms(self, rng):
        for number, shop in enumerate(self.shops):
            shop.terms = replace(
                shop.terms,
                has_rf_references=number % 2 == 0,
                require_passkey=number % 5 == 3,
                notice_share=_NOTICE_SHARES[number % 5],
            )
            if shop.terms.period_starts == "delivery":
                shop.terms = replace(shop.terms, postpone_days=30)
            if not self.is_rough:
                shop.terms = replace(shop.terms, tolerance=2_00)
            if not self.is_rough or number % 5 < 2:
                shop.terms = shop.terms.with_standing_rules(rng)

    def _draw_subset(self, terms):
        return [
            behaviour
            for behaviour in BEHAVIOURS
            if behaviour.needs(terms)
            and (behaviour.play in _UNEVENTFUL or not self.is_rough or self._rng.random() < 0.5)
        ]

    def _deal(self, behaviours):
        """Yield each behaviour once, with a shop whose terms allow it."""
        for behaviour in behaviours if self.is_rough else ():
            yield self._rng.choice([shop for shop in self.shops if behaviour.needs(shop.terms)]), behaviour

    def _draw(self, shop, behaviours, fits=bool):
        candidates = [
            behaviour for behaviour in behaviours if behaviour in shop.behaviours and fits(behaviour)
        ]
        rough = [len(candidates) / 3 if candidate.play in _UNEVENTFUL else 1 for candidate in candidates]
        return self._rng.choices(
            candidates, rough if self.is_rough else [weight(candidate, self._mix) for candidate in candidates]
        )[0]

    def _draw_sellers(self, count):
        drawn = list(self._deal(SELLER_STORIES))
        shops = self.shops + self._rng.choices(self.shops, k=max(0, count - len(drawn) - len(self.shops)))
        drawn += [(shop, self._draw(shop, SELLER_STORIES)) for shop in shops]
        for number, (shop, story) in enumerate(drawn, 1):
            shop.sellers[f"s-{number}"] = story

    def _draw_orders(self, count):
        dealt = list(self._deal([*PAYMENTS, *AFTER_SALE]))
        self._rng.shuffle(dealt)
        for number in range(1, count + 1):
            shop, given = dealt.pop() if dealt else (self._rng.choice(self.shops), None)
            shop.orders.append(self._draw_order(f"o-{number}", shop, given))

    def _draw_order(self, id_, shop, given):
        rng = self._rng
        method = (given and given.method) or ("card" if rng.random() < shop.terms.card_share else "transfer")

        def go_together(payment, after_sale):
            return (
                {payment.method, after_sale.method} <= {None, method}
                and (after_sale.after is None or payment.play in after_sale.after)
                and (not payment.is_final or after_sale.play is keeps_everything)
            )

        if given in AFTER_SALE:
            payment = self._draw(shop, PAYMENTS, lambda behaviour: go_together(behaviour, given))
            after_sale = given
        else:
            payment = given or self._draw(
                shop, PAYMENTS, lambda behaviour: behaviour.method in {None, method}
            )
            after_sale = self._draw(shop, AFTER_SALE, lambda behaviour: go_together(payment, behaviour))
        sellers = rng.sample(list(shop.sellers), min(len(shop.sellers), rng.choice((1, 2, 2, 3))))
        prices = [rng.randint(12_00, 150_00) for _ in sellers]
        items = [
            self._draw_item(shop, seller, price, rng.randint(0, price // 5) if rng.random() < 0.1 else None)
            for seller, price in zip(sellers, prices, strict=True)
        ]
        is_pre_order = self._goods_rng.random() < _PRE_ORDERS[self.is_rough] and shop.terms.postpone_days > 0
        return OrderPlan(
            id=id_,
            items=items,
            method=method,
            payment=payment,
            after_sale=after_sale,
            is_pre_order=is_pre_order,
        )

    def _draw_item(self, shop, seller, price, fee):
        """Of the items without a fee of their own, half include the shop's postage or two rates, or both."""
        rng = self._goods_rng
        if fee is not None or rng.random() < 0.5:
            return seller, price, fee, ()
        postage, has_two_rates = rng.choice(((4_90, False), (8_00, False), (0, True), (4_90, True)))
        goods = price - postage
        if has_two_rates:
            book = rng.randint(1_00, goods - 1_00)
            articles = [Article("book", book, book // 20), Article("toy", goods - book, (goods - book) // 5)]
        else:
            articles = [Article("goods", goods, goods * shop.terms.fee_bps // 10_000)]
        if postage:
            articles.append(Article("postage", postage, postage))
        return seller, price, sum(article.commission for article in articles), tuple(articles)

    def _draw_incidents(self):
        for shop, incident in self._deal(INCIDENTS):
            shop.incidents.append(incident)
        for shop in self.shops:
            for candidate in INCIDENTS:
                chance = 0.3 if self.is_rough else candidate.ordinary / 1000
                if (
                    candidate in shop.behaviours
                    and candidate not in shop.incidents
                    and self._rng.random() < chance
                ):
                    shop.incidents.append(candidate)

    def keep_only(self, story):
        """Leave one order; or one seller, with all their orders; or one shop."""
        for shop in self.shops:
            if shop.id != story:
                sold = [
                    order for order in shop.orders if story in (order.id, *(item[0] for item in order.items))
                ]
                named = {item[0] for order in sold for item in order.items} | {story}
                shop.orders = sold
                shop.incidents = []
                shop.own_story = None
                shop.sellers = {
                    id_: own if id_ == story else SELLER_STORIES[0]
                    for id_, own in shop.sellers.items()
                    if id_ in named
                }
        self.shops = [shop for shop in self.shops if shop.sellers or shop.own_story]
