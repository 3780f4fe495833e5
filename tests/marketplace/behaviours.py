"""The declaration of a story that a shop may draw."""

from collections.abc import Callable
from dataclasses import dataclass

from tests.marketplace.terms import Terms


@dataclass(frozen=True)
class Behaviour:
    play: Callable
    ordinary: float
    """Its assumed frequency in an ordinary marketplace, per 1,000 orders, sellers or shops."""
    needs: Callable[[Terms], object]
    method: str | None
    """`card` or `transfer`, if it applies only to such orders."""
    after: tuple[Callable, ...] | None
    """The ways to pay that it can follow, if not all."""
    is_final: bool
    """Whether it ends the order."""

    @property
    def name(self):
        return self.play.__name__


class Behaviours(list):
    def add(self, ordinary, *, needs=bool, method=None, after=None, is_final=False):
        """Declare the decorated story."""

        def declare(play):
            self.append(
                Behaviour(
                    play=play, ordinary=ordinary, needs=needs, method=method, after=after, is_final=is_final
                )
            )
            return play

        return declare
