"""Processes of a hub, and clients of their APIs."""

import contextlib
import http.client
import json
import os
import socket
import ssl
import subprocess
import uuid
from pathlib import Path
from typing import Any

import harness
from harness import check, eventually
from processes import Server

BEACON = "b3ac0e5e-5f0c-4c65-9d1e-0c5d3b7a9f10"
RED_VALUE = "198.51.100.99"
TIMEOUT_S = 30


def run(*command: str | Path, environment: dict[str, str] | None = None, code: int = 0) -> str:
    """The standard output of a command that succeeds, or all output of one that is expected to fail."""
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=900, check=False)
    check(done.returncode == code, f"{command} exited with {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout + (done.stderr if code else "")


def found_consortium(directory: Path) -> list[harness.Hub]:
    """Two stopped, embedded hubs with accounts and a sample event."""
    os.environ.pop("CRESSET_TESTNET_POSTGRES", None)
    network = harness.Network(directory, "--samples")
    network.stop()
    return network.hubs


def storage(hosts: list[str], *settings: str, schema: str = "cresset") -> str:
    lines = ["[storage]", *settings, "[storage.database]", f"hosts = {json.dumps(hosts)}", 'name = "postgres"']
    return "\n".join([*lines, f'schema = "{schema}"', ""])


def event(published: bool = True) -> tuple[str, bytes]:
    """A new MISP event and its UUID."""
    name = str(uuid.uuid4())
    common = {"timestamp": "1790000000", "distribution": "3"}
    attribute = {"uuid": str(uuid.uuid4()), "type": "domain", "category": "Network activity", "value": f"{name}.test"}
    content = {"uuid": name, "info": f"Event {name}", "date": "2026-09-21", "analysis": "0", "threat_level_id": "3"}
    rest = {"published": published, "Tag": [{"name": "tlp:green"}], "Attribute": [attribute | common]}
    return name, json.dumps({"Event": content | common | rest}).encode()


def exchange(connection: http.client.HTTPConnection, path: str, body: bytes | None, key: str = "") -> tuple[int, str]:
    """Status 0 means that there was no response."""
    headers = {"Host": "hub.example", "Authorization": key, "Content-Type": "application/json"}
    with contextlib.closing(connection):
        try:
            connection.request("GET" if body is None else "POST", path, body, headers)
            response = connection.getresponse()
            return response.status, response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            return 0, str(error)


class ControlConnection(http.client.HTTPConnection):
    def __init__(self, path: Path) -> None:
        super().__init__("cresset")
        self.socket_path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(TIMEOUT_S)
        self.sock.connect(str(self.socket_path))


class Hub(Server):
    """One `cresset run` at a machine of a hub. It is a child of the test, which sees how it exits."""

    def __init__(self, site: harness.Hub, *arguments: str) -> None:
        self.site, self.directory = site, site.directory
        self.text = site.config.read_text()
        self.config = self.directory / "process.toml"
        self.configure("")
        super().__init__(["cresset", "--config", self.config, "run", *arguments], site.log, site.environment)

    def start(self) -> None:
        """Waits until the token is open: SoftHSM can fail when two processes log in at once."""
        super().start()
        eventually(f"{self.directory.name} to start", lambda: not self.runs() or self.monitor("/healthz") == "ok\n")

    def configure(self, sections: str) -> None:
        self.config.write_text(f"{self.text}\n{sections}")

    def cli(self, *arguments: str | Path, code: int = 0) -> str:
        return run("cresset", "--config", self.config, *arguments, environment=self.environment, code=code)

    def control(self, path: str, body: bytes | None = None) -> Any:
        """The JSON of a successful response, else None."""
        status, text = exchange(ControlConnection(self.site.socket), path, body)
        return json.loads(text) if 200 <= status < 300 else None

    def monitor(self, path: str) -> str:
        return exchange(http.client.HTTPConnection("127.0.0.1", self.site.ports["metrics"], timeout=5), path, None)[1]

    def is_ready(self) -> bool:
        check(self.runs(), f"the process has exited; see {self.log}")
        return self.monitor("/readyz") == "ok\n"

    def is_standby(self) -> bool:
        check(self.runs(), f"the process has exited; see {self.log}")
        return self.monitor("/readyz") == "standby: another process is the writer\n"

    def https(self, account: str, path: str, body: bytes | None = None) -> tuple[int, str]:
        """A request with an account's key. Every process must show the hub's one certificate."""
        context = ssl.create_default_context(cafile=self.site.certificate)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        connection = http.client.HTTPSConnection("127.0.0.1", self.site.ports["national"], timeout=TIMEOUT_S, context=context)
        return exchange(connection, path, body, self.site.keys[account])
