"""Real Prometheus and Alertmanager on the files of `holdfast deploy write`, with only loopback addresses."""

import json
import shutil
import subprocess
import threading
import time
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import httpx
import yaml

_TIMEOUT_SECONDS = 60


class Prometheus:
    def __init__(self, port):
        self._url = f"http://127.0.0.1:{port}/api/v1"

    def _get(self, path, **query):
        response = httpx.get(self._url + path, params=query, timeout=_TIMEOUT_SECONDS, trust_env=False)
        return response.raise_for_status().json()["data"]

    def query(self, expression):
        """Return the labels and the value of each series."""
        found = self._get("/query", query=expression)["result"]
        return [(series["metric"], float(series["value"][1])) for series in found]

    def true_conditions(self):
        """Return the series that each alert's expression has now, however long it must last to fire."""
        rules = [rule for group in self._get("/rules")["groups"] for rule in group["rules"]]
        return {rule["name"]: found for rule in rules if (found := self.query(rule["query"]))}


@contextmanager
def prometheus(folder, port, jobs, *, seconds, alertmanager_port=None):
    """Scrape `jobs`, a port by job name, and evaluate the rules in `folder` every so many seconds."""
    config = yaml.safe_load((folder / "prometheus-host.yml").read_text())
    config["global"] |= {"scrape_interval": f"{seconds}s", "evaluation_interval": f"{seconds}s"}
    config["scrape_configs"] = [
        job | _target(jobs[job["job_name"]]) for job in config["scrape_configs"] if job["job_name"] in jobs
    ]
    config["alerting"] = {"alertmanagers": [_target(alertmanager_port)] if alertmanager_port else []}
    # Alerts that fire before Prometheus has found Alertmanager arrive only when they are sent again.
    options = (f"--storage.tsdb.path={folder / 'series'}", f"--rules.alert.resend-delay={seconds}s")
    with _running("prometheus", folder, config, port, *options):
        yield Prometheus(port)


@contextmanager
def alertmanager(folder, port):
    """Route alerts as the example does, but at once; yield the set of receivers and alerts that arrive."""
    config = yaml.safe_load((folder / "alertmanager.yml").read_text())
    for route in (config["route"], *config["route"]["routes"]):
        route["group_wait"] = "0s"
    with _receiver() as (url, received):
        config["receivers"] = [
            {
                "name": receiver["name"],
                "webhook_configs": [hook | {"url": url} for hook in receiver["webhook_configs"]],
            }
            for receiver in config["receivers"]
        ]
        options = (f"--storage.path={folder / 'silences'}", "--cluster.listen-address=")
        with _running("prometheus-alertmanager", folder, config, port, *options):
            yield received


def _target(port):
    return {"static_configs": [{"targets": [f"127.0.0.1:{port}"]}]}


@contextmanager
def _running(name, folder, config, port, *options):
    program = shutil.which(name)
    assert program is not None, f"{name} is missing: tools/setup.sh installs Debian's package"
    file = folder / f"{name}.test.yml"
    log = folder / f"{name}.log"
    file.write_text(yaml.safe_dump(config))
    command = [program, f"--config.file={file}", f"--web.listen-address=127.0.0.1:{port}", *options]
    with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
        try:
            deadline = time.monotonic() + _TIMEOUT_SECONDS
            while not _is_ready(port):
                assert process.poll() is None, log.read_text()
                assert time.monotonic() < deadline, log.read_text()
                time.sleep(0.1)
            yield
        finally:
            process.kill()


def _is_ready(port):
    with suppress(httpx.TransportError):
        return httpx.get(f"http://127.0.0.1:{port}/-/ready", trust_env=False).is_success
    return False


@contextmanager
def _receiver():
    received = set()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            received.update([(body["receiver"], alert["labels"]["alertname"]) for alert in body["alerts"]])
            self.send_response(200)
            self.end_headers()

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/", received
        finally:
            server.shutdown()
