"""Reads a running hub with PyMISP, as each of several accounts, and looks for anything that an account must not see.

usage: pymisp_reads.py PLAN.json    the scenario `national` writes the plan: address, certificate, accounts, what each one sees
"""

import json
import re
import sys
import warnings
from concurrent.futures import ThreadPoolExecutor

import requests
from pymisp import PyMISP
from pymisp.exceptions import PyMISPError

warnings.simplefilter("ignore")


def main(path):
    with open(path) as file:
        plan = json.load(file)
    wrong_keys(plan)
    # Side by side, since the hub pads the time of every "not found".
    with ThreadPoolExecutor(len(plan["accounts"])) as pool:
        checks = sum(pool.map(lambda account: Account(plan, account).read(), plan["accounts"]))
    print(json.dumps({"accounts": len(plan["accounts"]), "checks": checks}))


def wrong_keys(plan):
    answer = requests.get(f"{plan['url']}/events/index", headers={"Authorization": "x" * 40}, verify=plan["ca"], timeout=30)
    assert answer.status_code == 403 and {"name", "message", "url"} <= answer.json().keys(), answer.text
    try:
        PyMISP(plan["url"], "y" * 40, ssl=plan["ca"])
    except PyMISPError:
        return
    raise AssertionError("a wrong key connects")


class Account:
    """One account, and every answer that it got."""

    def __init__(self, plan, account):
        self.plan, self.account, self.answers, self.checks = plan, account, [], 0
        self.misp = PyMISP(plan["url"], account["key"], ssl=plan["ca"])
        self.session = self.misp._PyMISP__session
        self.session.hooks["response"].append(lambda answer, *_, **__: self.answers.append(answer.text))

    def check(self, found, expected, what):
        assert found == expected, f"{self.account['name']}: {what}: {found!r} instead of {expected!r}"
        self.checks += 1

    def read(self):
        self.session_and_roles()
        self.attribute_types()
        self.layered_event()
        self.searches()
        self.pages()
        self.unchanged_lists()
        if not self.account["sees_secret"]:
            self.secret_event()
        self.every_route()
        self.nothing_else()
        return self.checks

    def session_and_roles(self):
        user = self.misp.get_user(pythonify=True)
        self.check(user.email, self.account["name"], "own name")
        self.check(self.misp.misp_instance_version["version"].startswith("2.5."), True, "version")
        self.check(self.misp.get_user("1").get("errors", [0])[0], 404, "another user")

    def attribute_types(self):
        remote, local = self.misp.describe_types_remote, self.misp.describe_types_local
        self.check(remote["sane_defaults"], local["sane_defaults"], "defaults of the types")
        for name in ("types", "categories"):
            self.check(sorted(remote[name]), sorted(local[name]), name)
        for category, types in local["category_type_mappings"].items():
            self.check(set(remote["category_type_mappings"][category]), set(types), f"types of {category}")

    def layered_event(self):
        uuid, sees = self.plan["event"], self.account["sees"]
        event = self.misp.get_event(uuid, pythonify=True)
        values = sorted(attribute.value for attribute in event.attributes if attribute.type == "domain")
        self.check(values, sees, "values of the event")
        inside = [attribute.value for an_object in event.objects for attribute in an_object.attributes]
        self.check(int(event.attribute_count), len(event.attributes) + len(inside), "count of attributes")
        self.check(self.misp.get_event(event.id, pythonify=True).uuid, uuid, "the event by its number")
        self.check(self.misp.event_exists(uuid), True, "whether the event exists")
        # A pulling MISP lowers the distribution by one level, and must not forward restricted events.
        levels = {attribute.value: int(attribute.distribution) for attribute in event.attributes}
        self.check(int(event.distribution), 2, "distribution under TLP:GREEN")
        narrow = {value: levels[value] for value in sees if not value.startswith(("clear", "green"))}
        self.check(set(narrow.values()) <= {0}, True, f"distribution of stricter attributes {narrow}")

    def searches(self):
        uuid = self.plan["event"]
        for value in self.plan["values"]:
            found = int(value in self.account["sees"])
            for controller in ("events", "attributes"):
                results = self.misp.search(controller, value=value, pythonify=True)
                self.check(len(results), found, f"{controller} with {value}")
            rows = self.misp.search("attributes", value=value, return_format="csv", pythonify=True)
            exported = found and not value.startswith("red")
            self.check(len(rows), int(exported), f"rows with {value}")
        self.check(len(self.misp.search_index(eventinfo="layers", pythonify=True)), 1, "index by title")
        self.check(len(self.misp.search("events", tags=["tlp:green"], uuid=uuid)), 1, "events by tag")
        self.check(len(self.misp.search("events", tags={"NOT": ["tlp:green"]}, uuid=uuid)), 0, "events without tag")
        self.check(len(self.misp.search("objects", object_name="file", uuid=uuid)), 0, "objects by another's uuid")
        self.check(len(self.misp.search("objects", object_name="file")), 1, "objects by name")
        self.check(len(self.misp.search("events", metadata=True, eventid=uuid)[0]["Event"].get("Attribute", [])), 0, "metadata")
        self.check(self.misp.search("events", sharinggroup=1)["errors"][0], 400, "a filter that is unknown here")
        scored = self.misp.search("attributes", eventid=uuid, include_decay_score=True, pythonify=True)
        self.check({one.decay_score[0]["DecayingModel"]["id"] for one in scored}, {"1"}, "decay scores")
        self.check(self.misp.search("attributes", eventid=uuid, exclude_decayed=True, score=100)["Attribute"], [], "decayed attributes")
        self.check(len(self.misp.search("events", enforce_warninglist=True, uuid=uuid)), 1, "events without listed values")
        self.check(self.misp.warninglists(), [], "warning lists")
        self.check(self.misp.values_in_warninglist(["8.8.8.8"]), [], "values on them")
        self.check(self.misp.galaxies(), [], "galaxies of events that have none")
        self.check(self.misp.search("events", return_format="stix2", uuid=uuid)["type"], "bundle", "the event in STIX")
        self.check([role.name for role in self.misp.roles(pythonify=True)], ["Reader"], "roles")
        for nothing in (self.misp.servers, self.misp.feeds, self.misp.object_templates):
            self.check(nothing(), [], nothing.__name__)
        tags = {tag.name for tag in self.misp.tags(pythonify=True)}
        self.check("tlp:green" in tags, True, "tags")
        self.check(self.account["hidden_tag"] in tags if self.account["hidden_tag"] else False, False, "hidden tags")

    def pages(self):
        seen, page = set(), 1
        while events := self.misp.search("events", eventinfo="Small event", limit=10, page=page, metadata=True):
            seen |= {event["Event"]["uuid"] for event in events}
            page += 1
        self.check((len(seen), page), (self.plan["small"], self.plan["small"] // 10 + 2), "small events on pages of ten")

    def unchanged_lists(self):
        """What a MISP server does every few minutes."""
        target, asked = f"{self.plan['url']}/events/index", {"minimal": 1, "published": 1}
        headers = {"Accept": "application/json", "Content-Type": "application/json"}
        first = self.session.post(target, json=asked, headers=headers, verify=self.plan["ca"])
        self.check(first.headers["X-Result-Count"], str(self.account["events"]), "number of events")
        self.check(len(first.json()), self.account["events"], "events in the list")
        fields = {"id", "timestamp", "sighting_timestamp", "published", "uuid", "orgc_uuid"}
        self.check(set(first.json()[0]), fields, "fields of the list")
        headers["If-None-Match"] = first.headers["ETag"]
        again = self.session.post(target, json=asked, headers=headers, verify=self.plan["ca"])
        self.check((again.status_code, again.text), (304, ""), "the same list again")

    def secret_event(self):
        """Hidden and missing objects get the same response."""
        nowhere = "00000000-0000-4000-8000-000000000000"
        answers = [self.misp.get_event(uuid)["errors"] for uuid in (self.plan["secret_event"], nowhere)]
        for status, answer in answers:
            answer.pop("url")
        self.check(answers[0], answers[1], "a hidden event")
        self.check(self.misp.event_exists(self.plan["secret_event"]), False, "whether a hidden event exists")

    def every_route(self):
        """Calls every read route, including new ones, so that `nothing_else` can check the responses."""
        document = self.session.get(f"{self.plan['url']}/openapi.json", verify=self.plan["ca"]).json()
        questions = [
            (method, path, operation)
            for path, item in document["paths"].items()
            for method, operation in item.items()
            if method == "get" or (isinstance(operation, dict) and operation.get("x-only-reads"))
        ]
        self.check(len(questions) > 20, True, "questions in the description")
        headers = {"Accept": "application/json", "Content-Type": "application/json"}
        for method, path, operation in questions:
            for event in (self.plan["event"], self.plan["secret_event"]):
                target = re.sub(r"\{\w+\}", event, path.replace("{named}", f"uuid:{event}/deleted[]:0/deleted[]:1"))
                has_fields = "requestBody" in operation and "{" not in path
                bodies = [{}, {"uuid": event}, {"eventid": event, "deleted": [0, 1]}] if has_fields else [None]
                for body in bodies:
                    answer = self.session.request(method, self.plan["url"] + target, json=body, headers=headers, verify=self.plan["ca"])
                    self.check(answer.status_code < 500, True, f"{method} {target} {body}")

    def nothing_else(self):
        told = "".join(self.answers)
        for hidden in self.account["hidden"]:
            self.check(hidden in told, False, f"`{hidden}` in any answer")


if __name__ == "__main__":
    main(sys.argv[1])
