"""What a report states without changing the verdict: silences, expired rosters and suspensions (10.5)."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from .leaf import Kind, Leaf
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


def silences(leaves: Iterable[Leaf]) -> Iterator[tuple[int, int]]:
    latest: int | None = None
    for leaf in leaves:
        if latest is not None and leaf.time - latest > STALE_SECONDS:
            yield latest, leaf.time
        latest = leaf.time if latest is None or leaf.kind == Kind.HEADS else max(latest, leaf.time)


def of_logs(logs: Iterable[Replica], chain: Chain, request: Request) -> list[Notice]:
    logs = sorted(logs, key=lambda log: log.origin)
    since = request.since or 0
    notices = [
        Notice(start, end, f"{log.origin} logged nothing", {"kind": "silence", "origin": log.origin})
        for log in logs
        for start, end in silences(entry.leaf for entry in log.entries)
    ]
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
