"""The vectors of chapter 20."""

import unittest
import uuid

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from cresset_verify import cbor
from cresset_verify.crypto import label, sha256
from cresset_verify.leaf import Kind
from cresset_verify.shapes import Fetch

from .test_vectors import unhex, vector

PIECE_BYTES = 2**20


class Attachments(unittest.TestCase):
    def test_chunks_and_their_root(self):
        cases = vector("attachment")["attachments"]
        self.assertTrue(cases)
        for case in cases:
            manifest, digests = case["manifest"], []
            content = (bytes(range(251)) * (manifest["size"] // 251 + 1))[: manifest["size"]]
            self.assertEqual(sha256(content).hex(), manifest["sha256"])
            pieces = [content[start : start + PIECE_BYTES] for start in range(0, len(content), PIECE_BYTES)]
            for number, (piece, expected) in enumerate(zip(pieces, case["chunks"], strict=True)):
                place = number.to_bytes(4) + bytes([number == len(pieces) - 1])
                data, nonce = label("attachment") + uuid.UUID(manifest["id"]).bytes + place, unhex(expected["nonce"])
                chunk = nonce + AESGCM(unhex(manifest["key"])).encrypt(nonce, piece, data)
                digests.append(sha256(label("chunks"), b"\0", number.to_bytes(4), chunk))
                found = {"associated_data": data.hex(), "bytes": len(chunk), "tag": chunk[-16:].hex()}
                found |= {"nonce": nonce.hex(), "digest": digests[-1].hex()}
                self.assertEqual(found | ({"chunk": chunk.hex()} if "chunk" in expected else {}), expected)
            self.assertEqual(sha256(label("chunks"), b"\1", *digests).hex(), manifest["root"])

    def test_the_fetch_record(self):
        case = vector("attachment")["fetch_share"]
        expected = Fetch(Kind.FETCH, 1, unhex(case["object"]), unhex(case["hub"]))
        self.assertEqual(cbor.parse(Fetch, unhex(case["share"])), expected)
