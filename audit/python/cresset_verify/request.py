"""The auditor's inputs (10.2), and the private records that they require (step 6 of 10.4)."""

from dataclasses import dataclass, field
from typing import Literal

from .shapes import ExportStatement, Hub


@dataclass
class Selection:
    period: range
    """The leaves of the audited period."""
    hubs: frozenset[bytes] = frozenset()
    """The hubs in question, if the exporter has signed that it left out nothing that concerns them."""

    def expects(self, index: int) -> bool:
        return not self.hubs and index in self.period


@dataclass
class Request:
    consortium: bytes | None = None
    demand: Literal["any", "majority", "full"] = "majority"
    public_only: bool = False
    until: int | None = None
    hubs: list[str] = field(default_factory=list)
    since: int | None = None
    concerning: list[str] = field(default_factory=list)

    def covers(self, time: int) -> bool:
        """Whether a time is not after the audited period."""
        return self.until is None or time <= self.until

    def includes(self, time: int) -> bool:
        """Whether a time is in the audited period."""
        return time >= (self.since or 0) and self.covers(time)

    def selection(self, times: list[int], statement: ExportStatement | None, hubs: list[Hub]) -> Selection:
        """For a log whose leaves have these times."""
        start = next((index for index, time in enumerate(times) if time >= (self.since or 0)), len(times))
        stop = max((index + 1 for index, time in enumerate(times) if self.covers(time)), default=0)
        period = range(start, max(start, stop))
        asked = frozenset(hub.id for name in self.concerning for hub in hubs_named(hubs, name))
        if statement is None or not asked <= set(statement.hubs):
            return Selection(period)
        since, until = statement.period.since, statement.period.until
        starts = since is None or (self.since is not None and since <= self.since)
        ends = until is None or (self.until is not None and self.until <= until)
        return Selection(period, asked) if starts and ends else Selection(period)


def hubs_named(hubs: list[Hub], name: str) -> list[Hub]:
    return [hub for hub in hubs if name.lower() in (hub.domain, hub.country.lower(), hub.id.hex())]
