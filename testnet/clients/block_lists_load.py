#!/usr/bin/env python3
"""Suricata, BIND and Unbound load the block lists of a hub that holds real lists, and no resolver or top domain is on them.

CRESSET_LISTS names a folder of indicator files; by default the STIX and MISP reports of the test data.
CRESSET_WARNINGLISTS names the folder `lists` of MISP's misp-warninglists; by default the part of it in the test data.
"""

import ipaddress
import json
import os
import re
import ssl
import subprocess
import urllib.request
import uuid
from collections.abc import Iterable
from pathlib import Path

from harness import Hub, check, eventually, hubs

REPOSITORY = Path(__file__).resolve().parents[2]
CORPUS = Path(os.environ.get("CRESSET_TEST_DATA", REPOSITORY.parent / "shared")) / "corpus"
REPORTS = ["stix/unit42-playbooks", "misp/pymisp-tests", "misp/misp-stix-tests"]
ACCOUNT = "resolver"
# MISP's lists of resolvers and top domains. The guard has the first ones built in, and the others are imported.
BUILT_IN = re.compile(r"public-dns-v[46]|alexa|cisco_top1000|cloudflare-top(200|1k)|moz-top500|majestic_million|tranco10k")
IMPORTED = re.compile(r"public-dns-hostname|cisco_top(5|10|20)k|cloudflare-top(2|5|10)k")
HOST_NAME = re.compile(r"[a-z0-9_-]+(\.[a-z0-9_-]+)+")
EVENT_VALUES = 10_000
# The longest name that the hub promises to fit.
ZONE = "z" * 52 + ".cresset"
LABEL = "a" * 60
AWKWARD = [
    ("domain", "bücher.example"),
    ("domain", "_dmarc.under_score.example"),
    ("domain", "twice.example"),
    ("hostname", "twice.example"),
    ("domain", f"{LABEL}.{LABEL}.{LABEL[:59]}.example"),
    ("domain", f"{LABEL}.{LABEL}.{LABEL}.{LABEL}.example"),
    ("domain|ip", "twice.example|203.0.113.7"),
    ("ip-dst", "203.0.113.7"),
    ("ip-src", "2001:db8::1"),
    ("ip-dst", "2001:db8:1::/48"),
    ("ip-dst|port", "203.0.113.7|443"),
    ("url", "http://twice.example/"),
    ("url", 'http://evil.example/a;b"c|d\\e?f=' + "g" * 3000),
    ("user-agent", 'Evil/1.0 (";)'),
    ("filename", "rechnung ü.exe"),
    ("ja3-fingerprint-md5", "e7d705a3286e19ea42f587b344ee6865"),
]

Network = ipaddress.IPv4Network | ipaddress.IPv6Network


def network_of(value: str) -> Network | None:
    try:
        return ipaddress.ip_network(value, strict=False)
    except ValueError:
        return None


def fetch(hub: Hub, route: str) -> str:
    # Most real reports are stale.
    url = f"{hub.url}/feeds/blocklist/{route}?min_score=0"
    request = urllib.request.Request(url, headers={"Authorization": hub.keys[ACCOUNT]})
    with urllib.request.urlopen(request, context=ssl.create_default_context(cafile=hub.certificate)) as response:
        check(response.headers["X-Waiting-Count"] == "0", "values wait, so the list does not show what the guard does")
        return str(response.read().decode())


def publish_values(hub: Hub, folder: Path, values: list[tuple[str, str]], *, has_pap: bool = True) -> str:
    """Publishes one event. Returns a further value in it, whose listing shows that the event counts."""
    control = f"{uuid.uuid4().hex}.example"
    attributes = [{"type": kind, "value": value, "to_ids": True} for kind, value in [*values, ("domain", control)]]
    tags = [{"name": "tlp:clear"}, *([{"name": "PAP:CLEAR"}] if has_pap else [])]
    event = {"uuid": str(uuid.uuid4()), "info": "A list", "distribution": "3", "Tag": tags, "Attribute": attributes}
    path = folder / "event.json"
    path.write_text(json.dumps({"Event": event}))
    hub.run("publish", path, "--hold", "0")
    return control


def real_files() -> list[Path]:
    given = os.environ.get("CRESSET_LISTS")
    folders = [Path(given)] if given else [CORPUS / name for name in REPORTS]
    files = sorted(path for folder in folders for path in folder.rglob("*") if path.is_file())
    check(files, "no real lists: set CRESSET_LISTS or CRESSET_TEST_DATA")
    return files


def benign_values(hub: Hub) -> set[str]:
    """The addresses and names on the warning lists. Imports the lists that are not built in."""
    values: set[str] = set()
    for path in sorted(Path(os.environ.get("CRESSET_WARNINGLISTS", CORPUS / "misp-warninglists/lists")).glob("*/list.json")):
        name = path.parent.name
        if IMPORTED.fullmatch(name):
            hub.run("blocklist", "benign", "import", path, "--reason", "resolvers and top domains")
        elif not BUILT_IN.fullmatch(name):
            continue
        entries = {entry.lower().strip("./") for entry in json.loads(path.read_text())["list"]}
        values |= {entry for entry in entries if network_of(entry) or HOST_NAME.fullmatch(entry)}
        print(f"{name}: {len(entries)} entries, {'imported' if IMPORTED.fullmatch(name) else 'built in'}")
    check(values, "no warning lists: set CRESSET_WARNINGLISTS or CRESSET_TEST_DATA")
    return values


def blocked(values: Iterable[str], text: str, zone: str, rules: str) -> list[str]:
    """Those that a line names, that lie in a listed network or below a wildcard, or that a rule is about."""
    lines = set(text.splitlines())
    networks = {network for line in lines if (network := network_of(line))}
    sizes = {(network.version, network.prefixlen) for network in networks}
    owners = {line.split()[0] for line in zone.splitlines() if line.endswith(" CNAME .")}
    named = lines | owners | set(re.findall(r'msg:"Cresset (?:question for|outgoing to|incoming from) ([^"]+)"', rules))

    def is_blocked(value: str) -> bool:
        if network := network_of(value):
            wider = (size for version, size in sizes if version == network.version and size <= network.prefixlen)
            return value in named or any(network.supernet(new_prefix=size) in networks for size in wider)
        labels = value.split(".")
        return value in named or any(".".join(["*", *labels[at:]]) in owners for at in range(1, len(labels)))

    return sorted(filter(is_blocked, values))


def loads(command: list[str | Path], file: Path, content: str, invalid_line: str) -> None:
    """The program accepts the content, and refuses an invalid line: so it does read the file."""
    for text, is_valid in [(invalid_line + "\n", False), (content, True)]:
        file.write_text(text)
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        check((done.returncode == 0) == is_valid, f"{command[0]}: {done.returncode} {done.stdout[-2000:]} {done.stderr[-2000:]}")


def programs_load(folder: Path, zone: str, rules: str) -> None:
    zone_file, rule_file, settings = folder / "cresset.rpz", folder / "cresset.rules", folder / "unbound.conf"
    settings.write_text(
        f'server:\n  username: ""\n  chroot: ""\n  directory: "{folder}"\n  module-config: "respip iterator"\n'
        f'rpz:\n  name: "{ZONE}"\n  zonefile: "{zone_file}"\n'
    )
    invalid_zone = zone + "a..example CNAME ."
    loads(["named-checkzone", ZONE, zone_file], zone_file, zone, invalid_zone)
    loads(["unbound-checkconf", settings], zone_file, zone, invalid_zone)
    suricata: list[str | Path] = ["suricata", "-T", "--init-errors-fatal", "-l", folder, "-S", rule_file]
    loads(suricata, rule_file, rules, "alert ip any any -> any any (invalid; sid:1;)")


def main() -> None:
    with hubs(f"{ACCOUNT} --kind organisation") as (hub, other, folder):
        check("\n# The list is empty.\n" in (rules := fetch(hub, "suricata")), rules)
        programs_load(folder, fetch(hub, "rpz"), rules)
        controls = [publish_values(hub, folder, [], has_pap=False)]
        eventually("doctor to name the setting", lambda: "[national.default_pap]" in json.dumps(hub.run("doctor", codes=None)))
        hub.act("stop")
        hub.act("configure", '[national.default_pap]\n"*" = "green"\n')
        hub.act("start")
        eventually("the log to open", lambda: hub.run("status")["gate"] == "open")
        controls.append(publish_values(hub, folder, AWKWARD))
        other.act("stop")

        files = real_files()
        # Real files may be refused or held; what is published must load.
        for file in files:
            hub.run("publish", file, "--label", "clear", "--hold", "0", codes=None)
        benign = benign_values(hub)
        typed = [("ip-dst" if network_of(value) else "domain", value) for value in sorted(benign)]
        controls += [publish_values(hub, folder, typed[at : at + EVENT_VALUES]) for at in range(0, len(typed), EVENT_VALUES)]

        text, zone, rules = (fetch(hub, route) for route in ("text", "rpz", "suricata"))
        check(blocked(controls, text, zone, rules) == sorted(controls), "an event is missing from the lists")
        real = len(text.splitlines()) - len(controls) - len(AWKWARD)
        check(real >= len(files), f"{len(files)} real files gave only {real} values")
        wrong = blocked(benign, text, zone, rules)
        check(not wrong, f"{len(wrong)} benign values are blocked: {wrong[:20]}")
        programs_load(folder, zone, rules)
        print(f"{len(files)} files: {len(text.splitlines())} values, {zone.count(' CNAME .')} records, {rules.count('alert ')} rules")
        print(f"Suricata, BIND and Unbound load them; none of {len(benign)} resolvers and top domains is blocked")


if __name__ == "__main__":
    main()
