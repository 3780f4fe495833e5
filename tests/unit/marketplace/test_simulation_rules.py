"""The marketplace simulation stays outside Holdfast, and leaves nothing out without a reason."""

import ast
from enum import EnumType
from pathlib import Path

import pytest
import typer.main

from holdfast.cli.app import build_app
from schemas.inbound import INBOUND
from tests.marketplace.bank import Account, Payment
from tests.marketplace.coverage import EXCLUDED_EVENTS, EXCLUDED_OPTIONS, FIXED_ORDERS, FIXED_SEED
from tests.marketplace.operators import Stop
from tests.marketplace.order import Article, Item
from tests.marketplace.plan import BEHAVIOURS, Plan
from tests.marketplace.promises import Broken
from tests.marketplace.terms import Terms

ROOT = Path(__file__).parents[3]
FILES = sorted(
    source for source in (ROOT / "tests/marketplace").glob("*.py") if not source.name.startswith("test_")
)
PRODUCT = ("accounting", "banks", "holdfast", "infra", "ledger", "schemas", "workers", "sqlalchemy")
OF_EVERY_COMMAND = {"--why", "--operator", "--second-operator", "--json"}
PLAN = Plan(FIXED_SEED, FIXED_ORDERS)


def imports_of(path):
    """Return the modules that a file imports, also through the tests' shared helpers."""
    found = set()
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            found |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            found |= {f"{node.module}.{alias.name}" for alias in node.names}
    for helper in {name.split(".")[2] for name in found if name.startswith("tests.workflow_support.")}:
        found |= imports_of(ROOT / "tests/workflow_support" / f"{helper}.py")
    return found


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.name)
def test_simulation_imports_no_business_logic_or_database_code(path):
    allowed = ("holdfast.sandbox.", "holdfast.cli.") if path.name == "installation.py" else ()
    product = {name for name in imports_of(path) if name.partition(".")[0] in PRODUCT}
    assert {name for name in product if not name.startswith(allowed)} == set()
    assert "psycopg" not in path.read_text()


@pytest.mark.parametrize(
    ("command", "options_of"), [("shop update", Terms.shop_options), ("seller limits", Terms.seller_options)]
)
def test_every_shop_option_is_simulated_or_explicitly_excluded(command, options_of):
    group, word = command.split()
    parameters = typer.main.get_command(build_app()).commands[group].commands[word].params
    options = {parameter.opts[0]: parameter for parameter in parameters if parameter.opts[0].startswith("--")}
    given = {option for shop in PLAN.shops for option in options_of(shop.terms)}
    drawn = {option.partition("=")[0] for option in given}
    assert drawn == options.keys() - OF_EVERY_COMMAND - EXCLUDED_OPTIONS[command].keys()
    assert EXCLUDED_OPTIONS[command].keys() <= options.keys()
    kinds = {name: options[name].type_descriptor.annotation for name in drawn}
    choices = {
        f"{name}={value}" for name, kind in kinds.items() if isinstance(kind, EnumType) for value in kind
    }
    assert choices <= given


def test_every_inbound_event_is_simulated_or_explicitly_excluded():
    """
    This test only searches the source. The simulation run with the fixed seed checks that each
    event type is really sent.
    """
    source = "".join(path.read_text() for path in FILES if path.name != "coverage.py")
    assert {type_ for type_ in INBOUND if f'"{type_}"' not in source} == EXCLUDED_EVENTS.keys()


def test_fixed_seed_plans_every_scenario_event_channel_and_report_format():
    orders = [order for shop in PLAN.shops for order in shop.orders]
    played = {story for order in orders for story in (order.payment, order.after_sale)}
    played |= {story for shop in PLAN.shops for story in (*shop.sellers.values(), *shop.incidents)}
    assert played == set(BEHAVIOURS)
    trading = [shop.terms for shop in PLAN.shops if shop.orders]
    assert {terms.channel for terms in trading} == {"webhooks", "feed", "amqp"}
    assert {terms.report_format for terms in trading} == {"generic", "stripe"}
    assert {terms.notice_share for terms in trading} == {0, 0.5, 1}


def test_ci_shop_covers_postage_two_commission_rates_and_pre_orders():
    orders = max(PLAN.shops, key=lambda shop: len(shop.orders)).orders
    for method in ("card", "transfer"):
        own = [order for order in orders if order.method == method]
        articles = {article.name for order in own for *_, listed in order.items for article in listed}
        assert articles == {"goods", "postage", "book", "toy"}
        assert any(order.is_pre_order for order in own)


@pytest.mark.parametrize(
    ("returned", "due"), [("goods", 0), ("postage", 90_00), ("toy", 47_50), ("book", 40_00)]
)
def test_seller_is_due_each_kept_articles_price_less_commission(returned, due):
    with_postage = (Article("goods", 100_00, 10_00), Article("postage", 8_00, 8_00))
    two_rates = (Article("book", 50_00, 2_50), Article("toy", 50_00, 10_00))
    [(item, article)] = (
        (Item.of(None, *cart), article)
        for cart in (with_postage, two_rates)
        for article in cart
        if article.name == returned
    )
    item.returned.append(article)
    item.kept -= article.price
    assert item.due == due


def test_narrowing_to_one_order_leaves_it_and_its_shop_terms_unchanged():
    shop = PLAN.shops[0]
    alone = Plan(FIXED_SEED, FIXED_ORDERS)
    alone.keep_only(shop.orders[-1].id)
    assert [(kept.terms, kept.orders) for kept in alone.shops] == [(shop.terms, shop.orders[-1:])]


@pytest.mark.parametrize(
    ("uploaded_at", "file", "caught"), [(10.01, "F2", []), (9, "F0", ["e-1"]), (11, "F1", ["e-1"])]
)
def test_payment_uploaded_during_a_payout_stop_is_a_violation(uploaded_at, file, caught):
    stop = Stop("freeze", None, bool, since=10, under_way={"F1"}, caught=caught, end=20)
    with pytest.raises(Broken):
        stop.check(
            Payment(
                end_to_end_id="e-1",
                amount=100,
                account=Account("DE", "Ada", None, None),
                submitted_at=uploaded_at,
                message_id=file,
            )
        )


def test_upload_begun_before_a_payout_stop_is_no_violation():
    stop = Stop("freeze", None, bool, since=10, under_way={"F1"})
    stop.check(
        Payment(
            end_to_end_id="e-1",
            amount=100,
            account=Account("DE", "Ada", None, None),
            submitted_at=15,
            message_id="F1",
        )
    )


def test_unreferenced_mix_has_over_four_times_as_many_payments_without_a_reference():
    def omitted(mix):
        orders = [order for shop in Plan(1, 3_000, mix).shops for order in shop.orders]
        return sum(order.payment.name == "leaves_out_the_reference" for order in orders)

    assert omitted("unreferenced") > 4 * omitted("ordinary") > 0
