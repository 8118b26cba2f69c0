"""Times block lists and look-ups at two hubs with the same data: one runs the programs in CRESSET_BIN, the other earlier ones.

Each request goes to both in turn, so that a busy machine slows both alike. It fails on a wrong result, not on a slow one.
"""

import argparse
import hashlib
import json
import os
import statistics
import time
import uuid
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from canary_clients import Api, Control
from harness import check, hubs

ACCOUNT = "firewall"
FEED_VALUES = 100_000
POPULAR = "45.200.0.1"
STALE = "45.200.0.2"
# Below an account's rate limit.
PAUSE_S = 0.05


def invent_value(number: int) -> str:
    """Two fifths are addresses, and the rest domains and hosts, of which a few lie below a listed domain."""
    if number % 5 < 2:
        host = number * 7919 % (1 << 23)
        return f"45.{host >> 16}.{host >> 8 & 255}.{host & 255}"
    if number % 100 == 4:
        return f"login.{invent_value(number - 2)}"
    name = hashlib.sha256(str(number).encode()).hexdigest()
    return [f"{name[:14]}.org", f"www.{name[:14]}.net", f"{name[:10]}.dyn{number % 50}.com"][number % 5 - 2]


def build_event(number: int, values: list[str]) -> dict[str, Any]:
    attributes = [{"type": "ip-dst", "value": value, "to_ids": True} for value in values]
    attributes.append({"type": "ip-dst", "value": STALE, "to_ids": True, "last_seen": "2020-01-01T00:00:00Z"})
    tags = [{"name": "tlp:green"}, {"name": "PAP:GREEN"}]
    event = {"uuid": str(uuid.UUID(int=number, version=4)), "info": f"Report {number}", "distribution": "3", "Tag": tags}
    return {"Event": event | {"timestamp": str(int(time.time())), "Attribute": attributes}}


class Side:
    def __init__(self, stack: ExitStack, programs: str, options: argparse.Namespace) -> None:
        self.programs, self.events = programs, 0
        os.environ["CRESSET_BIN"] = programs
        self.hub, other, self.folder = stack.enter_context(hubs(f"{ACCOUNT} --kind organisation"))
        self.api, self.control = Api(self.hub), Control(self.hub)
        other.act("stop")

        for start in range(0, options.values, FEED_VALUES):
            feed = self.folder / f"feed{start}.txt"
            feed.write_text("\n".join(map(invent_value, range(start, min(start + FEED_VALUES, options.values)))))
            self.run("publish", "--feed", feed.stem, feed, "--label", "green", "--pap", "green", "--hold", "0")
        self.publish_events(options.events)

    def run(self, *arguments: str | Path) -> Any:
        os.environ["CRESSET_BIN"] = self.programs
        return self.hub.run(*arguments)

    def publish_events(self, count: int) -> None:
        numbers = range(self.events, self.events + count)
        self.events += count
        events = [build_event(number, [POPULAR, f"45.201.{number >> 8}.{number & 255}"]) for number in numbers]
        (self.folder / "events.json").write_text(json.dumps({"response": events}))
        self.run("publish", self.folder / "events.json", "--hold", "0")

    def download(self, target: str) -> None:
        reply = self.api.call(ACCOUNT, "GET", f"/feeds/blocklist/{target}")
        check(reply.status == 200 and b"201" in reply.body, reply.body[:500])

    def ask(self, route: str, body: dict[str, Any]) -> None:
        headers = {"Content-Type": "application/json"}
        reply = self.control.connections.fetch("POST", f"/v1/search/{route}", json.dumps(body).encode(), headers)
        check(reply.status == 200, reply.body[:500])

    def read_processor_time(self) -> float:
        # The clock id that `clock_getcpuclockid` gives for a process.
        return time.clock_gettime(~(self.hub.pid or 0) << 3 | 2)

    def wait_until_idle(self) -> None:
        used = -1.0
        while self.read_processor_time() - used > 0.05:
            used = self.read_processor_time()
            time.sleep(1)


def compare(name: str, sides: list[Side], rounds: int, request: Callable[[Side], None], is_changed: bool = False) -> None:
    samples: dict[Side, list[tuple[float, float]]] = {side: [] for side in sides}
    for number in range(rounds):
        for side in sides[:: 1 if number % 2 else -1]:
            if is_changed:
                side.publish_events(1)
            time.sleep(PAUSE_S)
            began, used = time.monotonic(), side.read_processor_time()
            request(side)
            samples[side].append((time.monotonic() - began, side.read_processor_time() - used))

    (elapsed, used), (elapsed_before, used_before) = ([1000 * statistics.median(kind) for kind in zip(*samples[side])] for side in sides)
    print(f"{name:38} {elapsed:8.1f} {elapsed_before:8.1f} {elapsed / elapsed_before:6.2f} {used:9.1f} {used_before:8.1f}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("earlier", help="directory with the earlier programs")
    parser.add_argument("--values", type=int, default=500_000, help="values in feeds (default: %(default)s)")
    parser.add_argument("--events", type=int, default=1_000, help="events that all report one value (default: %(default)s)")
    options = parser.parse_args()

    with ExitStack() as stack:
        sides = [Side(stack, programs, options) for programs in (os.environ["CRESSET_BIN"], options.earlier)]
        for side in sides:
            side.wait_until_idle()

        print(f"{'median, in ms':38} {'now':>8} {'earlier':>8} {'ratio':>6} {'hub CPU':>9} {'earlier':>8}")
        compare("first list", sides, 1, lambda side: side.download("text"))
        for target in ("text", "text?min_score=30", "rpz"):
            compare(f"changed list: {target}", sides, 15, lambda side, target=target: side.download(target), is_changed=True)
        compare("unchanged list: rpz", sides, 15, lambda side: side.download("rpz"))

        values = {"unknown": "nowhere.example.org", "listed": invent_value(7), "below a domain": f"a.{invent_value(12)}"}
        for kind, value in (values | {"popular": POPULAR, "popular and stale": STALE}).items():
            compare(f"look-up: {kind}", sides, 31, lambda side, value=value: side.ask("profile", {"request": {"value": value}}))

        pasted = [invent_value(number * (options.values // 100)) for number in range(1_000)]
        compare("1,000 values, 100 known", sides, 15, lambda side: side.ask("values", {"request": {"values": pasted}}))
        compare("explanation of a listed value", sides, 3, lambda side: side.ask("explain", {"values": [invent_value(7)]}))


if __name__ == "__main__":
    main()
