"""Publishes events with invalid fields at one hub, and loads every kind of search result with PyMISP at another.

usage: pymisp_odd_events.py PLAN.json    the scenario `national` writes the plan: a writer and a reader, each with url, ca and key
"""

import json
import sys
import time
import uuid
from typing import Any

from pymisp import PyMISP

TITLE = "Odd fields"
ARRIVAL_SECONDS_MAX = 60
ODD_ATTRIBUTES: list[dict[str, Any]] = [
    {"type": "port", "value": 48802},
    {"type": "ip", "value": "198.51.100.9"},
    {"type": "datetime", "value": "last week"},
    {"type": "malware-sample", "category": "Payload delivery", "value": "odd.exe|" + "0d" * 16},
    {"type": "attachment", "value": "odd.txt", "data": "cut off"},
    {"category": "Network"},
    {"timestamp": "1790000000.25"},
    {"timestamp": 1790000000000},
    {"comment": None, "to_ids": "1", "Note": None},
    {"first_seen": "soon", "last_seen": 1790000000},
]
ODD_EVENTS: list[dict[str, Any]] = [
    {"date": "2026-02-30", "analysis": 7, "threat_level_id": 0},
    {"timestamp": "1790000000.5", "date": None, "Object": None},
    {"Object": [{"name": "file", "template_version": "new", "ObjectReference": [{"relationship_type": "drops"}]}]},
]


def event(number: int, odd: dict[str, Any]) -> dict[str, Any]:
    """An event with every odd attribute, and these fields of its own."""
    name = f"odd event {number}"
    plain = {"type": "domain", "category": "Network activity", "value": "odd.example.org"}
    attributes = [
        {"uuid": str(uuid.uuid5(uuid.NAMESPACE_URL, f"{name} {place}")), **plain, **fields}
        for place, fields in enumerate(ODD_ATTRIBUTES)
    ]
    return {
        "uuid": str(uuid.uuid5(uuid.NAMESPACE_URL, name)),
        "info": TITLE,
        "timestamp": "1790000000",
        "published": True,
        "Tag": [{"name": "tlp:clear"}],
        "Attribute": attributes,
        **odd,
    }


def main(path: str) -> None:
    """Prints how many results were loaded."""
    with open(path, encoding="utf-8") as file:
        plan = json.load(file)
    writer, reader = (PyMISP(plan[role]["url"], plan[role]["key"], ssl=plan[role]["ca"]) for role in ("writer", "reader"))
    for number, odd in enumerate(ODD_EVENTS):
        response = writer.direct_call("events/add", {"Event": event(number, odd)})
        assert "errors" not in response, response
    deadline = time.monotonic() + ARRIVAL_SECONDS_MAX
    while len(reader.search_index(eventinfo=TITLE, pythonify=True)) < len(ODD_EVENTS):
        assert time.monotonic() < deadline, "the events do not arrive"
        time.sleep(0.2)
    ports = reader.search("attributes", value="48802", pythonify=True)
    assert len(ports) == len(ODD_EVENTS), ports
    loaded = 0
    # Without a filter: also whatever earlier steps have published.
    for controller in ("events", "attributes", "objects"):
        results = reader.search(controller, include_context=True, include_event_tags=True, pythonify=True)
        assert isinstance(results, list), results
        loaded += len(results)
    print(json.dumps({"loaded": loaded}))


if __name__ == "__main__":
    main(sys.argv[1])
