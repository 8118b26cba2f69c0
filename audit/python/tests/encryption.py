"""Encryption keys from published seeds, for vectors."""

import hashlib

from cryptography.hazmat.primitives import hpke
from cryptography.hazmat.primitives.asymmetric import ec, mlkem
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

SUITE = hpke.Suite(hpke.KEM.MLKEM1024_P384, hpke.KDF.HKDF_SHA384, hpke.AEAD.AES_256_GCM)


def derive_public_key(seed: bytes) -> tuple[hpke.MLKEM1024P384PublicKey, bytes]:
    """The public key of a seed and its encoding, as draft-ietf-hpke-pq-04 expands it."""
    expanded = hashlib.shake_256(seed).digest(64 + 48)
    pq = mlkem.MLKEM1024PrivateKey.from_seed_bytes(expanded[:64]).public_key()
    classical = ec.derive_private_key(int.from_bytes(expanded[64:]), ec.SECP384R1()).public_key()
    point = classical.public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)
    return hpke.MLKEM1024P384PublicKey(pq, classical), pq.public_bytes_raw() + point
