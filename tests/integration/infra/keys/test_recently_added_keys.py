"""A signature rejection is final, so it must consider every key that existed when the message arrived."""

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from infra.messaging import ingress as ingress_module
from tests.integration.infra.keys.gates import Gate, order_from


@pytest.mark.parametrize("known_before", ["no key", "another key", "the key without the scope"])
def test_new_key_is_accepted_immediately_despite_the_cache(gate: Gate, known_before: str) -> None:
    shop = gate.a_shop()
    key = Ed25519PrivateKey.generate()
    if known_before == "another key":
        gate.add_key(shop, Ed25519PrivateKey.generate())
    elif known_before == "the key without the scope":
        gate.add_key(shop, key, scope="sellers")
    assert gate.admits(order_from(shop, key)) == 0
    gate.add_key(shop, key)
    assert gate.admits(order_from(shop, key)) == 1


def test_batch_of_forgeries_costs_one_query_and_no_repeated_signature_check(
    gate: Gate, monkeypatch: pytest.MonkeyPatch
) -> None:
    tried = 0
    real = ingress_module.verify

    def counted(**asked: object) -> object:
        nonlocal tried
        tried += 1
        return real(**asked)  # type: ignore[arg-type]

    monkeypatch.setattr(ingress_module, "verify", counted)
    key = Ed25519PrivateKey.generate()
    stranger = Ed25519PrivateKey.generate()
    shops = [gate.a_shop() for _ in range(5)]
    for shop in shops:
        gate.add_key(shop, key)
    honest = [order_from(shop, key) for shop in shops]
    assert gate.admits(*honest) == len(honest)
    forged = [order_from(shop, stranger) for shop in shops for _ in range(20)]
    asked = gate.queries
    tried = 0
    assert gate.admits(*honest, *forged) == len(honest)
    assert gate.queries - asked == 1
    assert tried == len(honest) + len(forged)
