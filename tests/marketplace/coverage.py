"""What the simulation leaves out, and why. Tests fail for anything that is neither drawn nor listed here."""

FIXED_SEED, FIXED_ORDERS = 1, 80

EXCLUDED_OPTIONS = {
    "shop add": {
        "--reference-prefix": "every shop has one",
        "--collection-account": "it only replaces the prefix in finding a credit's shop",
        "--bank": "it belongs to --collection-account",
        "--grace-days": "it concerns only a shop that traded without a prefix",
        "--currency": "all amounts are given in euros",
    },
    "seller limits": {
        "--currency": "all amounts are given in euros",
        "--per-day": "it leads to the same review as --per-withdrawal",
        "--per-hour": "it leads to the same review as --per-withdrawal",
        "--clear": "it is no term",
    },
}
EXCLUDED_EVENTS = {}
