"""Payment references, as shops make them and as buyers type them."""

from textwrap import wrap

RETYPED_SHARE = 0.3


def new_reference(shop, number):
    """Neighbouring orders differ in one digit, so that a misread reference names another order."""
    if not shop.terms.has_rf_references:
        return f"{shop.prefix}-{number:06d}"
    body = f"{shop.prefix}{number:06d}"
    digits = "".join(str(int(character, 36)) for character in f"{body}RF00")
    return f"RF{98 - int(digits) % 97:02d}{body}"


def as_typed(reference, rng):
    """Return what a buyer puts on their transfers: most scan or copy it."""
    if rng.random() >= RETYPED_SHARE:
        return reference
    if reference.startswith("RF"):
        typed = rng.choice(("", " ", "-")).join(wrap(reference, 4))
    else:
        prefix, number = reference.split("-")
        typed = prefix + rng.choice(("", " ", ".", " - ")) + rng.choice(("", " ", ".")).join(wrap(number, 3))
    return rng.choice(("{}", "Order {}", "for {}, thank you")).format(rng.choice((typed, typed.lower())))
