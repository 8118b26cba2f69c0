"""Rosters for vectors and tests."""

from cryptography.hazmat.primitives.asymmetric import mldsa

from cresset_verify import cbor
from cresset_verify.crypto import label, sha256, u64

from .signing import Signer

TIME = 1_790_000_000


class Consortium:
    """One officer, who is also the quorum."""

    def __init__(self, root_certificate=bytes([5] * 32)):
        self.officer = Signer("officer-1", mldsa.MLDSA87PrivateKey)
        self.founding = {
            0: 0, 1: "Example", 2: bytes([4] * 32), 4: [], 5: TIME, 6: TIME + 31_536_000, 7: [self.seat(self.officer)],
            8: 1, 9: [1], 10: root_certificate, 11: [], 12: [], 14: [1, 1], 15: [],
        }  # fmt: skip
        self.id = sha256(label("consortium"), cbor.encode(self.founding))

    @staticmethod
    def seat(officer):
        return {0: "officer-1", 1: officer.keys, 2: bytes([3] * 1665)}

    def next(self, body, changes=None):
        return body | {0: body[0] + 1, 3: self.id, 4: [digest(body)]} | (changes or {})

    def sign(self, body, officer=None, rescue=None):
        message = label("roster-signature") + self.id + u64(body[0]) + digest(body)
        signed = {0: cbor.encode(body), 1: [{0: "officer-1", 1: (officer or self.officer).sign(message)}]}
        return cbor.encode(signed | ({2: rescue} if rescue else {}))


def digest(body):
    return sha256(label("roster"), cbor.encode(body))
