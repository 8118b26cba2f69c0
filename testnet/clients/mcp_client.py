"""The official client library of the Model Context Protocol lists and calls every tool of a real hub.

usage: mcp_client.py    with the programs in CRESSET_BIN
"""

import asyncio
import json
import ssl
from pathlib import Path
from typing import Any

import httpx2
import jsonschema
from harness import Hub, check, eventually, hubs
from mcp import Client
from mcp.client.streamable_http import streamable_http_client

SAMPLES = Path(__file__).resolve().parents[1] / "samples"
# Each has something that is TLP:RED, with this text in it.
FILES = ["advisory.json", "indicators.csv", "intelmq.ndjson", "rules.yar", "rules.yml", "stix-bundle.json"]
CANARY = "red-canary"
ASSISTANT, CLEARED = "assistant@cert.example", "analyst@cert.example"
ADDRESS, CVE = "203.0.113.88", "CVE-2026-990042"
# Two events share it, and a third that is TLP:AMBER+STRICT.
DOMAIN = "lure.heron-mail.org"


def connection(hub: Hub, account: str) -> dict[str, Any]:
    trust = ssl.create_default_context(cafile=hub.certificate)
    return {"verify": trust, "trust_env": False, "timeout": 60, "headers": {"Authorization": f"Bearer {hub.keys[account]}"}}


def status(hub: Hub, path: str, **headers: str) -> int | None:
    """Of a GET with the assistant's key; None while the hub reloads."""
    try:
        with httpx2.Client(**connection(hub, ASSISTANT)) as http:
            return http.get(hub.url + path, headers=headers).status_code
    except httpx2.TransportError:
        return None


def publish(hub: Hub, folder: Path) -> None:
    entry = {"cveID": CVE, "vendorProject": "Example Works", "product": "Pump Controller", "dateAdded": "2026-01-05"}
    (folder / "kev.json").write_text(json.dumps({"catalogVersion": "example", "count": 1, "vulnerabilities": [entry]}))
    hub.run("reference", "exploited", "import", folder / "kev.json")
    for name in FILES:
        hub.run("publish", SAMPLES / name, "--label", "green", "--hold", "0")
    for number, (title, label) in enumerate([("Héron", "green"), ("Grey bird", "amber"), (CANARY, "amber+strict")]):
        attribute = {"type": "domain", "category": "Network activity", "value": DOMAIN, "to_ids": True}
        tags = [{"name": f"tlp:{label}"}, {"name": 'misp-galaxy:threat-actor="Heron Group"'}]
        event = {"uuid": f"0b1c2d3e-0000-4000-8000-{number:012}", "timestamp": "1790000000", "info": title}
        (folder / "event.json").write_text(json.dumps({"Event": {**event, "Tag": tags, "Attribute": [attribute]}}))
        hub.run("publish", folder / "event.json", "--to", "LU", "--hold", "0")
    case = hub.run("case", "open", "--title", "Joint work", "--label", "green", "--to", "LU")["objects"][0]["uuid"]
    hub.run("case", "add", case, "--text", "Seen here too")
    hub.run("case", "add", case, "--text", CANARY, "--label", "amber+strict")


async def use(client: Client) -> None:
    tools, called = {tool.name: tool for tool in (await client.list_tools()).tools}, set()
    for tool in tools.values():
        jsonschema.Draft202012Validator.check_schema(tool.input_schema)
        check(tool.annotations.read_only_hint and "untrusted" in tool.description, tool)

    async def call(name: str, **arguments: Any) -> Any:
        jsonschema.validate(arguments, tools[name].input_schema)
        answer = await client.call_tool(name, arguments)
        text = answer.content[0].text
        check(not answer.is_error and json.loads(text) == answer.structured_content, answer)
        check("untrusted" in answer.structured_content["notice"] and CANARY not in text, text)
        called.add(name)
        return answer.structured_content["result"]

    objects = [hit["object"] for hit in (await call("search", limit=50))["hits"]]
    check({it["format"] for it in objects} >= {"misp", "stix", "csaf", "intelmq", "yara", "sigma"}, objects)
    for listed in objects:
        page = {"next": ""}
        while page["next"] is not None:
            page = await call("read_object", uuid=listed["uuid"], cursor=page["next"])
            check(page["units"] and {unit["tlp"] for unit in page["units"]} <= {"TLP:CLEAR", "TLP:GREEN", "TLP:AMBER"}, page)

    (hit,) = (await call("search", text="heron", formats=["misp"], tlp=["green"], since="24h"))["hits"]
    related = (await call("related_objects", uuid=hit["object"]["uuid"]))["related"]
    check([(it["object"]["title"], it["object"]["tlp"]) for it in related] == [("Grey bird", "TLP:AMBER")], related)
    rows = (await call("look_up_values", values=[DOMAIN.replace(".", "[.]"), ADDRESS, "unknown.heron-mail.org"]))["values"]
    check([row["objects"] for row in rows] == [2, 1, 0], rows)
    for subject, count in [({"value": DOMAIN}, 2), ({"topic": "actor:Heron Group"}, 2), ({"value": CVE}, 1)]:
        profile = await call("profile", **subject)
        check(len(profile["objects"]) == count and profile["exploited"] == (["CISA KEV"] if CVE in subject.values() else []), profile)
    (case,) = (await call("list_cases"))["cases"]
    timeline = (await call("read_case", uuid=case["id"]))["timeline"]
    check([entry["text"] for entry in timeline] == ["Seen here too"], timeline)
    check((await call("read_notes", uuid=case["id"]))["notes"] == timeline, timeline)
    check(called == set(tools), f"not called: {set(tools) - called}")

    refused = await client.call_tool("search", {"text": 'heron "wave'})
    check(refused.is_error and refused.structured_content["position"] == 7, refused)


async def connect(hub: Hub, account: str, mode: str) -> None:
    http = httpx2.AsyncClient(**connection(hub, account))
    async with http, Client(streamable_http_client(f"{hub.url}/mcp", http_client=http), mode=mode) as client:
        await use(client)
        print(f"protocol {client.protocol_version}, as {account}: every tool is listed and called")


def main() -> None:
    with hubs(f"{ASSISTANT} --kind organisation --assistant", f"{CLEARED} --kind person --cleared") as (hub, _, folder):
        publish(hub, folder)
        check(status(hub, "/mcp") == 404, "the endpoint is on by default")
        hub.config.write_text(hub.config.read_text().replace("[national]\n", "[national]\nmcp = true\n"))
        hub.act("configure", "\n")
        eventually("the reload", lambda: status(hub, "/mcp") == 405)
        check(status(hub, "/mcp", Origin="https://other.example") == 403, "a foreign origin is accepted")
        check(status(hub, "/events/index") == 403, "the assistant's key works on another route")
        # With the handshake of the protocol's earlier versions, and without.
        asyncio.run(connect(hub, ASSISTANT, "legacy"))
        asyncio.run(connect(hub, ASSISTANT, "auto"))
        asyncio.run(connect(hub, CLEARED, "auto"))
        check("heron" not in hub.log.read_text().lower(), "the service log has what was sought")


if __name__ == "__main__":
    main()
