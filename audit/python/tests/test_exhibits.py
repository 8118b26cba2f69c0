"""The vector of chapter 25."""

import unittest
from dataclasses import replace

from cresset_verify import cbor, exhibit
from cresset_verify.crypto import sha256
from cresset_verify.shapes import Publish
from cresset_verify.sources import Unreadable
from cresset_verify.verdict import Fault
from cresset_verify.views import count_verified_units

from .test_vectors import unhex, vector


class Exhibits(unittest.TestCase):
    def setUp(self) -> None:
        self.case = vector("exhibit")
        body = unhex(self.case["exhibit"])
        self.file = exhibit.FIRST_LINE + body + sha256(body)
        self.consortium = unhex(self.case["consortium"])

    def test_the_vector_proves_its_facts_to_its_consortium_alone(self) -> None:
        decoded = exhibit.decode(self.file)
        self.assertEqual(sha256(self.file).hex(), self.case["file_sha256"])
        self.assertEqual(exhibit.verify(decoded, self.consortium), self.case["result"])
        self.assertFalse(exhibit.verify(decoded, bytes(32))["proven"])
        self.assertFalse(exhibit.verify(replace(decoded, uuid=bytes(16)), self.consortium)["proven"])

    def test_a_cut_file_is_refused(self) -> None:
        for length in (0, 10, 40, len(self.file) - 1):
            with self.assertRaises(Unreadable):
                exhibit.decode(self.file[:length])

    def test_a_unit_cannot_hide_behind_one_with_its_place(self) -> None:
        case = next(case for case in vector("seed-tree")["views"] if case["name"] == "redacted, explicit salts")
        share, view = cbor.parse(Publish, unhex(case["share"])), cbor.parse(dict, unhex(case["payload"]))
        self.assertEqual(count_verified_units(cbor.encode(view), share, 4), len(view[1]))
        view[1].insert(0, view[1][0] | {1: "invented"})
        with self.assertRaises(Fault):
            count_verified_units(cbor.encode(view), share, 4)
