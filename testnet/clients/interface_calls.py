"""The commands, routes and console pages of the product, and the calls with which interface_bench.py times them."""

import json
import re
import subprocess
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from canary_cells import REPOSITORY
from canary_cells import TABLE as CANARY_TABLE
from canary_exits import COMMANDS, METHODS, PLACEHOLDER, only_reads, route_name
from harness import program

TABLE = tomllib.loads(Path(__file__).with_name("interface_table.toml").read_text())
PAGE_FOLDERS = ("crates/app/console/src", "crates/features", "crates/platform/ui/src")
PAGE_ROUTE = re.compile(r'\.route\(\s*"?([^",]+)"?,(.*?)(?=\.route\(|;|\n\})', re.DOTALL)
PATH_CONSTANT = re.compile(r'const (\w+): &str = "(/[^"]*)"')
# A path with no other placeholders is a call as it stands.
PLAIN_PLACEHOLDERS = {"event", "attribute", "object", "report", "uuid", "collection"}


@dataclass(frozen=True)
class Call:
    # Such as `command search`, `route /events`, `route POST /events/add` or `page /inbox`.
    interface: str
    # The arguments of a command, or `METHOD TARGET BODY`. It may have placeholders.
    request: str

    @property
    def kind(self) -> str:
        return self.interface.split()[0]

    def __str__(self) -> str:
        return f"{self.kind} {self.request}"


def list_routes() -> Iterator[tuple[str, str]]:
    """Each route with the method for a call without a body. The methods of a path that only read count as one route."""
    described = subprocess.run([program("cresset"), "connector", "openapi"], capture_output=True, check=True).stdout
    for path, item in json.loads(described)["paths"].items():
        for method in item.keys() & METHODS:
            if only_reads(method, item[method]):
                yield f"route {route_name(path)}", "GET" if "get" in item else "POST"
            else:
                yield f"route {method.upper()} {route_name(path)}", method.upper()


def list_pages() -> Iterator[tuple[str, str]]:
    """The console has no description of itself, so its routers are read from the source."""
    files = [file for folder in PAGE_FOLDERS for file in (REPOSITORY / folder).rglob("*.rs")]
    files = [file for file in files if not re.search(r"\btest", str(file.relative_to(REPOSITORY)))]
    source = "\n".join(file.read_text().split("mod tests {")[0] for file in files)
    constants = dict(PATH_CONSTANT.findall(source))

    for argument, handlers in PAGE_ROUTE.findall(source):
        path = constants.get(argument, argument)
        for method in set(re.findall(rf"\b({'|'.join(METHODS)}|any)\(", handlers)):
            yield f"page {path}" if method == "get" else f"page {method.upper()} {path}", method.upper()


def list_canary_samples() -> dict[str, list[str]]:
    samples = {f"command {name}": requests or [""] for name, requests in (COMMANDS["content"] | COMMANDS["other"]).items()}
    samples |= {f"route {path}": requests for path, requests in CANARY_TABLE["route"]["content"].items()}

    tools = [(name, arguments) for name, requests in CANARY_TABLE["tool"]["content"].items() for arguments in requests]
    calls: list[dict[str, Any]] = [{"name": name, "arguments": json.loads(arguments)} for name, arguments in tools]
    samples["route /mcp"] = [json.dumps({"params": call, "method": "tools/call", "jsonrpc": "2.0", "id": 1}) for call in calls]
    return samples


class Interfaces:
    def __init__(self) -> None:
        # The canary test keeps these equal to the program's command tree, which is slow to walk.
        commands = {f"command {name}": "" for category, names in COMMANDS.items() if category != "groups" for name in names}
        self.methods = commands | dict(list_routes()) | dict(list_pages())
        self.exempt = {name for names in TABLE["exempt"].values() for name in names}

        samples = list_canary_samples()
        self.reads: list[Call] = []
        for name in sorted(self.methods.keys() - self.exempt - TABLE["writes"].keys()):
            listed = samples.get(name, []) + TABLE["reads"].get(name, [])
            if not listed and self.is_plain(name):
                listed = [""]
            self.reads += [self.build_call(name, sample) for sample in listed]

        self.writes = [self.build_call(name, sample) for name, rows in TABLE["writes"].items() if name in self.methods for sample in rows]

    def is_plain(self, name: str) -> bool:
        return self.methods[name] == "GET" and set(PLACEHOLDER.findall(name)) <= PLAIN_PLACEHOLDERS

    def build_call(self, name: str, sample: str) -> Call:
        if name.startswith("command "):
            return Call(name, f"{name.removeprefix('command ')} {sample}".strip())

        request = sample if sample.startswith("/") else f"{name.split()[-1]} {sample}".strip()
        has_body = " " in request
        method = "POST" if has_body and self.methods[name] == "GET" else self.methods[name]
        return Call(name, f"{method} {request}")

    def find_faults(self) -> list[str]:
        timed = {call.interface for call in self.reads + self.writes}
        listed = {*TABLE["reads"], *TABLE["writes"]}
        faults = {
            "is neither timed nor exempt: add it to interface_table.toml": self.methods.keys() - timed - self.exempt,
            "is in interface_table.toml, but not in the program": (listed | self.exempt | {*TABLE["whole_pool"]}) - self.methods.keys(),
            "is both timed and exempt in interface_table.toml": listed & self.exempt,
        }
        return [f"`{name}` {fault}" for fault, names in faults.items() for name in sorted(names)]
