"""
A heartbeat service, a webhook and an SMTP relay, which `check_one_machine_alerts.py` runs on its machine.

Usage: alert_receivers.py FOLDER. Each appends what it accepts to a file there. The relay demands STARTTLS,
with `relay.crt` and `relay.key`, and the login in `login`.
"""

import base64
import email
import json
import ssl
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer

HTTP_PORT = 8098
SMTP_PORT = 2587


def find_file(name):
    return Path(sys.argv[1], name)


def record(name, line):
    with find_file(name).open("a") as file:
        file.write(f"{line}\n")


class WebReceiver(BaseHTTPRequestHandler):
    def do_GET(self):
        record("heartbeats", self.path)
        self.accept()

    def do_POST(self):
        notification = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        for alert in notification["alerts"]:
            labels = alert["labels"]
            record("webhook", f"{alert['status']} {labels['alertname']} {labels.get('job', '')}".strip())
            if "Action: " in alert["annotations"].get("description", ""):
                record("webhook-actions", labels["alertname"])
        self.accept()

    def accept(self):
        self.send_response(200)
        self.end_headers()


class Relay(StreamRequestHandler):
    def handle(self):
        self.is_encrypted = False
        self.is_logged_in = False
        self.reply("220 relay")
        while command := self.rfile.readline().decode().split():
            if command[0] == "QUIT":
                self.reply("221 bye")
                return
            self.execute(*command)

    def reply(self, text):
        self.connection.sendall(f"{text}\r\n".encode())

    def execute(self, verb, *arguments):
        if verb == "EHLO":
            self.reply(f"250-relay\r\n250 {'AUTH PLAIN' if self.is_encrypted else 'STARTTLS'}")
        elif verb == "STARTTLS":
            self.start_tls()
        elif verb == "AUTH" and self.is_encrypted:
            _, *login = base64.b64decode(arguments[1]).decode().split("\0")
            self.is_logged_in = login == find_file("login").read_text().splitlines()
            self.reply("235 welcome" if self.is_logged_in else "535 wrong password")
        elif not self.is_logged_in:
            self.reply("530 log in first")
        elif verb == "DATA":
            self.reply("354 go on")
            message = email.message_from_bytes(b"".join(iter(self.rfile.readline, b".\r\n")))
            record("email", f"{message['To']} {message['Subject']}")
            if any(b"Action: " in (part.get_payload(decode=True) or b"") for part in message.walk()):
                record("email-actions", message["Subject"])
            self.reply("250 queued")
        else:
            self.reply("250 ok")

    def start_tls(self):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(find_file("relay.crt"), find_file("relay.key"))
        self.reply("220 ready")
        self.connection = context.wrap_socket(self.connection, server_side=True)
        self.rfile = self.connection.makefile("rb")
        self.is_encrypted = True


if __name__ == "__main__":
    ThreadingTCPServer.allow_reuse_address = True
    threading.Thread(target=ThreadingTCPServer(("127.0.0.1", SMTP_PORT), Relay).serve_forever).start()
    ThreadingHTTPServer(("127.0.0.1", HTTP_PORT), WebReceiver).serve_forever()
