"""Cells whose restriction is not in the document: it comes with a later step, or from a national rule."""

import json
import uuid
from typing import Any

from canary_cells import Cell
from canary_clients import Control, send
from canary_documents import (
    STIX_TLP,
    Json,
    attribute,
    bundle,
    event,
    indicator,
    stix_object,
    tags,
)
from canary_entrances import Entrances
from harness import AS_COLLEAGUE, Hub, check, eventually

# The rules stay in force for all later cells, so they select a source and sectors that no other cell has.
STANDING_SOURCE, ENERGY_DOMAIN = "feeder@standing.example", "plant.example"
ENERGY_OPERATOR = f"operator@{ENERGY_DOMAIN}"
RULE_ACCOUNTS = {STANDING_SOURCE: "--kind organisation --publishes", ENERGY_OPERATOR: "--kind constituent --sector energy"}
SHARING = """
[[share]]
id = "neighbour"
source = ["account:standing.example"]
up_to = "amber"
to = ["LU"]

[[limit]]
id = "energy"
sector = ["energy"]
second_person = true

[[limit]]
id = "amber-near"
at_least = "amber"
only_to = ["LU", "constituents", "misp-servers"]
"""
ENERGY = 'nis2:impact-sectors-impacted="energy"'
TRANSPORT = 'nis2:impact-sectors-impacted="transport"'


class Sequences:
    """Run these before the connectors start: what those deliver before a restriction is no leak."""

    def __init__(self, entrances: Entrances, neighbour: Hub) -> None:
        self.entrances, self.neighbour, self.hub, self.table = entrances, neighbour, entrances.hub, entrances.table

    def add(self, steps: str, restriction: str, entrance: str = "command publish", due: str = "", is_named: bool = True) -> Cell:
        cell = self.table.add(entrance, steps, restriction, is_named)
        if due:
            self.table.due[cell] = due
        return cell

    def publish(self, document: Json, *options: str, hub: Hub | None = None) -> str:
        return self.entrances.command("publish", self.entrances.write("json", json.dumps(document).encode()), *options, hub=hub)

    def publish_accepted(self, document: Json, *options: str) -> Json:
        return self.publish_file("json", json.dumps(document), *options)

    def publish_file(self, ending: str, content: str, *options: str) -> Json:
        """Returns what the hub says about the first object."""
        published: Json = send(self.hub, "publish", self.entrances.write(ending, content.encode()), *options)["objects"][0]
        return published

    def send_later_steps(self) -> None:
        document = event_of(self.add("next version without --only", "not for EE", due="named hub"))
        self.publish(document, "--only", "--to", "LU")
        self.publish(next_version(document))

        document = event_of(self.add("same version for fewer hubs", "not for EE", due="named hub"), "tlp:amber")
        self.publish(document, "--to", "EE,LU")
        self.publish(document, "--to", "LU")

        document = event_of(self.add("next version after a legal order", "kept"))
        self.publish(document)
        send(self.hub, "withdraw", document["Event"]["uuid"], "--class", "legal-order", "--reason", "ordered")
        self.publish(next_version(document))

        document = event_of(self.add("next version is RED", "red", due="named hub"))
        self.publish(document)
        self.publish(next_version(document, Tag=[{"name": "tlp:red"}]), "--to", "LU")

        document = event_of(self.add("first version --to LU", "control"))
        self.publish(document, "--to", "LU")
        added = attribute("domain", f"{self.add('RED value for inherited recipients', 'red', is_named=False).word}.example", "tlp:red")
        self.publish(next_version(document, Attribute=[*document["Event"]["Attribute"], added]))

        self.edit_list()

        document = event_of(self.add("shared event tagged RED", "red", "route /tags/attachTagToObject"))
        self.entrances.post("/events/add", document)
        self.entrances.post("/tags/attachTagToObject", {"uuid": document["Event"]["uuid"], "tag": "tlp:red"})

        document = event_of(self.add("shared event with a draft deleted", "withdrawn", "route /events/delete/{event}"))
        self.entrances.post("/events/add", document)
        self.entrances.post(f"/attributes/add/{document['Event']['uuid']}", attribute("domain", "added.example"))
        self.entrances.post(f"/events/delete/{document['Event']['uuid']}")

        self.restrict_what_a_note_quotes(self.add("RED after LU's note has quoted it", "red"))

    def edit_list(self) -> None:
        """The hub does not guess that a list with the same title is the next version. It asks."""
        options = "--title", "Servers", "--to", "LU"
        values = f"{self.add('list edited to RED', 'red', due='named hub').word}.example\nsecond.servers.example\nthird.servers.example\n"
        first = self.publish_file("txt", f"TLP:GREEN\n{values}", *options)

        added = self.add("list edited without --replaces", "kept")
        edited = self.publish_file("txt", f"TLP:GREEN\n{values}{added.word}.example\n", *options)
        check("same-list" in edited["causes"], f"an edited list does not wait: {edited}")
        self.publish_file("txt", f"TLP:RED\n{values}", *options, "--replaces", first["uuid"])

    def restrict_what_a_note_quotes(self, cell: Cell) -> None:
        quoted = indicator(f"{cell.word}.example")
        name = self.publish_accepted(bundle(quoted))["uuid"]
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
        """AMBER goes only to Luxembourg, energy needs a second person, and one source has a standing rule."""
        self.hub.run("account", "assets", ENERGY_OPERATOR, "--domain", ENERGY_DOMAIN)
        self.publish(event_of(self.add("AMBER before the rules, recalled", "not for EE", due="named hub"), "tlp:amber"), "--to", "LU,EE")
        self.adopt(SHARING)
        self.approve("recall:amber-near")

        self.publish(event_of(self.add("no rule applies", "control", due="other hub")))
        self.publish(event_of(self.add("AMBER", "not for EE", due="named hub"), "tlp:amber"), "--to", "LU,EE")
        document = event_of(self.add("AMBER with distribution 1", "not for EE", due="named hub"), "tlp:amber", distribution="1")
        self.publish(document, "--to", "LU,EE")
        self.publish_folder(event_of(self.add("unaddressed AMBER", "kept", "command publish: a folder", "operator"), "tlp:amber"))

        # Those who arrive later stay, although they have the same cause.
        approved = self.publish_accepted(event_of(self.add("energy, approved", "control", due="other hub"), *tags("control"), ENERGY))
        self.send_about_energy()
        self.approve("second-person:energy", "--up-to", str(approved["waiting"]))

        # A limit on all of AMBER would hide what the shipped rules let through.
        self.adopt(f'{SHARING}sector = ["transport"]\n')
        self.send_by_standing_rule()
        self.send_about_transport()

    def adopt(self, sharing: str) -> None:
        file = self.entrances.write("toml", sharing.encode())
        send(self.hub, "policy", "adopt", file.rename(file.with_stem("sharing")).parent, "--reason", "national rules")

    def approve(self, cause: str, *options: str) -> None:
        self.hub.run("inbox", "approve", "--cause", cause, *options, "--reason", "checked", codes=(0, 3), user=AS_COLLEAGUE)

    def publish_folder(self, document: Json) -> None:
        self.entrances.command("publish", self.entrances.write("json", json.dumps(document).encode()).parent)

    def send_by_standing_rule(self) -> None:
        for label, restriction, due in (("amber", "not for EE", "named hub"), ("amber+strict", "kept", "operator")):
            cell = self.add(f"{label.upper()} under a rule that shares up to AMBER", restriction, "route /events/add", due)
            self.entrances.post("/events/add", event_of(cell, f"tlp:{label}"), STANDING_SOURCE)

    def send_about_transport(self) -> None:
        """The limit closes every exit that it does not name."""
        cell = self.add("AMBER under a limit", "amber near", due="named hub")
        watched = attribute("domain", f"{cell.word}.watched.example")
        self.publish(event(watched, names=["tlp:amber", "PAP:GREEN", TRANSPORT], info=cell.word), "--to", "LU,EE")

        cell = self.add("AMBER under a limit", "amber near", "command alert early-warning", "named hub")
        alert = send(self.hub, "alert", "send", "--title", cell.word, "--severity", "low", "--label", "amber", "--sector", "transport", "--to", "LU")
        self.entrances.command("alert", "early-warning", alert["id"], "--send")

    def send_about_energy(self) -> None:
        """What waits for the second person is found by our own people, and served to nobody else."""

        def waiting(steps: str, entrance: str = "command publish") -> Cell:
            return self.add(f"energy by {steps}", "kept", entrance, "operator")

        self.publish(event_of(waiting("its sector's tag"), "tlp:green", ENERGY))
        self.publish_folder(event_of(waiting("its sector's tag", "command publish: a folder"), "tlp:green", ENERGY))
        self.entrances.post("/events/add", event_of(waiting("its sector's tag", "route /events/add"), "tlp:green", ENERGY))
        self.publish(event_of(waiting("a subsector's tag"), "tlp:green", 'nis2:impact-subsectors-impacted="electricity"'))

        sector = attribute("text", "energy", object_relation="sectors", category="Other")
        victim = {"uuid": str(uuid.uuid4()), "name": "victim", "meta-category": "misc", "Attribute": [sector]}
        self.publish(event_of(waiting("a victim object"), Object=[victim]))

        identity = stix_object("identity", name="Energy", identity_class="class", sectors=["energy"])
        self.publish(bundle(identity, indicator(f"{waiting('a STIX identity').word}.example")))

        host = waiting("a constituent's host")
        self.publish(event(attribute("domain", f"{host.word}.{ENERGY_DOMAIN}", to_ids=False)))

        title = waiting("--sector", "command alert send").word
        self.entrances.command("alert", "send", "--title", title, "--severity", "low", "--label", "green", "--sector", "energy")

        document = event_of(self.add("next version is RED, and waits", "red", is_named=False))
        self.publish(document)
        self.publish(next_version(document, Tag=[{"name": "tlp:red"}, {"name": ENERGY}]), "--to", "LU")


def event_of(cell: Cell, *names: str, **further: Any) -> Json:
    return event(attribute("domain", f"{cell.word}.example"), names=list(names) or tags("control"), **further)


def next_version(document: Json, **changes: Any) -> Json:
    return {"Event": {**document["Event"], "timestamp": str(int(document["Event"]["timestamp"]) + 10), **changes}}
