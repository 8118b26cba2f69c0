"""Slots, and the declaration of a departing hub (2.11, 5.18, and step 9 of 10.4)."""

from . import cbor
from .crypto import label, mac, u64
from .shapes import Acknowledged, Destroyed, Received, Slot, SlotAudit, Statement
from .tree import Tree, leaf_hash
from .verdict import Verdict, require

ADMITTED, HELD = 0, 1
STATEMENTS_MAX = 65536


def statements(share: Slot, audit: bytes) -> list[Statement]:
    """The statements of a slot, which must match its share."""
    slot = cbor.parse(SlotAudit, audit)
    require(len(slot.statements) <= STATEMENTS_MAX, "the slot has too many statements")
    count = 1 << max(len(slot.statements) - 1, 0).bit_length()
    encoded = [cbor.encode(statement) for statement in slot.statements] + [b""] * (count - len(slot.statements))
    hashes = (leaf_hash(label("slot"), mac(slot.seed, label("slot"), u64(n)), data) for n, data in enumerate(encoded))
    require(
        (share.root, share.padded_count) == (Tree(sorted(hashes)).root(), count), "the statements give another slot"
    )
    return [read_statement(item) for item in slot.statements]


def read_statement(item: list[object]) -> Statement:
    if item[0] == 0:
        return cbor.read(Received, item)
    return cbor.read(Destroyed, item) if item[0] == 1 else cbor.read(Acknowledged, item)


def check_departure(stated: list[Statement], some_kept: bool, all_shown: bool) -> None:
    held = {s.target for s in stated if isinstance(s, Received) and s.outcome in (ADMITTED, HELD)}
    destroyed = {s.target for s in stated if isinstance(s, Destroyed) and s.kept_on is None}
    kept = {s.target for s in stated if isinstance(s, Destroyed)} - destroyed
    verdict = Verdict.INVALID if all_shown else Verdict.INCOMPLETE
    require(held <= destroyed | kept, "no slot says what became of an object that the hub held", verdict)
    require(bool(kept) == some_kept or not all_shown, "CLOSE contradicts the slots about what is kept")
