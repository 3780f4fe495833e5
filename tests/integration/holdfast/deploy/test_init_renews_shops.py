"""The manual's steps give a shop's broker user the new event types, also after it is restored from a file."""

import json

import pytest

from infra.rabbitmq.access import user_definitions
from tests.integration.holdfast.deploy.install_page import commands_under
from tests.integration.holdfast.deploy.machine import PASSWORDS, Machine
from tests.integration.holdfast.deploy.plain_servers import PlainServers
from tests.recovery.manual_site import Site, commands_of
from tests.workflow_support.broker_gate import tries, writes
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.released_rights import current_types, released_types, user_with

pytestmark = pytest.mark.timeout(600)

OLD_TYPES = released_types("0.9.0")
PASSWORD = "only-the-shop-knows-this"


@pytest.fixture
def site(tmp_path):
    for name in ("servers", "machine"):
        (tmp_path / name).mkdir()
    servers = PlainServers(tmp_path / "servers")
    with servers.running():
        servers.reset()
        servers.sql("CREATE DATABASE holdfast OWNER admin")
        made = Site(Machine(servers, tmp_path / "machine", "http://127.0.0.1"))
        made.run(commands_under("Install")[2], types=PASSWORDS.values())
        yield made


def test_init_lets_a_shops_broker_user_publish_new_event_types(site):
    """The shop's broker user gets the new permissions and keeps its existing password."""

    def refused():
        url = site.servers.rabbitmq.url_of("shop.acme", PASSWORD)
        return {name for name in current_types() if not tries(url, writes("holdfast.inbound", name))}

    def restore_the_user():
        site.on_broker(
            next(command for command in commands_of("recover.md") if "import_definitions" in command)
        )
        wait_until(lambda: "shop.acme" in str(site.servers.api("GET", "topic-permissions")), what="the user")
        assert refused() == current_types() - OLD_TYPES != set()

    backup = user_definitions([user_with("acme", OLD_TYPES)], "holdfast", {"shop.acme": PASSWORD})
    (site.folder / "acme.holdfast.broker-user.json").write_text(json.dumps(backup))
    restore_the_user()
    check = "\n".join(commands_under("2. Check the broker users"))
    assert "shop.acme" in site.run(check, exit_code=1)
    [init] = commands_under("1. Migrate")
    assert "would let shop.acme publish" in site.run(f"{init} --dry-run")
    assert refused()
    site.run(init)
    assert refused() == set()
    assert "not checked" not in site.run(check)

    site.servers.api("DELETE", "users/shop.acme")
    assert "shop.acme" not in site.run(init)
    restore_the_user()
    site.run([command for command in commands_of("recover.md") if "holdfast init" in command][1])
    assert refused() == set()

    site.servers.rabbitmq.load(user_definitions([user_with("acme", [])], "holdfast", {"shop.acme": PASSWORD}))
    assert "shop.acme was not renewed" in site.run(init)
    assert refused() == current_types()
    *write, import_rights = commands_under("Renew a shop's rights")
    site.run("\n".join(write))
    site.on_broker(import_rights)
    wait_until(lambda: not refused(), what="the imported rights", poll_seconds=1)
