"""Reads every exit of a hub for each audience. The program lists its own routes, tools, commands and configuration sections."""

import html
import json
import re
import shlex
import subprocess
import tomllib
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from urllib.parse import urlsplit

import duckdb
from canary_cells import (
    NEIGHBOUR,
    READERS,
    REPOSITORY,
    TABLE,
    VICTIM,
    Cell,
    Table,
    matches,
)
from canary_clients import Api, Connections, Console, Control, MailServer, run
from canary_documents import unpack, unpack_mail
from canary_fixture import Subject
from connector_peers import Peers
from harness import Hub, eventually, program

COMMANDS: dict[str, dict[str, Any]] = defaultdict(dict)
for command_file in REPOSITORY.glob("crates/*/*/commands.toml"):
    for category, command_rows in tomllib.loads(command_file.read_text())["canary"].items():
        COMMANDS[category] |= command_rows if isinstance(command_rows, dict) else dict.fromkeys(command_rows)
PLACEHOLDER = re.compile(r"\{(\w+)\}")
METHODS = {"get", "post", "put", "patch", "delete", "head", "options"}
THREADS = 8
# Of the console's pages that differ only in an id that is no subject's.
SIMILAR_PAGES_MAX = 12
# Fills no placeholder, so that only the requests without one are made.
NOTHING = Subject(None, {})


def filled(templates: Iterable[str], subjects: list[Subject]) -> dict[str, Cell | None]:
    """Each request for each subject that has its placeholders, with the cell of the value that it looks up, if any."""
    return {
        PLACEHOLDER.sub(lambda match, names=subject.names: names[match[1]], template): subject.cell if "{value}" in template else None
        for template in templates
        for subject in subjects
        if set(PLACEHOLDER.findall(template)) <= subject.names.keys()
    }


def list_commands(*parent: str) -> list[str]:
    """Every command below `parent`, as the help lists them."""
    text = subprocess.run([program("cresset"), *parent, "--help"], capture_output=True, text=True, check=True).stdout
    overview = re.split(r"^(?:Arguments|Options|Global options):", text, flags=re.MULTILINE)[0]

    commands = []
    for name in re.findall(r"^  ([a-z][a-z-]*)  ", overview, re.MULTILINE):
        if name != "help":
            commands += [" ".join([*parent, name]), *list_commands(*parent, name)]
    return commands


def route_name(path: str) -> str:
    return path.removesuffix("/{named}").replace("restSearch.json", "restSearch")


def only_reads(method: str, operation: dict[str, Any]) -> bool:
    return method == "get" or bool(operation.get("x-only-reads"))


def sections(folder: Path) -> list[str]:
    """The top-level keys of the configuration, which the program names when it refuses another."""
    (folder / "unknown.toml").write_text("unknown = 1\n")
    refusal = run(folder / "unknown.toml", "hub", "config", "check").stdout.decode()
    return re.findall(r"`(\w+)`", refusal.split("expected one of")[1].splitlines()[0])


def read_files(path: Path) -> str:
    files = [file for file in (path, *path.rglob("*")) if file.is_file()]
    with duckdb.connect() as database:
        rows = [database.read_parquet(str(file)).select("COLUMNS(*)::VARCHAR").fetchall() for file in files if file.suffix == ".parquet"]
    return unpack(str(rows).encode()) + "".join(unpack(file.read_bytes()) for file in files)


class Exits:
    def __init__(self, hub: Hub, table: Table) -> None:
        self.hub, self.table, self.api = hub, table, Api(hub)
        self.paths: dict[str, Any] = hub.run("connector", "openapi")["paths"]

    def ask_about(self, subjects: list[Subject]) -> None:
        """Asks every exit, in all its forms, about each subject. Those that are listed as giving no content must give none."""
        for target in filled(["/sightings/add/{attribute}", "/shadowAttributes/delete/{attribute}"], subjects):
            self.api.call(NEIGHBOUR, "POST", target)
        self.read_tools(subjects)
        self.read_commands(COMMANDS["content"], subjects, ["", "--json", "-v"])
        self.read_commands(COMMANDS["other"], subjects, ["", "--json"])
        self.read_console(subjects)
        self.read_routes(self.paths, subjects)

        for kind, listed in (("route", TABLE["route"]), ("tool", TABLE["tool"]), ("command", COMMANDS)):
            for name in listed["content"]:
                self.table.expect_control(f"{kind} {name}")
            for name in listed.get("other", []):
                if self.table.by_exit[f"{kind} {name}"]:
                    self.table.faults[f"{kind} {name}"] = "gives content, and is not listed so"

    def read_everything(self, is_complete: bool) -> None:
        """Reads the exits that give many objects at once, and fetches the objects that those give only in part."""
        objects = Control(self.hub).objects()
        subjects = [NOTHING, *(Subject(None, {"stored": one["uuid"]}) for one in objects)]
        subjects += [Subject(None, {"rules": one["uuid"]}) for one in objects if one["format"] == "file"]
        self.read_tools(subjects)
        self.read_commands(COMMANDS["content"], [NOTHING], ["--json"])
        paths = [path for path in TABLE["route"]["content"] if is_complete or path not in TABLE["controls"]["aliases"]]
        self.read_routes({path: self.paths[path] for path in paths}, subjects, is_one_method=True)
        self.read_hub(self.hub, "operator")

    def compare_with_program(self, folder: Path) -> None:
        tools = [tool["name"] for tool in self.call_assistant("tools/list")["tools"]]
        for kind, actual in (("route", map(route_name, self.paths)), ("tool", tools), ("section", sections(folder))):
            self.table.compare(kind, actual, (name for group in TABLE[kind].values() for name in group))
        classified = (name for group in COMMANDS.values() for name in group)
        self.table.compare("command", list_commands(), classified, "the commands.toml files")

    def read_routes(self, paths: dict[str, Any], subjects: list[Subject], is_one_method: bool = False) -> None:
        calls = []
        for path, item in paths.items():
            name = route_name(path)
            # Any name will do for a placeholder that the subjects lack.
            target = re.sub(r"\{(?!attribute|object|report|file)\w+\}", "{event}", path.replace("{named}", "limit:100"))
            templates = (name == path and TABLE["route"]["content"].get(name)) or [target]
            requests = filled([one if one.startswith("/") else f"{target} {one}" for one in templates], subjects)
            for method in item.keys() & METHODS:
                # The neighbour may only contribute, so it can try what writes, too.
                accounts = [NEIGHBOUR]
                if only_reads(method, item[method]):
                    accounts = [*READERS] if path in TABLE["route"]["content"] else [NEIGHBOUR, "staff"]
                accounts += ["public"] * ("security" in item[method])
                for request, counted in requests.items():
                    usual = "post" if " " in request or "get" not in item else "get"
                    if method == usual or not is_one_method:
                        calls += [(name, account, method.upper(), request, counted) for account in accounts]

        # An account has only a few requests at a time, so they take turns.
        calls.sort(key=lambda call: call[3])
        with ThreadPoolExecutor(THREADS) as pool:
            texts = pool.map(lambda call: self.call_route(call[1], call[2], *call[3].split(" ", 1)), calls)
            for (name, account, _, request, counted), text in zip(calls, texts, strict=True):
                audience = "misp server" if name.startswith("/feed/") and account in ("cleared", "staff", "system") else account
                audience = "public" if name.startswith("/.well-known/") else audience
                self.table.inspect(f"route {name}", audience, text, request, counted)

    def call_route(self, account: str, method: str, target: str, body: str = "") -> str:
        reply = self.api.call(account, method, target, body)
        text = reply.text()
        if "/objects/report--" in target:
            # A single STIX object only refers to its marks.
            for marking in set(re.findall(r"marking-definition--[\w-]+", text)):
                text += self.call_route(account, "GET", f"/taxii2/cti/collections/all/objects/{marking}/")
        while target.endswith("/objects/") and reply.status == 200 and reply.json().get("more"):
            reply = self.api.call(account, method, f"{target}?next={reply.json()['next']}")
            text += reply.text()
        return text

    def call_assistant(self, method: str, **parameters: Any) -> Any:
        return self.api.call("assistant", "POST", "/mcp", {"jsonrpc": "2.0", "id": 1, "method": method, "params": parameters}).json()["result"]

    def read_tools(self, subjects: list[Subject]) -> None:
        for name, templates in TABLE["tool"]["content"].items():
            for request, counted in filled(templates, subjects).items():
                result = self.call_assistant("tools/call", name=name, arguments=json.loads(request))
                text = json.dumps(result) + "".join(part["text"] for part in result["content"])
                self.table.inspect(f"tool {name}", "assistant", unpack(text.encode()), request, counted)

    def read_commands(self, commands: dict[str, Any], subjects: list[Subject], forms: list[str]) -> None:
        def output(name: str, form: str, request: str) -> str:
            with TemporaryDirectory() as folder:
                done = run(self.hub.config, *form.split(), *name.split(), *shlex.split(request.replace("OUT", f"{folder}/out")))
                return unpack(done.stdout) + (read_files(Path(folder)) if "OUT" in request else "")

        requests = {name: filled(templates or [""], subjects) for name, templates in commands.items()}
        calls = [(name, form, *request) for name in commands for request in requests[name].items() for form in forms]
        with ThreadPoolExecutor(THREADS) as pool:
            for (name, _, request, counted), text in zip(calls, pool.map(lambda call: output(*call[:3]), calls), strict=True):
                audience = next((account for account in READERS if f"--account {account}" in request), "operator")
                self.table.inspect(f"command {name}", audience, text, request, counted)

    def read_console(self, subjects: list[Subject]) -> None:
        """Follows the links, once for each path and set of parameters, and also asks for the objects that no link leads to."""
        console = Console(self.hub, "staff")
        waiting = list(filled(["/", "/objects/{uuid}", "/objects/{uuid}/download", "/alerts/{alert}", "/attachments/{attachment}"], subjects))
        names = [subject.names["uuid"] for subject in subjects if "uuid" in subject.names]
        visited, similar = set(), Counter[str]()
        while waiting:
            target = waiting.pop()
            shape, page = re.sub(r"=[^&]*", "", target), re.sub(r"[\w-]{32,}|\d+", "ID", urlsplit(target).path)
            if shape in visited or (similar[page] >= SIMILAR_PAGES_MAX and not any(name in target for name in names)):
                continue
            visited.add(shape)
            similar[page] += 1
            text = console.fetch("GET", target).text()
            self.table.inspect(f"page {page}", "withdrawal pages" if target.startswith("/withdrawals") else "staff", text, target)
            waiting += map(html.unescape, re.findall(r'<a [^>]*href="(/[^"#]*)', text))
        for page in ("/search", "/objects/ID", "/about/ID", "/alerts", "/attachments"):
            self.table.expect_control(f"page {page}")

    def read_hub(self, hub: Hub, audience: str) -> None:
        """All that a hub holds, whether it serves it or keeps it for review."""
        control = Control(hub)
        targets = [f"objects/{one['uuid']}" for one in control.objects()]
        targets += ["messages?limit=1000"]
        targets += [f"review/{one['id']}" for one in control.get("review").json()["cases"]]
        with ThreadPoolExecutor(THREADS) as pool:
            for reply in pool.map(control.get, targets):
                self.table.inspect(f"the store of {audience}", audience, reply.text())

    def read_connectors(self, last: Cell, peers: Peers, outside: Peers, mail: MailServer, far: Hub, lake: Path) -> None:
        """A connector that has delivered the last cell has passed all others."""

        def pushed() -> str:
            with peers.lock:
                return unpack(json.dumps(peers.misp).encode())

        def mailed(address: bytes) -> str:
            return "".join(unpack_mail(one) for one in list(mail.mails) if b"To: " + address in one)

        def in_lake() -> str:
            try:
                return read_files(lake)
            except (FileNotFoundError, duckdb.IOException):
                # The hub has just replaced a file.
                return ""

        def when_complete(name: str, delivered: Callable[[], str]) -> str:
            return eventually(f"[[{name}]] to deliver", lambda: text if last.word in (text := delivered()) else None)

        for name, audience, delivered in (
            ("misp", "misp server", pushed),
            ("siem", "system", lambda: peers.indexed.decode()),
            ("notify", "chat", lambda: peers.notices.decode()),
            ("notify by mail", "chat", lambda: mailed(b"duty@")),
            ("notify with digests", VICTIM, lambda: mailed(VICTIM.encode())),
            ("notify with early warnings", "early warning", lambda: outside.notices.decode()),
            ("lake", NEIGHBOUR, in_lake),
        ):
            self.table.inspect(f"section {name}", audience, when_complete(name, delivered))
        when_complete("transfer_out", lambda: Control(far).get("objects?limit=1000").body.decode())
        self.read_hub(far, "partner")
        metrics = Connections(f"http://127.0.0.1:{self.hub.ports['metrics']}", self.hub.certificate)
        self.table.inspect("metrics", "monitoring", metrics.fetch("GET", "/metrics").text())
        self.table.inspect("the service log", "monitoring", self.hub.log.read_text())

    def expect_whole(self, first: Cell, last: Cell) -> None:
        """An exit that cuts its answer short would hide the cells behind the cut."""
        for name in [name for name in self.table.by_exit if matches(name, TABLE["controls"]["whole"])]:
            if not {first, last} <= self.table.by_exit[name]:
                self.table.faults[name] = "did not give both the first and the last cell, so it was not read to its end"
