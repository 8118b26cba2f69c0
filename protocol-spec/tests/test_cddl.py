"""Validates the vectors against the CDDL with an independent validator. Run it with .ci/check-cddl."""

import json
import re
import unittest
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cddl_verifier import Validator
from cddl_verifier.cbor import decode, encode

SPECIFICATION = Path(__file__).parents[1]
SCHEMA = "\n".join(file.read_text() for file in sorted(SPECIFICATION.glob("cddl/*.cddl")))
VALIDATOR = Validator(SCHEMA)

# The names of RFC 8610 appendix D.
PRELUDE = re.compile(
    r"any|[un]?int|[bt]str|bytes|text|tdate|time|number|big[un]?int|integer|unsigned|decfrac|bigfloat|e?b64(url|legacy)|eb16"
    r"|encoded-cbor|uri|regexp|mime-message|cbor-any|float[-\d]*|false|true|bool|nil|null|undefined"
)

VIEWS = {"views/*/share": "publish-share", "views/*/payload": "view-payload"}
# For each file of vectors, the paths of its CBOR items and their rules. `*` stands for every member.
RULES = {
    "announcement": {"announcement": "announcement"},
    "attachment": {
        "fetch_share/share": "fetch-share",
        "request_for_digests": "attachment-request",
        "request_for_chunks_4_to_7": "attachment-request",
    },
    "envelope": {"headers/*/full": "envelope-header", "headers/*/wire": "wire-header", "headers/*/prefix": "header-prefix"},
    "exhibit": {"exhibit": "exhibit"},
    "grant": {"full": "envelope-header", "wire": "wire-header", "share": "key-grant-share", "content": "envelope-content"},
    "hello": {
        "dialer/body": "hello-body",
        "dialer/proof": "hello-proof",
        "listener/body": "hello-body",
        "listener/proof": "hello-proof",
        "refusal": "hello-proof",
    },
    "history": {"grant": "history-grant", "share": "publish-share", "cases/*/table": "release-audit"},
    "manifest": {"manifest": "manifest"},
    "object": VIEWS,
    "patch": {
        "cases/*/base": "view-payload",
        "cases/*/patch": "patch-payload",
        "cases/*/payload": "view-payload",
        "cases/*/share": "publish-share",
    },
    "record": {"records/*/opening": "opening"},
    "rosters": {"rosters/*/signed_roster": "signed-roster", "twin_evidence": "twin-evidence"},
    "seed-tree": VIEWS,
    "signatures": {"rosters/*/signed_roster": "signed-roster"},
    "transfer": {
        "manifest": "transfer-manifest",
        "objects/*/origin_proof": "origin-proof",
        "objects/*/share": "publish-share",
        "objects/*/view": "view-payload",
        "partners": "partners",
        "record/audit": "transfer-audit",
        "record/share": "transfer",
        "signed_rosters/*": "signed-roster",
    },
}
FILES_WITHOUT_SHAPES = {"cbor", "coarser", "leaf", "matching", "signed-note", "tree"}


def read_items(file: str, path: str) -> list[bytes]:
    values = [json.loads((SPECIFICATION / f"vectors/{file}.json").read_text())]
    for step in path.split("/"):
        if step == "*":
            values = [member for value in values for member in (value.values() if isinstance(value, dict) else value)]
        else:
            values = [value[step] for value in values]
    return [bytes.fromhex(value) for value in values]


def spoil(item: Any) -> Iterator[Any]:
    """Copies of `item` with one fault each: a float, which no shape has, or an unknown key. Of an array, the last member is changed."""
    yield 0.5
    if isinstance(item, dict):
        yield item | {999: 0}
        for key, member in item.items():
            yield from (item | {key: wrong} for wrong in spoil(member))
    elif isinstance(item, list) and item:
        yield from ([*item[:-1], wrong] for wrong in spoil(item[-1]))


def find_faults(item: bytes, rule: str) -> list[str]:
    result = VALIDATOR.validate(item, root_type=rule)
    return [] if result.valid else [f"not a {rule}", *(f"{fault.path_text}: {fault.message}" for fault in result.diagnostics)]


class Cddl(unittest.TestCase):
    def test_each_name_has_one_meaning(self) -> None:
        names = Counter(re.findall(r"^([\w-]+) *=", SCHEMA, re.MULTILINE))
        self.assertEqual([name for name, count in names.items() if count > 1 or PRELUDE.fullmatch(name)], [])

    def test_no_file_of_vectors_is_left_out(self) -> None:
        self.assertEqual({file.stem for file in SPECIFICATION.glob("vectors/*.json")}, RULES.keys() | FILES_WITHOUT_SHAPES)

    def test_the_vectors_are_valid(self) -> None:
        for file, rules in RULES.items():
            for path, rule in rules.items():
                for item in read_items(file, path):
                    self.assertEqual(find_faults(item, rule), [], f"{file}.json: {path}")

    def test_each_rule_rejects_spoilt_copies_of_a_vector(self) -> None:
        places = {rule: (file, path) for file, rules in RULES.items() for path, rule in rules.items()}
        for rule, place in places.items():
            item = decode(read_items(*place)[-1])
            self.assertEqual(find_faults(encode(item), rule), [])
            for wrong in spoil(item):
                self.assertTrue(find_faults(encode(wrong), rule), f"{rule} accepts {wrong}")

    def test_sizes_ranges_and_missing_keys_count_inside_embedded_cbor(self) -> None:
        signed = decode(read_items("rosters", "rosters/handover/signed_roster")[0])
        body = decode(signed[0])
        without_name = {key: value for key, value in body.items() if key != 1}
        wrong = [body | {2: bytes(31)}, body | {14: [0, 1]}, body | {7: []}, body | {1004: body[1004][:1]}, without_name]
        accepted = [not find_faults(encode(signed | {0: encode(case)}), "signed-roster") for case in (body, *wrong)]
        self.assertEqual(accepted, [True] + [False] * len(wrong))


if __name__ == "__main__":
    unittest.main()
