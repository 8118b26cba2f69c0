"""Checks a whole series of incremental bundles in one run, by the rules of `cresset-audit watch` (10.9)."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from .bundle import Bundle
from .growing_log import Found, GrowingLog
from .notices import STALE_SECONDS, Timeline
from .replay import policy_bundles
from .roster_rules import ACTIVE
from .rosters import CLOCK_SKEW_SECONDS_MAX, Chain
from .shapes import ExportStatement, Hub
from .sources import Archive
from .verdict import Fault, Findings, Missing, Verdict, require

VERDICTS = {
    "invalid": Verdict.INVALID,
    "fork": Verdict.DIVERGED,
    "rollback": Verdict.DIVERGED,
    "not-replayed": Verdict.INCOMPLETE,
    "waiting": Verdict.INCOMPLETE,
    "silent": Verdict.STALE,
    "overdue": Verdict.STALE,
}


class Series:
    def __init__(self, consortium: bytes, now: int) -> None:
        self.now = now
        self.chain = Chain(consortium, now)
        self.logs: dict[bytes, GrowingLog] = {}
        self.exports: dict[str, int] = {}
        self.found: Found = set()
        self.waiting: dict[Path, str] = {}

    def read(self, files: Sequence[Path]) -> None:
        """A file that needs a later one is read again, for as long as that makes progress."""
        before = None
        while before != (progress := self._progress()):
            before = progress
            self.waiting = {}
            for file in files:
                with self._part(file, "the bundle"):
                    self._read_bundle(file)
            files = list(self.waiting)

    def _progress(self) -> int:
        return len(self.chain.versions) + sum(len(log.entries) + log.private_size for log in self.logs.values())

    @contextmanager
    def _part(self, file: Path, name: str) -> Iterator[None]:
        try:
            yield
        except Fault as fault:
            if fault.verdict == Verdict.INCOMPLETE:
                self.waiting[file] = str(fault)
            elif fault.verdict == Verdict.DIVERGED:
                self.found.add(("fork", name, str(fault)))
            else:
                self.found.add(("invalid", str(file), f"{name}: {fault}"))

    def _read_bundle(self, file: Path) -> None:
        try:
            bundle = Bundle(Archive(file))
            require(bundle.manifest.consortium == self.chain.consortium, "it is of another consortium")
            require(bundle.manifest.created <= self.now + CLOCK_SKEW_SECONDS_MAX, "it is dated in the future")
        except Fault as fault:
            raise Missing(str(fault)) from fault
        for path in bundle.below("roster/"):
            self.chain.add(bundle.need(path))
        require(self.chain.versions, "an earlier bundle with the rosters is missing", Verdict.INCOMPLETE)
        if len(self.chain.versions[-1]) > 1:
            self.found.add(("fork", "roster", "a quorum has signed several rosters of one version"))
        statement = self.chain.check_signature(bundle)
        self._read_logs(file, bundle, statement)
        self._compare_heads()

    def _read_logs(self, file: Path, bundle: Bundle, statement: ExportStatement | None) -> None:
        is_whole = statement and not statement.hubs and statement.period.since is statement.period.until is None
        for listed in bundle.manifest.logs:
            if (listing := self.chain.listing(listed.id)) is None:
                continue
            hub, entry = listing
            log = self.logs.setdefault(entry.id, GrowingLog(entry.id, entry.origin, self.chain, self.found))
            with self._part(file, entry.origin):
                log.select(bundle, listed, entry.periods)
                log.check_newest(bundle.manifest.created if statement and listed.own else None, entry is hub.logs[-1])
                log.extend()
                if listed.own and is_whole:
                    log.check_private(policy_bundles([bundle], Findings()))
            if log.export_time:
                self.exports[hub.domain] = max(self.exports.get(hub.domain, 0), log.export_time)

    def _compare_heads(self) -> None:
        for witness in self.logs.values():
            for head in witness.heads.values():
                if (log := self.logs.get(head.log)) is None or head.size > len(log.entries):
                    continue
                if log.tree.root(head.size) == head.root:
                    witness.confirms[log.id] = head.size
                else:
                    self.found.add(("fork", log.origin, f"{witness.origin} has recorded a different history of it"))

    def findings(self, max_age: int) -> Iterator[tuple[str, str, str]]:
        yield from self.found
        yield from (("waiting", str(file), what) for file, what in self.waiting.items())
        for log in self.logs.values():
            yield from self._silences_and_jumps(log)
        if all(self.now - time > max_age for time in self.exports.values()):
            yield "overdue", "all hubs", "there is no recent signed bundle"
        if self.chain.in_force and self.chain.in_force[-1].body.expires <= self.now:
            yield "expired-roster", "roster", "the newest roster has expired"
        for hub in self.chain.hubs:
            yield from self._conditions(hub, max_age)

    def _silences_and_jumps(self, log: GrowingLog) -> Iterator[tuple[str, str, str]]:
        timeline = Timeline(log)
        for start, end in timeline.silences:
            if end - self.now > STALE_SECONDS:
                yield "clock-jump", log.origin, f"its dates jump ahead from Unix time {start} to {end}"
            else:
                yield "past-silence", log.origin, f"it logged nothing from Unix time {start} until {end}"
        for back_to, reached in timeline.jumps:
            yield "clock-jump", log.origin, f"its dates reach Unix time {reached}, and then go back to {back_to}"

    def _conditions(self, hub: Hub, max_age: int) -> Iterator[tuple[str, str, str]]:
        log = self.logs.get(hub.logs[-1].id)
        if hub.status != ACTIVE or (log and log.records.close):
            return
        if self.now - self.exports.get(hub.domain, self.now) > max_age:
            yield "overdue", hub.domain, "its newest bundle is too old"
        newest = log.signed_time if log and log.signed_size else self.chain.in_force[-1].body.issued
        if max(self.exports.values(), default=0) - newest > STALE_SECONDS:
            yield "silent", hub.logs[-1].origin, "its newest checkpoint is too old"
        elif newest - self.now > STALE_SECONDS:
            yield "silent", hub.logs[-1].origin, "its newest checkpoint is dated in the future"
        if log and (len(log.entries) < log.signed_size or log.private_size < log.export_size):
            yield "waiting", log.origin, "some signed leaves or their private records have not arrived"
        elif log and log.unopened - log.records.erased:
            yield "waiting", log.origin, "some private records are absent"

    def summaries(self) -> list[dict[str, object]]:
        return [
            {
                "origin": log.origin,
                "size": len(log.entries),
                "confirmed_size": self._confirmed_size(log),
                "releases": log.releases,
                "newest": log.signed_time,
            }
            for log in sorted(self.logs.values(), key=lambda log: log.origin)
        ]

    def _confirmed_size(self, log: GrowingLog) -> int:
        votes: dict[str, int] = {}
        for hub in self.chain.hubs:
            sizes = (self.logs[own.id].confirms.get(log.id, 0) for own in hub.logs if own.id in self.logs)
            votes[hub.country] = max([votes.get(hub.country, 0), *sizes])
        return log.spans.confirmed_size(self.chain, log.id, votes, "majority")
