"""Hands every event of a corpus to one hub, reads it at another, and compares. What is not the same needs a reason below.

usage: misp_round_trip.py PLAN.json    the scenario `national` writes the plan: two hubs with keys of MISP servers there, the corpus
"""

import json
import sys
import time
import uuid
from collections import Counter
from pathlib import Path

import requests

ARRIVAL_SECONDS_MAX = 60
# A document with one of these is an event; the corpus has others as well.
EVENT_FIELDS = ("info", "threat_level_id", "analysis")
LABELS = ("tlp:", "pap:")
# Settles the role of elements whose category and type are ambiguous. Victims remain victims.
NO_VICTIM = {"name": 'cresset:identifier="attacker"'}

# Fields that the receiving hub sets itself; see `docs/reference/misp.md`.
SERVER_SAYS = {
    "id": "its own numbers",
    "event_id": "its own numbers",
    "object_id": "its own numbers",
    "referenced_id": "its own numbers",
    "org_id": "its own numbers",
    "orgc_id": "its own numbers",
    "sharing_group_id": "its own numbers",
    "Org": "whose server it is",
    "local": "which organisations are its own",
    "distribution": "how far it may go from there",
    "published": "that it is",
    "publish_timestamp": "when it came",
    "attribute_count": "what the reader sees",
    "locked": "who may change it",
}
# Content that the publishing hub never releases.
STAYS = {
    "RelatedEvent": "other events of the first server",
    "Sighting": "who saw what there; hubs tell each other apart from events, and without names",
    "event_creator_email": "who typed it in there",
    "authors": "who wrote a note",
}


def main(path):
    with open(path) as file:
        plan = json.load(file)
    trip = Trip()
    for name, event in events_of(Path(plan["corpus"])):
        sent = widened(event, name)
        answer = call(plan["writer"], "POST", "/events/add", json={"Event": sent})
        assert answer.status_code == 200, f"{name}: {answer.status_code} {answer.text[:500]}"
        trip.compare(sent, arrived(plan["reader"], sent["uuid"], name), name)
        trip.events += 1
    assert not trip.changed, "\n".join(trip.changed)
    print(json.dumps({"events": trip.events, "values": trip.values, "left_out": trip.left_out}))


def events_of(corpus):
    """Every event in the files of a folder, with a name."""
    for file in sorted(corpus.rglob("*.json")):
        document = json.loads(file.read_text(encoding="utf-8"))
        if isinstance(document, dict) and list(document) == ["response"]:
            document = document["response"]
        for number, member in enumerate(document if isinstance(document, list) else [document]):
            event = member.get("Event", member) if isinstance(member, dict) else {}
            # A line of an event index has no content, and a hub refuses it.
            if file.name == "search_index_result.json":
                continue
            if isinstance(event, dict) and any(field in event for field in EVENT_FIELDS):
                yield f"{file.relative_to(corpus)} {number}", event


def widened(event, name):
    """Strips the event's sharing restrictions. Corpus files share UUIDs, but a hub accepts each only once."""
    event = unlimited(event)
    event["uuid"] = str(uuid.uuid5(uuid.NAMESPACE_URL, name))
    event["published"] = True
    event["Tag"] = [{"name": "tlp:clear"}, *event.get("Tag", [])]
    return event


def unlimited(value):
    if isinstance(value, list):
        return [unlimited(member) for member in value if not is_label(member)]
    if not isinstance(value, dict):
        return value
    fields = {key: unlimited(member) for key, member in value.items() if key not in ("SharingGroup", "distribution")}
    if "type" in fields and "category" in fields:
        fields["Tag"] = [NO_VICTIM, *fields.get("Tag", [])]
    return fields


def is_label(tag):
    inner = tag.get("Tag", tag) if isinstance(tag, dict) else None
    return isinstance(inner, dict) and str(inner.get("name")).lower().startswith(LABELS)


def arrived(hub, event, name):
    deadline = time.monotonic() + ARRIVAL_SECONDS_MAX
    while time.monotonic() < deadline:
        # The hub waits briefly before it returns 404.
        answer = call(hub, "GET", f"/events/view/{event}/deleted[]:0/deleted[]:1/includeEventCorrelations:0")
        if answer.status_code == 200:
            return answer.json()["Event"]
        assert answer.status_code == 404, f"{name}: {answer.status_code} {answer.text[:500]}"
    raise AssertionError(f"{name} does not arrive")


def call(hub, method, target, **options):
    headers = {"Authorization": hub["key"], "Accept": "application/json"}
    return requests.request(method, hub["url"] + target, headers=headers, verify=hub["ca"], timeout=60, **options)


class Trip:
    """What came through, what did not and why."""

    def __init__(self):
        self.events, self.values, self.left_out, self.changed = 0, 0, Counter(), []

    def compare(self, sent, got, place):
        if isinstance(sent, dict) and isinstance(got, dict):
            for key, value in sent.items():
                if reason := why_not_the_same(key, value, got):
                    self.left_out[f"{key}: {reason}"] += 1
                elif key in got:
                    self.compare(value, got[key], f"{place} {key}")
                else:
                    self.changed.append(f"{place} {key}: is gone")
        elif isinstance(sent, list) and isinstance(got, list):
            everything, sent = sent, [member for member in sent if not is_victims(member)]
            self.left_out["elements that identify a victim"] += len(everything) - len(sent)
            if len(sent) != len(got):
                self.changed.append(f"{place}: {len(sent)} became {len(got)}")
            for number, (before, after) in enumerate(zip(sent, got)):
                self.compare(before, after, f"{place}[{number}]")
        elif sent == got and type(sent) is type(got):
            self.values += 1
        else:
            self.changed.append(f"{place}: {json.dumps(sent)[:80]} became {json.dumps(got)[:80]}")


def why_not_the_same(key, value, got):
    """The reason for a field that may differ, and does."""
    if got.get(key) == value:
        return None
    if key in SERVER_SAYS:
        return SERVER_SAYS[key]
    if key in got.get("x_original", {}) and got["x_original"][key] == value:
        return "not valid in MISP: it is kept beside a valid one"
    if as_misp_writes(value) == as_misp_writes(got.get(key)):
        return "the same in the JSON type that MISP uses"
    if not got.get(key):
        return STAYS.get(key)
    if key == "uuid" and isinstance(value, str) and not is_uuid(value):
        return "not a UUID: it gets one"
    return None


def as_misp_writes(value):
    if value is None:
        return ""
    return str(int(value)) if isinstance(value, int) else value


def is_victims(member):
    """What identifies a victim stays national."""
    return isinstance(member, dict) and member.get("category") == "Targeting data"


def is_uuid(text):
    try:
        return bool(uuid.UUID(text))
    except ValueError:
        return False


if __name__ == "__main__":
    main(sys.argv[1])
