"""Each command that can wait for `approvals` says whether it ends a stop."""

from accounting.actions.disclosure import Disclosure
from accounting.actions.stops import EndsStop
from holdfast.approvals.catalogue import all_commands

# These end a wait, but their options or their own checks tie them to the one that was proposed.
NAME_WHAT_THEY_END = {
    "bank files confirm",
    "dispute resolve",
    "order end-postponement",
    "refund correct",
    "seller reset-password",
    "withdrawal approve",
    "withdrawal approve-batch",
}
END_NO_STOP = {
    "actions accept", "bank account add", "bank account assign", "bank account end",
    "bank account instructions", "bank account payouts", "bank account quiet", "bank files add",
    "bank files cancel", "bank files discard", "bank files dismiss", "bank files left-out", "bank files lost",
    "bank files read-anyway",
    "bank files resolve", "bank files retry", "bank files review", "book charge", "book difference",
    "book funding", "book interest", "book write-off", "claim add", "claim undo", "events replay",
    "keys reencrypt", "keys rotate", "loss assign", "loss dismiss", "loss withdraw", "order cancel",
    "order record-delivery", "provider add", "provider correct", "provider match", "provider resolve",
    "quarantine discard", "quarantine replay", "recover adopt payout", "recover adopt refund",
    "refund cancel", "refund dismiss", "refund end", "refund request", "refund retry", "refund settle",
    "seller credit", "seller destination add", "seller destination remove", "seller erase", "seller freeze",
    "seller payout approve", "seller payout propose", "seller payout reject", "seller request-export",
    "seller unverify", "shop carry-over", "shop collection add", "shop collection end", "shop deposit",
    "shop destination add", "shop payout approve", "shop payout end", "shop payout propose",
    "shop payout reject", "shop webhook remove", "shop webhook retry", "shop webhook set",
    "shop webhook test", "suspense accept", "suspense assign", "suspense combine", "suspense debit",
    "suspense end", "suspense match-file", "suspense match-refund", "suspense match-return", "suspense repay",
    "suspense return", "suspense split", "suspense undo", "withdrawal end", "withdrawal reject",
}  # fmt: skip


def test_each_queued_command_derives_from_ends_stop_or_is_listed():
    undeclared = {
        name
        for name, kind in all_commands().items()
        if kind.policy.is_queued and not issubclass(kind, Disclosure | EndsStop)
    }
    assert undeclared == NAME_WHAT_THEY_END | END_NO_STOP, (
        "a command that ends or loosens a pause, freeze, suspension or limit must derive from `EndsStop`;"
        " list any other here"
    )


def test_each_command_that_ends_a_stop_names_it():
    unnamed = [
        name
        for name, kind in all_commands().items()
        if issubclass(kind, EndsStop) and kind.stop is EndsStop.stop
    ]
    assert unnamed == []
