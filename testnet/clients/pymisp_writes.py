"""Works on events with PyMISP: drafts, changes of single elements, later versions, and what others learn of it.

usage: pymisp_writes.py PLAN.json    the scenario `national` writes the plan: what to do, address, certificate and keys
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
    print(json.dumps({"works": works, "contributes": contributes, "hears": hears}[plan["does"]](plan, here)))


def works(plan, here):
    """An analyst writes an event, shares it, and goes on with its next version."""
    elsewhere = PyMISP(plan["reader"]["url"], plan["reader"]["key"], ssl=plan["reader"]["ca"])
    stranger = PyMISP(plan["url"], plan["stranger_key"], ssl=plan["ca"])
    event = new_event("Loader, first notes (fictional)")
    event.add_attribute("domain", "one.writes.example.org", comment="c2")
    event = fine(here.add_event(event, pythonify=True))
    assert event.published is False and event.Contribution["state"] == "draft", event.to_json()

    event.info = "Loader with two panels (fictional)"
    event = fine(here.update_event(event, pythonify=True))
    second = fine(here.add_attribute(event, {"type": "domain", "category": "Network activity", "value": "two.writes.example.org"}, pythonify=True))
    sample = MISPObject("file")
    sample.add_attribute("sha256", "8" * 64)
    fine(here.add_object(event, sample, pythonify=True))
    second.comment = "panel"
    assert fine(here.update_attribute(second, pythonify=True)).comment == "panel"
    fine(here.tag(second, "tlp:amber"))
    fine(here.tag(event, 'workflow:state="complete"'))
    fine(here.untag(event, 'workflow:state="complete"'))
    read = here.get_event(event, pythonify=True)
    assert (read.info, len(read.attributes), len(read.objects)) == (event.info, 2, 1), read.to_json()
    assert [tag.name for tag in read.tags] == ["tlp:green"], read.to_json()
    assert [line.uuid for line in here.search_index(published=False, pythonify=True)] == [event.uuid]

    foreign(stranger, read)
    assert not elsewhere.event_exists(event.uuid), "a draft is out"
    answer = fine(here.publish(event))
    assert answer["Release"]["to"] == [plan["reader"]["country"]], answer
    there = arrival(elsewhere, event.uuid, lambda event: True)
    assert [attribute.value for attribute in there.attributes] == ["one.writes.example.org"], there.to_json()

    # The next version goes out with the change: the event is marked as published.
    event = here.get_event(event, pythonify=True)
    assert event.published
    event.info = "Loader, sinkholed (fictional)"
    event.attributes[0].comment = "sinkhole"
    event = fine(here.update_event(event, pythonify=True))
    there = arrival(elsewhere, event.uuid, lambda there: there.info == event.info)
    assert there.attributes[0].comment == "sinkhole", there.to_json()
    foreign(stranger, event, is_visible=True)

    mistake = new_event("Shared by mistake (fictional)")
    mistake.published = True
    mistake = fine(here.add_event(mistake, pythonify=True))
    assert "Every hub stops serving it" in fine(here.unpublish(mistake))["message"]
    assert here.get_event(mistake, pythonify=True).published is False
    fine(here.publish(mistake))
    arrival(elsewhere, mistake.uuid, lambda there: there.info == mistake.info)
    assert "Every hub stops serving it" in fine(here.delete_event(mistake))["message"]
    assert not here.event_exists(mistake)
    draft = fine(here.add_event(new_event("Never to be shared (fictional)"), pythonify=True))
    fine(here.delete_event(draft))
    assert not here.event_exists(draft)
    return {"event": event.uuid}


def foreign(stranger, event, is_visible=False):
    """Another organisation cannot change the event, and learns only what it may already see."""
    status = 403 if is_visible else 404
    assert bool(stranger.event_exists(event.uuid)) == is_visible
    mine = new_event("Mine (fictional)")
    mine.uuid = event.uuid
    refused(stranger.update_event(mine), status)
    refused(stranger.add_attribute(event, {"type": "domain", "value": "mine.example.org"}), status)
    if not is_visible:
        # Another organisation's tag on a visible event is local to that organisation.
        refused(stranger.tag(event, "tlp:clear"), status)
    refused(stranger.publish(event), status)
    refused(stranger.delete_event(event), status)


def contributes(plan, here):
    """A constituent submits an event for the hub's operators to publish."""
    event = new_event("Scans of the grid (fictional)")
    event.add_attribute("ip-src", "198.51.100.99", comment="scanner", to_ids=False)
    event.publish()
    event = fine(here.add_event(event, pythonify=True))
    assert event.published is False and event.Contribution["state"] == "submitted", event.to_json()
    return {"event": event.uuid}


def hears(plan, here):
    """Checks the outcome of the contribution."""
    event = fine(here.get_event(plan["event"], pythonify=True))
    assert event.published and not hasattr(event, "Contribution"), event.to_json()
    return {"event": event.uuid}


def new_event(title):
    event = MISPEvent()
    event.info = title
    event.add_tag("tlp:green")
    return event


def fine(answer):
    assert not (isinstance(answer, dict) and "errors" in answer), answer
    return answer


def refused(answer, status):
    assert answer.get("errors", [None])[0] == status, answer


def arrival(misp, uuid, is_it):
    """Waits for the expected version of the event at another hub, and returns it."""
    began = time.monotonic()
    while True:
        if misp.event_exists(uuid) and is_it(event := misp.get_event(uuid, pythonify=True)):
            return event
        assert time.monotonic() < began + ARRIVAL_SECONDS_MAX, "the event does not arrive"
        time.sleep(0.1)


if __name__ == "__main__":
    main(sys.argv[1])
