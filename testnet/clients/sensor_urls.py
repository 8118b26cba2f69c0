#!/usr/bin/env python3
"""Suricata, with a hub's rules, alerts on requests for the listed URLs and on no similar request. It reads a capture file."""

import json
import struct
import subprocess
from pathlib import Path

from block_lists_load import ACCOUNT, fetch, publish_values
from harness import check, eventually, hubs

# Each listed URL, the request targets that must alert, and those that must not.
CASES = [
    (
        "http://short.example/a",
        ["/a", "/a?from=mail", "/%61", "/b/../a", "http://short.example/a"],
        ["/news/about-us.html", "/about", "/a/b", "/news/a", "/A", "/a%0A", "/?to=/a"],
    ),
    (
        "http://accent.example/my bill/ü.exe",
        ["/my%20bill/%C3%BC.exe", "/my%20bill/%c3%bc.exe?a", "http://accent.example/my%20bill/%C3%BC.exe"],
        ["/my%20bill/u.exe", "/old/my%20bill/%C3%BC.exe", "/my%20bill/%C3%BC.exe.txt"],
    ),
    ("http://cyrillic.example/бук", ["/%D0%B1%D1%83%D0%BA"], ["/%D0%B4%D1%83%D0%B1"]),
    ("http://latin.example/%FC", ["/%FC"], ["/%FD", "/a/%FC"]),
    ("http://space.example/my%20bill.exe", ["/my%20bill.exe"], ["/my+bill.exe"]),
    ("http://port.example:80/pay#top", ["/pay"], ["/payroll"]),
    ("http://query.example/gate?id=1+2%203", ["/gate?id=1+2%203"], ["/gate", "/gate?id=1+2%2034"]),
    ("http://root.example?id=1", ["/?id=1"], ["/", "/a/?id=1"]),
    ("http://slashes.example//bins/x", ["//bins/x", "http://slashes.example//bins/x"], ["//bins/x86", "/a//bins/x"]),
    ("http://encoded.example/a%2Fb%5Cc", ["/a%2Fb%5Cc"], ["/a/b/c"]),
    ("http://percent.example/100%25", ["/100%25"], ["/100"]),
    ("http://link.example/go?to=http://a.example/", ["/go?to=http://a.example/"], ["/go?to=http://a.example/b"]),
    ("http://bank.example@user.example/login", ["/login"], ["/logins"]),
    ("http://bare.example", ["/", "/any"], []),
]
FIRST_PORT = 20_000
FIN_ACK, SYN, ACK, SYN_ACK = 0x11, 0x02, 0x10, 0x12
RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"


def build_connection(port: int, host: str, target: str) -> bytes:
    """The records of one HTTP exchange in a capture of raw IP packets, without checksums."""
    request = f"GET {target} HTTP/1.1\r\nHost: {host}\r\n\r\n".encode()
    addresses, ports, sent = [bytes([10, 0, 0, 1]), bytes([203, 0, 113, 9])], [port, 80], [0, 0]
    steps = [(0, SYN, b""), (1, SYN_ACK, b""), (0, ACK, b""), (0, ACK, request), (1, ACK, RESPONSE), (0, FIN_ACK, b""), (1, FIN_ACK, b"")]

    records = b""
    for side, flags, data in steps:
        other = 1 - side
        ip = struct.pack("!BxH4xBB2x4s4s", 0x45, 40 + len(data), 64, 6, addresses[side], addresses[other])
        tcp = struct.pack("!HHIIBBH4x", ports[side], ports[other], sent[side], sent[other], 0x50, flags, 0xFFFF)
        records += struct.pack("<I4xII", port, 40 + len(data), 40 + len(data)) + ip + tcp + data
        sent[side] += len(data) if flags == ACK else 1
    return records


def check_alerts(folder: Path, rules: str) -> None:
    requests = []
    for url, matching, similar in CASES:
        host = url.split("/")[2].split("@")[-1].split("?")[0].removesuffix(":80")
        requests += [(host, target, target in matching) for target in matching + similar]
        requests.append((f"not-{host}", matching[0], False))

    header = struct.pack("<IHH8xII", 0xA1B2C3D4, 2, 4, 0xFFFF, 101)
    connections = (build_connection(port, host, target) for port, (host, target, _) in enumerate(requests, FIRST_PORT))
    (folder / "requests.pcap").write_bytes(header + b"".join(connections))
    (folder / "cresset.rules").write_text(rules)
    command = "suricata --init-errors-fatal -k none -l . -S cresset.rules -r requests.pcap"
    subprocess.run(command.split(), cwd=folder, check=True)

    events = map(json.loads, (folder / "eve.json").read_text().splitlines())
    alerted = {event["src_port"] for event in events if event["event_type"] == "alert"}
    wrong = [request for port, request in enumerate(requests, FIRST_PORT) if (port in alerted) != request[2]]
    check(not wrong, f"wrong results (host, target, should alert): {wrong}")
    print(f"{len(CASES)} URLs: Suricata alerts on {len(alerted)} requests, and not on {len(requests) - len(alerted)} similar ones")


def main() -> None:
    with hubs(f"{ACCOUNT} --kind organisation") as (hub, _, folder):
        control = publish_values(hub, folder, [("url", url) for url, _, _ in CASES])
        eventually("the event to be listed", lambda: control in fetch(hub, "suricata"))
        check_alerts(folder, fetch(hub, "suricata"))


if __name__ == "__main__":
    main()
