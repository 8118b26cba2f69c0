"""A log that is put together from incremental bundles (10.9)."""

from collections.abc import Iterator
from contextlib import contextmanager

from . import cbor, decisions, note
from .bundle import Bundle
from .leaf import Kind
from .public import SHARES, convicted
from .quorum import RosterSpans
from .replica import Entry, Records, Replica, read_tile
from .rosters import Chain
from .shapes import BundledLog, Close, Erase, Evidence, Head, Heads, KeyPeriod, Policy, PolicyBundle, Release
from .tree import TILE_WIDTH, Tree, root_after, tile_name
from .verdict import Fault, UnknownMember, Verdict, require

SIGNING_SECONDS_MAX = 300
FORK = "it has signed two different histories"

Found = set[tuple[str, str, str]]
"""Findings as kind, subject and description."""


class GrowingLog(Replica):
    """Unlike its base class, it starts empty. `select` names the bundle that the other methods read."""

    def __init__(self, log_id: bytes, origin: str, chain: Chain, found: Found) -> None:
        self.id = log_id
        self.origin = origin
        self.folder = f"logs/{log_id.hex()}"
        self.chain = chain
        self.found = found
        self.records = Records()
        self.entries = []
        self.tree = Tree([])
        self.heads: dict[bytes, Head] = {}
        self.confirms: dict[bytes, int] = {}
        self.spans = RosterSpans()
        self.key_period = self.signed_size = self.signed_time = self.reached_time = 0
        self.export_size = self.export_time = self.private_size = self.releases = 0
        self.unopened: set[int] = set()

    def select(self, bundle: Bundle, listed: BundledLog, periods: list[KeyPeriod]) -> None:
        require(listed.origin == self.origin, "the manifest names another origin")
        self.bundle = bundle
        self.size = listed.size
        self.marked_own = listed.own
        self.periods = periods

    def check_newest(self, exported: int | None, is_current: bool) -> None:
        """`exported` is the bundle's time, if the log's own hub signed it."""
        for path in self.bundle.below(f"{self.folder}/evidence/"):
            self.found.add(("fork", convicted(cbor.parse(Evidence, self.bundle.need(path)), self.chain), FORK))
        newest = self._checkpoint("checkpoint", self.size)
        if newest.late:
            return
        reached = min(newest.time + SIGNING_SECONDS_MAX, exported or 2**64)
        if self.size == self.signed_size:
            self.reached_time = min(self.reached_time, reached)
        elif self.size > self.signed_size and newest.period >= self.key_period:
            self.signed_size = self.size
            self.signed_time = newest.time
            self.reached_time = reached
        if exported and is_current and exported > self.export_time:
            self.export_size = self.size
            self.export_time = exported
        if self.export_size < self.signed_size and self.export_time > self.reached_time:
            self.found.add(("rollback", self.origin, f"exported {self.export_size} of {self.signed_size} leaves"))
        require(self.size > len(self.entries) or self.tree.root(self.size) == newest.root, FORK, Verdict.DIVERGED)

    def extend(self) -> None:
        known = len(self.entries)
        entries = self._entries_around(known)
        if not entries:
            return
        end = entries[-1].index + 1
        checkpoint = self._checkpoint(f"checkpoints/{end:015}", end)
        if checkpoint.late or checkpoint.period < self.key_period:
            return
        new = entries[known % TILE_WIDTH :]
        hashes = [entry.leaf.hash for entry in new]
        for entry in new:
            self._check_entry(entry)
        if root_after(self.tree.frontier(known), known, hashes) != checkpoint.root:
            start = entries[0].index
            stated = root_after(self._stated_frontier(start), start, (entry.leaf.hash for entry in entries))
            require(stated == checkpoint.root, "the leaves do not match their checkpoint")
            raise Fault(FORK, Verdict.DIVERGED)
        self.key_period = checkpoint.period
        self.tree.extend(hashes)
        self.entries += new
        self.spans.record(self.chain, new)
        self.manifest = self._read_manifest()
        for entry in new:
            with self._record(entry):
                self._read_public(entry)

    def check_private(self, policies: dict[bytes, PolicyBundle]) -> None:
        for entry in self._entries_around(self.private_size):
            if not self.private_size <= entry.index < len(self.entries):
                continue
            require(entry.leaf == self.entries[entry.index].leaf, "the leaves do not match their checkpoint")
            self._check_entry(entry)
            self.private_size += 1
            if entry.opening is None:
                self.unopened.add(entry.index)
            elif not entry.leaf.is_public:
                with self._record(entry):
                    self._check_decision(entry, cbor.decode(entry.opening.share), policies)
        if self.private_size == self.size and (missing := self.unopened - self.records.erased):
            self.found.add(("not-replayed", self.origin, f"private records from leaf {min(missing)} on are absent"))
            self.unopened.clear()

    def _check_decision(self, entry: Entry, item: object, policies: dict[bytes, PolicyBundle]) -> None:
        if isinstance(item, dict) and item.get(0) == Kind.RELEASE:
            share = cbor.read(Release, item)
            self.releases += 1
            decisions.check_policy(self, entry, share)
            roster = self.chain.named(share.roster_version, share.roster_digest).body
            decisions.permitted_views(self, entry, share, roster, policies)

    def _read_public(self, entry: Entry) -> None:
        require(self.records.close is None, "a leaf follows CLOSE")
        require(entry.leaf.is_known, "unknown leaf: use a newer verifier", Verdict.INCOMPLETE)
        if not entry.leaf.is_public or entry.opening is None:
            return
        share = cbor.parse(SHARES[entry.leaf.kind], entry.opening.share)
        match share:
            case Heads():
                self.heads |= {head.log: head for head in share.heads if self.chain.listing(head.log)}
            case Policy():
                self.records.policies[entry.index] = share.bundles
            case Erase(extent=1, log=None):
                self.records.erased.add(share.target)
            case Close():
                self.records.close = share
            case Evidence():
                self.found.add(("fork", convicted(share, self.chain), FORK))

    @contextmanager
    def _record(self, entry: Entry) -> Iterator[None]:
        """Turns a fault of a signed record into a finding against the log."""
        try:
            yield
        except Fault as fault:
            is_invalid = fault.verdict == Verdict.INVALID and not isinstance(fault, UnknownMember)
            self.found.add(("invalid" if is_invalid else "not-replayed", self.origin, f"leaf {entry.index}: {fault}"))

    def _checkpoint(self, name: str, size: int) -> note.Checkpoint:
        checkpoint = note.verify(self.bundle.need(f"{self.folder}/{name}"), self.origin, self.periods)
        require(checkpoint.size == size, "a checkpoint has the wrong size")
        return checkpoint

    def _entries_around(self, position: int) -> list[Entry]:
        """From the start of the file with `position` to the bundle's last stored checkpoint, if that is later."""
        end = max((int(path[-15:]) for path in self.bundle.below(f"{self.folder}/checkpoints/")), default=0)
        if end <= position:
            return []
        starts = range(position - position % TILE_WIDTH, end, TILE_WIDTH)
        tiles = (read_tile(self.bundle, self.folder, first, self.size) for first in starts)
        return [entry for tile in tiles for entry in tile if entry.index < end]

    def _stated_frontier(self, size: int) -> list[bytes]:
        """The frontier at a multiple of 256 leaves, according to the bundle's tiles."""
        frontier: list[bytes] = []
        for level in range(6, 0, -1):
            number, count = divmod(size >> 8 * level, TILE_WIDTH)
            data = self.bundle.get(f"{self.folder}/tile/{level}/{tile_name(number, self.size >> 8 * level)}") or b""
            frontier += Tree(data[32 * at : 32 * (at + 1)] for at in range(count)).frontier(count)
        return frontier
