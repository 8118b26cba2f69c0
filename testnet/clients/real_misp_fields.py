"""Both MISP servers hold the same event, field by field, and later deletions and a later TLP:RED reach B."""

import base64
import json
import sys
import time
from collections.abc import Callable, Iterator
from typing import Any

from real_misp_route import PAUSE_SECONDS, Json, Route

ARRIVAL_SECONDS_MAX = 90
THREAT_ACTORS = "698774c7-8022-42c4-917f-8d6e4f06ada3"
DOMAIN_IP_TEMPLATE = "43b3b146-77eb-4931-b4cc-b66c60f28734"
# What each server says for itself.
LOCAL_FIELDS = {
    "id",
    "event_id",
    "object_id",
    "referenced_id",
    "attribute_id",
    "org_id",
    "orgc_id",
    "sharing_group_id",
    "user_id",
    "Org",
    "local",
    "locked",
    "publish_timestamp",
    "event_creator_email",
    "RelatedEvent",
    # Compared separately.
    "Sighting",
    "Galaxy",
}


class FieldCheck(Route):
    """Sends events with every kind of element."""

    def check(self, group_uuid: str) -> None:
        group = self.sharing_group(group_uuid)
        self.group_event(group)
        self.main_event(group)

    def sharing_group(self, group: str) -> str:
        """The sharing group at A, with both organisations and the hub in it."""
        members = [server.call("users/view/me")["Organisation"] for server in (self.a, self.b)]
        members.append(self.a.call(f"organisations/view/{self.hub_at_a['remote_uuid']}")["Organisation"])
        listed = [{"uuid": member["uuid"], "name": member["name"], "extend": 0} for member in members]
        if all(one["SharingGroup"]["uuid"] != group for one in self.a.call("sharing_groups/index")["response"]):
            fields = {"uuid": group, "name": f"Check {group[:8]}", "releasability": "Members", "roaming": 1}
            self.a.call("sharing_groups/add", {**fields, "SharingGroupOrg": listed})
        return str(self.a.call(f"sharing_groups/view/{group}")["SharingGroup"]["id"])

    def cluster(self) -> Json:
        fields = {"value": f"Actor {self.run}", "description": "Fictional", "source": "check", "distribution": 2}
        elements = [{"key": "synonyms", "value": f"Alias {self.run}"}]
        cluster = self.a.call(f"galaxy_clusters/add/{THREAT_ACTORS}", {**fields, "GalaxyElement": elements})
        self.a.call(f"galaxy_clusters/publish/{cluster['GalaxyCluster']['id']}", {})
        return dict(cluster["GalaxyCluster"])

    def publish(self, event: str, what: str, has_arrived: Callable[[Json], bool]) -> Json:
        """Publishes at A, which pushes, and lets B pull until the change is there."""
        self.a.call(f"events/publish/{event}", {})
        deadline = time.monotonic() + ARRIVAL_SECONDS_MAX
        while time.monotonic() < deadline:
            copy = self.pull(event)
            if copy and has_arrived(copy):
                print(f"ok: {what}")
                time.sleep(PAUSE_SECONDS)
                return copy
            time.sleep(PAUSE_SECONDS)
        sys.exit(f"FAILED: {what}\n{json.dumps(self.b.event(event), indent=1)}")

    def is_gone(self, *names: str) -> Callable[[Json], bool]:
        return lambda copy: not any(self.value(name) in json.dumps(copy) for name in names)

    def main_event(self, group: str) -> None:
        cluster = self.cluster()
        in_object = [self.attribute(name, object_relation="domain") for name in ("in-object", "also-in-object")]
        reference = {"referenced_uuid": self.uuid("stays"), "relationship_type": "related-to", "comment": "seen with"}
        template = {"template_uuid": DOMAIN_IP_TEMPLATE, "template_version": 9, "meta-category": "network"}
        data = base64.b64encode(b"MZ\0" + bytes(range(256)) * 64).decode()
        event = self.add_event(
            "main",
            ["tlp:green", "PAP:GREEN", cluster["tag_name"]],
            distribution=2,
            Attribute=[
                self.attribute("stays", first_seen="2026-01-02T03:04:05Z", Tag=[{"name": "check:removed-later"}]),
                self.attribute("turns-red", distribution=2),
                self.attribute("soft-deleted"),
                self.attribute("hard-deleted"),
                self.attribute("for-the-group", distribution=4, sharing_group_id=group),
                self.attribute("held", Tag=[{"name": "tlp:red"}]),
                self.attribute("file", type="attachment", category="External analysis", value="notes.bin", data=data),
            ],
            Object=[
                {
                    **template,
                    "uuid": self.uuid("object"),
                    "name": "domain-ip",
                    "description": "A domain and its addresses",
                    "distribution": 5,
                    "Attribute": in_object,
                    "ObjectReference": [reference],
                }
            ],
            EventReport=[{"uuid": self.uuid("report"), "name": "Analysis", "content": "# Loader", "distribution": 5}],
        )
        sighting = self.a.call(f"sightings/add/{self.uuid('stays')}", {"source": "sensor"})["Sighting"]

        def is_complete(copy: Json) -> bool:
            return sighting["uuid"] in json.dumps(copy) and bool(self.b.find(f"galaxy_clusters/view/{cluster['uuid']}"))

        self.compare(event, self.publish(event, "the event, its sighting and its cluster arrive", is_complete))
        theirs = self.b.call(f"galaxy_clusters/view/{cluster['uuid']}")["GalaxyCluster"]
        elements = [(element["key"], element["value"]) for element in theirs["GalaxyElement"]]
        if (theirs["value"], elements) != (cluster["value"], [("synonyms", f"Alias {self.run}")]):
            sys.exit(f"FAILED: the cluster differs: {theirs}")
        self.change(event)

    def change(self, event: str) -> None:
        def is_deleted(copy: Json) -> bool:
            return any(one["uuid"] == self.uuid("soft-deleted") and one["deleted"] for one in copy["Attribute"])

        self.a.call(f"attributes/delete/{self.uuid('soft-deleted')}", {})
        self.publish(event, "a soft deletion arrives", is_deleted)
        self.a.call(f"attributes/delete/{self.uuid('hard-deleted')}/1", {})
        self.a.call(f"attributes/delete/{self.uuid('also-in-object')}/1", {})
        self.publish(event, "hard deletions arrive", self.is_gone("hard-deleted", "also-in-object"))
        self.a.call("tags/removeTagFromObject", {"uuid": self.uuid("stays"), "tag": "check:removed-later"})
        self.publish(event, "a removed tag goes", lambda copy: "check:removed-later" not in json.dumps(copy))
        self.a.call("tags/attachTagToObject", {"uuid": self.uuid("turns-red"), "tag": "tlp:red"})
        self.publish(event, "an attribute that turns TLP:RED goes", self.is_gone("turns-red"))
        self.a.call(f"objects/delete/{self.uuid('object')}/1", {})
        # MISP does not advance the event's timestamp for this, so that no server would take the version.
        self.a.call(f"attributes/add/{event}", self.attribute("added"))
        self.publish(event, "the values of a deleted object go", self.is_gone("in-object"))
        self.a.call("tags/attachTagToObject", {"uuid": event, "tag": "tlp:red"})

        def is_empty(copy: Json) -> bool:
            texts = (f"{self.run}.example.org", f"sync check {self.run}", "# Loader", "notes.bin", '"data": "TVoA')
            return not any(text in json.dumps(copy) for text in texts)

        self.publish(event, "an event that turns TLP:RED is emptied", is_empty)
        self.a.call("tags/removeTagFromObject", {"uuid": event, "tag": "tlp:red"})
        self.publish(event, "it comes back with the label lifted", lambda copy: not self.is_gone("stays")(copy))

    def group_event(self, group: str) -> None:
        attributes = [self.attribute("amber")]
        event = self.add_event("group", ["tlp:amber"], distribution=4, sharing_group_id=group, Attribute=attributes)
        self.compare(event, self.publish(event, "a TLP:AMBER event of the sharing group arrives", lambda _: True))

    def compare(self, event: str, copy: Json) -> None:
        original = self.a.event(event)
        held = [one for one in original["Attribute"] if one["uuid"] == self.uuid("held")]
        original["Attribute"] = [one for one in original["Attribute"] if one not in held]
        original["attribute_count"] = str(int(original["attribute_count"]) - len(held))
        ours, theirs = dict(fields_of(original, "")), dict(fields_of(copy, ""))
        differences = [
            f"{path}: {ours.get(path)!r:.80} at A, {theirs.get(path)!r:.80} at B"
            for path in sorted(ours | theirs)
            if not is_same(path, ours.get(path), theirs.get(path))
        ]
        if differences:
            sys.exit("FAILED: the servers differ\n" + "\n".join(differences))
        print(f"ok: {len(ours)} fields are the same")


def fields_of(value: Any, path: str) -> Iterator[tuple[str, Any]]:
    """Every scalar with its path; members of lists go by UUID or name."""
    if isinstance(value, dict):
        for key, member in value.items():
            if key not in LOCAL_FIELDS:
                yield from fields_of(member, f"{path}/{key}")
    elif isinstance(value, list):
        for member in value:
            named = member.get("Organisation", member)
            yield from fields_of(member, f"{path}/{named.get('uuid') or named.get('name')}")
    elif value not in (None, ""):
        yield path, value


def is_same(path: str, original: Any, copy: Any) -> bool:
    # MISP stamps a sharing group when it saves it, and keeps its own name for an organisation that it knows.
    if path.endswith(("/SharingGroup/modified", "/Organisation/name")):
        return True
    # One hop makes "this community" of "connected communities". An element as wide as its event inherits.
    hops = [("2", "1"), ("2", "5")] if path.endswith("/distribution") else []
    return bool(original == copy) or (original, copy) in hops
