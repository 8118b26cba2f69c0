#!/usr/bin/env python3
"""Two hubs share events, and one keeps a lake for a constituent. Engines must find in it what that account's API serves."""

import argparse
import json
import os
import shutil
import signal
import ssl
import subprocess
import sys
import time
import urllib.request
import uuid
from datetime import UTC, datetime
from pathlib import Path

import duckdb
from harness import Hub, eventually, hubs, program
from lake_expected import QUERIES, TLP, Report, strictest
from lake_support import SHIPPED, Bucket, Directory, DuckDb, Trino, statements

SAMPLES = Path(__file__).resolve().parent.parent / "samples"
ACCOUNT = "analytics@bank.example"
DAY_S = 86_400
KILLS_TRIED_MAX = 20


def domain(name: str, days_ago: int | None = None, tlp: str | None = None) -> dict:
    attribute = {"uuid": str(uuid.uuid4()), "type": "domain", "value": f"{name}.badhost.example", "to_ids": True}
    if days_ago is not None:
        attribute["first_seen"] = datetime.fromtimestamp(int(time.time()) - days_ago * DAY_S, UTC).isoformat()
    return attribute | ({"Tag": [{"name": tlp}]} if tlp else {})


class Check:
    def __init__(self, other: Hub, hub: Hub, folder: Path, target: Directory | Bucket) -> None:
        self.other, self.hub, self.folder, self.target = other, hub, folder, target
        self.engines: list[DuckDb | Trino] = [DuckDb(target)]
        self.key = hub.keys[ACCOUNT]
        self.published: set[str] = set()
        tables = f'[[lake]]\nname = "tables"\naccount = "{ACCOUNT}"\nevery = "1s"\n{target.settings("tables")}'
        hub.act("configure", f'{tables}\n[[lake]]\nname = "log"\ncontent = "log"\nevery = "1s"\n{target.settings("log")}')
        hub.run("hub", "config", "check")

    def api(self, path: str, body: dict | None = None) -> bytes:
        headers = {"Authorization": self.key, "Content-Type": "application/json", "Accept": "application/json"}
        request = urllib.request.Request(f"{self.hub.url}/{path}", None if body is None else json.dumps(body).encode(), headers)
        with urllib.request.urlopen(request, context=ssl.create_default_context(cafile=self.hub.certificate)) as response:
            return response.read()

    def publish(self, at: Hub, attributes: list[dict], *tags: str) -> str:
        event = {"uuid": str(uuid.uuid4()), "info": "Lures", "distribution": "3", "Attribute": attributes}
        event["Tag"] = [{"name": name} for name in tags or ["tlp:green"]]
        (self.folder / "event.json").write_text(json.dumps({"Event": event}))
        at.run("publish", self.folder / "event.json", "--to", "AT" if at is self.hub else "LU", "--lane", "urgent", codes=(0, 3))
        self.published.add(event["uuid"])
        return event["uuid"]

    def lakes(self) -> dict[str, dict]:
        return {lake["target"]["name"]: lake for lake in (self.hub.run("connector", "lake", "status", codes=None) or {}).get("lakes", [])}

    def settle(self) -> None:
        """Waits until everything has arrived, and for an update that began after that."""
        while self.published:
            event = self.published.pop()
            eventually("an event to arrive", lambda event=event: "summary" in (self.hub.run("show", event, codes=None) or {}))
        for _ in range(2):
            now = time.time()
            eventually("an update", lambda now=now: (self.lakes().get("tables", {}).get("target", {}).get("last_success") or 0) > now)

    def reports(self) -> list[Report]:
        def labels(element: dict) -> list[str]:
            return [name for tag in element.get("Tag", []) if (name := tag["name"].upper()) in TLP]

        reports = []
        for event in (one["Event"] for one in json.loads(self.api("events/restSearch", {}))["response"]):
            leaf = self.hub.run("show", event["uuid"])["summary"]["leaf"]
            entry = self.hub.run("log", leaf["origin"], "--from", str(leaf["index"]), "--limit", "1")["leaves"][0]
            for one in event["Attribute"]:
                seen = int(datetime.fromisoformat(one["first_seen"]).timestamp()) if one.get("first_seen") else None
                origin = (leaf["origin"].split("/")[0], leaf["index"], entry["time"])
                reports.append(Report(one["value"], event["uuid"], one["uuid"], strictest(labels(event) + labels(one)), seen, *origin))
        return reports

    def compare(self, step: str) -> None:
        self.settle()
        reports = self.reports()
        for engine in self.engines:
            rows = engine.query("SELECT value, object_uuid, attribute_uuid, tlp, hub, leaf FROM observables")
            assert sorted(rows) == sorted((one.value, one.event, one.attribute, one.tlp, one.hub, one.leaf) for one in reports), rows[:9]
            for name, answer in QUERIES.items():
                found, expected = engine.query(*statements(f"queries/{name}.sql")), answer(reports)
                assert found == expected and found, (type(engine).__name__, name, found, expected)
        print(f"{step}: {len(reports)} observables and {len(QUERIES)} queries as from the API", flush=True)

    def holds(self, text: str) -> bool:
        """Whether any file has the text: as it is, or in a decoded column."""
        files = [path for path in self.target.local("tables").rglob("*") if path.is_file()]
        decoded = [duckdb.execute("FROM read_parquet(?)", [str(path)]).fetchall() for path in files if path.suffix == ".parquet"]
        return text in repr(decoded) or any(text.encode() in path.read_bytes() for path in files)

    def share(self) -> None:
        self.publish(self.other, [domain("both", 1), domain("rising", 2), domain("falling", 9), domain("old", 30)])
        self.publish(self.other, [domain("rising", 10), domain("falling", 8), domain("strict-canary", 1, "tlp:amber+strict")])
        self.publish(self.other, [domain("amber", 3), domain("red-canary", 1, "tlp:red")], "tlp:amber", "PAP:RED")
        self.publish(self.hub, [domain("both"), domain("rising", 1), domain("falling", 1), domain("amber", 4), domain("alone", 5)])
        self.publish(self.hub, [domain("rising", 0), domain("old", 40), domain("strict-canary", 2, "tlp:amber+strict")])
        self.compare("shared")
        assert self.holds("alone.badhost") and not self.holds("canary")
        for engine in self.engines:
            assert engine.query("SELECT count(*) FROM alerts") == [(0,)]

    def kill_in_mid_export(self) -> None:
        def is_writing() -> bool:
            return any(part["objects"] is None for part in json.loads(self.target.read("tables/_manifest.json"))["parts"])

        pid = self.hub.pid
        for attempt in range(KILLS_TRIED_MAX):
            event = self.publish(self.other, [domain(f"bulk-{attempt}-{n}", n % 20) for n in range(500)])
            deadline = time.monotonic() + 15
            while not is_writing() and time.monotonic() < deadline:
                time.sleep(0.001)
            os.kill(pid, signal.SIGSTOP)
            if is_writing():
                break
            os.kill(pid, signal.SIGCONT)
        else:
            raise AssertionError("no export was caught under way")
        self.hub.act("kill")
        self.publish(self.other, [domain("both", 2), domain("meanwhile", 1)])
        self.hub.act("start")
        eventually("the lakes after the start", self.lakes)
        self.compare("killed in mid-export")
        self.other.run("withdraw", event, "--class", "error", "--reason", "a test")
        eventually("the withdrawal", lambda: all(report.event != event for report in self.reports()))
        self.compare("withdrawn")

    def erase(self) -> None:
        self.publish(self.hub, [domain("jane-doe", 1), domain("both", 1)])
        self.settle()
        assert self.holds("jane-doe")
        self.hub.run("subject", "erase", "jane-doe.badhost.example", "--republish", "--yes")
        self.compare("erased")
        assert not self.holds("jane-doe")

    def derive(self) -> None:
        out = self.folder / "campaigns"
        subprocess.run([sys.executable, "-B", SHIPPED / "campaigns.py", self.target.local("tables"), out], check=True, stdout=subprocess.DEVNULL)
        (file,) = out.glob("*.json")
        self.hub.run("publish", out, "--to", "AT", codes=(0, 3))
        self.settle()
        rows = self.engines[-1].query(f"SELECT observable, tlp, pap FROM observables WHERE object_uuid = '{file.stem}' AND to_detect")
        names = ["amber", "both", "falling", "old", "rising"]
        assert sorted(rows) == [(f"{name}.badhost.example", "TLP:AMBER", "PAP:RED") for name in names], rows
        print("derived: one campaign under the strictest marking of its inputs", flush=True)

    def analyse(self) -> None:
        def script(name: str, *arguments: str | Path) -> str:
            return subprocess.run([sys.executable, "-B", SHIPPED / name, lake, *arguments], check=True, stdout=subprocess.PIPE, text=True).stdout

        lake, out = self.folder / "training", self.folder / "linked"
        tag = 'misp-galaxy:mitre-attack-pattern="Phishing - T1566"'
        text = {"uuid": str(uuid.uuid4()), "type": "text", "value": "T1566", "Tag": [{"name": "tlp:amber"}]}
        first, second = self.publish(self.hub, [domain("first")], "tlp:green", tag), self.publish(self.hub, [domain("second"), text])
        self.settle()
        self.hub.run("connector", "lake", "export", lake, "--account", ACCOUNT, "--training")
        script("campaigns.py", out, "--method", "linkage")
        (file,) = (path.with_suffix("") for path in out.glob("*.inputs") if first in path.read_text())
        event = json.loads(file.read_text())["Event"]
        assert [one["value"] for one in event["Attribute"]] == ["shared technique T1566"], event
        assert event["Tag"][0] == {"name": "tlp:amber"}, event
        self.hub.run("publish", file, "--to", "AT", codes=(0, 3))
        assert {one["uuid"] for one in self.hub.run("show", event["uuid"])["derived_from"]} == {first, second}
        (result,) = json.loads(script("suggest.py", first, "--top", "100"))["results"]
        assert ["lures"] in [one["words"] for one in result["reports"] if one["id"] == second], result
        print("analysed: a technique joins two events and marks the result, and one is proposed for the other", flush=True)

    def other_tables(self) -> None:
        attribute = next(report.attribute for report in self.reports() if report.value.startswith("alone"))
        sighting = json.loads(self.api(f"sightings/add/{attribute}", {}))["Sighting"]
        self.hub.run("publish", SAMPLES / "intelmq.ndjson", "--to", "AT", codes=(0, 3))
        self.hub.run("alert", "send", "--title", "Wiper in energy grids", "--severity", "high", "--label", "green", codes=(0, 3))
        self.settle()
        events = [json.loads(line) for line in self.api("intelmq/events?min_score=0").splitlines()]
        served = {(one["classification.type"], one.get("source.ip")) for one in events if one.get("feed.name") == "Example CERT sensors"}
        for engine in self.engines:
            assert engine.query("SELECT sighting_uuid, attribute_uuid, kind FROM sightings") == [(sighting["uuid"], attribute, "seen")]
            assert engine.query("SELECT title, severity, tlp FROM alerts") == [("Wiper in energy grids", "high", "TLP:GREEN")]
            assert set(engine.query("SELECT classification, source_ip FROM intelmq_events")) == served != set()
            assert engine.query("SELECT count(*) FROM objects") == engine.query("SELECT count(*) FROM provenance WHERE is_current")
        once = self.hub.run("connector", "lake", "export", self.folder / "once", "--account", ACCOUNT)
        assert once["rows"] == self.lakes()["tables"]["summary"]["rows"] and not self.holds("canary"), once
        print(f"tables: {once['rows']}", flush=True)

    def audit_log(self) -> None:
        def audit(directory: Path) -> dict:
            roster = ["--consortium", self.hub.network.consortium, "--bundle", self.folder / "bundle"]
            done = subprocess.run([program("cresset-audit"), "--json", "tiles", directory, *roster], capture_output=True, check=False)
            assert done.returncode in (0, 9), done
            return json.loads(done.stdout)

        # Two leaves each, so that a tile becomes full.
        event = {"info": "Lure", "distribution": "3", "Tag": [{"name": "tlp:green"}]}
        (self.folder / "events.json").write_text(json.dumps([{"Event": event | {"uuid": str(uuid.uuid4())}} for _ in range(130)]))
        self.hub.run("publish", self.folder / "events.json", "--only", "--to", "AT", codes=(0, 3))
        origin = self.hub.run("log")["origin"]
        self.hub.run("audit", "export", self.folder / "bundle")
        eventually("the log", lambda: self.hub.run("connector", "lake", "status")["lakes"][1]["summary"]["rows"]["leaves"] > 256)
        checkpoint = self.target.read(f"log/{origin}/checkpoint")
        copy = Path(shutil.copytree(self.target.local("log") / origin, self.folder / "log"))
        (copy / "checkpoint").write_bytes(checkpoint)
        size = audit(copy)["log"]["size"]
        assert size > 256
        for name in ["checkpoint", "tile/0/000", "tile/1/000.p/1", "tile/entries/000"]:
            content = (copy / name).read_bytes()
            (copy / name).write_bytes(content[:-20] + bytes([content[-20] ^ 1]) + content[-19:])
            assert not audit(copy)["verified"], name
            (copy / name).write_bytes(content)
        print(f"log: {size} leaves verify, and changed files do not", flush=True)

    def pause_server(self, pid: int) -> None:
        os.kill(pid, signal.SIGSTOP)
        try:
            event = self.publish(self.hub, [domain("during-outage", 1)])
            eventually("sharing to go on", lambda: "summary" in (self.other.run("show", event, codes=None) or {}))
            eventually("a backlog", lambda: self.lakes()["tables"]["target"]["backlog"] > 0)
        finally:
            os.kill(pid, signal.SIGCONT)
        self.compare("server paused")

    def refuse_bad_buckets(self, bucket: Bucket) -> None:
        bucket.client.create_bucket(Bucket="versioned")
        bucket.client.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
        (self.folder / "wrong.key").write_text("wrong")
        cases = {
            "versioning": bucket.settings("a", bucket="versioned"),
            "NoSuchBucket": bucket.settings("b", bucket="absent"),
            "key_file": bucket.settings("c", key_file="wrong.key"),
        }
        lakes = (f'[[lake]]\nname = "bad-{n}"\naccount = "{ACCOUNT}"\n{one}' for n, one in enumerate(cases.values()))
        self.hub.act("configure", "\n".join(lakes))
        eventually("the errors", lambda: sum(bool(lake["target"]["error"]) for lake in self.lakes().values()) == len(cases))
        failed = [check["finding"] for check in self.hub.run("doctor", codes=(1,))["checks"] if check["verdict"] == "fail"]
        for number, word in enumerate(cases):
            assert any(f"bad-{number}" in finding and word in finding for finding in failed), (word, failed)
        assert not bucket.client.list_objects_v2(Bucket="versioned").get("Contents")
        print("doctor names a versioned bucket, a missing one and a wrong secret", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--s3", nargs=5, metavar=("URL", "CA", "ACCESS_KEY", "SECRET", "PID"), help="the server is paused by its PID")
    parser.add_argument("--trino", type=int, metavar="PORT")
    arguments = parser.parse_args()
    # An exception stops the hubs; the signal alone would leave them running.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with hubs(f"{ACCOUNT} --kind constituent --need-to-know") as (other, hub, folder):
        target = Bucket(folder, *arguments.s3[:4]) if arguments.s3 else Directory(folder)
        check = Check(other, hub, folder, target)
        check.settle()
        if arguments.trino:
            check.engines.append(Trino(arguments.trino))
        check.share()
        check.kill_in_mid_export()
        check.erase()
        if arguments.s3:
            check.pause_server(int(arguments.s3[4]))
        check.derive()
        check.analyse()
        check.other_tables()
        check.audit_log()
        if isinstance(target, Bucket):
            check.refuse_bad_buckets(target)


if __name__ == "__main__":
    main()
