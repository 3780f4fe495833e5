"""One run of the simulation on a new installation, and its report."""

import asyncio
import itertools
import os
import shutil
import time
from contextlib import contextmanager
from dataclasses import dataclass

from tests.marketplace.clock import DAY_SECONDS
from tests.marketplace.installation import RUNS, Holdfast
from tests.marketplace.plan import BEHAVIOURS, Plan, weight
from tests.marketplace.references import RETYPED_SHARE
from tests.marketplace.shop_stories import INCIDENTS
from tests.marketplace.world import World
from tests.workflow_support.memory_folders import link_into_memory

_ONCE_PER_SHOP = ("first deposit", "closing deposit", "closing", "repayment of a debt", "buffer", "moving in")
_INCOMING_MONEY = (
    "overpayment",
    "duplicate payment",
    "payment in parts",
    "payment of a cancelled order",
    "bounced return",
    "short payment",
    "missing reference",
    "one transfer for two orders",
    "recall",
    "unpaid order",
)
_MOST_FOR_INCOMING_MONEY = 5
_STORIES_SHOWN = 5
_LINES_SHOWN = 120
_run_numbers = itertools.count(1)


@dataclass(frozen=True)
class Options:
    seed: int
    orders: int
    mix: str = "rough"
    story: str | None = None
    """The id of the one order, seller or shop to run."""

    def command(self, story):
        alone = f" STORY={story}" if story else ""
        return f"make simulate SEED={self.seed} ORDERS={self.orders} MIX={self.mix}{alone}"


def simulate(options, say):
    """Run a marketplace, and return its world. The installation's logs are kept if a promise is broken."""
    with finished_run(options, say) as world:
        return world


@contextmanager
def finished_run(options, say):
    """Run a marketplace, and yield its world while the installation is still running."""
    plan = Plan(options.seed, options.orders, options.mix)
    if options.story:
        plan.keep_only(options.story)
    if not plan.shops:
        raise LookupError(f"this seed has no order, seller or shop {options.story}")
    folder = RUNS / f"run-{os.getpid()}-{next(_run_numbers)}"
    link_into_memory(folder)
    holdfast = Holdfast(folder.resolve(), is_monitored=not plan.is_rough)
    world = None
    try:
        holdfast.start()
        world = asyncio.run(run_world(holdfast, plan, options, say))
        yield world
    finally:
        holdfast.stop()
        if world is None or world.failures:
            say(f"the logs and bank files are in {folder}")
        else:
            shutil.rmtree(folder.resolve())
            folder.unlink(missing_ok=True)


async def run_world(holdfast, plan, options, say):
    world = World(
        holdfast, options.seed, lambda line: say(f"{time.time() - world.started_at:4.0f} s  {line}")
    )
    await world.run(plan)
    return world


def describe_failures(world, options):
    """Yield each broken promise, and for the first few the story and the command that runs it alone."""
    for number, (broken, subject) in enumerate(world.failures):
        yield f"\nBroken: {broken.promise.value}\n{subject.id}: {broken}"
        if number < _STORIES_SHOWN:
            for at, text in subject.history[-_LINES_SHOWN:]:
                yield f"  day {(at - world.started_at) / DAY_SECONDS:5.1f}  {text}"
        yield f"Run it alone: {options.command(subject.story)}"


def describe_decisions(world, options):
    """Yield the operators' decisions per 1,000 orders by cause, and the assumptions behind them."""
    orders = sum(len(shop.orders) for shop in world.shops.values())
    counted = [
        counted for counted in world.operators.decisions.most_common() if counted[0] not in _ONCE_PER_SHOP
    ]
    yield f"\nOperators' decisions per 1,000 orders, without opening and closing shops ({orders} orders):"
    for cause, count in (*counted, ("in all", sum(count for _, count in counted))):
        yield f"{count * 1000 / max(orders, 1):8.1f}  {cause}"
    if not world.is_rough:
        incoming = sum(world.operators.decisions[cause] for cause in _INCOMING_MONEY) * 1000 / max(orders, 1)
        yield f"{incoming:8.1f}  of these for buyers' transfers (target: at most {_MOST_FOR_INCOMING_MONEY})"
        yield f"\nEvery shop has the standing rules, and {RETYPED_SHARE:.0%} of buyers retype the reference."
        yield "\nAssumed weights, per about 1,000 orders of the payment method, sellers or shops:"
        for behaviour in BEHAVIOURS:
            whose = "shops" if behaviour in INCIDENTS else behaviour.method
            yield f"{weight(behaviour, options.mix):8.1f}  {behaviour.name.replace('_', ' ')}" + (
                f" ({whose})" if whose else ""
            )
