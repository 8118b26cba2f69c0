"""Exhibits (chapter 25). Time stamps are left to `openssl ts`."""

import re
import uuid
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, NamedTuple

from . import cbor, decisions, note, slots, tree, views
from .cbor import Range
from .crypto import label, mac, sha256
from .leaf import Kind, Leaf, commitment
from .rosters import Chain
from .shapes import (
    AuditPart,
    DecisionTable,
    Destroyed,
    Erase,
    Fetch,
    Hash,
    Id,
    Opening,
    Proof,
    Publish,
    Received,
    Release,
    Slot,
    Withdraw,
)
from .sources import Unreadable
from .verdict import Fault, require

FIRST_LINE = b"cresset-exhibit/1\n"
BYTES_MAX = 256 * 2**20
PROOF = re.compile(r"c2sp\.org/tlog-proof@v1\nextra (\S+)\nindex (0|[1-9][0-9]{0,14})\n((?:\S+\n){0,128})\n(.*)", re.DOTALL)
LABELS = "TLP:CLEAR", "TLP:GREEN", "TLP:AMBER", "TLP:AMBER+STRICT", "TLP:RED"
CLASSES = {1: "error", 2: "personal-data", 3: "source-protection", 4: "legal-order"}
OUTCOMES = "received", "held for review", "refused", "refused"
LEAVES_OF_RECORD: dict[int, list[Kind]] = {
    Kind.RELEASE: [Kind.PRIVATE],
    Kind.PUBLISH: [Kind.PUBLISH, Kind.PRIVATE],
    Kind.WITHDRAW: [Kind.WITHDRAW, Kind.PRIVATE],
    Kind.ERASE: [Kind.ERASE],
    Kind.FETCH: [Kind.PRIVATE],
    Kind.SLOT: [Kind.PRIVATE],
}


@dataclass
class ProvenStatement:
    place: int
    salt: Hash
    statement: Annotated[list[object], Range(1, 6)]
    path: Proof


class Stamp(NamedTuple):
    size: int
    path: list[Hash]
    response: bytes


@dataclass
class Record:
    log: Hash
    proof: str
    opening: Opening
    table: AuditPart | None
    statements: list[ProvenStatement]
    view: bytes | None
    stamp: Stamp | None


@dataclass
class Exhibit:
    uuid: Id
    rosters: bytes
    records: list[Record]


class Fact(NamedTuple):
    time: int
    hub: str
    leaf: int
    version: int | None
    event: str
    detail: str


@dataclass
class Signed:
    """A record that is proven to be in its hub's log."""

    record: Record
    domain: str
    index: int
    leaf: Leaf
    kind: int


Statement = tuple[int, int | None, str, str]
"""The time, version, event and detail of a fact."""


def read(path: Path) -> Exhibit:
    try:
        with path.open("rb") as stream:
            data = stream.read(min(path.stat().st_size, BYTES_MAX + 1))
    except OSError as error:
        raise Unreadable(f"{path} cannot be read: {error.strerror}") from error
    return decode(data)


def decode(data: bytes) -> Exhibit:
    """Raises Unreadable for a file that is too large, damaged or of another kind."""
    body, checksum = data[len(FIRST_LINE) : -32], data[-32:]
    try:
        require(len(data) <= BYTES_MAX, f"it is longer than {BYTES_MAX} bytes")
        require(data.startswith(FIRST_LINE), "it is not an exhibit of this version")
        require(sha256(body) == checksum, "it is damaged or cut short")
        return cbor.parse(Exhibit, body)
    except Fault as error:
        raise Unreadable(f"cannot use the exhibit: {error}; get a fresh copy") from error


def verify(exhibit: Exhibit, consortium: bytes) -> dict[str, object]:
    """The result, as `cresset-audit verify --json` prints it without an authority."""
    try:
        facts = _Reader(exhibit, consortium).list_facts()
    except Fault as error:
        return {"proven": False, "reason": str(error)}
    listed = [fact._asdict() | {"stamped": None} for fact in facts]
    return {"proven": True, "object": str(uuid.UUID(bytes=exhibit.uuid)), "facts": listed}


class _Reader:
    def __init__(self, exhibit: Exhibit, consortium: bytes) -> None:
        require(exhibit.records, "it has no record of the object")
        self.exhibit = exhibit
        self.chain = Chain.of_file(exhibit.rosters)
        require(self.chain.consortium == consortium, "it is of another consortium")
        require(len(self.chain.versions[-1]) == 1, "its newest rosters contradict each other")
        self.domains = defaultdict(lambda: "unlisted hub", {hub.id: hub.domain for hub in self.chain.hubs})
        self.targets: dict[tuple[bytes, int, bytes], tuple[str, int]] = {}
        """The domain and version of each RELEASE and PUBLISH, by log, index and leaf hash."""

    def list_facts(self) -> list[Fact]:
        records = [self._verify_record(record) for record in self.exhibit.records]
        require(cbor.ascending((one.record.log, one.index) for one in records), "its records are out of order")
        facts = set()
        for signed in sorted(records, key=lambda one: one.kind not in (Kind.RELEASE, Kind.PUBLISH)):
            for time, version, event, detail in self._read(signed):
                facts.add(Fact(time, signed.domain, signed.index, version, event, detail))
        require(self.targets, "it has no record of the object")
        return sorted(facts, key=lambda fact: fact._replace(version=fact.version or 0))

    def _verify_record(self, record: Record) -> Signed:
        listing, proof = self.chain.listing(record.log), PROOF.fullmatch(record.proof)
        if not listing or not proof:
            raise Fault("a record has no proof, or no roster lists its log")
        hub, log = listing
        head = note.verify(proof[4].encode(), log.origin, log.periods)
        require(not head.late, "a checkpoint is signed with expired keys")
        leaf, index = Leaf.parse(note.unbase64(proof[1])), int(proof[2])
        path = [note.unbase64(line) for line in proof[3].split()]
        require(all(len(step) == 32 for step in path), "a path has a malformed hash")
        included = tree.left_siblings(index, head.size, leaf.hash, path, head.root) is not None
        require(included, "a leaf is not under its checkpoint")

        opens = commitment(self.chain.consortium, record.log, leaf.kind, leaf.flags, record.opening) == leaf.commitment
        require(opens, "an opening is that of another leaf")
        kind = cbor.read(int, cbor.parse(dict, record.opening.share).get(0))
        require(leaf.kind in LEAVES_OF_RECORD.get(kind, []), "a record of this kind does not belong in an exhibit")
        fits = (record.table is not None) == (kind == Kind.RELEASE) and bool(record.statements) == (kind == Kind.SLOT)
        require(fits and (record.view is None or kind == Kind.PUBLISH), "a record's parts do not fit its kind")
        return Signed(record, hub.domain, index, leaf, kind)

    def _read(self, signed: Signed) -> Iterator[Statement]:
        share, time = signed.record.opening.share, signed.leaf.time
        if signed.kind == Kind.RELEASE:
            yield from self._read_release(signed, cbor.parse(Release, share))
        elif signed.kind == Kind.PUBLISH:
            yield self._read_publish(signed, cbor.parse(Publish, share))
        elif signed.kind == Kind.SLOT:
            slot = cbor.parse(Slot, share)
            yield from (self._read_statement(slot, proven) for proven in signed.record.statements)
        elif signed.kind == Kind.WITHDRAW:
            withdraw = cbor.parse(Withdraw, share)
            version = self._own_version(signed, withdraw.log, withdraw.target, withdraw.leaf)
            yield time, version, "withdrawn", f"as {CLASSES[withdraw.reason]}"
        elif signed.kind == Kind.ERASE:
            erase = cbor.parse(Erase, share)
            yield erase.time, self._own_version(signed, erase.log, erase.target, signed.leaf.binding), "destroyed", ""
        else:
            fetch = cbor.parse(Fetch, share)
            require(fetch.uuid == self.exhibit.uuid, "a record is about another object")
            yield time, None, "served", f"to {self.domains[fetch.hub]}"

    def _add_target(self, signed: Signed, share: Release | Publish) -> None:
        require(share.uuid == self.exhibit.uuid, "a record is about another object")
        self.targets[signed.record.log, signed.index, signed.leaf.hash] = signed.domain, share.version

    def _own_version(self, signed: Signed, log: bytes | None, index: int, leaf: bytes) -> int:
        owner, version = self.targets.get((log or signed.record.log, index, leaf), ("", 0))
        require(owner == signed.domain, "a record's target is not among its hub's records of the object")
        return version

    def _read_release(self, signed: Signed, share: Release) -> Iterator[Statement]:
        self._add_target(signed, share)
        part = signed.record.table
        if part is None or mac(part.r2, part.audit) != signed.record.opening.inner_mac:
            raise Fault("the decision table is that of another record")
        item = cbor.parse(dict, part.audit)
        table = cbor.read(DecisionTable, item)
        decisions.check_form(table)
        require((table.uuid, table.version) == (share.uuid, share.version), "a table is about another object")
        decisions.check_approval(table, item)

        domains: defaultdict[int, set[str]] = defaultdict(set)
        for view in decisions.list_views(table) if share.views else []:
            domains[view.label.tlp] |= {self.domains[hub] for hub in view.hubs}
        details = [f"{LABELS[tlp]} to {', '.join(sorted(names))}" for tlp, names in domains.items()]
        for detail in details or ["to no other hub"]:
            yield signed.leaf.time, share.version, "released", detail
        if approval := table.approval:
            for approver in approval.approvers:
                yield approver.time, share.version, "approved", f"by user {approver.user} for user {approval.publisher}"

    def _read_publish(self, signed: Signed, share: Publish) -> Statement:
        self._add_target(signed, share)
        tlp = decisions.label_of(share.marking).tlp
        detail = f"{LABELS[tlp]} as {share.media_type}"
        if signed.record.view is not None:
            units = views.count_verified_units(signed.record.view, share, tlp)
            detail += f", enclosed with {units:,} unit{'' if units == 1 else 's'}"
        return signed.leaf.time, share.version, "published", detail

    def _read_statement(self, slot: Slot, proven: ProvenStatement) -> Statement:
        start = tree.leaf_hash(label("slot"), proven.salt, cbor.encode(proven.statement))
        included = tree.left_siblings(proven.place, slot.padded_count, start, proven.path, slot.root) is not None
        require(included, "a statement is not in its slot")
        statement = slots.read_statement(proven.statement)
        target = self.targets.get((statement.target.log, statement.target.index, statement.target.leaf))
        if target is None:
            raise Fault("a statement is about another object")
        if isinstance(statement, Received):
            return statement.time, target[1], OUTCOMES[statement.outcome], ""
        if not isinstance(statement, Destroyed):
            return statement.time, target[1], "stopped serving", ""
        if statement.kept_on is None:
            return statement.time, target[1], "destroyed", ""
        return statement.time, target[1], "kept on a legal ground", f"({statement.kept_on})"
