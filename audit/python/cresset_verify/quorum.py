"""Confirmations of a log, each leaf under the roster of its time or a later one (10.6)."""

from collections.abc import Iterable, Mapping

from .replica import Entry
from .roster_rules import ACTIVE
from .rosters import Chain
from .shapes import Hub


def other_states(chain: Chain, hubs: Iterable[Hub], log: bytes) -> set[str]:
    found = chain.listing(log)
    return {hub.country for hub in hubs if hub.status == ACTIVE} - {found[0].country if found else ""}


def states_needed(states: int, demand: str) -> int | None:
    """None if there are too few other Member States for the required quorum."""
    needed = {"any": 1, "majority": states // 2 + 1, "full": 2 * states // 3 + 1}[demand]
    return needed if states >= (1 if demand == "any" else 2) else None


class RosterSpans:
    """How far a log had grown under each roster."""

    def __init__(self) -> None:
        self.sizes: dict[int, int] = {}

    def record(self, chain: Chain, entries: Iterable[Entry]) -> None:
        for entry in entries:
            earlier = (roster.body.version for roster in chain.in_force if roster.body.issued < entry.leaf.time)
            # A backdated leaf must not bring back the votes of hubs that were removed.
            self.sizes[max([0, *earlier, *self.sizes])] = entry.index + 1

    def confirmed_size(self, chain: Chain, log: bytes, votes: Mapping[str, int], demand: str) -> int:
        confirmed = 0
        for roster in chain.in_force:
            sizes = sorted((votes.get(state, 0) for state in other_states(chain, roster.body.hubs, log)), reverse=True)
            needed = states_needed(len(sizes), demand)
            size = sizes[needed - 1] if needed else 0
            if roster is not chain.in_force[-1]:
                ends = (end for version, end in self.sizes.items() if version <= roster.body.version)
                size = min(size, max(ends, default=0))
            confirmed = max(confirmed, size)
        return confirmed
