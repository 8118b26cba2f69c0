"""What a report states without changing the verdict: silences, clock jumps, expired rosters and suspensions (10.5)."""

from collections import defaultdict
from collections.abc import Container, Iterable, Iterator
from dataclasses import dataclass

from .leaf import Kind
from .replica import Replica
from .request import Request
from .rosters import Chain
from .shapes import Suspension

STALE_SECONDS = 1800


@dataclass
class Notice:
    start: int
    end: int
    text: str
    members: dict[str, object]

    def to_json(self) -> dict[str, object]:
        return self.members | {"from": self.start, "until": self.end}


class Timeline:
    """The clock jumps of a whole log, and the silences that no jump explains."""

    def __init__(self, log: Replica, readings: Container[int] = ()) -> None:
        """`readings` are the slot leaves which say that the clock went back."""
        self.silences: list[tuple[int, int]] = []
        self.jumps: list[tuple[int, int]] = []
        self._open_jump: tuple[int, int] | None = None

        latest = log.entries[0].leaf.time if log.entries else 0
        for entry in log.entries:
            time = entry.leaf.time
            is_heads = entry.leaf.kind == Kind.HEADS
            goes_back = (is_heads or entry.index in readings) and latest - time > STALE_SECONDS
            if goes_back:
                self._go_back(time, latest)
            elif time - latest > STALE_SECONDS:
                self._go_ahead(latest, time)
            latest = time if is_heads or goes_back else max(latest, time)

    def _go_back(self, time: int, reached: int) -> None:
        self.jumps.append((time, reached))
        if self.silences and self.silences[-1][0] - STALE_SECONDS <= time < self.silences[-1][1]:
            start, end = self.silences.pop()
            self._add_silence(start, end - (reached - time))
        else:
            self._open_jump = time, reached

    def _go_ahead(self, start: int, end: int) -> None:
        if self._open_jump and start < self._open_jump[1] <= end:
            start += self._open_jump[1] - self._open_jump[0]
        self._open_jump = None
        self._add_silence(start, end)

    def _add_silence(self, start: int, end: int) -> None:
        if end - start > STALE_SECONDS:
            self.silences.append((start, end))


def of_times(log: Replica) -> Iterator[Notice]:
    timeline = Timeline(log, log.records.events.slots_after_jumps_back())
    for start, end in timeline.silences:
        yield Notice(start, end, f"{log.origin} logged nothing", {"kind": "silence", "origin": log.origin})
    for start, end in timeline.jumps:
        yield Notice(start, end, f"{log.origin} shows a clock jump", {"kind": "clock-jump", "origin": log.origin})


def of_logs(logs: Iterable[Replica], chain: Chain, request: Request) -> list[Notice]:
    logs = sorted(logs, key=lambda log: log.origin)
    since = request.since or 0
    notices = [notice for log in logs for notice in of_times(log)]
    ends = [roster.body.issued for roster in chain.in_force[1:]] + [max((log.signed_time for log in logs), default=0)]
    for roster, replaced in zip(chain.in_force, ends, strict=True):
        body = roster.body
        times = (time for log in logs for time in log.records.release_times.get(roster.digest, []))
        late = [time for time in times if time >= max(body.expires, since) and request.covers(time)]
        if (end := max([replaced, *late])) >= body.expires:
            text = f"roster version {body.version} had expired; releases under it: {len(late)}"
            members = {"kind": "expired-roster", "version": body.version, "releases": len(late)}
            notices.append(Notice(body.expires, end, text, members))
    return [notice for notice in notices if notice.end >= since and request.covers(notice.start)]


def of_suspensions(statements: Iterable[Suspension], chain: Chain) -> list[Notice]:
    """Statements with the same start, hub and officer are one suspension, and the earliest end applies."""
    suspensions: defaultdict[tuple[int, bytes, str], list[Suspension]] = defaultdict(list)
    for body in sorted(statements, key=lambda body: (body.issued, body.hub, body.role, body.until)):
        suspensions[body.issued, body.hub, body.role].append(body)
    notices = []
    for (start, hub, role), bodies in suspensions.items():
        domain = next((listed.domain for listed in chain.hubs if listed.id == hub), hub.hex())
        reason = bodies[-1].reason + (" (lifted early)" if bodies[0].until < bodies[-1].until else "")
        text = f"{role} suspended {domain}: {reason!r}"
        notices.append(Notice(start, bodies[0].until, text, {"hub": domain, "officer": role, "reason": reason}))
    return notices
