"""Writes `protocol-spec/vectors/signatures.json` anew: `python -m tests.sign_vectors`.

Signatures are randomised, so run it only when a signed text changes. Then run the tests of `protocol-spec/tests` with
CRESSET_WRITE_VECTORS=1, which puts the new notes into the other vectors, and update the example of 9.1.
"""

import json

from .rosters import TIME, Consortium, digest
from .signing import Signer
from .test_vectors import VECTORS, vector

ORIGIN = "hub.at.example/prov/1"
ROOT_OF_EXAMPLE_2_1 = "9bb1af4bd8253d5987cbe225d21d8384581d656b8a7f7027eacb3f3935427945"

log, consortium = Signer("log"), Consortium()
roots = {3: ROOT_OF_EXAMPLE_2_1, 9: vector("tree")["sizes"][8]["root"]}
successor = consortium.next(consortium.founding, {1: "Renamed"})
signatures = {
    "chapter": "2.9, 5.2, 5.4",
    "private_keys": "SHA-256 of `log` and of `officer-1`, each as P-384 scalar and as ML-DSA seed",
    "origin": ORIGIN,
    "p384_public_key": log.keys[0].hex(),
    "ml_dsa_65_public_key": log.keys[1].hex(),
    "notes": {size: log.note(ORIGIN, TIME, size, bytes.fromhex(root)) for size, root in roots.items()},
    "consortium_id": consortium.id.hex(),
    "rosters": [
        {"digest": digest(body).hex(), "signed_roster": consortium.sign(body).hex()}
        for body in (consortium.founding, successor)
    ],
}
(VECTORS / "signatures.json").write_text(json.dumps(signatures, indent=2, ensure_ascii=False) + "\n")
