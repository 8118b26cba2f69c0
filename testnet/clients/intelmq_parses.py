#!/usr/bin/env python3
"""IntelMQ's JSON parser takes every line that two hubs serve: of awkward events, of a sample of each format and of the test data."""

import json
import os
import ssl
import urllib.request
import uuid
from pathlib import Path
from typing import Any

from harness import Hub, check, eventually, hubs
from intelmq.bots.parsers.json.parser import JSONParserBot
from intelmq.lib import utils
from intelmq.lib.bot import BotLibSettings

REPOSITORY = Path(__file__).resolve().parents[2]
CORPUS = Path(os.environ.get("CRESSET_TEST_DATA", REPOSITORY.parent / "shared")) / "corpus"
REPORTS = ["stix/unit42-playbooks", "misp/pymisp-tests", "intelmq/tests/bots/parsers/json"]
# Of each folder.
REPORTS_MAX = 15
ACCOUNT = "intelmq"
BREAKS = "one\u2028two\u2029three\x85four"
VALUES = [
    ("domain", "bücher.example"),
    ("domain", "faß.example"),
    ("hostname", "_dmarc.under_score.example"),
    ("url", "http://[2001:db8::1]:8080/a"),
    ("url", "http://bücher.example/ü"),
    ("ip-dst|port", "203.0.113.7|443"),
    ("ip-src", "2001:db8:1::/48"),
    ("domain", "control.example"),
]


def parse(text: str) -> list[Any]:
    report = {"__type": "Report", "feed.name": "Cresset", "raw": utils.base64_encode(text)}
    parser = JSONParserBot("cresset-parser", settings=BotLibSettings | {"splitlines": True, "logging_level": "ERROR"})
    return list(parser.process_message(report)["output"])


def fetch(hub: Hub) -> list[str]:
    """All pages."""
    pages, cursor, more = [], "start", True
    while more:
        url = f"{hub.url}/intelmq/events?min_score=0&cursor={cursor}"
        request = urllib.request.Request(url, headers={"Authorization": hub.keys[ACCOUNT]})
        with urllib.request.urlopen(request, context=ssl.create_default_context(cafile=hub.certificate)) as response:
            pages.append(response.read().decode())
            cursor, more = response.headers["X-Next-Cursor"], response.headers["X-More"] == "true"
    return [page for page in pages if page]


def fill(hub: Hub, folder: Path, cases: list[dict[str, Any]]) -> None:
    reports = [path for name in REPORTS for path in sorted((CORPUS / name).rglob("*.json"))[:REPORTS_MAX]]
    for path in [*reports, *(REPOSITORY / "testnet/samples").iterdir()]:
        hub.run("publish", path, "--label", "green", codes=None)
    common = {"feed.name": "Awkward", "classification.type": "scanner", "source.ip": "203.0.113.9", "tlp": "GREEN"}
    (folder / "events.ndjson").write_text("".join(json.dumps(common | case["given"]) + "\n" for case in cases))
    hub.run("publish", folder / "events.ndjson", codes=None)
    attributes = [{"type": kind, "value": value, "to_ids": True, "comment": BREAKS} for kind, value in VALUES]
    event = {"uuid": str(uuid.uuid4()), "info": BREAKS, "distribution": "3", "Tag": [{"name": "tlp:green"}], "Attribute": attributes}
    (folder / "event.json").write_text(json.dumps({"Event": event}))
    hub.run("publish", folder / "event.json", codes=None)


def main() -> None:
    cases = [json.loads(line) for line in (REPOSITORY / "testnet/fixtures/intelmq-fields.ndjson").read_text().splitlines()]
    check(len(parse("\n".join(json.dumps(case["served"]) for case in cases))) == len(cases), "the fixture does not parse")
    with hubs(f"{ACCOUNT} --kind organisation") as (first, second, folder):
        fill(first, folder, cases)
        for hub in (first, second):
            eventually("the events to arrive", lambda hub=hub: "control.example" in "".join(fetch(hub)))
            pages = fetch(hub)
            events = [event for page in pages for event in parse(page)]
            check(len(events) == sum(page.count("\n") for page in pages), "IntelMQ dropped lines")
            check(any(event.get("extra.protocol.transport") == "quic" for event in events), "a moved field is lost")
            check(any(event.get("comment") == BREAKS for event in events), "a comment is changed")
            print(f"{hub.country}: IntelMQ parses all {len(events)} events.")


if __name__ == "__main__":
    main()
