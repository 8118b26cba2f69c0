"""Leaves, openings and header digests (2.3 to 2.6, 3.3)."""

import struct
from dataclasses import dataclass
from enum import IntEnum

from . import cbor
from .crypto import label, mac, sha256
from .shapes import Opening
from .tree import leaf_hash
from .verdict import Fault, require

LAYOUT = struct.Struct(">4sBBHQ32s32s")
HEADER_FOLLOWS, URGENT, REASON_BITS = 0x001, 0x002, 0xF00


class Kind(IntEnum):
    """Leaf kinds up to PRIVATE; the later codes are records behind a PRIVATE leaf."""

    GENESIS = 1
    KEY_EPOCH = 2
    POLICY = 3
    ROSTER = 4
    HEADS = 5
    EVIDENCE = 6
    CLOSE = 7
    CONTINUES = 8
    ERASE = 9
    PUBLISH = 16
    KEYGRANT = 17
    WITHDRAW = 18
    PRIVATE = 32
    SLOT = 33
    RELEASE = 34
    DERIVE = 35
    SIGHTING = 36
    NOTE = 37
    ALERT_ACK = 38
    ACCESS_HEAD = 39
    CONTACTS = 40
    TRANSFER = 41
    FETCH = 42


LEAF_KINDS = frozenset(kind for kind in Kind if kind <= Kind.PRIVATE)


@dataclass(frozen=True, slots=True)
class Leaf:
    kind: int
    flags: int
    time: int
    commitment: bytes
    binding: bytes

    @classmethod
    def parse(cls, data: bytes) -> "Leaf":
        require(len(data) == LAYOUT.size, "a leaf does not have 80 bytes")
        magic, kind, reserved, *fields = LAYOUT.unpack(data)
        leaf = cls(kind, *fields)
        require(magic == b"CRL1" and kind and not reserved, "malformed leaf")
        if kind in LEAF_KINDS:
            fits = leaf.has_header == (kind in (Kind.PUBLISH, Kind.KEYGRANT))
            require(fits and bool(leaf.reason) == (kind == Kind.WITHDRAW), "a leaf's flags do not fit its kind")
        return leaf

    @property
    def hash(self) -> bytes:
        return leaf_hash(LAYOUT.pack(b"CRL1", self.kind, 0, self.flags, self.time, self.commitment, self.binding))

    @property
    def has_header(self) -> bool:
        return bool(self.flags & HEADER_FOLLOWS)

    @property
    def reason(self) -> int:
        return (self.flags & REASON_BITS) >> 8

    @property
    def is_public(self) -> bool:
        return self.kind < Kind.PUBLISH

    @property
    def is_known(self) -> bool:
        return (
            self.kind in LEAF_KINDS and not self.flags & ~(HEADER_FOLLOWS | URGENT | REASON_BITS) and self.reason <= 4
        )


def commitment(consortium: bytes, log: bytes, kind: int, flags: int, opening: Opening) -> bytes:
    terms = struct.pack(">BH", kind, flags)
    return mac(opening.r, label("commitment"), consortium, log, terms, sha256(opening.share), opening.inner_mac)


def header_digest(consortium: bytes, log: bytes, wire: bytes) -> bytes:
    header = cbor.decode(wire)
    if not isinstance(header, dict) or 0 in header or 1 in header:
        raise Fault("the envelope header is not in wire form")
    return sha256(label("envelope"), cbor.encode({0: consortium, 1: log} | header))
