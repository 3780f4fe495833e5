import pytest

from holdfast.office.repair.overrides import RISKS, check_overrides, read_override
from workers.recovery.decisions import Decision, DiscrepancyKind

LOST = Decision(DiscrepancyKind.UNKNOWN_TO_US, "a", "", "")
DISPLACED = Decision(DiscrepancyKind.EVENT_DISPLACED, "b", "", "")
CREDIT = Decision(DiscrepancyKind.CREDIT_WITHOUT_ORDER, "c", "", "")
FINDINGS = [LOST, LOST, DISPLACED, CREDIT]


def test_every_kind_but_credits_and_doubt_has_a_risk():
    others = set(DiscrepancyKind) - RISKS.keys()
    assert others == {DiscrepancyKind.CREDIT_WITHOUT_ORDER, DiscrepancyKind.IN_DOUBT}


def test_credits_need_no_override():
    assert check_overrides([], [CREDIT], None) is None


def test_each_kind_with_its_count_is_accepted():
    assert check_overrides(["transfer_unknown_to_us=2", "event_displaced=1"], FINDINGS, None) is None


@pytest.mark.parametrize(
    "given",
    [
        [],
        ["transfer_unknown_to_us=2"],
        ["transfer_unknown_to_us=1", "event_displaced=1"],
        ["transfer_unknown_to_us=3", "event_displaced=1"],
        ["transfer_unknown_to_us=1", "transfer_unknown_to_us=2", "event_displaced=1"],
        ["transfer_unknown_to_us=2", "event_displaced=1", "bank"],
    ],
)
def test_other_overrides_are_refused_with_the_current_counts(given):
    refusal = check_overrides(given, FINDINGS, None)
    assert refusal.endswith("`--override event_displaced=1 --override transfer_unknown_to_us=2`")


def test_overriding_the_bank_does_not_override_findings():
    assert "1 event_displaced" in check_overrides(["bank"], [DISPLACED], "no answer")
    assert check_overrides(["bank", "event_displaced=1"], [DISPLACED], "no answer") is None


def test_override_without_a_finding_is_refused():
    assert "Nothing needs an override" in check_overrides(["event_displaced=1"], [], None)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("payments_in_doubt=1", "cannot be overridden"),
        ("credit_without_order=1", "needs no override"),
        ("event_displaced=-1", "with its count"),
        ("bank=1", "must be `bank`"),
    ],
)
def test_invalid_override_names_its_cause(text, cause):
    with pytest.raises(ValueError, match=cause):
        read_override(text)
