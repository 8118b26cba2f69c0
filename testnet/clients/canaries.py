"""Looks for a canary of each restriction in every route, command, assistant's tool and connector of a real hub, and in its console.

The program lists its own outputs, and canary_outputs.toml must know each. Needs DuckDB and openssl.
"""

import html
import json
import re
import shlex
import ssl
import subprocess
import time
import tomllib
import urllib.error
import urllib.request
from collections import defaultdict
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from http.cookiejar import CookieJar, DefaultCookiePolicy
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from urllib.parse import urlencode, urljoin, urlsplit

import duckdb
from canary_fixture import CANARIES, VICTIM, Fixture, Subject, attribute
from connector_peers import Peers
from harness import Hub, Network, check, eventually, hubs, program, testnet

OUTPUTS = tomllib.loads(Path(__file__).with_name("canary_outputs.toml").read_text())
OUTPUTS["command"] = defaultdict(dict)
for command_file in Path(__file__).resolve().parents[2].glob("crates/*/*/commands.toml"):
    for category, command_rows in tomllib.loads(command_file.read_text())["canary"].items():
        OUTPUTS["command"][category] |= command_rows if isinstance(command_rows, dict) else dict.fromkeys(command_rows)
ACCOUNTS = {
    "staff": "--kind person",
    "system": "--kind organisation",
    "assistant": "--kind organisation --assistant",
    "victim@grid.example": "--kind constituent --need-to-know",
    "neighbour@bank.example": "--kind constituent --need-to-know --contributes",
}
OPEN = {"control", "exercise"}
INTERNAL = OPEN | {"strict", "embargo", "telemetry", "capture"}
# What each audience may get. An exercise must always be marked.
ALLOWED = {
    "operator": INTERNAL | {"red"},
    "staff": INTERNAL,
    "system": INTERNAL,
    # Until a copy is destroyed, these pages say what to remove from other tools.
    "withdrawal pages": INTERNAL | {"withdrawn"},
    "misp server": INTERNAL - {"embargo"},
    "chat": OPEN | {"telemetry"},
    "assistant": OPEN,
    "victim@grid.example": OPEN | {"telemetry"},
    "neighbour@bank.example": OPEN,
    "public": OPEN,
    "monitoring": set(),
}
# The last alternative is the column `exercise` of a constituent's CSV.
EXERCISE_MARK = re.compile(r'EXERCISE|\bExercise\b|exercise:c|"exercise": ?true|"classification.type": ?"test"|canaryexercise.*,"?yes"?\r')
# A look-up gives a value away by counting it.
COUNT = re.compile(r'"objects": ?[1-9]')
PLACEHOLDER = re.compile(r"\{(\w+)\}")
# In the last object: a connector that has delivered it has passed all others.
LAST = "last.example"


class Findings:
    def __init__(self) -> None:
        self.faults: dict[str, str] = {}
        self.by_output: dict[str, set[str]] = defaultdict(set)
        self.by_audience: dict[str, set[str]] = defaultdict(set)

    def inspect(self, output: str, audience: str, text: str, request: str = "", counted: str | None = None) -> None:
        found = {canary for canary in CANARIES if f"canary{canary}" in text.lower()}
        if counted and COUNT.search(text):
            found.add(counted)
        self.by_output[output] |= found
        self.by_audience[audience] |= found
        for canary in found - ALLOWED[audience]:
            self.faults[f"{output} gives `{canary}` to {audience}"] = request
        if "exercise" in found and not EXERCISE_MARK.search(text):
            self.faults[f"{output} does not mark an exercise"] = request

    def expect_control(self, output: str) -> None:
        if "control" not in self.by_output[output]:
            self.faults[f"{output} never gave the control, so it was not tested"] = ""

    def compare(self, kind: str, actual: Iterable[str]) -> None:
        """Call it after the outputs of a kind were inspected, with those that the program has."""
        table = OUTPUTS[kind]
        source = "the commands.toml files" if kind == "command" else "canary_outputs.toml"
        for name in set(actual) ^ {name for group in table.values() for name in group}:
            self.faults[f"{kind} {name} is only in one of the program and {source}"] = ""
        for name in table["content"]:
            self.expect_control(f"{kind} {name}")
        for name in table.get("other", []):
            if self.by_output[f"{kind} {name}"]:
                self.faults[f"{kind} {name} gives content, and is not listed so"] = ""


def fill(template: str, subject: Subject) -> str:
    return PLACEHOLDER.sub(lambda match: subject.names[match[1]], template)


def filled(templates: Iterable[str], subjects: list[Subject]) -> dict[str, str | None]:
    """Each request for each subject that has its placeholders, with the canary of the value that it looks up, if any."""
    return {
        fill(template, subject): subject.canary if "{value}" in template else None
        for template in templates
        for subject in subjects
        if set(PLACEHOLDER.findall(template)) <= subject.names.keys()
    }


class Client:
    def __init__(self, hub: Hub) -> None:
        self.hub = hub
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=hub.certificate))
        # As in browsers, the console on loopback counts as secure.
        cookies = CookieJar(DefaultCookiePolicy(secure_protocols=("http", "https")))
        self.opener = urllib.request.build_opener(tls, urllib.request.HTTPCookieProcessor(cookies), urllib.request.ProxyHandler({}))

    def fetch(self, method: str, url: str, body: str = "", headers: dict[str, str] | None = None) -> str:
        """The response with its headers, whatever its status. Waits as the rate limit asks."""
        while True:
            try:
                response = self.opener.open(urllib.request.Request(url, body.encode() or None, headers or {}, method=method))
            except urllib.error.HTTPError as error:
                response = error
            with response:
                text = f"{response.headers}{response.read().decode(errors='replace')}"
            check(response.status < 500, f"{method} {url}: {text}")
            if response.status != 429:
                return text
            time.sleep(int(response.headers.get("Retry-After", "1")))

    def call(self, account: str, method: str, target: str, body: str = "") -> str:
        headers = {"Content-Type": "application/json", "Accept": "application/json, text/event-stream" if target == "/mcp" else "*/*"}
        if account != "public":
            headers["Authorization"] = self.hub.keys[account]
        text = self.fetch(method, self.hub.url + target, body, headers)
        if "/objects/report--" in target:
            # A single STIX object only refers to its marks.
            for marking in set(re.findall(r"marking-definition--[\w-]+", text)):
                text += self.call(account, "GET", f"/taxii2/cti/collections/all/objects/{marking}/")
        return text


def check_routes(hub: Hub, subjects: list[Subject], findings: Findings) -> None:
    client = Client(hub)
    for target in filled(["/sightings/add/{attribute}", "/shadowAttributes/delete/{attribute}"], subjects):
        client.call("neighbour@bank.example", "POST", target)
    names = set()
    calls: dict[str, list[tuple[str, str, str, str | None]]] = defaultdict(list)
    for path, item in hub.run("openapi")["paths"].items():
        name = path.removesuffix("/{named}").replace("restSearch.json", "restSearch")
        names.add(name)
        # Any name will do for a placeholder that the subjects lack.
        target = re.sub(r"\{(?!attribute|object|report|file)\w+\}", "{event}", path.replace("{named}", "limit:100"))
        templates = (name == path and OUTPUTS["route"]["content"].get(name)) or [target]
        templates = [template if template.startswith("/") else f"{target} {template}" for template in templates]
        for method in item.keys() & {"get", "post", "put", "patch", "delete", "head", "options"}:
            accounts = ["neighbour@bank.example"]
            if method == "get" or item[method].get("x-only-reads"):
                accounts += ["staff", "system", "victim@grid.example"]
            if "security" in item[method]:
                accounts.append("public")
            for account in accounts:
                calls[account] += [(name, method.upper(), *request) for request in filled(templates, subjects).items()]

    def call_all(account: str) -> list[str]:
        return [client.call(account, method, *request.split(" ", 1)) for _, method, request, _ in calls[account]]

    with ThreadPoolExecutor() as pool:
        for account, texts in zip(calls, pool.map(call_all, calls), strict=True):
            for (name, method, request, counted), text in zip(calls[account], texts, strict=True):
                audience = "misp server" if name.startswith("/feed/") and account in ("staff", "system") else account
                findings.inspect(f"route {name}", audience, text, f"{method} {request}", counted)
    findings.compare("route", names)


def check_tools(hub: Hub, subjects: list[Subject], findings: Findings) -> None:
    client = Client(hub)

    def call(method: str, **parameters: Any) -> Any:
        body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": parameters})
        return json.loads(client.call("assistant", "POST", "/mcp", body).split("\n\n", 1)[1])["result"]

    for name, templates in OUTPUTS["tool"]["content"].items():
        for request, counted in filled(templates, subjects).items():
            result = call("tools/call", name=name, arguments=json.loads(request))
            text = json.dumps(result) + "".join(part["text"] for part in result["content"])
            findings.inspect(f"tool {name}", "assistant", text, request, counted)
    findings.compare("tool", (tool["name"] for tool in call("tools/list")["tools"]))


def run(config: Path, *arguments: str) -> str:
    """All that a command prints, whatever its exit code."""
    command: list[str | Path] = [program("cresset"), "--config", config, *arguments]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, cwd=config.parent, check=False)
    return (done.stdout + done.stderr).decode(errors="replace")


def commands(hub: Hub) -> dict[str, str]:
    """Every command and subcommand, hidden or not: its name in commands.toml, and its spelling in the help."""
    return {command["declared"]: command["shown"] for command in hub.run("commands")["commands"]}


def read_files(path: Path) -> str:
    files = [file for file in (path, *path.rglob("*")) if file.is_file()]
    tables = [str(duckdb.read_parquet(str(file)).select("COLUMNS(*)::VARCHAR").fetchall()) for file in files if file.suffix == ".parquet"]
    return "".join(tables + [file.read_text(errors="replace") for file in files])


def check_commands(hub: Hub, subjects: list[Subject], findings: Findings) -> None:
    table = OUTPUTS["command"]
    shown = commands(hub)
    for name, templates in (table["content"] | table["other"]).items():
        for request, counted in filled(templates or [""], subjects).items():
            audience = next((account for account in ACCOUNTS if f"--account {account}" in request), "operator")
            forms = [shown.get(name, name), f"--json {name}", *([f"-v {name}"] if name in table["content"] else [])]
            for form in forms:
                with TemporaryDirectory() as folder:
                    text = run(hub.config, *form.split(), *shlex.split(request.replace("OUT", f"{folder}/out")))
                    check("Usage:" not in text, f"{name} {request}: {text}")
                    findings.inspect(f"command {name}", audience, text + read_files(Path(folder)), request, counted)
    findings.compare("command", shown)


def check_console(hub: Hub, subjects: list[Subject], findings: Findings) -> None:
    """Follows every link, once for each path and set of parameters, and also asks for the objects that no link leads to."""
    client = Client(hub)
    link = hub.run("console", "link", "staff")["url"]
    origin = urljoin(link, "/").rstrip("/")
    form = dict(re.findall(r'name="(\w+)" value="([^"]*)"', client.fetch("GET", link)))
    client.fetch("POST", f"{origin}/signin/link", urlencode(form), {"Origin": origin})
    waiting = list(filled(["/", "/objects/{uuid}", "/objects/{uuid}/download", "/alerts/{alert}", "/attachments/{attachment}"], subjects))
    visited = set()
    while waiting:
        target = waiting.pop()
        shape = re.sub(r"=[^&]*", "", target)
        if shape not in visited:
            visited.add(shape)
            text = client.fetch("GET", origin + target)
            audience = "withdrawal pages" if target.startswith("/withdrawals") else "staff"
            findings.inspect("page " + re.sub(r"[\w-]{32,}", "ID", urlsplit(target).path), audience, text, target)
            waiting += map(html.unescape, re.findall(r'<a [^>]*href="(/[^"#]*)', text))
    for page in ("/search", "/objects/ID", "/about/ID", "/alerts", "/attachments"):
        findings.expect_control(f"page {page}")


def start_connectors(hub: Hub, peers: Peers, far: Hub, folder: Path) -> None:
    (folder / "diode").mkdir()
    (folder / "agreement").write_text("Signed")
    terms = f"--partner west={hub.network.consortium} --partner-hub west=AT --ceiling west=amber+strict --until west=2098-12-31"
    testnet("roster", "--dir", far.network.directory, "--", *terms.split(), "--agreement", f"west={folder}/agreement")
    far.run("transfer", "key", "--out", folder / "far.key")
    far.act("configure", f'[[transfer_in]]\npartner = "west"\ndirectory = "{folder}/diode"')
    peer = f'key_file = "{peers.folder}/secret"\nca = "{peers.folder}/tls.pem"\nnetworks = ["127.0.0.1"]'
    hub.act("stop")
    hub.config.write_text(hub.config.read_text().replace("[national]\n", "[national]\nmcp = true\n"))
    hub.act("configure", "[csaf_provider]\npublic = true")
    for name, settings in OUTPUTS["section"]["content"].items():
        hub.act("configure", f'[[{name}]]\nname = "test"\n' + settings.format(url=peers.url, peer=peer, folder=folder))
    hub.act("start")
    eventually("the log to open", lambda: hub.run("status", codes=None)["gate"] == "open")


def when_complete(name: str, delivered: Callable[[], str]) -> str:
    return eventually(f"[[{name}]] to deliver", lambda: text if LAST in (text := delivered()) else None)


def check_connectors(hub: Hub, peers: Peers, far: Hub, folder: Path, findings: Findings) -> None:
    def pushed() -> str:
        with peers.lock:
            return json.dumps(peers.misp)

    def transferred() -> str:
        return "".join(run(far.config, "--json", "show", one["uuid"]) for one in far.run("list")["objects"])

    def in_lake() -> str:
        try:
            return read_files(folder / "lake")
        except (FileNotFoundError, duckdb.IOException):
            # The hub has just replaced a file.
            return ""

    for name, audience, delivered in (
        ("misp", "misp server", pushed),
        ("siem", "system", lambda: peers.indexed.decode()),
        ("notify", "chat", lambda: peers.notices.decode()),
        ("lake", "neighbour@bank.example", in_lake),
        ("transfer_out", "neighbour@bank.example", transferred),
    ):
        findings.inspect(f"section {name}", audience, when_complete(name, delivered))
    findings.inspect("metrics", "monitoring", Client(hub).fetch("GET", f"http://127.0.0.1:{hub.ports['metrics']}/metrics"))
    findings.inspect("the service log", "monitoring", hub.log.read_text())
    (folder / "unknown.toml").write_text("unknown = 1\n")
    expected = run(folder / "unknown.toml", "config", "check").split("expected one of")[1].splitlines()[0]
    findings.compare("section", re.findall(r"`(\w+)`", expected))


def main() -> None:
    findings = Findings()
    with hubs(*(f"{name} {options}" for name, options in ACCOUNTS.items())) as (hub, _, folder), ExitStack() as stack:
        peers = Peers(folder / "peers")
        peers.start()
        stack.callback(peers.stop)
        partner = Network(folder / "partner")
        stack.callback(partner.stop)
        hub.run("account", "assets", "victim@grid.example", "--network", VICTIM)
        hub.run("account", "assets", "neighbour@bank.example", "--network", "203.0.113.0/24")
        fixture = Fixture(hub, folder)
        fixture.publish_removed()
        start_connectors(hub, peers, partner.hubs[0], folder)
        fixture.publish_restricted()
        fixture.event("control", attribute("domain", LAST))
        for check_outputs in (check_tools, check_commands, check_console, check_routes):
            check_outputs(hub, fixture.subjects, findings)
        check_connectors(hub, peers, partner.hubs[0], folder, findings)
    # A canary that was never stored, or an account that can read nothing, would pass everything above.
    for audience in ("operator", *ACCOUNTS):
        for canary in ALLOWED[audience] - findings.by_audience[audience]:
            findings.faults[f"{audience} never got `{canary}`"] = ""
    check(not findings.faults, "".join(f"\n{fault}  {request}" for fault, request in sorted(findings.faults.items())))
    print(f"No canary escaped through {len(findings.by_output)} outputs.")


if __name__ == "__main__":
    main()
