"""Times publishing under 20 national rules against earlier programs without any, and then the inbox and `policy adopt` on a full hub.

The programs in CRESSET_BIN have the rules. It fails on a wrong result, not on a slow one.
"""

import argparse
import json
import os
import statistics
import time
import uuid
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

from harness import check
from verdict_bench import Side, compare, invent_value

EMPTY_HUB = argparse.Namespace(values=0, events=1)
EVENTS_PER_FILE = 1_000
SECTORS = [
    "transport", "banking", "financial-market", "health", "drinking-water", "waste-water", "digital-infrastructure", "ict-services",
    "public-administration", "space", "postal", "waste", "chemicals", "food",
]
RULES = [
    '[[share]]\nid = "neighbour"\nsource = ["operators"]\nup_to = "amber"\nto = ["LU"]',
    '[[share]]\nid = "open-feed"\nsource = ["feed:open"]\nunlabelled = "green"',
    '[[limit]]\nid = "amber-near"\nat_least = "amber"\nonly_to = ["LU", "constituents", "misp-servers"]',
    '[[limit]]\nid = "red-home"\nat_least = "red"\nonly_to = []',
    '[[limit]]\nid = "vendor"\nsource = ["feed:vendor"]\nonly_to = ["constituents"]',
    '[[limit]]\nid = "energy"\nsector = ["energy"]\nsecond_person = true',
    *(f'[[limit]]\nid = "{sector}"\nsector = ["{sector}"]\nonly_to = ["LU", "constituents"]' for sector in SECTORS),
]
# It would recall one in a hundred of the shared events.
FURTHER_RULE = '[[limit]]\nid = "research"\nsector = ["research"]\nonly_to = []'


def write_policy(side: Side, rules: list[str]) -> str:
    folder = side.folder / f"policy-{len(rules)}"
    folder.mkdir()
    (folder / "sharing.toml").write_text("\n\n".join(rules))
    return str(folder)


def build_event(number: int, sector: str) -> dict[str, Any]:
    attributes = [{"type": "ip-dst", "value": invent_value(5 * number + offset), "to_ids": True} for offset in range(2)]
    tags = [{"name": name} for name in ("tlp:green", "PAP:GREEN", *[f'nis2:impact-sectors-impacted="{sector}"'] * bool(sector))]
    event = {"uuid": str(uuid.uuid4()), "info": f"Import {number}", "distribution": "3", "Tag": tags}
    return {"Event": event | {"timestamp": str(int(time.time())), "Attribute": attributes}}


def measure(name: str, rounds: int, request: Callable[[], Any]) -> tuple[float, Any]:
    """The median in seconds, and the last result."""
    samples = []
    for _ in range(rounds):
        began = time.monotonic()
        result = request()
        samples.append(time.monotonic() - began)
    print(f"{name:38} {statistics.median(samples):8.3f} s", flush=True)
    return statistics.median(samples), result


def import_events(side: Side, stored: int, waiting: int) -> float:
    """Returns the seconds that the commands took."""
    outcomes, seconds = Counter[str](), 0.0
    for start in range(0, stored, EVENTS_PER_FILE):
        numbers = range(start, min(start + EVENTS_PER_FILE, stored))
        events = [build_event(number, "energy" if number >= stored - waiting else "research" * (number % 100 == 0)) for number in numbers]
        (side.folder / "import.json").write_text(json.dumps({"response": events}))

        began = time.monotonic()
        published = side.hub.run("publish", side.folder / "import.json", codes=(0, 3))
        seconds += time.monotonic() - began
        outcomes.update(one["outcome"] for one in published["objects"])

    check(outcomes == Counter(shared=stored - waiting, waiting=waiting), outcomes)
    print(f"{f'import of {stored:,} events':38} {seconds:8.3f} s", flush=True)
    return seconds


def time_full_hub(side: Side, stored: int, waiting: int) -> None:
    import_seconds = import_events(side, stored, waiting)
    side.wait_until_idle()

    _, inbox = measure(f"inbox with {waiting:,} waiting", 9, lambda: side.run("inbox"))
    check({group["cause"]: group["count"] for group in inbox["groups"]} == {"second-person:energy": waiting}, inbox["groups"])

    policy = write_policy(side, [*RULES, FURTHER_RULE])
    adopt_seconds, effects = measure("policy adopt --dry-run", 3, lambda: side.run("policy", "adopt", policy, "--dry-run"))
    check("recall:research" in json.dumps(effects), effects)
    print(f"{'  as a share of the import':38} {adopt_seconds / import_seconds:8.3f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("earlier", help="directory with the earlier programs")
    parser.add_argument("--stored", type=int, default=100_000, help="events to import (default: %(default)s)")
    parser.add_argument("--waiting", type=int, default=10_000, help="how many of them need a second person (default: %(default)s)")
    options = parser.parse_args()

    with ExitStack() as stack:
        now, earlier = sides = [Side(stack, programs, EMPTY_HUB) for programs in (os.environ["CRESSET_BIN"], options.earlier)]
        now.run("policy", "adopt", write_policy(now, RULES), "--reason", "benchmark")

        print(f"{'median, in ms':38} {'20 rules':>8} {'earlier':>8} {'ratio':>6} {'hub CPU':>9} {'earlier':>8}")
        compare("publish 1 event", sides, 15, lambda side: side.publish_events(1))
        compare("publish 1,000 events", sides, 7, lambda side: side.publish_events(1_000))

        os.environ["CRESSET_BIN"] = earlier.programs
        earlier.hub.act("stop")
        os.environ["CRESSET_BIN"] = now.programs
        time_full_hub(now, options.stored, options.waiting)


if __name__ == "__main__":
    main()
