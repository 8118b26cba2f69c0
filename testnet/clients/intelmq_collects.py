"""IntelMQ's MISP collector works through a hub: it takes the events that an analyst tagged for it, and tags them as done.

Takes a plan as JSON: url, ca, key, event, values (some of what the event holds), other_key (of another organisation).
"""
import base64
import json
import os
import sys

from intelmq.bots.collectors.misp.collector import MISPCollectorBot
from intelmq.lib.bot import BotLibSettings
from pymisp import PyMISP

TODO, DONE = "intelmq:todo", "intelmq:done"

# The bot logs to standard output until it exits, but only the result may appear there.
result = os.fdopen(os.dup(1), "w")
os.dup2(2, 1)

with open(sys.argv[1]) as file:
    plan = json.load(file)


def tags(key):
    """Names of the event's tags, as the owner of a key sees them."""
    event = PyMISP(plan["url"], key, ssl=plan["ca"]).get_event(plan["event"])
    return {tag["name"] for tag in event["Event"].get("Tag", [])}


before = tags(plan["other_key"])
analyst = PyMISP(plan["url"], plan["key"], ssl=plan["ca"])
answer = analyst.tag(plan["event"], TODO)
assert "errors" not in answer, answer

bot = MISPCollectorBot(
    "misp-collector",
    settings=BotLibSettings
    | {
        "misp_url": plan["url"],
        "misp_key": plan["key"],
        "http_verify_cert": plan["ca"],
        "misp_tag_to_process": TODO,
        "misp_tag_processed": DONE,
        "rate_limit": 0,
    },
)
bot.process()
# The queue in memory that stands in for Redis.
reports = bot._Bot__destination_pipeline.state["output"]
assert len(reports) == 1, f"{len(reports)} events collected"
event = json.loads(base64.b64decode(json.loads(reports[0])["raw"]))
assert event["uuid"] == plan["event"], event["uuid"]
for value in plan["values"]:
    assert value in json.dumps(event), f"{value} is missing"

after = tags(plan["key"])
assert DONE in after and TODO not in after, after
# Work on an event changes nothing for others.
assert tags(plan["other_key"]) == before
print(json.dumps({"collected": len(reports)}), file=result)
