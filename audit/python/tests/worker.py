"""Replays bundles and verifies exhibits for the tests of `cresset-audit` (audit/tests/support/second.rs), many in one process.

A request is a line of JSON followed by the files that it lists. The answer is a line of JSON.
"""

import json
import sys

from cresset_verify import exhibit
from cresset_verify.cli import to_json
from cresset_verify.replay import replay
from cresset_verify.request import Request
from cresset_verify.sources import Unreadable


class InMemory:
    def __init__(self, files):
        self.files = files

    def paths(self):
        return self.files

    def read(self, path, limit):
        return self.files[path][: limit + 1] if path in self.files else None


while line := sys.stdin.buffer.readline():
    options = json.loads(line)
    if "exhibit" in options:
        try:
            given = exhibit.decode(sys.stdin.buffer.read(options["exhibit"]))
            answer = exhibit.verify(given, bytes.fromhex(options["consortium"]))
        except Unreadable:
            answer = {"proven": False}
        print(json.dumps(answer), flush=True)
        continue
    bundles = options.pop("bundles")
    sources = [InMemory({path: sys.stdin.buffer.read(length) for path, length in files}) for files in bundles]
    options["consortium"] = options["consortium"] and bytes.fromhex(options["consortium"])
    try:
        answer = to_json(replay(sources, Request(**options)))
    except Unreadable as error:
        answer = {"verdict": "INCOMPLETE", "findings": [str(error)], "logs": []}
    print(json.dumps(answer), flush=True)
