"""
The served OpenAPI document, seen from outside: a validator, a fuzzer and curl.

A generated client is in test_http_examples.py.
"""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import httpx
import pytest
from jsonschema import Draft202012Validator
from openapi_spec_validator import OpenAPIV31SpecValidator

from schemas.inbound import INBOUND
from schemas.outgoing import OUTGOING
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.http_api import an_http_shop, running_api
from tests.workflow_support.plain_shops import PLAIN

PROGRAMS = Path(sys.executable).parent
DIRECT = {"PATH": f"{PROGRAMS}{os.pathsep}{os.environ['PATH']}", "NO_PROXY": "*"}


@pytest.fixture(scope="module")
def api(system, tmp_path_factory):
    with running_api(
        system, tmp_path_factory.mktemp("api"), api_wait_seconds=2, sellers_url="https://pay.example.com"
    ) as running:
        yield running


@pytest.fixture(scope="module")
def document(api):
    return httpx.get(f"{api.url}/v1/openapi.json", trust_env=False).raise_for_status().json()


def run(*command, folder, **variables):
    done = subprocess.run(
        command, cwd=folder, env=DIRECT | variables, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout[-12_000:] + done.stderr[-3_000:]
    return done.stdout


def examples_in(part):
    if isinstance(part, dict):
        if "example" in part and "schema" in part:
            yield part["schema"], part["example"]
        part = list(part.values())
    for child in part if isinstance(part, list) else ():
        yield from examples_in(child)


def test_document_is_valid_and_has_every_event_with_an_example(document):
    OpenAPIV31SpecValidator(document).validate()
    of_shops = {f"/v1/{type_}" for type_, model in INBOUND.items() if model.SCOPE is not None}
    assert {path for path in document["paths"] if path.removeprefix("/v1/") in INBOUND} == of_shops
    assert document["webhooks"].keys() >= {*OUTGOING, "webhook.test"}
    assert "sealed" in document["components"]["schemas"]["WithdrawalRequested"]["required"]
    examples = list(examples_in(document))
    assert len(examples) > len(OUTGOING) + 2 * len(of_shops)
    for schema, example in examples:
        Draft202012Validator(schema | {"components": document["components"]}).validate(example)


@pytest.mark.release
def test_generated_requests_get_documented_responses(system, api, tmp_path):
    shop, _ = an_http_shop(system, api)
    # Rules such as "the splits add up" are beyond a schema, so a request that fits it may be refused.
    # And some that do not fit are accepted, such as `null` or an integer as an id: see test_lenient_requests.
    checks = ("--checks", "all", "--exclude-checks", "positive_data_acceptance,negative_data_rejection")
    printed = run(
        "schemathesis",
        "run",
        f"{api.url}/v1/openapi.json",
        "--url",
        api.url,
        *checks,
        "--header",
        f"Authorization: Bearer {shop.key}",
        "--phases",
        "examples,fuzzing",
        "--max-examples",
        "4",
        "--generation-deterministic",
        "--suppress-health-check",
        "all",
        "--no-shrink",
        folder=tmp_path,
    )
    assert re.search(r"Tested: [34]\d", printed), printed


def test_documented_examples_pay_dispute_and_refund_an_order_with_curl(system, api, tmp_path):
    def curl(path, *options):
        return json.loads(
            run("curl", "--silent", "--fail-with-body", *options, api.url + path, folder=tmp_path)
        )

    system.holdfast("shop", "create", *PLAIN, "acme", "--protection-days", "7", "--reference-prefix", "ACME")
    printed = system.holdfast("shop", "api-key", "add", "acme", "--scope", "orders", "--scope", "sellers")
    authorized = ("--header", f"Authorization: Bearer {re.search(r'hf_acme_[A-Za-z0-9_-]+', printed)[0]}")
    paths = curl("/v1/openapi.json")["paths"]

    def send_example(path):
        """Send the document's own example, and repeat it until it is answered."""
        operation = paths[path]["post"]
        [(media_type, body)] = operation["requestBody"]["content"].items()
        [key] = operation["parameters"]
        headers = ("--header", f"{key['name']}: {key['example']}", "--header", f"Content-Type: {media_type}")
        request = (path, *authorized, *headers, "--data", json.dumps(body["example"]))
        wait_until(lambda: "type" in curl(*request), what=f"{path} is answered")
        return curl(*request)["type"]

    sent = ("order.paid", "dispute.opened", "refund.requested", "dispute.resolved")
    answers = ["order.held", "dispute.accepted", "refund.accepted", "dispute.accepted"]
    assert [send_example(f"/v1/{type_}") for type_ in sent] == answers
    # Of 1,000 and 250, the dispute refunds 400 and the refund 250.
    balances = curl("/v1/balance", *authorized)["data"]["balances"]
    assert {balance["seller_id"]: balance["held"] for balance in balances} == {"s-1": 600, "s-2": 0}

    def refunded():
        events = curl("/v1/events", *authorized)["events"]
        return sorted(event["data"]["amount"] for event in events if event["type"] == "hold.refunded")

    wait_until(lambda: refunded() == [250, 400], what="the feed has both refunds")
    system.holdfast("audit")
