"""Repeats what a real MISP server sent while it tested its connection and pulled, and compares the answers with those that it got then.

usage: misp_server_pulls.py PLAN.json    the scenario `national` writes the plan: address, certificate, key, transcript
"""

import gzip
import json
import re
import sys

import requests

HEADING = re.compile(r"^(\d+)\. (\w+) (\S+) -> (\d+)$")
# The connection test and the pull. The later push is tested separately.
FIRST, LAST = 8, 14
CUT = object()
COMPARED_HEADERS = ("Content-Type", "ETag", "X-Result-Count")


def main(path):
    with open(path) as file:
        plan = json.load(file)
    etags, repeated = {}, 0
    for call in calls(plan["transcript"]):
        if FIRST <= call["number"] <= LAST:
            repeat(plan, call, etags)
            repeated += 1
    assert repeated == LAST - FIRST + 1, f"the transcript has {repeated} of the calls"
    print(json.dumps({"repeated": repeated}))


def calls(transcript):
    """The recorded calls: a heading, then `req headers`, `req`, `resp headers` and `resp` with JSON behind each."""
    call = None
    for line in open(transcript, encoding="utf-8"):
        if heading := HEADING.match(line):
            number, method, target, status = heading.groups()
            call = {"number": int(number), "method": method, "target": target, "status": int(status)}
        elif call is not None:
            for part in ("req headers", "resp headers", "req", "resp"):
                if line.startswith(f"   {part} "):
                    call[part] = recorded(line[len(part) + 4 :])
                    if part == "resp":
                        yield call
                    break


def recorded(text):
    """A recorded body; `CUT` where the transcript has its beginning only."""
    try:
        body = json.loads(text)
    except json.JSONDecodeError:
        return CUT
    return CUT if isinstance(body, dict) and "_truncated_total_chars" in body else body


def repeat(plan, call, etags):
    headers = {name: value for name, value in call["req headers"].items() if name != "Content-Length"}
    headers["Authorization"] = plan["key"]
    if known := headers.get("If-None-Match"):
        headers["If-None-Match"] = etags.get(known, known)
    asked = call["req"]
    if asked is CUT:
        asked = {"testString": "žluťoučký\n" * 500}
    body = json.dumps(asked).encode() if asked else b""
    if headers.get("Content-Encoding") == "gzip":
        body = gzip.compress(body)
    answer = requests.request(
        call["method"], plan["url"] + call["target"], data=body, headers=headers, verify=plan["ca"], timeout=60
    )
    place = f"{call['number']}. {call['method']} {call['target']}"
    assert answer.status_code == call["status"], f"{place}: {answer.status_code} {answer.text[:300]}"
    for name in COMPARED_HEADERS:
        assert name not in call["resp headers"] or name in answer.headers, f"{place}: no {name}"
    if (etag := call["resp headers"].get("ETag")) is not None:
        etags[etag] = answer.headers["ETag"]
    if call["resp"] is CUT:
        assert answer.json()["body"] == asked, f"{place}: the text comes back changed"
    elif call["resp"] != "":
        compare(call["resp"], answer.json(), place)
    else:
        assert answer.text == "", f"{place}: a body"


def compare(recorded, ours, place):
    """Checks that every recorded field is present, with the same type."""
    if isinstance(recorded, dict):
        assert isinstance(ours, dict), f"{place}: {type(ours).__name__} instead of an object"
        for key, value in recorded.items():
            assert key in ours, f"{place}: no `{key}`"
            compare(value, ours[key], f"{place} {key}")
    elif isinstance(recorded, list):
        assert isinstance(ours, list), f"{place}: {type(ours).__name__} instead of a list"
        if recorded:
            assert ours, f"{place}: an empty list"
            compare(recorded[0], ours[0], f"{place}[0]")
    elif recorded is not None and ours is not None:
        assert type(recorded) is type(ours), f"{place}: {ours!r} instead of {recorded!r}"


if __name__ == "__main__":
    main(sys.argv[1])
