"""The events that a hub logs about itself in its slots (2.11)."""

from dataclasses import dataclass
from typing import Literal, NamedTuple

from . import cbor
from .shapes import Hash, Id
from .verdict import Fault

EVENTS_KEY = 1000
EVENTS_BYTES = 512


class ActionCount(NamedTuple):
    kind: Literal[0, 1, 2, 3, 4, 5, 6]
    times: int


class Activity(NamedTuple):
    kind: Literal[0]
    first: int
    end: int
    digest: Hash
    actions: list[ActionCount]


class Restore(NamedTuple):
    kind: Literal[1]
    backup: int


class LogRecovery(NamedTuple):
    kind: Literal[2]
    start: int
    end: int


class TokenRecovery(NamedTuple):
    kind: Literal[3]


class ClockJump(NamedTuple):
    kind: Literal[4]
    start: int
    end: int


class PeerOrder(NamedTuple):
    kind: Literal[5]
    hub: Id
    order: Literal[0, 1, 2, 3]


class Dated(NamedTuple):
    time: int
    event: object
    """One of the shapes above, or None if it is malformed or of a later release."""


@dataclass
class SlotEvents:
    index: int
    time: int
    has_block: bool
    events: list[Dated]


class Events:
    """The events of one log. One that an earlier slot has is left out."""

    def __init__(self) -> None:
        self.slots: list[SlotEvents] = []
        self._seen: set[bytes] = set()

    def add_slot(self, index: int, time: int, audit: bytes) -> None:
        members = cbor.parse(dict[int, object], audit)
        encoded = _split(members[EVENTS_KEY]) if EVENTS_KEY in members else []
        new = [(data, _parse(data)) for data in encoded if data not in self._seen]

        self._seen.update(data for data, dated in new if dated)
        events = [dated or Dated(time, None) for _, dated in new]
        self.slots.append(SlotEvents(index, time, EVENTS_KEY in members, events))

    def slots_after_jumps_back(self) -> set[int]:
        """The leaves that say that the clock went back."""
        events = ((slot.index, event) for slot in self.slots for _, event in slot.events)
        return {index for index, event in events if isinstance(event, ClockJump) and event.end < event.start}


def _split(block: object) -> list[bytes]:
    """The encoded events. What is malformed becomes one empty event."""
    if not isinstance(block, bytes) or len(block) != EVENTS_BYTES:
        return [b""]

    encoded = []
    at = 0
    while at < EVENTS_BYTES and block[at]:
        end = at + 1 + block[at]
        encoded.append(block[at + 1 : end] if end <= EVENTS_BYTES else b"")
        at = end
    return encoded


def _parse(data: bytes) -> Dated | None:
    for shape in (Activity, Restore, LogRecovery, TokenRecovery, ClockJump, PeerOrder):
        try:
            time, event = cbor.parse(Dated, data)
            return Dated(time, cbor.read(shape, event))
        except Fault:
            continue
    return None
