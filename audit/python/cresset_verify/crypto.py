"""Labelled digests (0.5) and the signatures of suite 1 (0.6)."""

import hashlib
import hmac
from functools import lru_cache

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, mldsa
from cryptography.hazmat.primitives.asymmetric.utils import encode_dss_signature

from .shapes import LogKeys, LogSignatures, OfficerKeys, OfficerSignatures

P384_SPKI_PREFIX = bytes.fromhex("3076301006072a8648ce3d020106052b81040022036200")
ML_DSA_65_KEY_BYTES = 1952


def label(name: str) -> bytes:
    return f"cresset/{name}/1\n".encode()


def sha256(*parts: bytes) -> bytes:
    return hashlib.sha256(b"".join(parts)).digest()


def mac(key: bytes, *parts: bytes) -> bytes:
    return hmac.digest(key, b"".join(parts), "sha256")


def u64(number: int) -> bytes:
    return number.to_bytes(8)


# Several bundles carry the same rosters and checkpoints.
@lru_cache(maxsize=4096)
def p384_verifies(key: bytes, message: bytes, signature: bytes) -> bool:
    curve, r, s = ec.SECP384R1(), int.from_bytes(signature[:48]), int.from_bytes(signature[48:])
    if len(signature) != 96 or key[:1] != b"\x04" or s > curve.group_order // 2:
        return False
    try:
        public_key = ec.EllipticCurvePublicKey.from_encoded_point(curve, key)
        public_key.verify(encode_dss_signature(r, s), message, ec.ECDSA(hashes.SHA384()))
    except (InvalidSignature, ValueError):
        return False
    return True


@lru_cache(maxsize=4096)
def ml_dsa_verifies(key: bytes, message: bytes, signature: bytes) -> bool:
    """ML-DSA-65 or ML-DSA-87 by the length of the key, which its shape fixes."""
    kind = mldsa.MLDSA65PublicKey if len(key) == ML_DSA_65_KEY_BYTES else mldsa.MLDSA87PublicKey
    try:
        kind.from_public_bytes(key).verify(signature, message)
    except (InvalidSignature, ValueError):
        return False
    return True


def both_verify(keys: OfficerKeys | LogKeys, message: bytes, signatures: OfficerSignatures | LogSignatures) -> bool:
    classical = p384_verifies(keys.p384, message, signatures.p384)
    return classical and ml_dsa_verifies(keys.ml_dsa, message, signatures.ml_dsa)
