"""Reports and reads sightings with PyMISP at two hubs, and reads the catalogues that scripts look at first.

usage: pymisp_sightings.py PLAN.json    the scenario `national` writes the plan: hubs, accounts, and what stands on the event

Writes rules for Suricata to the file that the plan names.
"""

import json
import sys
import time
import warnings

from pymisp import PyMISP

warnings.simplefilter("ignore")

ARRIVAL_SECONDS_MAX = 60


def main(path):
    with open(path) as file:
        plan = json.load(file)
    here, outside = (PyMISP(plan["url"], plan[name], ssl=plan["ca"]) for name in ("analyst", "outsider"))
    there = PyMISP(plan["owner"]["url"], plan["owner"]["key"], ssl=plan["owner"]["ca"])
    event = here.get_event(plan["event"], pythonify=True)
    began = time.monotonic()
    reported = report(plan, here, event)
    who_hears(plan, here, outside, event, reported)
    catalogues(plan, here, outside)
    with open(plan["rules"], "w") as file:
        file.write(here.search("attributes", return_format="suricata"))
    seconds = arrival(plan, there, event, reported, began)
    take_back(here, reported)
    print(json.dumps({"seconds": round(seconds, 1)}))


def report(plan, here, event):
    """By value, by attribute, and of something that only the own organisation has."""
    attributes = {attribute.value: attribute for attribute in event.attributes}
    by_value = here.add_sighting({"value": plan["green"], "source": "sensor in the cellar"}, pythonify=True)
    assert (by_value.type, by_value.attribute_id) == ("0", str(attributes[plan["green"]].id)), by_value.to_json()
    by_attribute = here.add_sighting({"type": "1"}, attributes[plan["amber"]], pythonify=True)
    assert (by_attribute.type, by_attribute.event_id) == ("1", str(event.id)), by_attribute.to_json()
    strict = here.add_sighting({"uuid": attributes[plan["strict"]].uuid}, pythonify=True)
    return {"green": by_value, "amber": by_attribute, "strict": strict}


def who_hears(plan, here, outside, event, reported):
    uuids = {name: sighting.uuid for name, sighting in reported.items()}
    assert {sighting.uuid for sighting in here.sightings(event, pythonify=True)} == set(uuids.values())
    found = here.search_sightings(
        context="event", context_id=event.uuid, publish_timestamp="1d", include_attribute=True, include_event_meta=True, pythonify=True
    )
    assert {entry["attribute"].value for entry in found} == {plan["green"], plan["amber"], plan["strict"]}, found
    assert all(entry["event"].uuid == event.uuid for entry in found)

    heard = outside.search_sightings(context="event", context_id=event.uuid, publish_timestamp="1d")
    assert [line["Sighting"]["uuid"] for line in heard] == [uuids["green"]], heard
    assert heard[0]["Sighting"]["source"] == "" and plan["organisation"] not in json.dumps(heard), heard
    hidden, nowhere = (outside.add_sighting({"value": value})["errors"] for value in (plan["strict"], "nowhere.example.org"))
    assert hidden == nowhere and hidden[0] == 404, (hidden, nowhere)
    assert outside.delete_sighting(reported["green"])["errors"][0] == 404


def catalogues(plan, here, outside):
    assert [group.name for group in here.sharing_groups(pythonify=True)] == [plan["group"]]
    assert outside.sharing_groups(pythonify=True) == []
    assert isinstance(here.taxonomies(pythonify=True), list)
    tags = {tag.name for tag in here.search_tags("tlp:amber%", pythonify=True)}
    assert tags == {"tlp:amber", "tlp:amber+strict"}, tags
    assert not outside.search_tags("tlp:amber%", pythonify=True)


def arrival(plan, there, event, reported, began):
    """The owner receives the sightings, but not their authors or those internal to another organisation."""
    expected = {reported["green"].uuid, reported["amber"].uuid}
    while True:
        heard = [line["Sighting"] for line in there.search_sightings(context="event", context_id=event.uuid, publish_timestamp="1d")]
        if {sighting["uuid"] for sighting in heard} >= expected:
            break
        assert time.monotonic() < began + ARRIVAL_SECONDS_MAX, f"only {heard} arrived"
        time.sleep(0.2)
    seconds = time.monotonic() - began
    assert {sighting["uuid"] for sighting in heard} == expected, heard
    assert all(sighting["source"] == "" for sighting in heard) and plan["organisation"] not in json.dumps(heard), heard
    return seconds


def take_back(here, reported):
    assert here.delete_sighting(reported["strict"])["success"]
    assert here.delete_sighting(reported["strict"])["errors"][0] == 404


if __name__ == "__main__":
    main(sys.argv[1])
