"""Rules of the roster chain that no bundle of the Rust tests reaches."""

import base64
import datetime
import unittest
from types import SimpleNamespace

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import mldsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from cresset_verify import cbor
from cresset_verify.crypto import label, sha256, u64
from cresset_verify.leaf import LAYOUT, Kind, commitment
from cresset_verify.rosters import Chain
from cresset_verify.shapes import Opening
from cresset_verify.tree import leaf_hash
from cresset_verify.verdict import Findings

from .rosters import TIME, Consortium, digest
from .signing import Signer

COUNTRIES = ["AT", "EE", "LU"]


def chain_of(consortium, versions):
    """The chain of these files, twins side by side, and the texts of its findings."""
    files = {f"roster/{v:08}.{n}": file for v, twins in enumerate(versions) for n, file in enumerate(twins)}
    manifest = SimpleNamespace(consortium=consortium, created=TIME)
    findings = Findings()
    chain = Chain.of_bundle(SimpleNamespace(manifest=manifest, below=lambda _: files, need=files.get), findings)
    return chain, [finding.what for finding in findings.items]


def hub(n):
    domain, country = f"hub-{n}.example", COUNTRIES[n]
    log = {0: bytes([n] * 32), 1: f"{domain}/prov/1", 2: [{0: TIME, 2: Signer(domain).keys}]}
    return {
        0: bytes([n] * 16), 1: country, 2: country, 3: domain, 4: 0, 5: [], 6: [bytes([n] * 32)], 7: bytes([n] * 1952),
        8: [log], 9: [{0: 1, 1: TIME, 2: bytes([10 + n] * 1665)}], 10: bytes([20 + n] * 1665), 11: [], 12: 0,
    }  # fmt: skip


class Rosters(unittest.TestCase):
    def setUp(self):
        self.root = Signer("root")
        key, name, time = self.root.classical, x509.Name([]), datetime.datetime.fromtimestamp(TIME, datetime.UTC)
        builder = x509.CertificateBuilder(name, name, key.public_key(), 1, time, time)
        self.certificate = builder.sign(key, hashes.SHA384()).public_bytes(Encoding.DER)
        self.consortium = Consortium(sha256(self.certificate))
        self.first = self.consortium.next(self.consortium.founding, {11: [hub(n) for n in range(3)]})

    def findings_after(self, file):
        before = [[self.consortium.sign(body)] for body in (self.consortium.founding, self.first)]
        return "".join(chain_of(self.consortium.id, [*before, [file]])[1])

    def test_a_successor_keeps_the_rules(self):
        others = [hub(1), hub(2)]
        for changes, words in [
            ({2: bytes(32)}, "another nonce"),
            ({4: [bytes(32)]}, "other predecessors"),
            ({5: TIME + 301}, "dated after"),
            ({10: bytes(32)}, "without a handover"),
            ({8: 2}, "not a majority"),
            ({11: others}, "is dropped"),
            ({11: [hub(0) | {7: hub(1)[7]}, *others]}, "serves twice"),
            ({11: [hub(0) | {8: [hub(0)[8][0] | {0: bytes([9] * 32)}]}, *others]}, "the past of"),
        ]:
            self.assertIn(words, self.findings_after(self.consortium.sign(self.consortium.next(self.first, changes))))
        self.assertEqual(self.findings_after(self.consortium.sign(self.consortium.next(self.first))), "")

    def test_a_new_root_needs_the_old_root(self) -> None:
        def replaced(signer: Signer, old: bytes, new: bytes = b"new", expires: int = TIME) -> str:
            terms = [[old, b"issuing"], [new, b"issuing"], expires]
            signature = signer.sign(label("root-handover") + self.consortium.id + cbor.encode(terms))[0]
            body = self.consortium.next(self.first, {10: sha256(b"new"), 1004: [terms, signature]})
            return str(self.findings_after(self.consortium.sign(body)))

        self.assertEqual(replaced(self.root, self.certificate), "")
        self.assertIn("has not signed", replaced(Signer("other"), self.certificate))
        self.assertIn("from another root", replaced(self.root, b"other"))
        self.assertIn("to another root", replaced(self.root, self.certificate, new=b"other"))
        self.assertIn("expired", replaced(self.root, self.certificate, expires=TIME - 1))
        self.assertIn("without a handover", replaced(self.root, b""))

    def consent(self, n, successor):
        log, origin = bytes([n] * 32), f"hub-{n}.example/prov/1"
        opening = Opening(bytes(32), cbor.encode({0: 4, 1: 1, 2: 1, 3: digest(self.first), 4: successor}), bytes(32))
        c = commitment(self.consortium.id, log, Kind.ROSTER, 0, opening)
        leaf = LAYOUT.pack(b"CRL1", Kind.ROSTER, 0, 0, TIME, c, bytes(32))
        note = Signer(f"hub-{n}.example").note(origin, TIME, 1, leaf_hash(leaf))
        proof = f"c2sp.org/tlog-proof@v1\nextra {base64.b64encode(leaf).decode()}\nindex 0\n\n{note}"
        return {0: log, 1: list(opening), 2: proof}

    def test_new_officers_need_the_root_key_and_most_hubs(self):
        officer = Signer("new officer", mldsa.MLDSA87PrivateKey)
        body = self.consortium.next(self.first, {7: [self.consortium.seat(officer)]})
        message = label("rescue") + self.consortium.id + u64(2) + digest(body)

        def rescued(root, agreed):
            consents = [self.consent(n, successor) for n, successor in enumerate(agreed)]
            rescue = {0: {0: self.certificate, 1: root.sign(message)[0]}, 1: consents}
            return self.findings_after(self.consortium.sign(body, officer, rescue))

        self.assertIn("does not verify", self.findings_after(self.consortium.sign(body, officer)))
        self.assertEqual(rescued(self.root, [digest(body)] * 2), "")
        self.assertIn("too few hubs", rescued(self.root, [digest(body)]))
        self.assertIn("another roster", rescued(self.root, [digest(body), bytes(32)]))
        self.assertIn("root key has not signed", rescued(officer, [digest(body)] * 2))

    def make_root_hybrid(self) -> None:
        self.root = Signer("root", mldsa.MLDSA87PrivateKey)
        spki = self.root.pq.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
        extension = x509.UnrecognizedExtension(x509.ObjectIdentifier("2.5.29.72"), spki)
        key, name, time = self.root.classical, x509.Name([]), datetime.datetime.fromtimestamp(TIME, datetime.UTC)
        builder = x509.CertificateBuilder(name, name, key.public_key(), 1, time, time).add_extension(extension, False)
        self.certificate = builder.sign(key, hashes.SHA384()).public_bytes(Encoding.DER)
        self.consortium = Consortium(sha256(self.certificate))
        self.first = self.consortium.next(self.consortium.founding, {11: [hub(n) for n in range(3)]})

    def test_a_hybrid_root_hands_over_with_both_keys(self) -> None:
        self.make_root_hybrid()
        terms = [[self.certificate, b"issuing"], [b"new", b"issuing"], TIME]
        signatures = self.root.sign(label("root-handover") + self.consortium.id + cbor.encode(terms))

        def replaced(second: dict[int, bytes]) -> str:
            body = self.consortium.next(self.first, {10: sha256(b"new"), 1004: [terms, signatures[0]]} | second)
            return str(self.findings_after(self.consortium.sign(body)))

        self.assertEqual(replaced({1005: signatures[1]}), "")
        self.assertIn("ML-DSA key has not signed", replaced({}))
        self.assertIn("ML-DSA key has not signed", replaced({1005: self.root.sign(b"other")[1]}))

    def test_a_hybrid_root_endorses_a_rescue_with_both_keys(self) -> None:
        self.make_root_hybrid()
        officer = Signer("new officer", mldsa.MLDSA87PrivateKey)
        body = self.consortium.next(self.first, {7: [self.consortium.seat(officer)]})
        numbered = self.consortium.id + u64(2) + digest(body)
        signatures = self.root.sign(label("rescue") + numbered)

        def rescued(of_root: list[dict[int, object]]) -> str:
            of_officer = {0: "officer-1", 1: officer.sign(label("roster-signature") + numbered)}
            rescue = {0: {0: self.certificate, 1: signatures[0]}, 1: [self.consent(n, digest(body)) for n in range(2)]}
            return str(self.findings_after(cbor.encode({0: cbor.encode(body), 1: [*of_root, of_officer], 2: rescue})))

        forged = signatures | {1: self.root.sign(b"other")[1]}
        self.assertEqual(rescued([{0: "(root)", 1: signatures}]), "")
        self.assertIn("ML-DSA key has not signed", rescued([]))
        self.assertIn("ML-DSA key has not signed", rescued([{0: "(root)", 1: forged}]))
