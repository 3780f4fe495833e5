"""
The examples in PHP, Java and Go, compiled and run against a whole system.

Their compilers are large, so these tests are a suite of their own: `make test-guides`.
"""

import re
import socket
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.integration.infra.tls.throwaway_ca import ThrowawayCa
from tests.workflow_support.example_clients import Client
from tests.workflow_support.system import CHECKOUT, System

EXAMPLES = CHECKOUT / "examples"
_JARS = ("amqp-client", "slf4j-api", "slf4j-nop", "jackson-databind", "jackson-core", "jackson-annotations")
_CLASS_PATH = ":".join(f"/usr/share/java/{jar}.jar" for jar in _JARS)
_PHP = ["php", str(EXAMPLES / "php" / "shop.php")]
_JAVA = ["java", "-cp", _CLASS_PATH, str(EXAMPLES / "java" / "Shop.java")]


def test_php_example_connects_pays_enrols_and_withdraws(system: System, tmp_path: Path) -> None:
    Client(system, tmp_path, _PHP).goes_through_a_life()


def test_java_example_connects_pays_enrols_and_withdraws(system: System, tmp_path: Path) -> None:
    Client(system, tmp_path, _JAVA).goes_through_a_life()


def test_go_example_connects_pays_enrols_and_withdraws(system: System, tmp_path: Path) -> None:
    program = tmp_path / "shop"
    subprocess.run(
        ["go", "build", "-o", program, EXAMPLES / "go" / "shop.go"],
        # Debian's packages are sources below this path, without modules.
        env={
            "PATH": "/usr/local/bin:/usr/bin:/bin",
            "GO111MODULE": "off",
            "GOPATH": "/usr/share/gocode",
            "GOCACHE": str(tmp_path / "cache"),
            "HOME": str(tmp_path),
        },
        check=True,
    )
    Client(system, tmp_path, [str(program)]).goes_through_a_life()


@pytest.mark.parametrize("program", [_PHP, _JAVA], ids=["php", "java"])
def test_php_and_java_examples_refuse_a_broker_with_an_untrusted_certificate(
    system: System, tmp_path: Path, program: list[str]
) -> None:
    """
    By default, the PHP and Java AMQP libraries would connect without TLS or accept any certificate,
    and so reveal the broker password.
    """
    client = Client(system, tmp_path, program)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*ThrowawayCa(tmp_path, "nobody").issue("127.0.0.1"))
    with socket.create_server(("127.0.0.1", 0)) as listening, ThreadPoolExecutor() as pool:
        listening.settimeout(60)
        client.broker_url = f"amqps://shop:secret@127.0.0.1:{listening.getsockname()[1]}/holdfast"
        paying = pool.submit(client.run, "pay", client.shop, "o-1")
        with pytest.raises((ssl.SSLError, ConnectionError)):
            context.wrap_socket(listening.accept()[0], server_side=True)
    assert re.search("certif|ssl://", paying.result()[1])
