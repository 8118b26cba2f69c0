"""Signed checkpoints (2.9) and fork evidence (2.12)."""

import base64
import re
from collections.abc import Sequence
from dataclasses import dataclass

from . import tree
from .crypto import ml_dsa_verifies, p384_verifies, sha256, u64
from .shapes import Evidence, KeyPeriod, LogKeys
from .verdict import Fault, require

NOTE_BYTES_MAX = 16384
DNS_LABEL = "[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
ORIGIN = re.compile(rf"({DNS_LABEL}(?:\.{DNS_LABEL})*)/prov/([1-9][0-9]{{0,9}})")
NOTE = re.compile(r"([^\n]+)\n(0|[1-9][0-9]{0,14})\n([^\n]+)\n\n((?:— [^\s+]+ \S+\n){1,16})")
CONTROL = re.compile(r"[\x00-\x09\x0b-\x1f\x7f-\x9f]")


class UnknownKeys(Fault):
    """The key periods have no keys for a note."""


@dataclass(frozen=True)
class Checkpoint:
    size: int
    root: bytes
    time: int
    period: int
    """Position of the signing keys among the log's key periods."""
    late: bool
    """Signed with expired keys: genuine, but ignored (5.13)."""


def split_origin(origin: str) -> tuple[str, int]:
    """Domain and generation."""
    match = ORIGIN.fullmatch(origin)
    if not match or len(match[1]) > 100 or int(match[2]) >= 2**32:
        raise Fault("invalid log origin")
    return match[1], int(match[2])


def unbase64(text: str) -> bytes:
    try:
        data = base64.b64decode(text, validate=True)
    except ValueError as error:
        raise Fault("invalid base64") from error
    require(base64.b64encode(data).decode() == text, "base64 is not canonical")
    return data


def key_ids(origin: str, keys: LogKeys) -> list[bytes]:
    halves = (b"cresset.invalid/log-ecdsa-p384/1", keys.p384), (b"cresset.invalid/log-ml-dsa-65/1", keys.ml_dsa)
    return [sha256(origin.encode(), b"\n\xff", long_id, key)[:4] for long_id, key in halves]


def keys_at(periods: Sequence[KeyPeriod], time: int) -> LogKeys | None:
    return next((p.keys for p in periods if p.start <= time and (p.end is None or time < p.end)), None)


def signed_bytes(origin: str, time: int, size: int, root: bytes) -> bytes:
    name = bytes([len(origin)]) + origin.encode()
    return b"subtree/v1\n\0" + name + u64(time) + name + u64(0) + u64(size) + root


def verify(note: bytes, origin: str, periods: Sequence[KeyPeriod]) -> Checkpoint:
    """Verifies both signatures of a note under one key period."""
    try:
        text = note.decode()
    except UnicodeDecodeError as error:
        raise Fault("the checkpoint is not UTF-8") from error
    match = NOTE.fullmatch(text) if len(note) <= NOTE_BYTES_MAX and not CONTROL.search(text) else None
    if not match:
        raise Fault("the checkpoint is not a signed note")
    size, root = int(match[2]), unbase64(match[3])
    require(match[1] == origin and size <= 2**48 and len(root) == 32, "the checkpoint is not one of this log")
    lines = [(name, unbase64(value)) for _, name, value in (line.split(" ") for line in match[4][:-1].split("\n"))]
    for number, period in enumerate(periods):
        ids = key_ids(origin, period.keys)
        classical, pq = ([data[4:] for name, data in lines if name == origin and data[:4] == key] for key in ids)
        if not classical or not pq:
            continue
        require(len(classical) == len(pq) == 1, "the checkpoint has two lines of one key")
        require(classical[0][:8] == pq[0][:8], "the checkpoint's lines have different time stamps")
        time = int.from_bytes(pq[0][:8])
        message = signed_bytes(origin, time, size, root)
        require(p384_verifies(period.keys.p384, message, classical[0][8:]), "the P-384 signature does not verify")
        require(ml_dsa_verifies(period.keys.ml_dsa, message, pq[0][8:]), "the ML-DSA-65 signature does not verify")
        if time < period.start or not keys_at(periods, time):
            raise UnknownKeys("the checkpoint is dated before its keys, or outside every key period")
        return Checkpoint(size, root, time, number, late=keys_at([period], time) is None)
    raise UnknownKeys("the checkpoint lacks the signature of a log key")


def convicts(evidence: Evidence, origin: str, periods: Sequence[KeyPeriod]) -> bool:
    try:
        older, newer = (verify(note.encode(), origin, periods) for note in (evidence.older, evidence.newer))
    except Fault:
        return False
    if older.size > newer.size or older.period != newer.period or older.late or newer.late:
        return False
    if fork := evidence.fork:
        first, second = (
            tree.left_siblings(fork.index, head.size, path.leaf, path.proof, head.root)
            for head, path in ((older, fork.older), (newer, fork.newer))
        )
        return not evidence.transcript and first is not None and first == second and fork.older.leaf != fork.newer.leaf
    if older.size == newer.size:
        return not evidence.transcript and older.root != newer.root
    roots = tree.transcript_roots(older.size, newer.size, evidence.transcript)
    return roots is not None and roots[1] == newer.root and roots[0] != older.root
