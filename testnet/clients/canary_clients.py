"""The other ends of a hub's doors, for the canary test: HTTPS, the console, the control socket, a mail server and the sources."""

import html
import http.client
import json
import re
import socket
import socketserver
import ssl
import subprocess
import threading
import time
import uuid
from dataclasses import dataclass
from email.message import Message
from pathlib import Path
from typing import Any
from urllib.parse import urlencode, urlsplit

from canary_documents import unpack
from connector_peers import Peers, Response
from harness import DEADLINE_S, Hub, check, eventually, program

# The exit code that says "try later".
BUSY = 6


@dataclass(frozen=True)
class Reply:
    status: int
    headers: Message
    body: bytes

    def text(self) -> str:
        return f"{self.headers}{unpack(self.body)}"

    def json(self) -> Any:
        return json.loads(self.body)


class Connections:
    """One connection to a server for each thread, because handshakes would take most of the test's time."""

    def __init__(self, url: str, certificate: str) -> None:
        self.url, self.kept = urlsplit(url), threading.local()
        self.context = ssl.create_default_context(cafile=certificate)

    def connect(self) -> http.client.HTTPConnection:
        if self.url.scheme == "https":
            return http.client.HTTPSConnection(self.url.netloc, timeout=DEADLINE_S, context=self.context)
        if self.url.scheme == "http":
            return http.client.HTTPConnection(self.url.netloc, timeout=DEADLINE_S)
        connection = http.client.HTTPConnection("cresset")
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(DEADLINE_S)
        connection.sock.connect(self.url.path)
        return connection

    def fetch(self, method: str, target: str, body: bytes = b"", headers: dict[str, str] | None = None) -> Reply:
        """Waits as the server asks, and fails for any other error of the server."""
        deadline = time.monotonic() + DEADLINE_S
        while True:
            reply = self.exchange(method, target, body, headers or {})
            if reply.status != 429 and not (reply.status == 503 and "Retry-After" in reply.headers):
                check(reply.status < 500, f"{method} {target}: {reply.body[:500]!r}")
                return reply
            check(time.monotonic() < deadline, f"{method} {target} stays busy: {reply.body[:500]!r}")
            time.sleep(int(reply.headers.get("Retry-After", "1")))

    def exchange(self, method: str, target: str, body: bytes, headers: dict[str, str]) -> Reply:
        kept = getattr(self.kept, "connection", None)
        connection, self.kept.connection = kept or self.connect(), None
        try:
            connection.request(method, target, body or None, headers)
            response = connection.getresponse()
        except (ConnectionError, ssl.SSLEOFError):
            if not kept:
                raise
            # The server has closed the idle connection.
            return self.exchange(method, target, body, headers)
        reply = Reply(response.status, response.headers, response.read())
        self.kept.connection = None if response.will_close else connection
        return reply


class Api:
    def __init__(self, hub: Hub) -> None:
        self.keys, self.connections = hub.keys, Connections(hub.url, hub.certificate)

    def call(self, account: str, method: str, target: str, body: Any = b"", headers: dict[str, str] | None = None) -> Reply:
        usual = {"Content-Type": "application/json", "Accept": "application/json, text/event-stream" if target == "/mcp" else "*/*"}
        if account != "public":
            usual["Authorization"] = self.keys[account]
        encoded = body if isinstance(body, bytes) else (body if isinstance(body, str) else json.dumps(body)).encode()
        return self.connections.fetch(method, target, encoded, usual | (headers or {}))


class Control:
    """Reads through the control socket, where a process for each object would be too slow."""

    def __init__(self, hub: Hub) -> None:
        self.connections = Connections(f"unix://{hub.socket}", hub.certificate)

    def get(self, target: str) -> Reply:
        return self.connections.fetch("GET", f"/v1/{target}")

    def objects(self) -> list[dict[str, Any]]:
        found, cursor = [], ""
        while True:
            page = self.get(f"objects?limit=1000{cursor}").json()
            found += page["objects"]
            if not page.get("next"):
                return found
            cursor = f"&cursor={page['next']}"


class Console:
    def __init__(self, hub: Hub, account: str) -> None:
        link = urlsplit(hub.run("account", "link", account)["url"])
        self.headers = {"Origin": f"{link.scheme}://{link.netloc}"}
        self.connections = Connections(self.headers["Origin"], hub.certificate)
        self.cookies: dict[str, str] = {}
        self.submit(f"{link.path}?{link.query}", action="/signin/link")

    def fetch(self, method: str, target: str, body: bytes = b"", headers: dict[str, str] | None = None) -> Reply:
        cookies = "; ".join(f"{name}={content}" for name, content in self.cookies.items())
        reply = self.connections.fetch(method, target, body, {**self.headers, "Cookie": cookies, **(headers or {})})
        self.cookies |= dict(cookie.split(";")[0].split("=", 1) for cookie in reply.headers.get_all("Set-Cookie", []))
        return reply

    def submit(self, page: str, fields: dict[str, Any] | None = None, action: str = "", file: bytes = b"") -> Reply:
        """Opens a page, and posts its hidden fields with the given ones."""
        form = hidden_fields(self.fetch("GET", page)) | (fields or {})
        return self.post(action or page.split("?")[0], form, file)

    def post(self, action: str, form: dict[str, Any], file: bytes = b"") -> Reply:
        if not file:
            return self.fetch("POST", action, urlencode(form, doseq=True).encode(), {"Content-Type": "application/x-www-form-urlencoded"})
        boundary = uuid.uuid4().hex
        parts = [(f'name="{name}"', content.encode()) for name, content in form.items()] + [('name="file"; filename="notes"', file)]
        body = b"".join(f"--{boundary}\r\nContent-Disposition: form-data; {head}\r\n\r\n".encode() + part + b"\r\n" for head, part in parts)
        return self.fetch("POST", action, body + f"--{boundary}--\r\n".encode(), {"Content-Type": f"multipart/form-data; boundary={boundary}"})


def hidden_fields(page: Reply) -> dict[str, Any]:
    fields = re.findall(r'<input type="hidden"[^>]*? name="(\w+)" value="([^"]*)"', page.body.decode())
    return {name: html.unescape(content) for name, content in reversed(fields)}


def send(hub: Hub, *arguments: str | Path) -> Any:
    """The JSON of a command that must be accepted. On a busy machine, it may not be signed yet."""
    return hub.run(*arguments, codes=(0, 3))


def run(config: Path, *arguments: str | Path) -> subprocess.CompletedProcess[bytes]:
    """A command as a script runs it, whatever its exit code. Both of its outputs are in `stdout`."""
    command = [program("cresset"), "--config", config, *arguments]

    def attempt() -> subprocess.CompletedProcess[bytes] | None:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, cwd=config.parent, check=False)
        return None if done.returncode == BUSY else done

    done = eventually(f"the hub to have time for {arguments}", attempt)
    check(b"Usage:" not in done.stdout, f"{arguments}: {done.stdout.decode(errors='replace')}")
    return done


class MailServer(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def __init__(self) -> None:
        self.mails: list[bytes] = []
        super().__init__(("127.0.0.1", 0), MailSession)
        threading.Thread(target=self.serve_forever, daemon=True).start()


class MailSession(socketserver.StreamRequestHandler):
    server: MailServer

    def handle(self) -> None:
        self.wfile.write(b"220 ready\r\n")
        for line in self.rfile:
            if line.upper().startswith(b"DATA"):
                self.wfile.write(b"354 go on\r\n")
                self.server.mails.append(b"".join(iter(lambda: self.rfile.readline() or b".\r\n", b".\r\n")))
            self.wfile.write(b"221 bye\r\n" if line.upper().startswith(b"QUIT") else b"250 ok\r\n")


class Sources(Peers):
    """The servers that a hub polls. Each list and each TAXII collection has one cell, so that no cell restricts another."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.files: dict[str, Any] = {}

    def add_file(self, content: Any, ending: str) -> None:
        self.files[f"{uuid.uuid4()}/{ending}"] = content

    def add_advisory(self, advisory: dict[str, Any]) -> None:
        self.advisories[f"2026/{advisory['document']['tracking']['id']}.json"] = advisory

    def respond(self, method: str, target: str, body: bytes) -> Response:
        path = urlsplit(target).path[1:]
        return (200, self.files[path]) if path in self.files else super().respond(method, target, body)
