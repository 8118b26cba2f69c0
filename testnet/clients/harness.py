"""Hubs, accounts and ports for tests in Python, from `cresset-testnet`. The programs are those in CRESSET_BIN."""

import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Container, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")
# For anything that is waited for; generous, because the machine may be busy.
DEADLINE_S = 300
# Of each hub, after a failure.
LOG_LINES = 12
# Another Unix user, who may open root's files and sockets.
AS_COLLEAGUE = ("setpriv", "--reuid=65534", "--inh-caps=+dac_override", "--ambient-caps=+dac_override")


def check(condition: object, message: object) -> None:
    if not condition:
        raise AssertionError(message)


def eventually(what: str, look: Callable[[], T | None]) -> T:
    """Polls until `look` returns something true, and returns that."""
    deadline = time.monotonic() + DEADLINE_S
    while not (found := look()):
        check(time.monotonic() < deadline, f"waited {DEADLINE_S} s for {what}")
        time.sleep(0.2)
    return found


def program(name: str) -> Path:
    return Path(os.environ["CRESSET_BIN"]) / name


def testnet(*arguments: str | Path) -> str:
    done = subprocess.run([program("cresset-testnet"), *arguments], capture_output=True, text=True, check=False)
    check(done.returncode == 0, f"cresset-testnet {arguments}: {done.stderr}")
    return done.stdout


def free_port() -> int:
    return int(testnet("ports", "1"))


class Hub:
    """One entry of `hubs` in the output of `cresset-testnet up --json`."""

    def __init__(self, network: "Network", entry: dict[str, Any]) -> None:
        self.network = network
        self.country: str = entry["country"]
        self.directory, self.config, self.socket, self.log = (Path(entry[key]) for key in ("directory", "config", "socket", "log"))
        self.pid: int | None = entry["pid"]
        self.environment: dict[str, str] = entry["environment"]
        self.certificate: str = entry["certificate"]
        self.url: str = entry["urls"]["national"]
        self.ports: dict[str, int] = entry["ports"]
        self.keys: dict[str, str] = entry["accounts"]

    def run(self, *arguments: str | Path, codes: Container[int] | None = (0,), user: Sequence[str] = ()) -> Any:
        """The JSON that a `cresset` command prints; None if there is none. `codes=None` accepts any exit code."""
        command = [*user, program("cresset"), "--config", self.config, "--json", *arguments]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        check(codes is None or done.returncode in codes, f"{arguments}: {done.returncode} {done.stdout[:2000]} {done.stderr}")
        return json.loads(done.stdout) if done.stdout.strip() else None

    def act(self, *action: str) -> None:
        """Runs an action of `cresset-testnet hub`, such as `kill`, `start` or `configure`."""
        self.pid = self._ask(*action)["pid"]

    def add_machine(self, directory: Path) -> "Hub":
        """A second machine of this hub, with an empty disk. The caller runs its process."""
        return Hub(self.network, self._ask("add-machine", directory))

    def _ask(self, *action: str | Path) -> Any:
        return json.loads(testnet("hub", "--dir", self.network.directory, self.country, *action))


class Network:
    """Founds and starts hubs, by default those of Austria and Luxembourg. The options are those of `cresset-testnet up`."""

    def __init__(self, directory: Path, *options: str) -> None:
        size = [] if any(option.startswith("--countries") for option in options) else ["--hubs", "2"]
        document = json.loads(testnet("up", "--json", *size, "--dir", directory, *options))
        self.directory = directory
        self.consortium: str = document["consortium"]
        self.hubs = [Hub(self, entry) for entry in document["hubs"]]

    def stop(self) -> None:
        """Stops the hubs and keeps their files."""
        testnet("down", "--keep", "--dir", self.directory)


@contextmanager
def running_network(*options: str) -> Iterator[tuple[Network, Path]]:
    """A network with these options of `cresset-testnet up`, and a temporary folder that holds it."""
    with tempfile.TemporaryDirectory(prefix="cresset-clients-") as name:
        network = Network(Path(name) / "hubs", *options)
        try:
            yield network, Path(name)
        except Exception:
            # The folder is about to be removed.
            for hub in network.hubs:
                print(f"The log of {hub.country} ends with:", *hub.log.read_text().splitlines()[-LOG_LINES:], sep="\n  ", file=sys.stderr)
            raise
        finally:
            network.stop()


@contextmanager
def hubs(*accounts: str) -> Iterator[tuple[Hub, Hub, Path]]:
    """Two running hubs that have these accounts, each as `NAME OPTIONS`, and a temporary folder that holds them."""
    with running_network(*(f"--account={account}" for account in accounts)) as (network, folder):
        yield network.hubs[0], network.hubs[1], folder
