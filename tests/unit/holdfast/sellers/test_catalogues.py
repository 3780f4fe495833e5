"""The seller page's translations cover each other, the scripts, and every code that the server sends."""

import re
from typing import get_args

import pytest

from holdfast.gateway.resources import Obstacle
from holdfast.sellers.app import STATIC, list_scripts, read_catalogues
from holdfast.sellers.notices import NoticeCause, Step
from holdfast.sellers.requests import FIELDS, disclosed
from holdfast.sellers.views import BANK_PROBLEMS, HOLD_WAITS, PAYOUT_STATES
from ledger.movements import MovementKind
from ledger.states import ScheduleEnd
from ledger.waiting import Why
from schemas.answers import WithdrawalStatusReported
from schemas.inbound import INBOUND
from schemas.reasons import Reason
from workers.payout.withdrawals.scheduled.outlook import RunWait
from workers.query.records.freezes import FreezeCause
from workers.query.sellers.balances import DeductionKind

CATALOGUES = read_catalogues()
ENGLISH = CATALOGUES["en"]
SOURCES = "\n".join(file.read_text() for file in [*list_scripts(), *STATIC.parent.glob("templates/*")])
# Answers to a shop's own requests. Every other reason, also a new one, needs a text for sellers.
NEVER_FOR_SELLERS = {
    Reason.UNKNOWN_ORDER,
    Reason.NOT_REFUNDABLE,
    Reason.CARD_DISPUTE_OPEN,
    Reason.ALREADY_RESOLVED,
    Reason.UNKNOWN_WITHDRAWAL,
    Reason.PAGE_DISABLED,
}


def placeholders(text):
    return sorted(re.findall(r"\{(\w*)\}", text))


def test_seller_page_has_english_german_and_chinese_catalogues():
    assert list(CATALOGUES) == ["en", "de", "zh"]


@pytest.mark.parametrize("language", CATALOGUES)
def test_each_catalogue_has_every_text_with_the_same_placeholders(language):
    catalogue = CATALOGUES[language]
    assert {key: placeholders(text) for key, text in catalogue.items() if text.strip()} == {
        key: placeholders(text) for key, text in ENGLISH.items()
    }
    if language != "en":
        assert [
            key for key, text in catalogue.items() if text == ENGLISH[key] and key != "common.sentences"
        ] == []


def test_every_rejection_reason_for_sellers_has_a_text():
    wanted = {f"refusal.{disclosed(reason)}" for reason in set(Reason) - NEVER_FOR_SELLERS}
    assert wanted - ENGLISH.keys() == set()
    payout_worker_source = "\n".join(
        file.read_text()
        for subject in ("passwords", "sellers", "withdrawals", "schedules")
        for file in (STATIC.parents[2] / "workers" / "payout" / subject).glob("*.py")
    )
    assert [reason for reason in NEVER_FOR_SELLERS if f"Reason.{reason.name}" in payout_worker_source] == []


def test_every_state_and_movement_has_a_text():
    assert HOLD_WAITS.keys() == {None, *Why}
    assert PAYOUT_STATES.keys() == set(get_args(WithdrawalStatusReported.model_fields["state"].annotation))
    states = {*PAYOUT_STATES.values(), "cooling_off", "not_verified"}
    wanted = {
        *(f"hold.{wait}" for wait in HOLD_WAITS.values() if wait),
        *(f"frozen.{cause}" for cause in FreezeCause),
        *(f"state.{state}{ending}" for state in states for ending in ("", "_help")),
        *(f"bank.{problem}" for problem in BANK_PROBLEMS.values()),
        *(f"schedule.waits.{wait}" for wait in RunWait),
        *(f"movement.{kind}" for kind in MovementKind),
        *(f"deduction.{kind}" for kind in DeductionKind),
        *(
            f"schedule.ended.{end}"
            for end in set(ScheduleEnd) - {ScheduleEnd.CANCELLED, ScheduleEnd.REPLACED}
        ),
    }
    assert wanted - ENGLISH.keys() == set()
    tones = re.search(r"const TONES = \{(.*?)\}", SOURCES, re.DOTALL)[1]
    assert set(re.findall(r"(\w+):", tones)) == states


@pytest.mark.parametrize("language", CATALOGUES)
def test_every_notice_cause_has_exactly_one_text(language):
    texts = {key.removeprefix("notice.") for key in CATALOGUES[language] if key.startswith("notice.")}
    assert texts == set(NoticeCause)


def test_every_next_step_has_a_label_and_leads_to_a_screen():
    table = re.search(r"const STEPS = \{(.*?)\}", SOURCES, re.DOTALL)[1]
    steps = re.findall(r'(\w+): \["(.+?)"(?:, "(.+?)")?\]', table)
    assert {step for step, _, _ in steps} == set(Step)
    assert {label for _, label, _ in steps} <= ENGLISH.keys()
    assert {path for _, _, path in steps if path} <= set(
        re.findall(r'^  \["(/\S*)", \w+\]', SOURCES, re.MULTILINE)
    )


def test_every_api_reason_for_blocking_withdrawals_has_a_notice_unless_exempted():
    notices = {
        "password_reset": NoticeCause.RESET_OPEN,
        "cooling_off": NoticeCause.PAYOUT_COOLING_OFF,
        # The page does not open.
        "shop_suspended": None,
    }
    assert set(get_args(Obstacle)) - set(NoticeCause) == notices.keys()


def test_the_scripts_and_the_catalogue_have_the_same_keys():
    groups = "|".join({key.partition(".")[0] for key in ENGLISH})
    named = set(re.findall(rf"""["']((?:{groups})\.[\w.]+)["']""", SOURCES)) - {"statement.csv"}
    assert named - ENGLISH.keys() == set()
    built = [re.sub(r"\$\{.*?\}", r"\\w+", key) for key in re.findall(rf"`((?:{groups})\.[^`]+)`", SOURCES)]
    assert [key for key in ENGLISH.keys() - named if not re.fullmatch("|".join(built), key)] == []


def test_page_sends_exactly_the_events_that_its_key_may_sign():
    assert FIELDS.keys() == {type_ for type_, model in INBOUND.items() if model.AGENT}
