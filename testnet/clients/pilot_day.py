"""A new member's first day on three hubs: two national rules, an import of 300 mixed events, and an answer to all that waits.

Afterwards both verifiers replay the log, which by then also has a source and a ceiling. Run it as root, with .ci/verifier-python.
"""

import json
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

from canary_clients import Control
from canary_documents import attribute, event
from harness import (
    AS_COLLEAGUE,
    Hub,
    Network,
    check,
    eventually,
    program,
    running_network,
)

COMMANDS_MAX = 8
TWO_RULES = """
[[limit]]
id = "amber-near"
at_least = "amber"
only_to = ["LU", "constituents", "misp-servers"]

[[limit]]
id = "energy"
sector = ["energy"]
second_person = true
"""
# The share gives its recipient a ceiling, and the limit makes the hub record each object's source.
STANDING_RULES = """
[[share]]
id = "neighbour"
source = ["operators"]
up_to = "amber"
to = ["LU"]

[[limit]]
id = "vendor"
source = ["feed:vendor"]
only_to = []
"""
ENERGY = 'nis2:impact-sectors-impacted="energy"'
# The lowest exit code of a replay that is incomplete or invalid.
AUDIT_INCOMPLETE = 12


class Kind(NamedTuple):
    events: int
    tags: list[str]
    outcome: str
    # Once all is answered.
    reaches_others: bool


KINDS = [
    Kind(100, ["tlp:green"], "shared", True),
    Kind(20, ["tlp:clear"], "shared", True),
    Kind(20, ["tlp:green", ENERGY], "waiting", True),
    Kind(10, ["tlp:green", 'nis2:impact-subsectors-impacted="electricity"'], "waiting", True),
    Kind(40, ["type:OSINT"], "waiting", True),
    Kind(100, ["tlp:amber"], "kept", False),
    Kind(10, ["tlp:red"], "kept", False),
]


class Operators:
    """The people at the new member's hub, whose commands are counted."""

    def __init__(self, hub: Hub) -> None:
        self.hub, self.commands = hub, 0

    def run(self, *arguments: str | Path, user: Sequence[str] = ()) -> Any:
        self.commands += 1
        check(self.commands <= COMMANDS_MAX, f"the day takes more than {COMMANDS_MAX} commands")
        return self.hub.run(*arguments, codes=(0, 3), user=user)


def write_events(folder: Path) -> dict[str, Kind]:
    folder.mkdir()
    kinds = {}
    for kind in KINDS:
        for _ in range(kind.events):
            document = event(names=kind.tags, info=f"Report {len(kinds)}")
            kinds[document["Event"]["uuid"]] = kind
            (folder / f"{document['Event']['uuid']}.json").write_text(json.dumps(document))
    return kinds


def write_policy(folder: Path, sharing: str) -> Path:
    folder.mkdir(exist_ok=True)
    (folder / "sharing.toml").write_text(sharing)
    return folder


def list_outcomes(published: Any) -> dict[str, str]:
    return {one["uuid"]: one["outcome"] for one in published["objects"]}


def list_stored(hub: Hub) -> set[str]:
    return {one["uuid"] for one in Control(hub).objects()}


def expect_at_others(network: Network, expected: set[str]) -> None:
    for hub in network.hubs[1:]:
        eventually(f"{len(expected)} events at {hub.country}", lambda hub=hub: list_stored(hub) >= expected)
        check(list_stored(hub) == expected, f"{hub.country} has events that wait or are kept")


def spend_the_day(network: Network, folder: Path) -> None:
    operators = Operators(network.hubs[0])
    kinds = write_events(folder / "events")
    policy = write_policy(folder / "policy", TWO_RULES)
    operators.run("policy", "check", policy)
    operators.run("policy", "adopt", policy, "--reason", "national rules")

    expected = {name: kind.outcome for name, kind in kinds.items()}
    planned = list_outcomes(operators.run("publish", folder / "events", "--dry-run"))
    check(planned == expected, f"the dry run has {Counter(planned.values())}")
    check(not list_stored(operators.hub), "the dry run has stored something")

    published = operators.run("publish", folder / "events")
    check(list_outcomes(published) == expected, f"the import has {Counter(list_outcomes(published).values())}")
    expect_at_others(network, {name for name, outcome in expected.items() if outcome == "shared"})
    eventually("all events to be stored", lambda: list_stored(operators.hub) == kinds.keys())

    causes = Counter(cause for one in published["objects"] for cause in one.get("causes", []))
    question = next(cause for cause in causes if cause.startswith("question:"))
    check(causes == {"second-person:energy": 30, question: 40}, f"events wait for {causes}")
    groups = {group["cause"]: group for group in operators.run("inbox")["groups"]}
    check({cause: group["count"] for cause, group in groups.items()} == causes, f"the inbox has {groups}")

    operators.run("inbox", "approve", "--cause", "second-person:energy", "--reason", "checked", user=AS_COLLEAGUE)
    operators.run("inbox", "answer", "--cause", question, "--label", "green", "--reason", "our own reports")
    inbox = operators.run("inbox")
    check(not inbox["items"] and not inbox["groups"], f"something still waits: {inbox}")
    expect_at_others(network, {name for name, kind in kinds.items() if kind.reaches_others})
    print(f"{len(kinds)} events are imported and answered in {operators.commands} commands.")


def share_by_standing_rule(network: Network, folder: Path) -> None:
    hub, neighbour, _ = network.hubs
    hub.run("policy", "adopt", write_policy(folder / "policy", TWO_RULES + STANDING_RULES), "--reason", "standing rules")

    document = event(attribute("domain", "near.example"), attribute("domain", "above.example", "tlp:amber+strict"), names=["tlp:amber"])
    (folder / "standing.json").write_text(json.dumps(document))
    hub.run("publish", folder / "standing.json")

    target = f"objects/{document['Event']['uuid']}"
    eventually("the event at LU", lambda: Control(neighbour).get(target).status == 200)
    copy = Control(neighbour).get(target).text()
    check("near.example" in copy and "above.example" not in copy, f"LU has {copy}")


def replay_with_both_verifiers(network: Network, folder: Path) -> None:
    bundle = folder / "bundle"
    network.hubs[0].run("audit", "export", bundle)
    records = b"".join(file.read_bytes() for file in bundle.rglob("*") if file.is_file())
    check(b"+terms" in records and b"// sharing.toml |" in records, "the bundle has no decision with terms, or no table")

    results = []
    for verifier in ([program("cresset-audit"), "replay"], [sys.executable, "-m", "cresset_verify"]):
        done = subprocess.run([*verifier, bundle, "--consortium", network.consortium, "--json"], capture_output=True, text=True, check=False)
        check(done.stdout and done.returncode < AUDIT_INCOMPLETE, f"{verifier}: {done.stdout[-3000:]} {done.stderr}")
        results.append(json.loads(done.stdout)["verdict"])
    check(results[0] == results[1], f"the verifiers disagree: {results}")
    print(f"Both verifiers say {results[0]}.")


def main() -> None:
    with running_network("--countries=AT,LU,EE") as (network, folder):
        eventually("the log to open", lambda: network.hubs[0].run("status", codes=None)["gate"] == "open")
        spend_the_day(network, folder)
        share_by_standing_rule(network, folder)
        replay_with_both_verifiers(network, folder)


if __name__ == "__main__":
    main()
