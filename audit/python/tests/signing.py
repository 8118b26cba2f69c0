"""Signers with published keys, for vectors and for bundles that the tests make. Never use these keys for anything else."""

import base64
import hashlib

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, mldsa
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from cresset_verify import note
from cresset_verify.shapes import LogKeys


class Signer:
    """Both private keys derive from SHA-256 of a name: it is the P-384 scalar and the ML-DSA seed."""

    def __init__(self, name, kind=mldsa.MLDSA65PrivateKey):
        seed = hashlib.sha256(name.encode()).digest()
        self.classical = ec.derive_private_key(int.from_bytes(seed), ec.SECP384R1())
        self.pq = kind.from_seed_bytes(seed)
        point = self.classical.public_key().public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)
        self.keys = {0: point, 1: self.pq.public_key().public_bytes_raw()}

    def sign(self, message):
        r, s = decode_dss_signature(self.classical.sign(message, ec.ECDSA(hashes.SHA384())))
        low = min(s, ec.SECP384R1().group_order - s)
        return {0: r.to_bytes(48) + low.to_bytes(48), 1: self.pq.sign(message)}

    def note(self, origin, time, size, root):
        signatures = self.sign(note.signed_bytes(origin, time, size, root)).values()
        ids = note.key_ids(origin, LogKeys(*self.keys.values()))
        lines = [
            base64.b64encode(key + time.to_bytes(8) + signature).decode() for key, signature in zip(ids, signatures)
        ]
        return f"{origin}\n{size}\n{base64.b64encode(root).decode()}\n\n" + "".join(f"— {origin} {v}\n" for v in lines)
