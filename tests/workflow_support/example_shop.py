"""examples/webshop as its README runs it: processes in a folder that has the shop's file and database."""

import json
import os
import sqlite3
import subprocess
import sys
from contextlib import closing, contextmanager

from tests.integration.webshop.webhooks import SECRET
from tests.workflow_support.child_processes import wait_until
from tests.workflow_support.system import CHECKOUT


class ExampleShop:
    """The shop `shop_id`, without a consumer. Each command runs behind `prefix`, such as on another host."""

    def __init__(self, folder, shop_id, port, *, prefix=(), **variables):
        self._folder = folder
        self._prefix = list(prefix)
        self._url = f"http://127.0.0.1:{port}"
        self._log = folder / "web.log"
        self._variables = {
            "PATH": os.environ["PATH"],
            "PYTHONPATH": os.pathsep.join([str(CHECKOUT), str(CHECKOUT / "clients/python/src")]),
            "SHOP_FILE": f"{shop_id}.holdfast.json",
            "PORT": str(port),
            "STRIPE_PROVIDER": f"{shop_id}-stripe",
            "STRIPE_WEBHOOK_SECRET": SECRET,
            **variables,
        }

    def run(self, *command):
        return subprocess.run(
            [*self._prefix, *command],
            cwd=self._folder,
            env=self._variables,
            capture_output=True,
            text=True,
            check=False,
        )

    def run_module(self, name, *arguments):
        return self.run(sys.executable, "-m", name, *arguments)

    @contextmanager
    def serving(self, **variables):
        created = self.run_module("examples.webshop.database")
        assert created.returncode == 0, created.stderr
        command = [*self._prefix, sys.executable, "-m", "examples.webshop.web"]
        with self._log.open("w") as log:
            variables = self._variables | variables
            web = subprocess.Popen(command, cwd=self._folder, env=variables, stdout=log, stderr=log)
        try:
            self.wait_until(lambda: "Uvicorn running" in self.read_log(), "the shop runs")
            yield self
        finally:
            web.kill()
            web.wait()

    def read_log(self):
        return self._log.read_text()

    def wait_until(self, met, what):
        return wait_until(met, what, log=lambda: self.read_log()[-3_000:], timeout_s=300, poll_seconds=0.2)

    def call(self, method, path, body=None, *, header=None):
        """Call a route with curl; `body` is JSON, or its text."""
        options = ["--request", method]
        if body is not None:
            options += ["--json", body if isinstance(body, str) else json.dumps(body)]
        if header is not None:
            options += ["--header", header]
        called = self.run("curl", "--silent", "--show-error", "--fail-with-body", *options, self._url + path)
        assert called.returncode == 0, called.stdout + called.stderr + self.read_log()[-3_000:]
        return json.loads(called.stdout)

    def call_until_accepted(self, method, path, body=None):
        self.wait_until(
            lambda: self.call(method, path, body)["holdfast"] == "accepted", f"{path} is accepted"
        )

    def wait_for_balances(self, seller, **expected):
        def is_met():
            return expected.items() <= self.call("GET", f"/sellers/{seller}").get("EUR", {}).items()

        self.wait_until(is_met, f"{seller} has {expected}")

    def read(self, statement):
        with closing(sqlite3.connect(self._folder / "webshop.sqlite3")) as database:
            return database.execute(statement).fetchall()
