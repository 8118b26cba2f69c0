"""Constituents download a block list, IntelMQ collectors poll and commands publish, all at once. None of them may be refused.

Nobody retries. The hub has its default limits, so each client comes from a loopback network of its own.
"""

import argparse
import csv
import http.client
import re
import resource
import socket
import ssl
import threading
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from ipaddress import IPv4Address
from pathlib import Path

from canary_clients import send
from harness import DEADLINE_S, Hub, check, eventually, hubs

COLLECTORS, PUBLISHERS = 50, 20
LISTED = "listed.example"
LISTED_HOST = re.compile(rb"host(\d+)\.listed")
# How long a client leaves its response unread while others arrive. After 30 seconds, the hub would cut it off as too slow.
UNREAD_S_MAX = 15
# The clients share the hub's processors, so more would only run into its time limit for a handshake.
HANDSHAKES_MAX = 32


class Crowd:
    def __init__(self, hub: Hub, size: int, values: int) -> None:
        self.hub, self.size, self.values = hub, size, values
        self.context = ssl.create_default_context(cafile=hub.certificate)
        self.handshakes = threading.Semaphore(HANDSHAKES_MAX)
        self.arrivals = threading.Semaphore(0)
        self.is_complete = threading.Event()

    def connect(self, number: int) -> http.client.HTTPConnection:
        stream = socket.socket()
        stream.settimeout(DEADLINE_S)
        stream.bind((str(IPv4Address("127.1.0.1") + 256 * number), 0))
        # With the segments of Ethernet, the kernel's buffers do not swallow a whole download.
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1460)
        stream.connect(("127.0.0.1", self.hub.ports["national"]))

        connection = http.client.HTTPConnection("127.0.0.1", self.hub.ports["national"])
        connection.sock = self.context.wrap_socket(stream, server_hostname="127.0.0.1")
        return connection

    def download(self, number: int, key: str, target: str) -> None:
        try:
            with self.handshakes:
                connection = self.connect(number)
                connection.request("GET", target, headers={"Authorization": key})
        finally:
            self.arrivals.release()

        with closing(connection):
            self.is_complete.wait(UNREAD_S_MAX)
            response = connection.getresponse()
            body = response.read()
        check(response.status == 200, f"status {response.status}: {body[:200]!r}")
        check(len(set(LISTED_HOST.findall(body))) == self.values, "the response lacks values")

    def publish(self, file: Path) -> None:
        self.is_complete.wait(UNREAD_S_MAX)
        send(self.hub, "publish", file, "--label", "green", "--title", file.stem)

    def wait_for_arrivals(self) -> None:
        for _ in range(self.size):
            self.arrivals.acquire()
        self.is_complete.set()


def import_constituents(hub: Hub, folder: Path, count: int) -> list[str]:
    """Returns their keys."""
    (folder / "constituents.csv").write_text("organisation\n" + "".join(f"Member {number}\n" for number in range(count)))
    hub.run("account", "import", folder / "constituents.csv", "--keys-out", folder / "keys.csv")
    with (folder / "keys.csv").open(encoding="utf-8-sig") as file:
        return [row["key"] for row in csv.DictReader(file)]


def write_list(file: Path, domain: str, count: int) -> Path:
    file.write_text("".join(f"host{number}.{domain}\n" for number in range(count)))
    return file


def is_known(hub: Hub, value: str) -> bool:
    return bool(hub.run("search", value, codes=None)["values"][0]["objects"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--constituents", type=int, default=1_000, help="those who download (default: %(default)s)")
    parser.add_argument("--values", type=int, default=3_000, help="values in the block list (default: %(default)s)")
    options = parser.parse_args()

    with hubs() as (hub, _, folder):
        # Only now, so that the hub does not inherit the higher limit.
        _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

        keys = import_constituents(hub, folder, options.constituents + COLLECTORS)
        listed = write_list(folder / "listed.txt", LISTED, options.values)
        send(hub, "publish", listed, "--feed", "listed", "--label", "green", "--pap", "green", "--hold", "0")
        eventually("the list", lambda: is_known(hub, f"host0.{LISTED}"))

        crowd = Crowd(hub, len(keys), options.values)
        targets = ["/feeds/blocklist/suricata"] * options.constituents + ["/intelmq/events?consumer=bot&cursor=start"] * COLLECTORS
        clients: list[tuple[str, Callable[[], None]]] = [
            (target, partial(crowd.download, number, key, target)) for number, (key, target) in enumerate(zip(keys, targets, strict=True))
        ]
        domains = [f"timer{number}.example" for number in range(PUBLISHERS)]
        clients += [("publish", partial(crowd.publish, write_list(folder / f"{domain}.txt", domain, 5))) for domain in domains]

        with ThreadPoolExecutor(len(clients)) as pool:
            running = [(name, pool.submit(client)) for name, client in clients]
            crowd.wait_for_arrivals()
        failures = Counter(f"{name}: {one.exception()!r}" for name, one in running if one.exception())
        check(not failures, "".join(f"\n{count} times {failure}" for failure, count in failures.items()))

        for domain in domains:
            eventually(f"the list of {domain}", partial(is_known, hub, f"host0.{domain}"))
    print(f"{options.constituents:,} downloads, {COLLECTORS} polls and {PUBLISHERS} publishes at once, and no failure.")


if __name__ == "__main__":
    main()
