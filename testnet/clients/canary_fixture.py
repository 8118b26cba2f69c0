"""Objects of every kind, each under one restriction and sent `--to LU`, with the names by which an exit can be asked for them."""

import json
import uuid
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from canary_cells import Cell, Table
from canary_clients import send
from canary_documents import ADVISORY, attribute, event, restricted_attribute
from harness import Hub

EMBARGO = 'cresset:not-before="2099-01-15"'
VICTIM_ADDRESS = "198.51.100.7"
# `clear` has no restriction: it shows that an exit was asked in a way that gives content.
TAGS = {
    "red": ["tlp:red", "PAP:GREEN"],
    "strict": ["tlp:amber+strict", "PAP:GREEN"],
    "pap": ["tlp:green", "PAP:RED"],
    "exercise": ["tlp:clear", "PAP:GREEN", 'exercise:cyber-europe="2026"'],
    "telemetry": ["tlp:green", "PAP:GREEN", 'cresset:information="telemetry"'],
}


@dataclass(frozen=True)
class Subject:
    """An object to ask about. Its names, which fill the placeholders of requests, hold no canary, because responses repeat them."""

    cell: Cell | None
    names: dict[str, str]


class Fixture:
    def __init__(self, hub: Hub, folder: Path, table: Table) -> None:
        self.hub, self.folder, self.table = hub, folder, table
        self.subjects: list[Subject] = []

    def publish_removed(self) -> None:
        """Call it before the connectors start: what they deliver earlier is no leak."""
        send(self.hub, "withdraw", self.event("withdrawn"), "--class", "legal-order", "--reason", "ordered")
        erased = f"{self.add('publish', 'mailbox', 'erased').word}@post.example"
        self.event("clear", attribute("email-src", erased))
        send(self.hub, "subject", "erase", erased, "--reason", "requested", "--republish", "--yes")

    def publish_restricted(self) -> None:
        for restriction in (*TAGS, "embargo", "victim", "prose"):
            self.event(restriction)
        self.advisory("embargo", EMBARGO)
        self.advisory("clear", "Public")
        for restriction, label in (("red", "red"), ("strict", "amber+strict"), ("clear", "clear")):
            options = ["--label", label, "--to", "LU"]
            self.alert(restriction, *options)
            self.attachment(restriction, "--kind", "sample", *options)
            self.rules(restriction, *options)
            self.case(restriction, *options)
        self.hold()
        self.alert("exercise", "--label", "green", "--exercise")
        self.attachment("capture", "--kind", "capture", "--label", "green", "--to", "LU")

    def add(self, command: str, document: str, restriction: str) -> Cell:
        return self.table.add(f"command {command}", document, restriction, is_named=True)

    def event(self, restriction: str, *further: dict[str, Any]) -> str:
        cell = self.add("publish", "event with all parts", restriction)
        # These restrict single values. An event that is under embargo as a whole is not published.
        is_partial = restriction in ("embargo", "victim", "prose")
        title, tags = "Partly held" if is_partial else f"Campaign {cell.word}", [EMBARGO] * (restriction == "embargo")

        def part(name: str) -> dict[str, Any]:
            return restricted_attribute(restriction, name) if restriction in ("victim", "prose") else attribute("domain", f"{name}.example", *tags)

        probe, value = part(f"probe{len(self.subjects)}.watched"), part(cell.word)
        inner = {**part(f"www.{cell.word}"), "object_relation": "domain"}
        group = {"uuid": str(uuid.uuid4()), "name": "domain-ip", "meta-category": "network", "Attribute": [inner]}
        report = {"uuid": str(uuid.uuid4()), "name": "Analysis", "content": title}
        values = [probe, value, attribute("domain", "common.example"), attribute("target-machine", VICTIM_ADDRESS), *further]
        names = TAGS.get(restriction, ["tlp:clear", "PAP:GREEN"])
        document = event(*values, names=names, info=title, Object=[group], EventReport=[report])
        send(self.hub, "publish", self.write("event.json", json.dumps(document)), "--to", "LU")

        name = document["Event"]["uuid"]
        elements = {"attribute": value["uuid"], "object": group["uuid"], "report": report["uuid"]}
        self.subjects.append(Subject(cell, {"uuid": name, "event": name, "value": probe["value"], **elements}))
        return name

    def hold(self) -> None:
        """The inbox shows the titles of what waits, so it needs a control."""
        document = event(names=["tlp:clear"], info=self.add("publish", "event on hold", "clear").word)
        send(self.hub, "publish", self.write("event.json", json.dumps(document)), "--hold", "24h")

    def advisory(self, restriction: str, distribution: str) -> None:
        cell = self.add("publish", "advisory", restriction)
        advisory = json.loads(ADVISORY.read_text())
        document = advisory["document"]
        name = f"advisory-{len(self.subjects)}"
        document["title"] = f"Flaw {cell.word}"
        document["notes"] = document["notes"][:1]
        document["tracking"]["id"] = name
        document["distribution"] = {"tlp": {"label": "WHITE"}, "text": distribution}
        published = send(self.hub, "publish", self.write("advisory.json", json.dumps(advisory)))
        file = f"white/{document['tracking']['initial_release_date'][:4]}/{name}.json"
        self.subjects.append(Subject(cell, {"uuid": published["objects"][0]["uuid"], "file": file}))

    def alert(self, restriction: str, *options: str) -> None:
        cell = self.add("alert send", "label", restriction)
        sent = send(self.hub, "alert", "send", "--title", f"Outage {cell.word}", "--severity", "high", *options)
        send(self.hub, "alert", "ask", sent["id"], "--text", f"Who has seen {self.add('alert ask', 'label', restriction).word}?", "--to", "LU")
        send(self.hub, "object", "note", "add", sent["id"], "--text", f"More on {self.add('object note add', 'label', restriction).word}")
        self.subjects.append(Subject(cell, {"uuid": sent["id"], "alert": sent["id"]}))

    def case(self, restriction: str, *options: str) -> None:
        cell = self.add("case open", "label", restriction)
        name = send(self.hub, "case", "open", "--title", f"Case {cell.word}", *options)["objects"][0]["uuid"]
        self.subjects.append(Subject(cell, {"uuid": name, "case": name}))
        # The open case names every object that can be added, whatever its restriction.
        for subject in self.subjects if restriction == "clear" else []:
            if subject.cell and "alert" in subject.names:
                entry = self.add("case add", "label", subject.cell.restriction)
                send(self.hub, "case", "add", name, "--object", subject.names["alert"], "--text", f"See {entry.word}")

    def attachment(self, restriction: str, *options: str) -> None:
        cell = self.add("object attachment add", "label", restriction)
        added = send(self.hub, "object", "attachment", "add", self.write("sample.bin", cell.word), "--title", cell.word, *options)
        name = added["objects"][0]["uuid"]
        self.subjects.append(Subject(cell, {"uuid": name, "attachment": name}))

    def rules(self, restriction: str, *options: str) -> None:
        cell = self.add("publish", "labelled rules", restriction)
        yara = f'rule {cell.word} {{ strings: $a = "marker" condition: $a }}\n'
        sigma = f"title: {cell.word}\nlogsource: {{product: linux}}\ndetection: {{a: [marker], condition: a}}\n"
        for file in (self.write("rules.yar", yara), self.write("rules.yml", sigma)):
            published = send(self.hub, "publish", file, "--title", cell.word, *options)
            self.subjects.append(Subject(cell, {"rules": published["objects"][0]["uuid"]}))

    def write(self, name: str, text: str) -> Path:
        (self.folder / name).write_text(text)
        return self.folder / name
