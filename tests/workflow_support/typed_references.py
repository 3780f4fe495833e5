"""Correct ISO 11649 references as payers type them and banks report them."""

from textwrap import wrap

from tests.workflow_support.statement_files import entry, tag, tx

_BEFORE = ("", "Rechnung", "Order no.", "paiement", "Ref:")
_AFTER = ("", "vom 22.12.2026", "Anna Meier", "thank you", "2 chairs", "Jean Dupont 2026", "merci")
_FIELDS = ("Refs/EndToEndId", "Refs/PmtInfId", "Refs/InstrId", "RmtInf/Strd/AddtlRmtInf", "AddtlTxInf")


def rf(body):
    digits = "".join(str(int(character, 36)) for character in f"{body}RF00")
    return f"RF{98 - int(digits) % 97:02d}{body}"


def typed_credit(random, reference, amount, id_):
    """Write an Ntry that has the reference among words, in some field and spelling."""
    written = random.choice((reference, reference, reference[:4] + reference[4:].zfill(21)))
    written = random.choice(("", " ", "-")).join(wrap(random.choice((written, written.lower())), 4))
    text = f"{random.choice(_BEFORE)} {written} {random.choice(_AFTER)}".strip()
    lines = "".join(tag("Ustrd", text[at : at + 35]) for at in range(0, len(text), 35))
    elsewhere = tx(amount, "VIREMENT", more=tag(random.choice(_FIELDS), text))
    detail = random.choice((tx(amount, text), tx(amount, more=tag("RmtInf", lines)), elsewhere))
    return entry(amount, detail, reference=id_)
