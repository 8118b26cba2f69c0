"""Objects that each have one restriction, and a word, the canary, that occurs only under that restriction."""

import json
import time
import uuid
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from connector_peers import ORGANISATION
from harness import Hub

ADVISORY = Path(__file__).resolve().parents[1] / "samples/advisory.json"
EMBARGO = 'cresset:not-before="2099-01-15"'
VICTIM = "198.51.100.7"
ERASED = "canaryerased@post.example"
# `control` has no restriction: it shows that an output was asked in a way that gives content.
TAGS = {
    "red": ["tlp:red"],
    "strict": ["tlp:amber+strict"],
    "embargo": ["tlp:clear"],
    "exercise": ["tlp:clear", 'exercise:cyber-europe="2026"'],
    "telemetry": ["tlp:green", 'cresset:information="telemetry"'],
    "withdrawn": ["tlp:clear"],
    "control": ["tlp:clear"],
}
CANARIES = {*TAGS, "erased", "capture"}


@dataclass(frozen=True)
class Subject:
    """An object to ask about. Its names, which fill the placeholders of requests, hold no canary, because responses repeat them."""

    canary: str
    names: dict[str, str]


def attribute(kind: str, value: str, *tags: str) -> dict[str, Any]:
    category = {"target-machine": "Targeting data", "email-src": "Payload delivery"}.get(kind, "Network activity")
    fields = {"uuid": str(uuid.uuid4()), "type": kind, "category": category, "value": value, "to_ids": kind == "domain"}
    return {**fields, "Tag": [{"name": tag} for tag in tags]}


class Fixture:
    def __init__(self, hub: Hub, folder: Path) -> None:
        self.hub = hub
        self.folder = folder
        self.subjects: list[Subject] = []

    def publish_removed(self) -> None:
        """Call it before the connectors start: what they deliver earlier is no leak."""
        self.hub.run("withdraw", self.event("withdrawn"), "--class", "legal-order", "--reason", "ordered")
        self.event("control", attribute("email-src", ERASED))
        self.hub.run("subject", "erase", ERASED, "--reason", "requested", "--republish", "--yes")

    def publish_restricted(self) -> None:
        for canary in ("red", "strict", "embargo", "exercise", "telemetry"):
            self.event(canary)
        self.advisory("embargo", EMBARGO)
        self.advisory("control", "Public")
        for canary, label in (("red", "red"), ("strict", "amber+strict"), ("control", "clear")):
            options = ["--label", label, "--to", "LU"]
            self.alert(canary, *options)
            self.attachment(canary, "--kind", "sample", *options)
            self.rules(canary, *options)
            self.case(canary, *options)
        self.alert("exercise", "--label", "green", "--exercise")
        self.attachment("capture", "--kind", "capture", "--label", "green", "--to", "LU")

    def event(self, canary: str, *further: dict[str, Any]) -> str:
        word = f"canary{canary}"
        # An event that is under embargo as a whole is not published.
        title, tags = ("Partly held", [EMBARGO]) if canary == "embargo" else (f"Campaign {word}", [])
        probe = attribute("domain", f"probe{len(self.subjects)}.watched.example", *tags)
        value = attribute("domain", f"{word}.example", *tags)
        inner = {**attribute("domain", f"www.{word}.example", *tags), "object_relation": "domain"}
        group = {"uuid": str(uuid.uuid4()), "name": "domain-ip", "meta-category": "network", "Attribute": [inner]}
        report = {"uuid": str(uuid.uuid4()), "name": "Analysis", "content": title}
        name = str(uuid.uuid4())
        event = {
            "uuid": name,
            "info": title,
            "timestamp": str(int(time.time())),
            "published": True,
            "distribution": "3",
            "Orgc": ORGANISATION,
            "Tag": [{"name": tag} for tag in (*TAGS[canary], "PAP:GREEN")],
            "Attribute": [probe, value, attribute("domain", "common.example"), attribute("target-machine", VICTIM), *further],
            "Object": [group],
            "EventReport": [report],
        }
        self.hub.run("publish", self.write("event.json", json.dumps({"Event": event})), "--to", "LU")
        elements = {"attribute": value["uuid"], "object": group["uuid"], "report": report["uuid"]}
        self.subjects.append(Subject(canary, {"uuid": name, "event": name, "value": probe["value"], **elements}))
        return name

    def advisory(self, canary: str, distribution: str) -> None:
        advisory = json.loads(ADVISORY.read_text())
        document = advisory["document"]
        name = f"advisory-{len(self.subjects)}"
        document["title"] = f"Flaw canary{canary}"
        document["notes"] = document["notes"][:1]
        document["tracking"]["id"] = name
        document["distribution"] = {"tlp": {"label": "WHITE"}, "text": distribution}
        # Exit code 4: it stays at this hub until its embargo ends.
        published = self.hub.run("publish", self.write("advisory.json", json.dumps(advisory)), codes=(0, 4))
        file = f"white/{document['tracking']['initial_release_date'][:4]}/{name}.json"
        self.subjects.append(Subject(canary, {"uuid": published["objects"][0]["uuid"], "file": file}))

    def alert(self, canary: str, *options: str) -> None:
        sent = self.hub.run("alert", "send", "--title", f"Outage canary{canary}", "--severity", "high", *options)
        self.hub.run("alert", "ask", sent["id"], "--text", f"Who has seen canary{canary}?", "--to", "LU")
        self.hub.run("note", "add", sent["id"], "--text", f"More on canary{canary}")
        self.subjects.append(Subject(canary, {"uuid": sent["id"], "alert": sent["id"]}))

    def case(self, canary: str, *options: str) -> None:
        name = self.hub.run("case", "open", "--title", f"Case canary{canary}", *options)["objects"][0]["uuid"]
        self.subjects.append(Subject(canary, {"uuid": name, "case": name}))
        # The open case names every object that can be added, whatever its restriction.
        for subject in self.subjects if canary == "control" else []:
            if "alert" in subject.names:
                self.hub.run("case", "add", name, "--object", subject.names["alert"], "--text", f"See canary{subject.canary}")

    def attachment(self, canary: str, *options: str) -> None:
        added = self.hub.run("attachment", "add", self.write(f"canary{canary}.bin", f"canary{canary}"), "--title", f"canary{canary}", *options)
        name = added["objects"][0]["uuid"]
        self.subjects.append(Subject(canary, {"uuid": name, "attachment": name}))

    def rules(self, canary: str, *options: str) -> None:
        yara = f'rule canary{canary} {{ strings: $a = "marker" condition: $a }}\n'
        sigma = f"title: canary{canary}\nlogsource: {{product: linux}}\ndetection: {{a: [marker], condition: a}}\n"
        for file in (self.write(f"canary{canary}.yar", yara), self.write(f"canary{canary}.yml", sigma)):
            published = self.hub.run("publish", file, "--title", file.name, *options)
            self.subjects.append(Subject(canary, {"rules": published["objects"][0]["uuid"]}))

    def write(self, name: str, text: str) -> Path:
        (self.folder / name).write_text(text)
        return self.folder / name
