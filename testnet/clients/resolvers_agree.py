#!/usr/bin/env python3
"""BIND and Unbound, loading a hub's zone, block exactly the names and addresses that its look-up calls blocked.

Both answer from a local root zone on loopback, and ask no other server.
"""

import itertools
import json
import os
import socket
import ssl
import struct
import subprocess
import urllib.request
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from harness import Hub, check, eventually, free_port, hubs

ACCOUNT = "resolver"
NO_ERROR, NO_SUCH_NAME = 0, 3
QUERY_TIMEOUT_S = 2
# Each is a MISP type and a prefix of the name. Every pair of an upper and a lower report gets a domain of its own.
UPPER_REPORTS = [None, ("domain", ""), ("hostname", ""), ("domain", "*.")]
LOWER_REPORTS = [None, ("hostname", "b."), ("hostname", "a.b."), ("domain", "b."), ("domain", "a.b."), ("domain", "*.a.b.")]
ASKED_PREFIXES = ["", "b.", "x.", "a.b.", "x.b.", "x.a.b."]
ADDRESS_REPORTS = [("ip-dst", "203.0.113.7"), ("ip-dst|port", "203.0.113.8|443"), ("ip-src", "203.0.113.32/28")]
STALE_ADDRESS = "203.0.113.9"
# The name under which each address is asked for.
ADDRESS_NAMES = {f"203.0.113.{host}": f"host{host}.probe" for host in (7, 8, 9, 10, 40)}

BIND_SETTINGS = """
options {{
  directory "{folder}"; pid-file none; session-keyfile none;
  listen-on port {port} {{ 127.0.0.1; }}; listen-on-v6 {{ none; }};
  recursion no; notify no; dnssec-validation no;
  response-policy {{ zone "rpz.cresset"; }} recursive-only no;
}};
controls {{ }};
zone "." {{ type primary; file "root.zone"; }};
zone "rpz.cresset" {{ type primary; file "cresset.rpz"; }};
"""
UNBOUND_SETTINGS = """
server:
  directory: "{folder}"
  username: ""
  chroot: ""
  pidfile: ""
  use-syslog: no
  interface: 127.0.0.1@{port}
  do-not-query-address: 0.0.0.0/0
  do-ip6: no
  module-config: "respip iterator"
auth-zone:
  name: "."
  zonefile: "root.zone"
  for-downstream: no
rpz:
  name: "rpz.cresset"
  zonefile: "cresset.rpz"
"""


def call(hub: Hub, route: str, body: object = None) -> str:
    headers = {"Authorization": hub.keys[ACCOUNT], "Content-Type": "application/json"}
    request = urllib.request.Request(hub.url + route, None if body is None else json.dumps(body).encode(), headers)
    with urllib.request.urlopen(request, context=ssl.create_default_context(cafile=hub.certificate)) as response:
        return str(response.read().decode())


def publish_reports(hub: Hub, folder: Path) -> list[str]:
    """Returns the names to ask for."""
    reports, names = list(ADDRESS_REPORTS), []
    for number, pair in enumerate(itertools.product(UPPER_REPORTS, LOWER_REPORTS)):
        domain = f"toll{number}.example"
        reports += [(kind, prefix + domain) for kind, prefix in filter(None, pair)]
        names += [prefix + domain for prefix in ASKED_PREFIXES]

    attributes = [{"type": kind, "value": value, "to_ids": True} for kind, value in reports]
    attributes.append({"type": "ip-dst", "value": STALE_ADDRESS, "to_ids": True, "last_seen": "2020-01-01T00:00:00Z"})
    tags = [{"name": "tlp:green"}, {"name": "PAP:GREEN"}]
    event = {"uuid": str(uuid.uuid4()), "info": "Toll lures", "distribution": "3", "Tag": tags, "Attribute": attributes}
    (folder / "event.json").write_text(json.dumps({"Event": event}))
    hub.run("publish", folder / "event.json", "--hold", "0")
    return names


def is_blocked(port: int, name: str) -> bool:
    """Asks for a name's address. The root zone has every name, so only the policy zone can deny one."""
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    query = struct.pack(">6H", 1, 0x0100, 1, 0, 0, 0) + labels + struct.pack(">B2H", 0, 1, 1)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.settimeout(QUERY_TIMEOUT_S)
        client.connect(("127.0.0.1", port))
        client.send(query)
        _, flags, _, answers = struct.unpack_from(">4H", client.recv(4096))

    code = flags & 0xF
    if code != NO_SUCH_NAME and (code != NO_ERROR or not answers):
        raise OSError(f"{name}: response code {code} with {answers} answers")
    return bool(code == NO_SUCH_NAME)


@contextmanager
def resolver(command: list[str], settings: str, folder: Path) -> Iterator[int]:
    """Runs a resolver until its policy zone is in force, and gives its port."""
    port, path = free_port(), folder / f"{command[0]}.conf"
    path.write_text(settings.format(folder=folder, port=port))
    with path.with_suffix(".log").open("w") as log, subprocess.Popen([*command, "-c", path], stdout=log, stderr=log) as process:

        def is_ready() -> bool:
            check(process.poll() is None, path.with_suffix(".log").read_text())
            with suppress(OSError):
                return is_blocked(port, ADDRESS_NAMES["203.0.113.7"])
            return False

        try:
            eventually(f"{command[0]} to load the zone", is_ready)
            yield port
        finally:
            process.terminate()


def main() -> None:
    os.environ["PATH"] += ":/usr/sbin"
    with hubs(f"{ACCOUNT} --kind organisation") as (hub, _, folder):
        asked = {name: name for name in publish_reports(hub, folder)} | ADDRESS_NAMES
        eventually("the zone to fill", lambda: "rpz-ip" in call(hub, "/feeds/blocklist/rpz"))
        (folder / "cresset.rpz").write_text(call(hub, "/feeds/blocklist/rpz"))
        records = ["$TTL 300", ". SOA ns. root. 1 3600 600 604800 300", ". NS ns.", "ns. A 127.0.0.1", "*. A 192.0.2.1"]
        records += [f"{name}. A {address}" for address, name in ADDRESS_NAMES.items()]
        (folder / "root.zone").write_text("\n".join(records) + "\n")

        rows = json.loads(call(hub, "/search/values", {"values": list(asked)}))["values"]
        expected = {row["value"] for row in rows if row.get("blocking", {}).get("blocked")}
        check(0 < len(expected) < len(asked) and STALE_ADDRESS not in expected, f"the look-up blocks {sorted(expected)}")

        for command, settings in [(["named", "-g", "-4", "-n", "1"], BIND_SETTINGS), (["unbound", "-d"], UNBOUND_SETTINGS)]:
            with resolver(command, settings, folder) as port:
                blocked = {value for value, name in asked.items() if is_blocked(port, name)}
            check(blocked == expected, f"{command[0]} resolves {sorted(expected - blocked)}, and blocks {sorted(blocked - expected)}")
        print(f"BIND, Unbound and the look-up block the same {len(expected)} of {len(asked)} values")


if __name__ == "__main__":
    main()
