"""The vectors of chapters 4 and 24."""

import unittest

from cresset_verify import cbor, views
from cresset_verify.shapes import Publish

from .patches import expand_patch
from .test_vectors import unhex, vector


class Views(unittest.TestCase):
    def assert_gives_root(self, payload: str, encoded_share: str) -> None:
        share = cbor.parse(Publish, unhex(encoded_share))
        self.assertEqual(views.root(unhex(payload), share.padded_count), share.object_root)
        self.assertGreater(views.count_verified_units(unhex(payload), share, share.marking[0]), 0)

    def test_every_form_gives_the_root_of_its_share(self) -> None:
        forms = set()
        for case in vector("object")["views"] + vector("seed-tree")["views"]:
            self.assert_gives_root(case["payload"], case["share"])
            forms.add(max(cbor.parse(dict, unhex(case["payload"]))))
        self.assertEqual(forms, {views.FLAT_FULL, views.EXPLICIT, views.TREE_FULL, views.SEEDED})

    def test_seeds_give_the_explicit_salts_and_no_others(self) -> None:
        cases = vector("seed-tree")
        payloads = {case["name"]: cbor.parse(dict, unhex(case["payload"])) for case in cases["views"]}
        leaves, seeds = views.open_seeded(payloads["redacted"], range(cases["padded_count"]))
        salts = {node: seed for node, seed in seeds.items() if len(node) == 1}
        self.assertEqual((leaves, salts), views.open_explicit(payloads["redacted, explicit salts"]))

    def test_patches_expand_to_views_of_the_new_root(self) -> None:
        cases = vector("patch")["cases"]
        self.assertTrue(cases)
        for case in cases:
            self.assertEqual(expand_patch(unhex(case["base"]), unhex(case["patch"])).hex(), case["payload"])
            self.assert_gives_root(case["payload"], case["share"])
