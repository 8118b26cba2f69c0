"""One log in one bundle: leaves, tiles, checkpoints and entries (steps 5a to 5d of 10.4)."""

from dataclasses import dataclass, field

from . import cbor, note
from .attachments import Attachments
from .bundle import Bundle
from .crypto import label, mac, sha256
from .events import Events
from .leaf import LAYOUT, Kind, Leaf, commitment, header_digest
from .request import Selection
from .rosters import Chain
from .shapes import (
    AuditPart,
    BundledLog,
    Close,
    Genesis,
    Head,
    KeyPeriod,
    LeafRef,
    LogManifest,
    ObjectItem,
    Opening,
    RosterBody,
    Sidecar,
    Statement,
)
from .tree import TILE_WIDTH, Tree, tile_name
from .verdict import Fault, Findings, Verdict, require

RECORD_BYTES = 2 + LAYOUT.size


@dataclass(slots=True)
class Entry:
    index: int
    leaf: Leaf
    header: bytes | None = None
    opening: Opening | None = None
    audit: bytes | None = None
    record: int | None = None
    """The kind in the share of a private opening."""


@dataclass
class HistoryRelease:
    """An earlier object that was released to new members."""

    leaf: int
    uuid: str
    to: list[str]
    group: str | None
    parent_leaf: int


@dataclass
class Records:
    """What the records of a replica say about the log and about other logs."""

    heads: list[tuple[int, Head]] = field(default_factory=list)
    """With the index of the HEADS leaf."""
    rosters: dict[int, int] = field(default_factory=dict)
    """By version of a roster in force: the first leaf that names it."""
    targets: list[LeafRef] = field(default_factory=list)
    """Leaves of earlier generations that WITHDRAW and ERASE name."""
    policies: dict[int, list[bytes]] = field(default_factory=dict)
    erased: set[int] = field(default_factory=set)
    """Leaves whose opening an ERASE leaf covers."""
    release_times: dict[bytes, list[int]] = field(default_factory=dict)
    """The times of the RELEASE leaves, by the digest of their roster."""
    close: Close | None = None
    history: list[HistoryRelease] = field(default_factory=list)
    statements: list[Statement] = field(default_factory=list)
    events: Events = field(default_factory=Events)
    recipients: dict[int, frozenset[bytes] | None] = field(default_factory=dict)
    """The hubs that may have a view, by its leaf; None where the records do not show them."""
    attachments: Attachments = field(default_factory=Attachments)
    containers: dict[tuple[bytes, int], int] = field(default_factory=dict)
    """The lowest TLP that a RELEASE states for the container, by UUID and version."""
    imports: set[tuple[bytes, int, bytes]] = field(default_factory=set)
    """UUID, version and root."""
    bridged: list[tuple[int, ObjectItem, int]] = field(default_factory=list)
    """Objects that left over a bridge, each with the leaf of its record and the ceiling."""


def read_tile(bundle: Bundle, folder: str, first: int, size: int) -> list[Entry]:
    """The entries of the file that starts at leaf `first`."""
    name = tile_name(first // TILE_WIDTH, size)
    width = min(TILE_WIDTH, size - first)
    data = bundle.need(f"{folder}/tile/entries/{name}")
    require(len(data) == width * RECORD_BYTES, f"entry bundle {name} has the wrong length")
    entries: list[Entry] = []
    for start in range(0, len(data), RECORD_BYTES):
        leaf = data[start + 2 : start + RECORD_BYTES]
        require(int.from_bytes(data[start : start + 2]) == len(leaf), f"entry bundle {name} is malformed")
        entries.append(Entry(first + len(entries), Leaf.parse(leaf)))
    path = f"{folder}/beside/{name}"
    items = cbor.parse(Sidecar, bundle.need(path)).items if first == 0 or bundle.has(path) else []
    require(cbor.ascending([*(item.position for item in items), width]), f"sidecar {name} is out of order")
    for item in items:
        entries[item.position].header = item.header
        entries[item.position].opening = item.opening
    return entries


class Replica:
    """A log whose leaves and checkpoints verify."""

    def __init__(self, bundle: Bundle, listed: BundledLog, chain: Chain, findings: Findings) -> None:
        self.bundle, self.chain, self.findings = bundle, chain, findings
        self.id, self.origin, self.size, self.marked_own = listed.id, listed.origin, listed.size, listed.own
        self.folder = f"logs/{self.id.hex()}"
        self.is_own = bundle.is_own(listed)
        self.records = Records()
        self.selection = Selection(range(self.size))
        self.entries: list[Entry] = []
        self.tree = Tree(self._read_leaves())
        self.manifest = self._read_manifest()
        self.periods = self._key_periods()
        self._check_tiles()
        self.signed_size, self.signed_time = self._check_checkpoints()
        for entry in self.entries:
            self._check_entry(entry)
        self.has_all_openings = all(entry.opening for entry in self.entries)
        with findings.step(self.origin, self.id):
            require(self.signed_size == self.size, "no checkpoint in time covers the last leaves", Verdict.INCOMPLETE)

    def at(self, index: int) -> str:
        return f"{self.origin}, leaf {index}"

    def name_roster(self, index: int, version: int, digest: bytes) -> RosterBody:
        """The roster that a leaf names."""
        body, named = self.chain.named(version, digest).body, self.records.rosters
        if len(self.chain.versions[version]) == 1:
            named[version] = min(index, named.get(version, index))
        return body

    def check_target(self, entry: Entry, log: bytes | None, index: int, leaf: bytes) -> None:
        """The leaf that a WITHDRAW or an ERASE is about."""
        if log is None:
            require(index < entry.index and self.tree.hashes[index] == leaf, "its target is not a leaf before it")
            return
        found = self.chain.listing(self.id)
        generations = [listed.id for listed in found[0].logs] if found else [self.id]
        continued = self.manifest.prologue and self.manifest.prologue.log == log
        require(continued or log in generations[: generations.index(self.id)], "its target is in another hub's log")
        self.records.targets.append(LeafRef(log, index, leaf))

    def _read_leaves(self) -> list[bytes]:
        for first in range(0, self.size, TILE_WIDTH):
            self.entries += read_tile(self.bundle, self.folder, first, self.size)
        return [entry.leaf.hash for entry in self.entries]

    def _read_manifest(self) -> LogManifest:
        if not self.entries or self.entries[0].leaf.kind != Kind.GENESIS or not self.entries[0].opening:
            raise Fault("the log does not begin with an opened GENESIS")
        data = cbor.parse(Genesis, self.entries[0].opening.share).manifest
        require(sha256(label("log"), data) == self.id, "the log's manifest does not give its id")
        manifest = cbor.parse(LogManifest, data)
        require(
            (manifest.consortium, manifest.origin) == (self.chain.consortium, self.origin), "another log's manifest"
        )
        continued = note.split_origin(manifest.prologue.origin)[1] if manifest.prologue else 0
        require(note.split_origin(self.origin)[1] == continued + 1, "the prologue does not fit the generation")
        return manifest

    def _key_periods(self) -> list[KeyPeriod]:
        if found := self.chain.listing(self.id):
            hub, listed = found
            same = (hub.id, listed.origin, listed.periods[0].keys) == (
                self.manifest.hub,
                self.origin,
                self.manifest.keys,
            )
            require(same, "the roster lists this log with another hub, origin or key")
            return listed.periods
        with self.findings.step(self.origin, self.id):
            raise Fault("no roster lists this log", Verdict.UNANCHORED)
        return [KeyPeriod(0, None, self.manifest.keys)]

    def _check_tiles(self) -> None:
        for level, hashes in enumerate(self.tree.levels[::8]):
            for number in range(-(-len(hashes) // TILE_WIDTH)):
                path = f"{self.folder}/tile/{level}/{tile_name(number, len(hashes))}"
                with self.findings.step(self.origin, self.id):
                    require(self.bundle.need(path) == self.tree.tile(level, number), f"{path} is not over these leaves")

    def _check_checkpoints(self) -> tuple[int, int]:
        """Size and time of the last valid checkpoint."""
        signed, period, data = (0, 0), 0, b""
        for path in self.bundle.below(f"{self.folder}/checkpoints/"):
            size, data = int(path[-15:]), self.bundle.need(path)
            checkpoint = note.verify(data, self.origin, self.periods)
            fits = size and (checkpoint.size, checkpoint.root) == (size, self.tree.root(size))
            require(fits, f"the checkpoint at size {size} is not over these leaves")
            if not checkpoint.late and checkpoint.period >= period:
                signed, period = (size, checkpoint.time), checkpoint.period
        is_last = self.bundle.has(f"{self.folder}/checkpoints/{self.size:015}")
        with self.findings.step(self.origin, self.id):
            same = self.bundle.need(f"{self.folder}/checkpoint") == data
            require(same and is_last, "the newest checkpoint is not the last stored one, over all leaves")
        return signed

    def _check_entry(self, entry: Entry) -> None:
        leaf, consortium, where = entry.leaf, self.chain.consortium, f"leaf {entry.index}"
        require((entry.header is not None) == leaf.has_header, f"{where}: the header is absent or surplus")
        if entry.header is not None:
            require(header_digest(consortium, self.id, entry.header) == leaf.binding, f"{where}: another header")
        audit = self.bundle.get(f"{self.folder}/audit/{entry.index:015}.cbor")
        if entry.opening is None:
            require(not leaf.is_public, f"{where}: the public opening is absent")
            require(audit is None, f"{where}: an audit part without its opening")
            return
        require(self.marked_own or leaf.is_public, f"{where}: a private record of another hub")
        opens = commitment(consortium, self.id, leaf.kind, leaf.flags, entry.opening) == leaf.commitment
        require(opens, f"{where}: the opening does not give the commitment")
        if audit is not None:
            part = cbor.parse(AuditPart, audit)
            require(mac(part.r2, part.audit) == entry.opening.inner_mac, f"{where}: the audit part has another MAC")
            entry.audit = part.audit
