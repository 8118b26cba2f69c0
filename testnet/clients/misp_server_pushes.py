"""Repeats what a real MISP server sent while it pushed an event and its next version, and compares the answers with those that it got.

usage: misp_server_pushes.py PLAN.json    the scenario `national` writes the plan: address, certificate, key, transcript
"""

import gzip
import json
import re
import sys

import requests

HEADING = re.compile(r"^(\d+)\. (\w+) (\S+) -> (\d+)$")
# Existence check, add and filter; then existence check, edit and filter.
CALLS = (15, 16, 18, 24, 25, 27)


def main(path):
    with open(path) as file:
        plan = json.load(file)
    pushed = {}
    recorded = [call for call in calls(plan["transcript"]) if call["number"] in CALLS]
    assert len(recorded) == len(CALLS), f"the transcript has {len(recorded)} of the calls"
    for call in recorded:
        repeat(plan, call, pushed)
    print(json.dumps({"repeated": len(recorded)}))


def calls(transcript):
    call = None
    for line in open(transcript, encoding="utf-8"):
        if heading := HEADING.match(line):
            number, method, target, status = heading.groups()
            call = {"number": int(number), "method": method, "target": target, "status": int(status)}
        elif call is not None:
            for part in ("req headers", "resp headers", "req", "resp"):
                if line.startswith(f"   {part} "):
                    call[part] = line[len(part) + 4 :].strip()
                    if part == "resp":
                        yield call
                    break


def repeat(plan, call, pushed):
    place = f"{call['number']}. {call['method']} {call['target']}"
    headers = {name: value for name, value in json.loads(call["req headers"]).items() if name != "Content-Length"}
    headers["Authorization"] = plan["key"]
    body = sent(call)
    if isinstance(body, dict):
        pushed[body["Event"]["uuid"]] = int(body["Event"]["timestamp"])
    data = json.dumps(body).encode() if body else b""
    if headers.get("Content-Encoding") == "gzip":
        data = gzip.compress(data)
    answer = requests.request(call["method"], plan["url"] + call["target"], data=data, headers=headers, verify=plan["ca"], timeout=60)
    assert answer.status_code == call["status"], f"{place}: {answer.status_code} {answer.text[:300]}"
    if call["method"] == "HEAD":
        assert answer.text == "", place
        return
    assert media_type(answer.headers) == media_type(json.loads(call["resp headers"])), place
    if isinstance(body, dict):
        compare(json.loads(call["resp"])["Event"], answer.json()["Event"], place)
    else:
        # The hub must not ask for a version that it already has.
        assert not set(answer.json()) & set(pushed), f"{place}: {answer.text}"


def media_type(headers):
    return headers["Content-Type"].split(";")[0]


def sent(call):
    """The body. The transcript has the beginning of events only: the rest is in the answer."""
    try:
        return json.loads(call["req"])
    except json.JSONDecodeError:
        event = json.loads(call["resp"])["Event"]
        attributes = call["req"].split('"Attribute": [', 1)[1]
        attribute, _ = json.JSONDecoder().raw_decode(attributes)
        another = {**attribute, "uuid": event["uuid"][:-4] + "0000", "value": "second.example"}
        event["Attribute"] = [attribute, another][: int(event["attribute_count"])]
        return {"Event": event}


def compare(recorded, ours, place):
    """Each field that the server got then is there now, of the same type."""
    for key, value in recorded.items():
        assert key in ours, f"{place}: no `{key}`"
        if value is not None and ours[key] is not None:
            assert type(value) is type(ours[key]), f"{place}: `{key}` is {ours[key]!r} instead of {value!r}"
    for key in ("uuid", "info", "timestamp", "attribute_count", "published"):
        assert recorded[key] == ours[key], f"{place}: `{key}` is {ours[key]!r} instead of {recorded[key]!r}"


if __name__ == "__main__":
    main(sys.argv[1])
