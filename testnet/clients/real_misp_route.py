"""Connects two real MISP servers through two hubs, for the checks of real_misp_sync.py."""

import base64
import json
import ssl
import sys
import time
import urllib.error
import urllib.request
import uuid
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

Json = dict[str, Any]

WAIT_SECONDS_MAX = 600
# Longer than a second, which is what MISP's timestamps count.
PAUSE_SECONDS = 2


class Api:
    """MISP's API, at a MISP server or a hub."""

    def __init__(self, url: str, key_file: str, ca_file: str) -> None:
        self.url, self.key, self.ca = url.rstrip("/"), Path(key_file).read_text().strip(), Path(ca_file)
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=ca_file))
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls)

    def find(self, path: str, body: Json | bytes | None = None) -> Any:
        """Returns the response, or None for 404."""
        headers = {"Authorization": self.key, "Accept": "application/json", "Content-Type": "application/json"}
        data = json.dumps(body).encode() if isinstance(body, dict) else body
        try:
            request = urllib.request.Request(f"{self.url}/{path}", data, headers)
            with self.opener.open(request, timeout=WAIT_SECONDS_MAX) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            if error.code == 404:
                return None
            sys.exit(f"{self.url}/{path}: {error.code} {error.read()[:500]!r}")

    def call(self, path: str, body: Json | bytes | None = None) -> Any:
        response = self.find(path, body)
        if response is None:
            sys.exit(f"{self.url}/{path}: 404")
        return response

    def event(self, event: str) -> Json:
        found = self.find(f"events/view/{event}/deleted[]:0/deleted[]:1")
        return dict(found["Event"]) if found else {}

    def connect(self, hub: "Api", cleanup: ExitStack, options: Json) -> Json:
        """Adds a hub as a remote server, until `cleanup` ends."""
        remote = hub.call("servers/getVersion")["uuid"]
        if self.find(f"organisations/view/{remote}") is None:
            self.call("admin/organisations/add", {"name": f"Hub {remote[:8]}", "uuid": remote, "local": 0})
        owner = self.call(f"organisations/view/{remote}")["Organisation"]["id"]
        certificate = base64.b64encode(hub.ca.read_bytes()).decode()
        fields = {"name": "Cresset check", "url": hub.url, "authkey": hub.key, "remote_org_id": owner}
        server = self.call("servers/add", {**fields, "submitted_cert": certificate, **options})["Server"]
        cleanup.callback(self.call, f"servers/delete/{server['id']}", {})
        return {**server, "remote_uuid": remote}


class Route:
    """The way from server `a` through both hubs to server `b`. Each has names of its own."""

    def __init__(self, a: Api, b: Api, hub_a: Api, hub_b: Api, cleanup: ExitStack) -> None:
        self.a, self.b, self.run = a, b, uuid.uuid4().hex[:8]
        self.hub_a, self.hub_b = hub_a, hub_b
        self.tag = a.call("tags/add", {"name": f"cresset-check:{self.run}"})["Tag"]
        # Only the events of this run are pushed.
        rules = json.dumps({"tags": {"OR": [self.tag["id"]], "NOT": []}, "orgs": {"OR": [], "NOT": []}})
        push = {"push": 1, "push_sightings": 1, "push_galaxy_clusters": 1, "push_rules": rules}
        self.hub_at_a = a.connect(hub_a, cleanup, push)
        self.hub_at_b = b.connect(hub_b, cleanup, {"pull": 1, "pull_galaxy_clusters": 1})

    def value(self, name: str) -> str:
        return f"{name}.{self.run}.example.org"

    def attribute(self, name: str, **fields: Any) -> Json:
        known = {"uuid": self.uuid(name), "type": "domain", "category": "Network activity", "distribution": 5}
        return {**known, "value": self.value(name), "to_ids": True, "comment": "Grüße", **fields}

    def uuid(self, name: str) -> str:
        return str(uuid.uuid5(uuid.NAMESPACE_DNS, self.value(name)))

    def add_event(self, name: str, tags: list[str], **fields: Any) -> str:
        labels = [{"name": tag} for tag in [*tags, self.tag["name"]]]
        event = {"uuid": self.uuid(name), "info": f"sync check {self.run} {name}", "Tag": labels, **fields}
        self.a.call("events/add", {"Event": event})
        return self.uuid(name)

    def pull(self, event: str) -> Json:
        """Lets B pull once, and returns its copy of the event."""
        self.b.call(f"servers/pull/{self.hub_at_b['id']}/full")
        return self.b.event(event)

    def withdraw(self, event: str, withdrawal_class: str) -> None:
        """Withdraws the event at hub A, and checks that one pull empties B's copy."""
        self.hub_a.call("withdrawals", {"uuid": event, "class": withdrawal_class, "reason": "end of the check"})
        wait_until("hub B has the withdrawal", lambda: not self.hub_b.find(f"events/view/{event}/metadata:1"))
        copy = self.pull(event)
        left = [one["value"] for one in copy["Attribute"] if self.run in one["value"]]
        require(not left, f"{len(left)} values outlast the withdrawal, such as {left[:3]}")
        require(self.run not in copy["info"], "the title outlasts the withdrawal")
        # MISP refuses an event without attributes, so the hub adds a comment.
        types, counted = [one["type"] for one in live_attributes(copy)], int(copy["attribute_count"])
        require((types, counted) == (["comment"], 1), f"the emptied event has {types[:3]}, and counts {counted}")
        print(f"ok: a withdrawal of the class {withdrawal_class} empties the copy")


def live_attributes(event: Json) -> list[Json]:
    return [one for one in event.get("Attribute", []) if not one.get("deleted")]


def require(holds: bool, failure: str) -> None:
    if not holds:
        sys.exit(f"FAILED: {failure}")


def wait_until(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    time.sleep(PAUSE_SECONDS)
    while not holds():
        require(time.monotonic() < deadline, f"timed out waiting until {what}")
        time.sleep(PAUSE_SECONDS)
