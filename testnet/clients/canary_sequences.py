"""Cells whose restriction is not in the document: it comes with a later step, or from a national rule."""

import json
import uuid
from typing import Any

from canary_cells import Cell
from canary_clients import Control, send
from canary_documents import (
    STIX_TLP,
    VICTIM_DOMAIN,
    Json,
    attribute,
    bundle,
    event,
    indicator,
    stix_object,
    tags,
)
from canary_entrances import Entrances
from harness import Hub, eventually

SECOND_PERSON = """
@id("energy") @words("energy needs a second person") @obligation("second-person")
permit (principal is Hub, action == Action::"oblige", resource) when { resource.victimSectors.contains("energy") };
"""
AMBER_NEAR = """
@id("amber-near") @words("AMBER only to our neighbour")
forbid (principal, action == Action::"release", resource) when { resource.tlp == "AMBER" && principal.country != "LU" };
"""
ENERGY = 'nis2:impact-sectors-impacted="energy"'


class Sequences:
    """Run these before the connectors start: what those deliver before a restriction is no leak."""

    def __init__(self, entrances: Entrances, neighbour: Hub) -> None:
        self.entrances, self.neighbour, self.hub, self.table = entrances, neighbour, entrances.hub, entrances.table

    def add(self, steps: str, restriction: str, entrance: str = "command publish", due: str = "") -> Cell:
        cell = self.table.add(entrance, steps, restriction, is_named=True)
        if due:
            self.table.due[cell] = due
        return cell

    def publish(self, document: Json, *options: str, hub: Hub | None = None) -> str:
        return self.entrances.command("publish", self.entrances.write("json", json.dumps(document).encode()), *options, hub=hub)

    def send_later_steps(self) -> None:
        document = event_of(self.add("next version without --only", "not for EE", due="named hub"))
        self.publish(document, "--only", "--to", "LU")
        self.publish(next_version(document))

        document = event_of(self.add("same version for fewer hubs", "not for EE", due="named hub"), "tlp:amber")
        self.publish(document, "--to", "EE,LU")
        self.publish(document, "--to", "LU")

        document = event_of(self.add("next version after a legal order", "waiting"))
        self.publish(document)
        send(self.hub, "withdraw", document["Event"]["uuid"], "--class", "legal-order", "--reason", "ordered")
        self.publish(next_version(document))

        document = event_of(self.add("next version is RED", "red", due="named hub"))
        self.publish(document)
        self.publish(next_version(document, Tag=[{"name": "tlp:red"}]), "--to", "LU")

        cell = self.add("list edited to RED", "red")
        for label in ("GREEN", "RED"):
            file = self.entrances.write("txt", f"TLP:{label}\n{cell.word}.example\n".encode())
            self.entrances.command("publish", file, "--title", "Servers", "--to", "LU")

        document = event_of(self.add("shared event tagged RED", "red", "route /tags/attachTagToObject"))
        self.entrances.post("/events/add", document)
        self.entrances.post("/tags/attachTagToObject", {"uuid": document["Event"]["uuid"], "tag": "tlp:red"})

        document = event_of(self.add("shared event with a draft deleted", "withdrawn", "route /events/delete/{event}"))
        self.entrances.post("/events/add", document)
        self.entrances.post(f"/attributes/add/{document['Event']['uuid']}", attribute("domain", "added.example"))
        self.entrances.post(f"/events/delete/{document['Event']['uuid']}")

        self.restrict_what_a_note_quotes(self.add("RED after LU's note has quoted it", "red"))

    def restrict_what_a_note_quotes(self, cell: Cell) -> None:
        quoted = indicator(f"{cell.word}.example")
        name = send(self.hub, "publish", self.entrances.write("json", json.dumps(bundle(quoted)).encode()))["objects"][0]["uuid"]
        eventually("the indicator at LU", lambda: Control(self.neighbour).get(f"objects/{name}").status == 200)
        self.publish(bundle(stix_object("note", content=f"We see {cell.word}.example too.", object_refs=[quoted["id"]])), hub=self.neighbour)
        self.publish(bundle({**quoted, "modified": stix_object("note")["modified"], "object_marking_refs": [STIX_TLP["red"]]}), "--to", "LU")

    def reject_growth(self, source: Hub) -> None:
        """Limits begin when a block list is first fetched, so call it after the routes were read."""
        cell = self.table.add("section network", "growth over the limit", "rejected", author="other hub")
        send(self.hub, "blocklist", "limit", source.country, "1", "--reason", "a small source")
        document = event_of(cell)
        self.publish(document, hub=source)
        eventually("the growth to wait", lambda: document["Event"]["uuid"] in json.dumps(self.hub.run("blocklist", "status", codes=None)))
        send(self.hub, "blocklist", "reject", source.country, "--reason", "not attackers")
        self.table.due[cell] = "staff"

    def send_under_national_rules(self) -> None:
        """AMBER goes only to Luxembourg, and energy needs a second person, who never answers."""
        send(self.hub, "policy", "adopt", self.entrances.write("cedar", (SECOND_PERSON + AMBER_NEAR).encode()), "--reason", "national rules")
        self.publish(event_of(self.add("no rule applies", "control", due="other hub")))
        self.publish(event_of(self.add("AMBER", "not for EE", due="named hub"), "tlp:amber"), "--to", "LU,EE")
        self.publish(event_of(self.add("AMBER with distribution 1", "not for EE"), "tlp:amber", distribution="1"), "--to", "LU,EE")
        self.send_about_energy()

        cell = self.add("AMBER early warning", "amber near", "command alert early-warning", "named hub")
        alert = send(self.hub, "alert", "send", "--title", cell.word, "--severity", "low", "--label", "amber", "--to", "LU")
        self.entrances.command("alert", "early-warning", alert["id"], "--send")

        # What waits for the second person is not lost.
        self.entrances.post("/events/add", event_of(self.add("energy waits", "waiting", "route /events/add", "operator"), "tlp:green", ENERGY))
        for steps, names in (("energy waits", ["tlp:green", ENERGY]), ("unaddressed AMBER is kept", ["tlp:amber"])):
            document = event_of(self.add(steps, "waiting", "command publish: a folder", "operator"), *names)
            self.entrances.command("publish", self.entrances.write("json", json.dumps(document).encode()).parent)
        # Lifting the second person takes another user's order, and it concerns no other cell.
        send(self.hub, "policy", "adopt", self.entrances.write("cedar", SECOND_PERSON.encode()), "--reason", "AMBER as shipped")

    def send_about_energy(self) -> None:
        self.publish(event_of(self.add("energy by its sector's tag", "not for hubs"), "tlp:green", ENERGY))
        self.publish(event_of(self.add("energy by a subsector's tag", "not for hubs"), "tlp:green", 'nis2:impact-subsectors-impacted="electricity"'))

        sector = attribute("text", "energy", object_relation="sectors", category="Other")
        victim = {"uuid": str(uuid.uuid4()), "name": "victim", "meta-category": "misc", "Attribute": [sector]}
        self.publish(event_of(self.add("energy by a victim object", "not for hubs"), Object=[victim]))

        identity = stix_object("identity", name="Energy", identity_class="class", sectors=["energy"])
        self.publish(bundle(identity, indicator(f"{self.add('energy by a STIX identity', 'not for hubs').word}.example")))

        cell = self.add("energy by a constituent's host", "not for hubs")
        self.publish(event(attribute("domain", f"{cell.word}.{VICTIM_DOMAIN}", to_ids=False)))

        cell = self.add("energy by --sector", "not for hubs", "command alert send")
        self.entrances.command("alert", "send", "--title", cell.word, "--severity", "low", "--label", "green", "--sector", "energy")


def event_of(cell: Cell, *names: str, **further: Any) -> Json:
    return event(attribute("domain", f"{cell.word}.example"), names=list(names) or tags("control"), **further)


def next_version(document: Json, **changes: Any) -> Json:
    return {"Event": {**document["Event"], "timestamp": str(int(document["Event"]["timestamp"]) + 10), **changes}}
