"""IntelMQ's REST API output sends events to one hub; its HTTP collector and JSON parser fetch them from another.

Takes a plan as JSON: url, ca and key of the sending hub; other, with url, ca, key and country; value, an indicator that the other hub
has in another format.
"""

import json
import os
import sys
import time
from pathlib import Path
from typing import Any

from intelmq.bots.collectors.http.collector_http import HTTPCollectorBot
from intelmq.bots.outputs.restapi.output import RestAPIOutputBot
from intelmq.bots.parsers.json.parser import JSONParserBot
from intelmq.lib import utils
from intelmq.lib.bot import BotLibSettings

DEADLINE_S = 120
Event = dict[str, Any]


def send(plan: dict[str, Any], events: list[Event], *, nested: bool) -> None:
    """Sends each event by itself, as the bot does."""
    settings = {
        "host": plan["url"] + "/intelmq/events?route_victims=true",
        "http_verify_cert": plan["ca"],
        "auth_type": "http_header",
        "auth_token_name": "Authorization",
        "auth_token": plan["key"],
        "hierarchical_output": nested,
    }
    bot = RestAPIOutputBot("cresset-output", settings=BotLibSettings | settings)
    for event in events:
        bot.process_message({"__type": "Event", "feed.name": "Example sensors", "tlp": "GREEN"} | event)


def collect(hub: dict[str, Any]) -> list[Event]:
    """Runs the collector once, always with the same URL, and parses what it got."""
    settings = {
        "http_url": hub["url"] + "/intelmq/events?consumer=intelmq&min_score=0",
        "http_verify_cert": hub["ca"],
        "http_header": {"Authorization": hub["key"]},
        "name": "Cresset",
        "rate_limit": 0,
    }
    collector = HTTPCollectorBot("cresset-collector", settings=BotLibSettings | settings)
    collector.process()
    # The queue in memory that stands in for Redis.
    queue = collector._Bot__destination_pipeline.state["output"]
    reports = [json.loads(queue.pop(0)) for _ in list(queue)]
    parser = JSONParserBot("cresset-parser", settings=BotLibSettings | {"splitlines": True})
    return [event for report in reports for event in parser.process_message(report)["output"]]


def main() -> dict[str, int]:
    with open(sys.argv[1]) as file:
        plan = json.load(file)
    # In `requests`, these win over the certificate that a bot's session pins.
    for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):
        os.environ.pop(name, None)
    # The output bot insists on the configuration file of an installation.
    runtime = Path(sys.argv[1]).with_name("runtime.yaml")
    runtime.write_text("global: {}\n")
    utils.RUNTIME_CONF_FILE = str(runtime)
    other = plan["other"]
    earlier = collect(other)
    assert any(event.get("source.fqdn") == plan["value"] for event in earlier), "a MISP attribute is missing"

    attack = {"classification.type": "brute-force", "destination.ip": "198.51.100.22", "extra.attempts": 3, "extra.confidence": 7}
    victim = {"classification.type": "infected-system", "malware.name": "examplebot"}
    flat: list[Event] = [
        attack | {"source.ip": "203.0.113.1"},
        attack | {"source.ip": "203.0.113.66", "tlp": "RED"},
        victim | {"source.ip": "198.51.100.1", "source.geolocation.cc": "US"},
        victim | {"source.ip": "198.51.100.2", "source.geolocation.cc": other["country"]},
    ]
    send(plan, flat, nested=False)
    send(plan, [attack | {"source.ip": "203.0.113.2"}], nested=True)

    expected = ["198.51.100.2", "203.0.113.1", "203.0.113.2"]
    events: list[Event] = []
    deadline = time.monotonic() + DEADLINE_S
    while len(events) < len(expected) and time.monotonic() < deadline:
        time.sleep(1)
        # Each response repeats the one before, which a pipeline's deduplicator drops.
        known = {event["source.ip"] for event in events}
        events += [event for event in collect(other) if event.get("feed.name") == "Example sensors" and event["source.ip"] not in known]
    assert sorted(event["source.ip"] for event in events) == expected, events
    assert not any("destination.ip" in event for event in events), "the target of an attack left the country"
    assert not any("extra.attempts" in event for event in events), "an unknown extra field left the country"
    assert sum(event.get("extra.confidence", 0) for event in events) == 14, events
    assert collect(other), "the last response was not repeated"
    assert collect(other) == [], "events came three times"
    return {"collected": len(events), "converted": len(earlier)}


# The bots log to the standard output, where only the result belongs.
with os.fdopen(os.dup(1), "w") as result:
    os.dup2(2, 1)
    print(json.dumps(main()), file=result)
