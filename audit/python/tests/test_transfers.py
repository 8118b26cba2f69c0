"""The vectors of chapter 18, as far as an auditor sees them: the file itself is in no bundle."""

import unittest
from dataclasses import replace

from cresset_verify import cbor, origin, partners
from cresset_verify.crypto import label, sha256
from cresset_verify.rosters import Chain
from cresset_verify.shapes import ObjectItem, Publish, WithdrawalItem
from cresset_verify.tree import leaf_hash
from cresset_verify.verdict import Fault

from .test_vectors import unhex, vector


def chain_of(rosters):
    return Chain.of_file(cbor.encode({0: [cbor.decode(unhex(roster)) for roster in rosters]}))


class Transfers(unittest.TestCase):
    def setUp(self):
        self.case = vector("transfer")
        self.chain = chain_of(self.case["signed_rosters"])
        objects = self.case["objects"]
        self.proofs = [origin.read_proof(unhex(case["origin_proof"])) for case in objects]
        self.shares = [cbor.parse(Publish, unhex(case["share"])) for case in objects]

    def test_partners_and_a_malformed_list(self):
        self.assertEqual(self.chain.consortium.hex(), self.case["consortium_id"])
        body = self.chain.in_force[-1].body
        self.assertEqual(cbor.encode(body.partners).hex(), self.case["partners"])
        self.assertEqual([partner.name for partner in partners.entries(body)], ["south"])
        (entry,) = body.partners
        for malformed in (None, [], [entry, entry], [entry | {0: "No role"}], [entry | {5: 3}], [entry | {8: 0}]):
            self.assertEqual(partners.entries(replace(body, partners=malformed)), [], malformed)

    def test_the_record_binds_manifest_items_and_views(self):
        share, audit = origin.read_share(unhex(self.case["record"]["share"])), unhex(self.case["record"]["audit"])
        self.assertEqual(share.root.hex(), self.case["record"]["root"])
        self.assertEqual(share.manifest, sha256(label("transfer"), b"\2", unhex(self.case["manifest"])))
        items = origin.read_items(share, audit)
        self.assertEqual({type(item) for item in items}, {ObjectItem, WithdrawalItem})
        views = [
            sha256(label("transfer"), b"\3", sha256(unhex(case["share"])), unhex(case["view"]))
            for case in self.case["objects"]
        ]
        self.assertEqual([item.view for item in items if isinstance(item, ObjectItem)], views)
        part = cbor.decode(audit)
        self.assertRaisesRegex(Fault, "not those", origin.read_items, share, cbor.encode(part | {1: part[1][1:]}))

    def test_both_forms_of_the_origin_proof(self):
        self.assertEqual([proof.item is None for proof in self.proofs], [False, True])
        for case, proof, share in zip(self.case["objects"], self.proofs, self.shares, strict=True):
            logged = proof.included.logged
            found = origin.verify(proof, share, self.chain).hub, logged.log, leaf_hash(logged.leaf)
            self.assertEqual([part.hex() for part in found], [case["origin"][n] for n in ("hub", "log", "leaf_hash")])
            self.assertIsNone(origin.verify(proof, share, chain_of(self.case["signed_rosters"][:1])))

    def test_every_part_of_a_proof_counts(self):
        for proof, share in zip(self.proofs, self.shares, strict=True):
            logged = proof.included.logged

            def with_leaf(proof=proof, logged=logged, **changes):
                return replace(proof, included=replace(proof.included, logged=replace(logged, **changes)))

            for words, changed_proof, changed_share in [
                ("another object", proof, replace(share, object_root=bytes(32))),
                ("another object", proof, replace(share, version=share.version + 1)),
                ("not under its checkpoint", with_leaf(index=logged.index ^ 1), share),
                ("another leaf", with_leaf(opening=logged.opening._replace(r=bytes(32))), share),
                ("another consortium", replace(proof, consortium=bytes(32)), share),
            ]:
                self.assertRaisesRegex(Fault, words, origin.verify, changed_proof, changed_share, self.chain)
        own = self.proofs[0]
        salted = replace(own, item=replace(own.item, salt=bytes(32)))
        self.assertRaisesRegex(Fault, "not in the origin's", origin.verify, salted, self.shares[0], self.chain)
