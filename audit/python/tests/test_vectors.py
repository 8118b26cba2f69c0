"""The vectors of `protocol-spec`, which the Rust code computes too."""

import json
import unittest
from dataclasses import astuple
from pathlib import Path

from cresset_verify import cbor, note, tree
from cresset_verify.crypto import label, mac, sha256
from cresset_verify.leaf import Leaf, commitment, header_digest
from cresset_verify.shapes import KeyPeriod, LogKeys, LogManifest, Opening
from cresset_verify.verdict import Fault

from .test_rosters import chain_of

VECTORS = Path(__file__).parents[3] / "protocol-spec/vectors"
unhex = bytes.fromhex


def vector(name):
    return json.loads((VECTORS / f"{name}.json").read_text())


def verify(text, keys):
    period = KeyPeriod(0, None, LogKeys(unhex(keys["p384_public_key"]), unhex(keys["ml_dsa_65_public_key"])))
    return note.verify(text.encode(), keys["origin"], [period])


class Vectors(unittest.TestCase):
    def test_cbor(self):
        for case in vector("cbor")["items"]:
            with self.subTest(case):
                if case["result"] == "accept":
                    self.assertEqual(cbor.encode(cbor.decode(unhex(case["item"]))).hex(), case["item"])
                else:
                    self.assertRaises(Fault, cbor.decode, unhex(case["item"]))

    def test_leaves(self):
        leaves = vector("leaf")
        for case in leaves["valid"] + leaves["unknown"]:
            data = unhex(case["leaf"])
            self.assertEqual(tree.leaf_hash(data).hex(), case["leaf_hash"])
            self.assertEqual(Leaf.parse(data).is_known, "kind" in case)
        for case in leaves["valid"]:
            fields = case["flags"], case["time"], unhex(case["c"]), unhex(case["x"])
            self.assertEqual(astuple(Leaf.parse(unhex(case["leaf"])))[1:], fields)
        for case in leaves["refused"]:
            self.assertRaises(Fault, Leaf.parse, unhex(case["leaf"]))

    def test_records(self):
        for case in vector("record")["records"]:
            opening = cbor.parse(Opening, unhex(case["opening"]))
            self.assertEqual(mac(unhex(case["r2"]), unhex(case["audit"])), opening.inner_mac)
            terms = unhex(case["consortium_id"]), unhex(case["log_id"]), case["kind"], case["flags"]
            self.assertEqual(commitment(*terms, opening).hex(), case["c"])

    def test_log_id(self):
        case = vector("manifest")
        self.assertEqual(cbor.parse(LogManifest, unhex(case["manifest"])).origin, "hub.at.example/prov/1")
        self.assertEqual(sha256(label("log"), unhex(case["manifest"])).hex(), case["log_id"])

    def test_header_digests(self):
        cases = vector("envelope")
        for case in cases["headers"]:
            digest = header_digest(unhex(cases["consortium_id"]), unhex(cases["log_id"]), unhex(case["wire"]))
            self.assertEqual(digest.hex(), case["x"])

    def test_trees_and_their_checkpoint(self):
        cases = vector("tree")
        log = tree.Tree(tree.leaf_hash(unhex(case["leaf"])) for case in cases["sizes"])
        for case in cases["sizes"]:
            self.assertEqual([node.hex() for node in log.frontier(case["size"])], case["frontier"])
            self.assertEqual(log.root(case["size"]).hex(), case["root"])
        inclusion, consistency = (
            [unhex(node) for node in cases[name]["proof"]] for name in ("inclusion", "consistency")
        )
        self.assertEqual(tree.left_siblings(4, 9, log.hashes[4], inclusion, log.root()), log.frontier(4))
        self.assertIsNone(tree.left_siblings(5, 9, log.hashes[4], inclusion, log.root()))
        self.assertEqual(tree.transcript_roots(6, 9, consistency), (log.root(6), log.root()))
        self.assertEqual(verify(cases["checkpoint"]["note"], vector("signatures")).root, log.root())

    def test_tile_names(self):
        self.assertEqual(tree.tile_name(1234067, 2**40), "x001/x234/067")
        self.assertEqual(tree.tile_name(1, 300), "001.p/44")

    def test_the_announcement_leads_to_its_signed_root(self):
        announcement = cbor.decode(unhex(vector("announcement")["announcement"]))
        root = tree.node_hash(announcement[3][0], tree.leaf_hash(announcement[4][0][0]))
        self.assertEqual(verify(announcement[1], vector("signatures")).root, root)

    def test_each_signature_of_a_note_counts(self):
        case = vector("signed-note")
        checkpoint = verify(case["note"], case)
        self.assertEqual((checkpoint.size, checkpoint.root.hex(), checkpoint.time), (9, case["root"], case["time"]))
        for number, algorithm in ((4, "P-384"), (5, "ML-DSA-65")):
            lines = case["note"].split("\n")
            line = lines[number]
            lines[number] = line[:80] + ("B" if line[80] == "A" else "A") + line[81:]
            self.assertRaisesRegex(Fault, algorithm, verify, "\n".join(lines), case)

    def test_rosters(self):
        case = vector("signatures")
        files = [[unhex(roster["signed_roster"])] for roster in case["rosters"]]
        chain, findings = chain_of(unhex(case["consortium_id"]), files)
        self.assertEqual(findings, [])
        self.assertEqual([roster.digest.hex() for roster in chain.in_force], [r["digest"] for r in case["rosters"]])
