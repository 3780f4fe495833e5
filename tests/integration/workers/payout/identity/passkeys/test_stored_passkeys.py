"""The audit notices a removed or swapped passkey, a new encryption key keeps it, and erasure leaves none."""

import base64

from accounting.journal.safeguard_log import find_violations
from holdfast.office.sellers.erasure.commands import EraseSeller
from infra.crypto.encryption import Vault
from infra.keys.opening import prove_encrypted
from infra.keys.reencryption import reencrypt
from tests.integration.workers.payout.identity.passkeys.guarded_seller import NEW, REQUIRED
from tests.workflow_support.commands import execute
from tests.workflow_support.harness import ENCRYPTION_KEY
from tests.workflow_support.passkeys import Device

COLUMNS = ("passkey_id", "passkey_host", "passkey_encrypted", "passkey_set_at")


def findings(shop, vault=None):
    with shop.harness.engine.connect() as connection:
        broken = prove_encrypted(connection, vault or shop.harness.vault).broken
        logged = find_violations(connection, f"sellers/{shop.shop}/ada")
    return [violation for violation in broken if f"{shop.shop}/" in violation] + logged


def test_audit_reports_passkey_changes_by_sql_but_not_by_the_seller(shop):
    # From its first operator action on, the row is checked as it is in production.
    shop.protect().open_reset()
    assert shop.send(shop.platform.sets_password("ada", NEW)) == "password_changed"
    assert shop.send(shop.platform.sets_passkey("ada", shop.phone, password=NEW)) == "passkey_set"
    earlier = {name: shop.stored(name) for name in COLUMNS}
    assert (
        shop.send(shop.platform.sets_passkey("ada", Device(), password=NEW, signed_by=shop.phone))
        == "passkey_set"
    )
    shop.send(shop.platform.enrols("thief", registers=(device := Device())))
    thiefs = {name: shop.stored(name, "thief") for name in COLUMNS}
    assert findings(shop) == []

    def write(values, *kept):
        shop.update(", ".join(f"{name} = :{name}" for name in COLUMNS if name not in kept), **values)
        return findings(shop)

    replaced = [f"the passkey of {shop.shop}/ada was replaced"]
    assert write(earlier, "passkey_set_at") == replaced
    assert shop.send(shop.adds(password=NEW, signed_by=shop.phone)) == REQUIRED
    assert write(thiefs) == replaced
    assert shop.send(shop.adds(password=NEW, signed_by=device)) == REQUIRED
    assert ["passkey_set_at changed" in violation for violation in write(earlier)] == [True]
    assert ["passkey_set_at changed" in violation for violation in write(dict.fromkeys(COLUMNS))] == [
        True,
        True,
    ]


def test_passkey_survives_an_encryption_key_rotation(shop):
    engine = shop.protect().harness.engine
    new_key = base64.b64encode(bytes(32)).decode()
    try:
        list(reencrypt(engine, Vault(new_key, [ENCRYPTION_KEY])))
        assert findings(shop, Vault(new_key)) == []
    finally:
        list(reencrypt(engine, Vault(ENCRYPTION_KEY, [new_key])))
    assert shop.send(shop.adds(signed_by=shop.phone)) == "destination_added"


def test_erasure_leaves_nothing_of_the_passkey(shop):
    shop.set_term()
    shop.send(shop.platform.enrols("bo", registers=Device()))
    traces = shop.stored("passkey_id", "bo"), shop.stored("passkey_encrypted", "bo").hex()
    execute(shop.harness, EraseSeller(shop=shop.shop, seller="bo", why="asked"))
    for table in ("sellers", "safeguard_changes", "operator_actions", "events", "password_attempts"):
        stored = shop.harness.value(f"SELECT string_agg(CAST(one AS text), '') FROM {table} AS one")
        assert not any(trace in stored for trace in traces), table
