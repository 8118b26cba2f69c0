"""What logs say about each other: replicas, confirmations, receipts, coverage (steps 9 to 14 of 10.4, and 10.6)."""

from collections import defaultdict

from . import quorum
from .leaf import Kind
from .note import split_origin
from .notices import STALE_SECONDS
from .replica import Entry, Replica
from .request import Request
from .roster_rules import ACTIVE
from .rosters import Chain
from .shapes import Received
from .slots import ADMITTED, HELD
from .verdict import Fault, Findings, Verdict, require


class Logs:
    def __init__(self, replicas: list[Replica], chain: Chain, request: Request, findings: Findings) -> None:
        self.replicas, self.chain, self.request, self.findings = replicas, chain, request, findings
        self.longest = {log.id: log for log in sorted(replicas, key=lambda log: log.size)}
        self.counted = {log.id: log for log in sorted(replicas, key=lambda log: (log.is_own, log.size))}
        self.votes: defaultdict[bytes, dict[str, int]] = defaultdict(dict)
        """By log: up to which size each Member State has confirmed it."""

    def compare(self) -> None:
        for log in self.replicas:
            with self.findings.step(log.origin):
                same = self.longest[log.id].tree.root(log.size) == log.tree.root()
                require(same, "two replicas have different roots", Verdict.DIVERGED)
            self._compare_predecessors(log)
            self._compare_heads(log)
            self._compare_statements(log)
        for log in self.counted.values():
            self._compare_fetches(log)
            self._compare_exports(log)

    def _compare_fetches(self, log: Replica) -> None:
        """A release in an earlier log generation may permit a fetch that this log does not."""
        generation = split_origin(log.origin)[1]
        own = (other for other in self.counted.values() if other.manifest.hub == log.manifest.hub)
        earlier = [other.records.attachments for other in own if split_origin(other.origin)[1] < generation]
        for index, fetch, is_all_shown in log.records.attachments.unexplained:
            verdict = Verdict.INVALID if is_all_shown and not log.manifest.prologue else Verdict.INCOMPLETE
            if verdict == Verdict.INCOMPLETE and index not in log.selection.period:
                continue
            with self.findings.step(log.at(index), log.id):
                permitted = any(attachments.permits(fetch) for attachments in earlier)
                require(permitted, "no RELEASE that is shown and not withdrawn permits this Fetch", verdict)

    def _compare_exports(self, log: Replica) -> None:
        for index, item, ceiling in log.records.bridged:
            if origin := self.counted.get(item.origin.log if item.origin else log.id):
                with self.findings.step(log.at(index), log.id):
                    container = origin.records.containers.get((item.uuid, item.version), 0)
                    require(container <= ceiling, "an object above the ceiling has left")
                    is_import = (item.uuid, item.version, item.object_root) in origin.records.imports
                    require(not is_import, "an imported object has left, and a bridge is one hop")

    def _compare_predecessors(self, log: Replica) -> None:
        prologue = log.manifest.prologue
        if prologue and (before := self.longest.get(prologue.log)) and prologue.size <= before.size:
            with self.findings.step(log.origin):
                require(before.tree.root(prologue.size) == prologue.root, "it continues another root", Verdict.DIVERGED)
        for target in log.records.targets:
            if before := self.longest.get(target.log):
                with self.findings.step(log.origin):
                    there = before.tree.hashes[target.index : target.index + 1]
                    require(there == [target.leaf], f"its target is not leaf {target.index} of {before.origin}")

    def _compare_heads(self, witness: Replica) -> None:
        found = self.chain.listing(witness.id)
        country = found[0].country if found else None
        for index, head in witness.records.heads:
            log = self.longest.get(head.log)
            with self.findings.step(witness.at(index), head.log):
                if log is None or head.size > log.size:
                    raise Fault(f"it names leaves of log {head.log.hex()} that no bundle has", Verdict.INCOMPLETE)
                require(log.tree.root(head.size) == head.root, f"it confirms another {log.origin}", Verdict.DIVERGED)
                if country and index < witness.signed_size:
                    self.votes[log.id][country] = max(self.votes[log.id].get(country, 0), head.size)

    def _compare_statements(self, stating: Replica) -> None:
        for statement in stating.records.statements:
            target = statement.target
            if (longest := self.longest.get(target.log)) is None:
                continue
            log = self.counted[target.log]
            with self.findings.step(log.at(target.index), log.id):
                same = target.index >= longest.size or longest.tree.hashes[target.index] == target.leaf
                require(same, f"{stating.origin} has a statement about another leaf", Verdict.DIVERGED)
                if not isinstance(statement, Received):
                    continue
                if target.index >= log.size:
                    late = not self.request.covers(statement.time)
                    require(late, f"{stating.origin} received it, but it is not shown", Verdict.INCOMPLETE)
                elif log.is_own:
                    left_out = _is_left_out(log, stating, statement, self.request)
                    require(not left_out, f"{stating.origin} received it, but it was left out", Verdict.INCOMPLETE)
                    require(_may_receive(log, stating, statement), f"no RELEASE gives it to {stating.origin}")

    def check_coverage(self, log: Replica) -> None:
        request, incomplete = self.request, Verdict.INCOMPLETE
        require(log.is_own or request.public_only, "its own hub's bundle is not among these", incomplete)
        quiet = (Kind.HEADS, Kind.PRIVATE) if request.public_only else (Kind.HEADS,)
        further = (entry.leaf for entry in self.longest[log.id].entries[log.size :])
        uncovered = any(leaf.kind not in quiet and request.covers(leaf.time) for leaf in further)
        require(not uncovered, "another bundle has further leaves of it", incomplete)
        if request.until is not None and self._should_grow(log):
            require(
                self._newest_time(log) + STALE_SECONDS >= request.until, "it ends before the audited period", incomplete
            )
        if log.is_own:
            continued = {p.log: p.size for other in self.replicas if (p := other.manifest.prologue)}
            for _, head in log.records.heads:
                size = self.longest[head.log].size if head.log in self.longest else 0
                shown = min(head.size, continued.get(head.log, head.size)) <= size
                require(shown, f"it confirms leaves of log {head.log.hex()} that no bundle has", incomplete)

    def check_freshness(self, log: Replica) -> None:
        signed = max(other.signed_time for other in self.replicas)
        if self.request.until is not None:
            signed = min(signed, self.request.until)
        fresh = self._newest_time(log) + STALE_SECONDS >= max(log.bundle.manifest.created, signed)
        require(fresh or not self._should_grow(log), "its newest checkpoint is too old", Verdict.STALE)

    def _newest_time(self, log: Replica) -> int:
        return max(other.signed_time for other in self.replicas if other.id == log.id)

    def _should_grow(self, log: Replica) -> bool:
        found = self.chain.listing(log.id)
        current = not found or (found[0].status == ACTIVE and found[0].logs[-1].id == log.id)
        return current and log.records.close is None

    def other_states(self, log: Replica) -> set[str]:
        return quorum.other_states(self.chain, self.chain.hubs, log.id)

    def states_needed(self, log: Replica) -> int | None:
        return quorum.states_needed(len(self.other_states(log)), self.request.demand)

    def confirmed_size(self, log: Replica) -> int:
        spans = quorum.RosterSpans()
        spans.record(self.chain, log.entries)
        return spans.confirmed_size(self.chain, log.id, self.votes[log.id], self.request.demand)

    def confirmed_until(self, log: Replica) -> int | None:
        """The time up to which everything in the log is confirmed (10.6)."""
        size = self.confirmed_size(log)
        if not size or not log.entries:
            return None
        later = (entry.leaf for entry in log.entries if entry.index >= size and entry.leaf.kind != Kind.HEADS)
        return min((max(leaf.time - 1, 0) for leaf in later), default=log.entries[-1].leaf.time)

    def size_in_scope(self, log: Replica) -> int:
        def needs_confirmation(entry: Entry) -> bool:
            unopened = entry.leaf.kind == Kind.PRIVATE and entry.opening is None
            expected = log.marked_own and not self.request.public_only and log.selection.expects(entry.index)
            may_be_slot = entry.record == Kind.SLOT or (unopened and not expected)
            return entry.leaf.kind != Kind.HEADS and not may_be_slot and self.request.covers(entry.leaf.time)

        return next((entry.index + 1 for entry in reversed(log.entries) if needs_confirmation(entry)), 0)


def _may_receive(log: Replica, receiver: Replica, statement: Received) -> bool:
    if statement.target.index in log.records.recipients:
        hubs = log.records.recipients[statement.target.index]
        return hubs is None or receiver.manifest.hub in hubs
    # A hub may refuse what is not a view, and a leaf without its opening may be one.
    return statement.outcome not in (ADMITTED, HELD) or not log.has_all_openings


def _is_left_out(log: Replica, receiver: Replica, statement: Received, request: Request) -> bool:
    """Whether a receipt shows that a scoped bundle omits a record that the auditor asked for."""
    index, selection = statement.target.index, log.selection
    if log.records.recipients.get(index) is not None or statement.outcome not in (ADMITTED, HELD):
        return False
    post_dated = (
        index >= selection.period.stop and request.covers(statement.time) and statement.time >= (request.since or 0)
    )
    if selection.hubs:
        return receiver.manifest.hub in selection.hubs and (post_dated or index in selection.period)
    return post_dated
