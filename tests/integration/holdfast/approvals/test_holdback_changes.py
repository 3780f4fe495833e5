"""One operator can raise a holdback; lowering it in any way needs an approver."""

import pytest

from tests.integration.holdfast.approvals.cases import World

SHOP_OPTIONS = "--minimum 50 --holdback 1000 --holdback-bps 500 --holdback-days 30"
SELLER_OPTIONS = "s-1 --holdback 2000 --holdback-bps 600"


class Limits:
    def __init__(self, staff):
        self.staff = staff
        self.shop = World(staff, "seller limits").shop

    def arguments(self, options):
        return "seller", "limits", self.shop, "--currency", "CNY", *options.split(), "--why", "risk"

    def run(self, options):
        """Run the command as an operator who has only the role `support`."""
        return self.staff.run(self.staff.sam, *self.arguments(options))

    def approved(self, options):
        _, approve = self.staff.propose(self.staff.ada, *self.arguments(options))
        ran = self.staff.run_printed(self.staff.ben, approve)
        assert ran.exit_code == 0, ran.err

    def terms_of(self, seller=""):
        """Return the minimum, the amount, the basis points and the days that apply."""
        terms = self.run(f"{seller} --json").json["terms"].get("CNY", {})
        return [terms.get(name) for name in ("minimum", "holdback", "holdback_bps", "holdback_days")]


@pytest.fixture
def limits(staff):
    limits = Limits(staff)
    staff.harness.execute("UPDATE deployment SET production = true")
    limits.approved("s-1 --holdback 1 --holdback-bps 1 --holdback-days 30")
    for options in (SHOP_OPTIONS, SELLER_OPTIONS):
        ran = limits.run(options)
        assert ran.exit_code == 0, ran.err
    assert limits.terms_of() == [50, 1_000, 500, 30]
    assert limits.terms_of("s-1") == [50, 2_000, 600, 30]
    return limits


def test_no_single_operator_lowers_a_holdback(staff, limits):
    before = staff.harness.execute("SELECT * FROM withdrawal_terms")
    for options in (
        "--holdback 999",
        "--holdback none",
        "--holdback-bps 499",
        "--holdback-bps 0",
        "--minimum 49",
        "--holdback-bps none",
        "--holdback-days 29",
        "--holdback-days none",
        "--holdback-bps 10000 --holdback-days 29",
        "--holdback 5000 --holdback-bps 1",
        "s-1 --holdback 1500",
        "s-1 --holdback none",
        "s-1 --holdback-bps none",
        "s-2 --holdback 0",
        "s-2 --holdback-days 1",
        # A seller's own value would escape the next increase of the shop's.
        "s-2 --holdback 1000",
        "s-2 --holdback-bps 500",
        "s-2 --holdback 1001",
        "s-2 --holdback-bps 501",
        "--holdback 5000 --per-day 1",
    ):
        staff.propose(staff.ada, *limits.arguments(options))
    assert staff.harness.execute("SELECT * FROM withdrawal_terms") == before


def test_sellers_overrides_leave_the_other_shop_terms_in_effect(staff, limits):
    assert limits.run("s-2 --per-day 500").exit_code == limits.run("s-2 --minimum 60").exit_code == 0
    limits.approved("s-2 --clear")
    assert limits.terms_of("s-2") == [60, 1_000, 500, 30]
    assert "10.00 CNY (the shop's)" in limits.run("s-2").out
    limits.approved("s-2 --holdback 0")
    assert limits.terms_of("s-2") == [60, 0, 500, 30]
    assert "lower holdback: s-1, s-2" in limits.run("--holdback 3000").err
    limits.approved("s-2 --holdback none --holdback-bps 0")
    assert limits.terms_of("s-2") == [60, 3_000, 0, 0]
    assert staff.unapproved() == set()


def test_invalid_terms_are_refused(staff):
    limits = Limits(staff)
    for options, problem in {
        "--holdback-bps 500": "needs --holdback-days",
        "--holdback-bps 500 --holdback-days none": "needs --holdback-days",
        "--holdback-days 30": "needs --holdback-bps",
        "--holdback-bps 10001 --holdback-days 30": "0 to 10000",
        "--holdback-bps 500 --holdback-days 0": "1 to 730",
        "--holdback -1": "holdback",
    }.items():
        ran = limits.run(options)
        assert ran.exit_code == 2, ran.err
        assert problem in ran.err, ran.err
    assert limits.terms_of() == [None] * 4
