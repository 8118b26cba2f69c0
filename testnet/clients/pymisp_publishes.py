"""Publishes with PyMISP on one hub, and reads on another what was released.

usage: pymisp_publishes.py PLAN.json    the scenario `national` writes the plan: address, certificate and keys on both hubs
"""

import json
import sys
import time
import warnings

from pymisp import MISPEvent, MISPObject, PyMISP

warnings.simplefilter("ignore")

ARRIVAL_SECONDS_MAX = 120


def main(path):
    with open(path) as file:
        plan = json.load(file)
    here = PyMISP(plan["url"], plan["key"], ssl=plan["ca"])
    event = new_event("Beacons of a loader (fictional)", "tlp:green")
    for name, label in (("green", None), ("amber", "tlp:amber")):
        attribute = event.add_attribute("domain", f"{name}.publishes.example.org", comment="c2")
        if label:
            attribute.add_tag(label)
    sample = MISPObject("file")
    sample.add_attribute("sha256", "7" * 64)
    event.add_object(sample)

    began = time.monotonic()
    added = here.add_event(event)
    assert "errors" not in added, added
    assert added["Release"]["to"] == [plan["reader"]["country"]], added["Release"]
    assert any("TLP:AMBER" in reason for reason in added["Release"]["held"]), added["Release"]
    assert (added["Event"]["uuid"], added["Event"]["published"], added["Event"]["attribute_count"]) == (event.uuid, True, "3"), added

    there = PyMISP(plan["reader"]["url"], plan["reader"]["key"], ssl=plan["reader"]["ca"])
    while not there.event_exists(event.uuid):
        assert time.monotonic() < began + ARRIVAL_SECONDS_MAX, "the event does not arrive"
        time.sleep(0.1)
    seconds = time.monotonic() - began
    read = there.get_event(event.uuid, pythonify=True)
    assert read.info == event.info and read.Orgc.name == plan["organisation"], read.to_json()
    assert [attribute.value for attribute in read.attributes] == ["green.publishes.example.org"], read.to_json()
    assert [attribute.value for attribute in read.objects[0].attributes] == ["7" * 64], read.to_json()

    refusals(plan, here, event)
    print(json.dumps({"seconds": round(seconds, 2)}))


def new_event(title, *tags):
    event = MISPEvent()
    event.info = title
    for tag in tags:
        event.add_tag(tag)
    event.publish()
    return event


def refusals(plan, here, event):
    """Rejected events give a reason and are not stored. Unreleasable ones stay local, with a warning."""
    again = refused(here, event, 404)
    assert again["message"] == "Event already exists.", again
    unlabelled = new_event("Nobody said who may see this (fictional)")
    release = here.add_event(unlabelled)["Release"]
    assert release["to"] == [] and "no TLP stated" in release["warning"], release
    reader = PyMISP(plan["url"], plan["reading_key"], ssl=plan["ca"])
    unasked = new_event("From somebody who reads (fictional)", "tlp:green")
    refused(reader, unasked, 403)
    assert here.event_exists(unlabelled.uuid) and not here.event_exists(unasked.uuid)


def refused(misp, event, status):
    errors = misp.add_event(event).get("errors")
    assert errors and errors[0] == status, f"{event.info}: {errors}"
    return errors[1]


if __name__ == "__main__":
    main(sys.argv[1])
