"""Writes `protocol-spec/vectors/transfer.json` anew: `python -m tests.sign_transfer`.

It builds one file from the text of chapter 18. Signatures and encryption are randomised, so run it only when a format changes.
"""

import base64
import hmac
import json

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from cresset_verify import cbor
from cresset_verify.crypto import label, sha256, u64
from cresset_verify.tree import leaf_hash, node_hash

from .encryption import SUITE, derive_public_key
from .rosters import TIME, Consortium, digest
from .signing import Signer
from .test_vectors import VECTORS, vector

PUBLISH, PRIVATE, TRANSFER = 16, 32, 41
RECEIVER = {0: bytes([0xC0] * 32), 1: bytes([0xC1] * 16)}
RECEIVER_SEED, ITEM_SEED = bytes([0xC2] * 32), bytes([0x5E] * 32)
consortium = Consortium()


def mac(key, *parts):
    return hmac.digest(key, b"".join(parts), "sha256")


def left_size(count):
    return 1 << (count - 1).bit_length() - 1


def root(hashes):
    left = left_size(len(hashes)) if len(hashes) > 1 else 0
    return node_hash(root(hashes[:left]), root(hashes[left:])) if left else hashes[0]


def path(hashes, index):
    if len(hashes) == 1:
        return []
    left = left_size(len(hashes))
    if index < left:
        return [*path(hashes[:left], index), root(hashes[left:])]
    return [*path(hashes[left:], index - left), root(hashes[:left])]


class Hub:
    """A hub whose log has two leaves of no meaning, and then one that is shown."""

    def __init__(self, number, country, roles):
        self.id, self.log = bytes([number] * 16), bytes([number] * 32)
        domain = f"hub.{country.lower()}.example"
        self.origin, self.signer = f"{domain}/prov/1", Signer(f"log-{country}")
        self.hashes = [sha256(self.log, bytes([n])) for n in range(2)]
        self.entry = {
            0: self.id, 1: country, 2: country, 3: domain, 4: 0, 5: roles, 6: [sha256(self.id)], 7: bytes([number] * 1952),
            8: [{0: self.log, 1: self.origin, 2: [{0: 0, 2: self.signer.keys}]}],
            9: [{0: 0, 1: TIME, 2: bytes([number] * 1665)}], 10: bytes([number + 1] * 1665), 11: [], 12: 0,
        }  # fmt: skip

    def append(self, kind, flags, share, audit):
        r, inner = bytes([7] * 32), mac(bytes([8] * 32), audit)
        c = mac(r, label("commitment"), consortium.id, self.log, bytes([kind]), flags.to_bytes(2), sha256(share), inner)
        self.leaf = b"CRL1" + bytes([kind, 0]) + flags.to_bytes(2) + u64(TIME) + c + bytes([9] * 32)
        self.hashes.append(leaf_hash(self.leaf))
        self.included = {0: {0: self.log, 1: 2, 2: self.leaf, 3: [r, share, inner]}, 1: path(self.hashes, 2)}
        self.note = self.signer.note(self.origin, TIME, 3, root(self.hashes))


def encrypt(plaintext, public, fingerprint):
    exponent = len(plaintext).bit_length() - 1
    mask = (1 << exponent - exponent.bit_length()) - 1
    padded = plaintext.ljust(len(plaintext) + mask & ~mask, b"\0")
    key, bound = bytes([0xC3] * 32), fingerprint + u64(len(padded))
    out = b"CRT1" + bound + SUITE.encrypt(key, public, info=label("transfer") + b"\1" + bound)
    for number, at in enumerate(range(0, len(padded), 65_536)):
        nonce = bytes(7) + number.to_bytes(4) + bytes([at + 65_536 >= len(padded)])
        out += AESGCM(key).encrypt(nonce, padded[at : at + 65_536], None)
    return out


def object_item(share, origin=None):
    view_digest = sha256(label("transfer"), b"\3", sha256(cbor.encode(share)), view)
    return [0, {n: share[n + 2] for n in range(5)} | {5: view_digest} | ({6: origin} if origin else {})]


bridge, member = Hub(0x10, "LU", ["bridge"]), Hub(0x20, "FI", [])
partners = [{0: "south", 1: RECEIVER[0], 2: bridge.id, 3: 0, 4: sha256(b"agreement"), 5: 1, 6: TIME + 31_536_000}]
body = consortium.next(consortium.founding, {11: [bridge.entry, member.entry], 1000: partners})
rosters = [consortium.sign(version) for version in (consortium.founding, body)]

redacted = vector("object")["views"][1]
view, own = bytes.fromhex(redacted["payload"]), cbor.decode(bytes.fromhex(redacted["share"]))
received = own | {2: bytes([8] * 16)}
member.append(PUBLISH, 1, cbor.encode(received), b"")
items = [
    object_item(own),
    object_item(received, {0: member.log, 1: leaf_hash(member.leaf)}),
    [1, {0: bytes([9] * 16), 1: 3, 2: 2}],
]
salts = [mac(ITEM_SEED, label("transfer-item"), u64(number)) for number in range(128)]
encoded = [cbor.encode(item) for item in items] + [b""] * (128 - len(items))
hashes = [leaf_hash(label("transfer-item"), salt, item) for salt, item in zip(salts, encoded)]
tree = sorted(hashes)
audit = {0: ITEM_SEED, 1: items}
repeated = [{0: bytes([10] * 16), 1: 1, 2: 1}]
manifest = cbor.encode({0: consortium.id, 1: 1, 2: [digest(consortium.founding), digest(body)], 3: [audit], 4: repeated})
manifest_digest = sha256(label("transfer"), b"\2", manifest)
share = {0: TRANSFER, 1: 1, 2: RECEIVER, 3: 0, 4: 412, 5: TIME, 6: 0, 7: 1, 8: manifest_digest, 9: root(tree)}
bridge.append(PRIVATE, 0, cbor.encode(share), cbor.encode(audit))

# From size 2 to size 3, the proof is the older root and the third leaf.
earlier = [{0: 2, 1: [root(bridge.hashes[:2]), bridge.hashes[2]]}]
proofs = {0: [{0: bridge.log, 1: bridge.note, 2: earlier}, {0: member.log, 1: member.note, 2: []}], 1: [bridge.included]}
fronts = [cbor.encode({0: cbor.encode(own)}), cbor.encode({0: cbor.encode(received), 1: member.included})]
parts = [manifest, cbor.encode(proofs), *rosters, fronts[0], view, fronts[1], view]

place = tree.index(hashes[0])
origin_proofs = [
    {0: consortium.id, 1: bridge.included, 2: bridge.note, 3: {0: place, 1: salts[0], 2: items[0], 3: path(tree, place)}},
    {0: consortium.id, 1: member.included, 2: member.note},
]
public, public_bytes = derive_public_key(RECEIVER_SEED)
fingerprint = sha256(label("transfer"), b"\0", RECEIVER[0], RECEIVER[1], public_bytes)
key_lines = [f"consortium {RECEIVER[0].hex()}", f"hub {RECEIVER[1].hex()}", f"key {base64.b64encode(public_bytes).decode()}"]
transfer = {
    "chapter": "18",
    "private_keys": "SHA-256 of `log-LU`, `log-FI` and `officer-1`, each as P-384 scalar and as ML-DSA seed",
    "time": TIME,
    "consortium_id": consortium.id.hex(),
    "signed_rosters": [roster.hex() for roster in rosters],
    "partners": cbor.encode(partners).hex(),
    "receiver": {
        "seed": RECEIVER_SEED.hex(),
        "key_file": "".join(f"{line}\n" for line in ["cresset-transfer-key/1", *key_lines]),
        "fingerprint": fingerprint.hex(),
    },
    "manifest": manifest.hex(),
    "record": {"share": cbor.encode(share).hex(), "audit": cbor.encode(audit).hex(), "root": root(tree).hex()},
    "objects": [
        {
            "share": cbor.encode(crossing).hex(),
            "view": view.hex(),
            "origin_proof": cbor.encode(proof).hex(),
            "origin": {
                "hub": hub.id.hex(),
                "country": hub.entry[1],
                "log": hub.log.hex(),
                "leaf_hash": leaf_hash(hub.leaf).hex(),
            },
        }
        for crossing, proof, hub in zip((own, received), origin_proofs, (bridge, member))
    ],
    "file_name": f"{bridge.id.hex()[:8]}-{RECEIVER[1].hex()[:8]}-{share[4]:012}.transfer",
    "file": encrypt(b"".join(map(cbor.encode, parts)), public, fingerprint).hex(),
}
(VECTORS / "transfer.json").write_text(json.dumps(transfer, indent=2, ensure_ascii=False) + "\n")
