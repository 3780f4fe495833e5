"""The API first polls for a request's answer when that is likely to be ready."""

from holdfast.gateway.answers import FirstPause


def settle(pause, answer_seconds):
    for _ in range(100):
        pause.adjust(was_answered=pause.seconds >= answer_seconds)
    return pause.seconds


def test_first_poll_delay_tracks_response_times_within_limits():
    pause = FirstPause()
    assert 0.018 < settle(pause, 0.020) < 0.022
    assert settle(pause, 60.0) == 0.05
    assert 0.009 < settle(pause, 0.010) < 0.011
    assert settle(pause, 0.0) == 0.003
