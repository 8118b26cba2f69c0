"""A life-like pool at two hubs, and the names by which calls refer to what is in it."""

import json
import time
import uuid
from collections import defaultdict
from pathlib import Path
from typing import Any

from canaries import wait_until_delivered
from canary_cells import NEIGHBOUR, READERS, Table
from canary_clients import Api, Control, send
from canary_documents import Json, attribute, event
from canary_fixture import VICTIM_ADDRESS, Fixture
from harness import Hub, check, eventually

ACCOUNTS = {
    "staff": "--kind person --publishes --cleared",
    "system": "--kind organisation --publishes --alerts",
    NEIGHBOUR: f"{READERS[NEIGHBOUR]} --administers",
    "assistant": READERS["assistant"],
}
# The value that the canary test's calls look up.
POPULAR = "common.example"
BATCH = 1_000
# One event in so many has each of these.
POPULAR_EVERY, SIGHTED_EVERY, REVISED_EVERY, HELD_EVERY, WITHDRAWN_EVERY = 3, 10, 20, 30, 500
HUGE_EVENTS, HUGE_VALUES_MAX = 3, 20_000
SIGHTINGS, VERSIONS = 5, 4
WORDS = ("phishing", "loader", "ransomware", "scanning", "invoice", "bank", "energy", "botnet", "campaign", "router", "portal")
ACTORS = ("APT28", "APT29", "Turla", "Sandworm", "Lazarus Group", "FIN7", "TA505")
TECHNIQUE = 'misp-galaxy:mitre-attack-pattern="Phishing - T1566"'
EXPLOITED = {"catalogVersion": "1", "count": 1, "vulnerabilities": [{"cveID": "CVE-2026-990042", "dateAdded": "2026-09-01"}]}
LABELS = ("tlp:green", "tlp:green", "tlp:clear", "tlp:green", "tlp:amber")
# A hub holds an event with this tag for review.
MISSPELT_LABEL = "tlp:ambre"


def name_event(number: int) -> str:
    return str(uuid.UUID(int=number, version=4))


def build_event(number: int, values: int = 8) -> Json:
    attributes = [attribute("domain", f"host{index}.report{number}.example") for index in range(values)]
    attributes.append(attribute("ip-dst", f"45.{number >> 16}.{number >> 8 & 255}.{number & 255}", to_ids=True, category="Network activity"))
    if number % POPULAR_EVERY == 0:
        attributes.append(attribute("domain", POPULAR))

    label = MISSPELT_LABEL if number % HELD_EVERY == 2 else LABELS[number % len(LABELS)]
    tags = [label, "PAP:GREEN", f'misp-galaxy:threat-actor="{ACTORS[number % len(ACTORS)]}"', TECHNIQUE, f"campaign:{number // 50}"]
    title = f"{WORDS[number % len(WORDS)]} report {number} on {WORDS[number // len(WORDS) % len(WORDS)]}"
    # The past leaves room for the timestamps of later versions.
    return event(*attributes, names=tags, uuid=name_event(number), info=title, timestamp=str(int(time.time()) - 86_400))


def revise(document: Json) -> Json:
    fields = document["Event"]
    fields["Attribute"].append(attribute("domain", f"{uuid.uuid4().hex}.example"))
    fields["timestamp"] = str(int(fields["timestamp"]) + 1)
    return document


class Pool:
    def __init__(self, hub: Hub, neighbour: Hub, folder: Path) -> None:
        self.hub, self.neighbour, self.folder, self.api = hub, neighbour, folder, Api(hub)
        # It gets further versions with every batch.
        self.running = event(info="Running investigation", timestamp=str(int(time.time()) - 86_400))
        self.names = {"collection": "all", "running": self.running["Event"]["uuid"], "withdrawn": name_event(6), "folder": str(folder)}

    def add_subjects(self, smallest: int) -> None:
        """One object of each kind, and the huge events, which are sized for the smallest pool so that all pools have the same."""
        fixture = Fixture(self.hub, self.folder, Table())
        attached = attribute("attachment", "notes.txt", data="bm90ZXM=")
        self.names["file_attribute"] = attached["uuid"]
        fixture.event("clear", attached)
        fixture.advisory("clear", "Public")
        options = ["--label", "clear", "--to", "LU"]
        fixture.alert("clear", *options)
        fixture.attachment("clear", "--kind", "sample", *options)
        fixture.rules("clear", *options)
        fixture.case("clear", *options)
        for subject in reversed(fixture.subjects):
            self.names |= subject.names

        numbers = range(1 << 23, (1 << 23) + HUGE_EVENTS)
        for number in numbers:
            huge = build_event(number, min(2 * smallest, HUGE_VALUES_MAX))
            huge["Event"]["Tag"][0]["name"] = "tlp:green"
            self.publish(self.hub, [huge])
        self.names["huge"] = self.names["stored"] = name_event(numbers[0])

        self.hub.run("account", "assets", NEIGHBOUR, "--network", VICTIM_ADDRESS, "--domain", POPULAR)
        account = next(one for one in self.hub.run("account", "list")["accounts"] if one["name"] == NEIGHBOUR)
        self.names |= {"account": account["id"], "organisation": account["organisation"]["uuid"]}
        self.hub.run("reference", "exploited", "import", fixture.write("exploited.json", json.dumps(EXPLOITED)))

    def add_events(self, size: int) -> None:
        # The growth of years within a day would otherwise stay out of the block lists.
        for source in (self.hub, self.neighbour):
            self.hub.run("blocklist", "limit", source.country, str(100 * size), "--reason", "Import")

        for start in range(0, size, BATCH):
            self.add_batch({number: build_event(number) for number in range(start, min(start + BATCH, size))})

    def add_batch(self, events: dict[int, Json]) -> None:
        """The hub publishes the events with even numbers, and receives the others."""
        self.publish(self.hub, [document for number, document in events.items() if number % 2 == 0])
        self.publish(self.neighbour, [document for number, document in events.items() if number % 2])

        revised = [document for number, document in events.items() if number % REVISED_EVERY == 0]
        for _ in range(VERSIONS - 1):
            self.publish(self.hub, [revise(document) for document in (self.running, *revised)])
        wait_until_delivered(self.neighbour, self.hub)

        for number, document in events.items():
            if number % SIGHTED_EVERY == 0:
                self.add_sightings(document["Event"])
            if number % WITHDRAWN_EVERY == 6:
                send(self.hub, "withdraw", name_event(number), "--class", "error", "--reason", "Mistaken")
        wait_until_delivered(self.hub, self.neighbour)

    def add_sightings(self, fields: Json) -> None:
        sighted = [one["uuid"] for one in fields["Attribute"][:SIGHTINGS]]
        sightings = [{"uuid": str(uuid.uuid4()), "attribute_uuid": name, "type": "0", "date_sighting": str(int(time.time()))} for name in sighted]
        reply = self.api.call("system", "POST", f"/sightings/bulkSaveSightings/{fields['uuid']}", sightings)
        check(reply.status == 200, f"cannot add sightings: {reply.body[:500]!r}")

    def publish(self, hub: Hub, events: list[Json], *options: str) -> Any:
        file = self.folder / "events.json"
        file.write_text(json.dumps({"response": events}))
        return send(hub, "publish", file, *options)

    def list_reviews(self) -> list[str]:
        return [str(case["id"]) for case in Control(self.hub).get("review").json()["cases"] if case["reason"] == "unknown-label"]

    def prepare_writes(self) -> dict[str, str]:
        """What one round of writes uses up. Any other name is a new UUID, which stays the same during the round."""
        names = defaultdict(lambda: str(uuid.uuid4()), self.names)
        heading = ["--title", "Outage", "--severity", "low", "--label", "green"]
        for name, hub in (("own_alert", self.hub), ("other_own_alert", self.hub), ("their_alert", self.neighbour)):
            names[name] = send(hub, "alert", "send", *heading)["id"]
        names["request"] = send(self.neighbour, "alert", "ask", "--text", "Who has seen it?", "--label", "green", "--to", "AT")["id"]
        eventually("the neighbour's request", lambda: Control(self.hub).get(f"objects/{names['request']}").status == 200)

        mailbox = attribute("email-src", f"{names['person']}@post.example")
        self.publish(self.hub, [event(uuid=names["to_withdraw"]), event(mailbox)])
        self.publish(self.hub, [event(names=[MISSPELT_LABEL]) for _ in range(3)])
        names["to_answer"], names["to_reject"], names["to_take"] = self.list_reviews()[:3]

        (self.folder / "event.json").write_text(json.dumps(event(attribute("domain", POPULAR))))
        (self.folder / "sample.bin").write_text(names["sample"])
        (self.folder / "policy").mkdir(exist_ok=True)
        (self.folder / "policy/sharing.toml").write_text(f'[[limit]]\nid = "r{names["rule"][:8]}"\nsource = ["feed:vendor"]\nonly_to = []\n')
        wait_until_delivered(self.hub, self.neighbour)
        return names
