"""The six guarantees ("promises") that the simulation checks, and the log that explains a violation."""

import time
from enum import Enum


class Promise(Enum):
    BUYER = "The protection period is time in which a buyer can object."
    SELLER = "A seller gets the price of what their buyers kept, less commission."
    OPERATOR = "A stop holds until the bank has the payment, and a refusal lasts."
    SHOP = "Answers and events are true, and enough for the shop's own books."
    ACCOUNTANT = "Every page and report gives the same true figures, and a closed period never changes."
    EVERYONE = "All money has a way out, to its owner."


class Broken(Exception):
    """Holdfast broke a promise. `subject` overrides the party whose story was running."""

    def __init__(self, promise, message, subject=None):
        super().__init__(message)
        self.promise = promise
        self.subject = subject


def require(condition, promise, message, subject=None):
    if not condition:
        raise Broken(promise, message, subject)


def money(amount_minor):
    return f"{float(amount_minor) / 100:.2f}"


class Subject:
    """An order, seller or shop, with all that has happened to it. `story` is the id that runs it alone."""

    def __init__(self, id_, story, rng):
        self.id = id_
        self.story = story
        self.rng = rng
        self.history = []

    def note(self, text):
        self.history.append((time.time(), text))
