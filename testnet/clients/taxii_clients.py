"""taxii2-client and stix2 use two real hubs, stix2-validator checks what they get, and a hub polls medallion.

usage: taxii_clients.py    with the programs in CRESSET_BIN; the validator needs the schemas in CRESSET_TEST_DATA
"""

import json
import os
import shutil
import uuid
from pathlib import Path
from typing import Any

import requests
import stix2
import stix2validator
from harness import Hub, eventually, hubs
from taxii2client.common import TokenAuth
from taxii2client.v21 import Collection, Server, as_pages
from taxii_support import (
    AMBER,
    GREEN,
    PASSWORD,
    RED,
    USER,
    indicator,
    peer,
    self_signed,
)

SCHEMAS = Path(os.environ.get("CRESSET_TEST_DATA", "")) / "corpus/stix21/json-schemas/schemas"
BATCH = 2_500
ACCOUNTS = [
    "siem@cert.example --kind organisation --publishes",
    "soc@grid.example --kind constituent --contributes",
    "soc@shop.example --kind constituent",
    "platform@cert.example --kind organisation --stix-version 2.1",
]


def connect(hub, **credentials):
    server = Server(f"{hub.url}/taxii2/", verify=hub.certificate, **credentials)
    assert server.default.versions == ["application/taxii+json;version=2.1"]
    return next(collection for collection in server.default.collections if collection.alias == "all")


def read(collection, **filters):
    return [item for page in as_pages(collection.get_objects, per_request=1_000, **filters) for item in page.get("objects", [])]


def status_of(call, *arguments):
    try:
        call(*arguments)
    except requests.HTTPError as error:
        return error.response.status_code
    return 200


def add_and_page(writer, reader):
    objects = [indicator(number) for number in range(BATCH)]
    hidden = [{**indicator("red", RED), "name": "red-canary"}, indicator("amber", AMBER)]
    invalid = {**indicator("invalid"), "modified": "yesterday"}
    status = writer.add_objects({"objects": [*objects, *hidden, invalid]})
    status.refresh()
    assert (status.status, status.success_count) == ("complete", BATCH + 2), status.failures
    assert [failure["id"] for failure in status.failures] == [invalid["id"]]
    eventually("the objects at the other hub", lambda: reader.get_manifest(limit=1).get("objects"))
    assert read(reader, type="indicator") == objects
    records = [record for page in as_pages(reader.get_manifest, per_request=700) for record in page["objects"]]
    later = read(reader, added_after=records[-4]["date_added"])
    assert [item["id"] for item in later] == [record["id"] for record in records[-3:]]
    assert status_of(reader.get_object, hidden[0]["id"]) == 404
    assert "red-canary" not in json.dumps(read(writer))


def versions_and_deleting(writer, reader):
    sink, source = stix2.TAXIICollectionSink(writer), stix2.TAXIICollectionSource(reader)
    marked = {"object_marking_refs": [GREEN]}
    malware = stix2.Malware(name="Loader", is_family=True, **marked)
    first = stix2.Indicator(name="Panel", pattern="[ipv4-addr:value = '203.0.114.7']", pattern_type="stix", **marked)
    sink.add(stix2.Bundle(malware, first, stix2.Relationship(first, "indicates", malware, **marked)))
    second = first.new_version(name="Panel of a loader")
    sink.add(second)
    eventually("the second version", lambda: source.get(first.id) == second)
    assert len(reader.object_versions(first.id)["versions"]) == 2
    assert {item.name for item in source.all_versions(first.id)} == {first.name, second.name}
    assert source.query([stix2.Filter("type", "=", "malware")]) == [malware]
    assert source.related_to(malware, relationship_type="indicates") == [second]
    assert [item["source_ref"] for item in read(reader, **{"relationships-all": malware.id})] == [first.id]
    assert [item["id"] for item in read(reader, name=["Loader", first.name], tlp="green", revoked="false")] == [malware.id]
    assert read(reader, colour="red") == read(reader)
    assert status_of(lambda: reader.get_objects(revoked="perhaps")) == 400
    writer.delete_object(malware.id)
    eventually("the withdrawal at the other hub", lambda: status_of(reader.get_object, malware.id) == 404)
    eventually("the rest of the bundle", lambda: len(reader.object_versions(first.id)["versions"]) == 2)


def review(hub, reader):
    constituent = connect(hub, user="soc", password=hub.keys["soc@grid.example"])
    sent = indicator("contributed")
    status = constituent.add_objects({"objects": [sent]}, wait_for_completion=False)
    assert (status.status, status_of(constituent.get_object, sent["id"])) == ("pending", 404)
    [waiting] = hub.run("review", "contribution", "list")["contributions"]
    hub.run("review", "contribution", "approve", str(waiting["id"]))
    status.refresh()
    assert (status.status, status.success_count) == ("complete", 1)
    eventually("the contribution at the other hub", lambda: status_of(reader.get_object, sent["id"]) == 200)


def misp_event(hub, reader, folder):
    attributes = [
        {"type": "domain", "value": "gate.example.org", "to_ids": True},
        {"type": "ip-dst", "value": "203.0.114.9", "to_ids": False},
        {"type": "domain", "value": "red-canary.example.org", "to_ids": True, "Tag": [{"name": "tlp:red"}]},
    ]
    creator = {"name": "CERT Example", "uuid": str(uuid.uuid4())}
    event = {"info": "Gate", "distribution": "3", "Orgc": creator, "Tag": [{"name": "tlp:green"}], "Attribute": attributes}
    (folder / "event.json").write_text(json.dumps({"Event": event}))
    hub.run("publish", folder / "event.json", codes=None)
    [report] = eventually("the event at the other hub", lambda: read(reader, type="report"))
    text = json.dumps([reader.get_object(reference) for reference in report["object_refs"]])
    assert "gate.example.org" in text and "203.0.114.9" in text and "canary" not in text, text


def build_objects_of_both_versions() -> list[Any]:
    """One object of each type whose ending or upgrade needs more than a name."""
    marked = {"object_marking_refs": [GREEN]}
    time = "2026-03-01T12:00:00Z"
    seen = {"first_observed": time, "last_observed": time, "number_observed": 1, **marked}
    malware = stix2.v20.Malware(name="Dropper", labels=["dropper"], **marked)
    pattern = f"[domain-name:value = 'dropper.example.org'] START t'{time}' STOP t'2026-04-01T12:00:00Z'"
    old = stix2.v20.Indicator(pattern=pattern, labels=["malicious-activity"], **marked)
    domain = stix2.DomainName(value="dropper.example.org", **marked)
    about = {"object_refs": [malware.id], **marked}
    return [
        malware,
        old,
        domain,
        stix2.v20.Identity(name="Dropper Lab", identity_class="organization", **marked),
        stix2.v20.ObservedData(objects={"0": {"type": "file", "name": "dropper.exe", "created": time}}, **seen),
        stix2.v20.Relationship(old, "indicates", malware, **marked),
        stix2.v20.Report(name="Dropper", labels=["malware"], published=time, **about),
        stix2.v20.Sighting(old, **marked),
        stix2.v20.Tool(name="Dropper kit", labels=["exploitation"], **marked),
        stix2.Grouping(context="unspecified", **about),
        stix2.LanguageContent(object_ref=malware.id, contents={"de": {"name": "Dropper"}}, **marked),
        stix2.Location(country="AT", **marked),
        stix2.MalwareAnalysis(product="sandbox", result="malicious", **marked),
        stix2.Note(content="A dropper", **about),
        stix2.ObservedData(object_refs=[domain.id], **seen),
        stix2.Opinion(opinion="agree", **about),
    ]


def endings_and_upgrades(hub: Hub, writer: Collection) -> None:
    platform = connect(hub, auth=TokenAuth(hub.keys["platform@cert.example"]))
    sent = [json.loads(item.serialize()) for item in build_objects_of_both_versions()]
    # Some producers of STIX 2.0 write these times as plain strings.
    sent[1]["pattern"] = sent[1]["pattern"].replace(" t'", " '")
    status = writer.add_objects({"objects": sent})
    poll = {"id": [item["id"] for item in sent], "added_after": "2026-01-01T00:00:00Z"}
    assert read(writer, **poll) == sent
    upgraded = read(platform, **poll)
    assert [stix2.parse(item).spec_version for item in upgraded] == ["2.1"] * len(sent)

    hub.run("withdraw", status.custom_properties["x_cresset_object"], "--class", "error", "--reason", "a mistake")
    for client in (writer, platform):
        endings = read(client, **poll)
        assert {item["id"] for item in endings} == {item["id"] for item in sent if "modified" in item}
        assert all(stix2.parse(item).revoked or "valid_until" in item for item in endings)
        assert "dropper" not in json.dumps(endings).lower()
    # The validator crashes on embedded observables, which STIX 2.1 allows and stix2 has parsed above.
    validate([item for item in upgraded + endings if "objects" not in item])


def poll_medallion(hub, reader, folder):
    client, key = folder / "client.pem", folder / "client.key"
    self_signed(client, key)
    with peer("medallion", folder, client=client) as (url, certificate):
        remote = Collection(url, user=USER, password=PASSWORD, verify=certificate, cert=(str(client), str(key)))
        (folder / "password").write_text(PASSWORD)
        settings = {"name": "medallion", "url": url, "user": USER, "key_file": str(folder / "password")}
        settings |= {"ca": certificate, "networks": ["127.0.0.0/8"], "every": "0", "certificate": str(client), "key": str(key)}
        hub.act("configure", "[[taxii]]\n" + "".join(f"{name} = {json.dumps(value)}\n" for name, value in settings.items()))
        eventually("the hub to reload", lambda: (hub.run("connector", "taxii", "status", codes=None) or {}).get("sources"))
        sent = []
        # More than a page, all with one time of addition; then a few more; then none.
        for count in (250, 3, 0):
            objects = [indicator(f"polled{len(sent) + number}") for number in range(count)]
            sent += objects
            if objects:
                remote.add_objects({"objects": objects})
            state = hub.run("connector", "taxii", "poll", "medallion")
            assert (state["added"], state["known"], state["error"]) == (len(sent), 0, None), state
    eventually("the polled objects at the other hub", lambda: status_of(reader.get_object, sent[-1]["id"]) == 200)
    assert {item["id"] for item in sent} <= {item["id"] for item in read(reader)}
    assert hub.run("connector", "taxii", "poll", "medallion", codes=(1,))["error"] == hub.run("connector", "taxii", "status")["sources"][0]["error"]
    [health] = [target for target in hub.run("status", codes=None)["targets"] if target["kind"] == "taxii"]
    assert health["error"], health


def validate(objects):
    """The validator's package lacks the schemas. It is slow, so of the similar indicators it gets a few."""
    objects = [item for number, item in enumerate(objects) if number % 100 == 0 or "Beacon" not in item.get("name", "")]
    stix2.parse({"type": "bundle", "id": f"bundle--{uuid.uuid4()}", "objects": objects}, allow_custom=True)
    if not SCHEMAS.is_dir():
        return "not validated: the schemas of STIX 2.1 are missing"
    place = Path(stix2validator.__file__).parent / "schemas-2.1" / "schemas"
    if not place.exists():
        shutil.copytree(SCHEMAS, place)
    for item in objects:
        result = stix2validator.validate_instance(item)
        assert result.is_valid, (item, [str(error) for error in result.errors])
    return f"{len(objects)} objects validated"


def main():
    # requests prefers these to the certificate that a session pins.
    for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):
        os.environ.pop(name, None)
    with hubs(*ACCOUNTS) as (austria, luxembourg, folder):
        writer = connect(austria, user="siem", password=austria.keys["siem@cert.example"])
        reader = connect(luxembourg, auth=TokenAuth(luxembourg.keys["soc@shop.example"]))
        assert (writer.can_write, reader.can_write) == (True, False)
        add_and_page(writer, reader)
        versions_and_deleting(writer, reader)
        review(austria, reader)
        misp_event(austria, reader, folder)
        endings_and_upgrades(austria, writer)
        poll_medallion(austria, reader, folder)
        print(f"TAXII: taxii2-client, stix2 and medallion pass; {validate(read(reader))}")


if __name__ == "__main__":
    main()
