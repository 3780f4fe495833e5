"""Every place and every stop has its words."""

from holdfast.office.history.places import PLACES, STOPS
from holdfast.office.payouts.display import DISPLAY
from holdfast.office.payouts.whereabouts import Place
from workers.payout.gate.decisions import GateReason


def test_every_place_has_a_badge_and_a_sentence():
    assert DISPLAY.labels["place"].keys() == set(Place)
    assert PLACES.keys() == set(Place)


def test_every_reason_of_the_gate_is_explained():
    assert STOPS.keys() == {None, *GateReason}
