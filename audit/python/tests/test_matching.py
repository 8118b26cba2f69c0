"""The vectors of chapter 19."""

import unittest

from cresset_verify.crypto import label

from . import ristretto
from .test_vectors import unhex, vector


class Matching(unittest.TestCase):
    def setUp(self):
        self.cases = vector("matching")
        self.key, self.blind = (int.from_bytes(unhex(self.cases[name]), "little") for name in ("key", "blind"))

    def output_of(self, message, case):
        """What the asker computes, which must be what the holder computes."""
        blinded = ristretto.blind(message, self.blind)
        evaluated = ristretto.blind_evaluate(self.key, blinded)
        self.assertEqual((blinded.hex(), evaluated.hex()), (case["blinded_element"], case["evaluation_element"]))
        output = ristretto.finalize(message, self.blind, evaluated)
        self.assertEqual(output, ristretto.evaluate(self.key, message))
        return output

    def test_the_vectors_of_rfc_9497(self):
        self.assertEqual(ristretto.derive_key(unhex(self.cases["seed"]), unhex(self.cases["key_info"])), self.key)
        outputs = [self.output_of(unhex(case["input"]), case).hex() for case in self.cases["rfc_9497"]]
        self.assertEqual(outputs, [case["output"] for case in self.cases["rfc_9497"]])
        self.assertEqual(len(outputs), 2)

    def test_the_tags_of_an_offer(self):
        self.assertTrue(self.cases["values"])
        for case in self.cases["values"]:
            with self.subTest(case["key"]):
                self.assertEqual(self.output_of(label("match") + case["key"].encode(), case)[:8].hex(), case["tag"])

    def test_invalid_elements(self):
        self.assertEqual({ristretto.decode(unhex(element)) for element in self.cases["invalid_elements"]}, {None})
