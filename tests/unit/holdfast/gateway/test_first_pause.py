"""A request's first poll comes when its answer is likely to be there."""

from holdfast.gateway.answers import FirstPause


def settle(pause, answer_seconds):
    for _ in range(100):
        pause.adjust(was_answered=pause.seconds >= answer_seconds)
    return pause.seconds


def test_the_first_pause_follows_the_time_that_answers_take_and_is_bounded():
    pause = FirstPause()
    assert 0.018 < settle(pause, 0.020) < 0.022
    assert settle(pause, 60.0) == 0.05
    assert 0.009 < settle(pause, 0.010) < 0.011
    assert settle(pause, 0.0) == 0.003
