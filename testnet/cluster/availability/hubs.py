"""Processes of a hub, and clients of their APIs."""

import contextlib
import http.client
import json
import os
import re
import socket
import ssl
import subprocess
import uuid
from pathlib import Path
from typing import Any

from processes import Server, check, eventually, free_port

BEACON = "b3ac0e5e-5f0c-4c65-9d1e-0c5d3b7a9f10"
RED_VALUE = "198.51.100.99"
TIMEOUT_S = 30


def run(*command: str | Path, environment: dict[str, str] | None = None, code: int = 0) -> str:
    """The standard output of a command that succeeds, or all output of one that is expected to fail."""
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=900, check=False)
    check(done.returncode == code, f"{command} exited with {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout + (done.stderr if code else "")


def found_consortium(directory: Path) -> tuple[Path, Path]:
    """Two stopped, embedded hubs with accounts and a sample event. Returns their directories."""
    environment = {name: value for name, value in os.environ.items() if name != "CRESSET_TESTNET_POSTGRES"}
    run("cresset-testnet", "up", "--hubs", "2", "--samples", "--dir", directory, environment=environment)
    run("cresset-testnet", "down", "--keep", "--dir", directory)
    return directory / "at", directory / "lu"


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
    """One `cresset run` of the hub in `site`. With a `machine`, it has an empty disk, other ports and the same token."""

    def __init__(self, site: Path, machine: Path | None = None, *arguments: str) -> None:
        self.site, self.directory = site, machine or site
        self.text = (site / "cresset.toml").read_text()
        if machine:
            machine.mkdir(mode=0o700)
            self.text = re.sub(r"127\.0\.0\.1:\d+", lambda _: f"127.0.0.1:{free_port()}", self.text)
            for name in ("data", "api.sock", "software-keys"):
                self.text = self.text.replace(str(site / name), str(machine / name))
        _, self.metrics, self.national = map(int, re.findall(r"127\.0\.0\.1:(\d+)", self.text)[:3])
        self.config = self.directory / "process.toml"
        self.configure("")
        tokens = {"KRYOPTIC_CONF": str(site / "token.conf"), "SOFTHSM2_CONF": str(site / "token.softhsm")}
        super().__init__(["cresset", "--config", self.config, "run", *arguments], self.directory / "hub.log", tokens)

    def start(self) -> None:
        """Waits until the token is open: SoftHSM can fail when two processes log in at once."""
        super().start()
        eventually(f"{self.directory.name} to start", 120, lambda: not self.runs() or self.monitor("/healthz") == "ok\n")

    def configure(self, sections: str) -> None:
        self.config.write_text(f"{self.text}\n{sections}")

    def cli(self, *arguments: str | Path, code: int = 0) -> str:
        return run("cresset", "--config", self.config, *arguments, environment=self.environment, code=code)

    def control(self, path: str, body: bytes | None = None) -> Any:
        """The JSON of a successful response, else None."""
        status, text = exchange(ControlConnection(self.directory / "api.sock"), path, body)
        return json.loads(text) if 200 <= status < 300 else None

    def monitor(self, path: str) -> str:
        return exchange(http.client.HTTPConnection("127.0.0.1", self.metrics, timeout=5), path, None)[1]

    def is_ready(self) -> bool:
        check(self.runs(), f"the process has exited; see {self.log}")
        return self.monitor("/readyz") == "ok\n"

    def is_standby(self) -> bool:
        check(self.runs(), f"the process has exited; see {self.log}")
        return self.monitor("/readyz") == "standby: another process is the writer\n"

    def https(self, account: str, path: str, body: bytes | None = None) -> tuple[int, str]:
        """A request with the key in the site's ACCOUNT.key. Every process must show the hub's one certificate."""
        context = ssl.create_default_context(cafile=self.site / "data/national/certificate.pem")
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        connection = http.client.HTTPSConnection("127.0.0.1", self.national, timeout=TIMEOUT_S, context=context)
        return exchange(connection, path, body, (self.site / f"{account}.key").read_text().strip())
