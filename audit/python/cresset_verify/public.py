"""Public records and evidence files (2.7, 2.10, 2.12, and steps 5e and 5f of 10.4)."""

from . import cbor, note
from .crypto import label, sha256, u64
from .leaf import Kind
from .replica import Entry, Replica
from .rosters import Chain
from .shapes import (
    Close,
    Continues,
    Erase,
    Evidence,
    Genesis,
    Head,
    Heads,
    KeyEpoch,
    Policy,
    Prologue,
    RosterBody,
    RosterShare,
    Share,
)
from .tree import Tree, leaf_hash
from .verdict import Fault, UnknownMember, Verdict, require

SHARES: dict[int, type[Share]] = {
    Kind.GENESIS: Genesis,
    Kind.KEY_EPOCH: KeyEpoch,
    Kind.POLICY: Policy,
    Kind.ROSTER: RosterShare,
    Kind.HEADS: Heads,
    Kind.EVIDENCE: Evidence,
    Kind.CLOSE: Close,
    Kind.CONTINUES: Continues,
    Kind.ERASE: Erase,
}


class PublicRecords:
    def __init__(self, log: Replica) -> None:
        self.log, self.records = log, log.records
        self.newest_heads: dict[bytes, Head] = {}
        self.positions = {leaf: index for index, leaf in reversed(list(enumerate(log.tree.hashes)))}

    def check(self) -> None:
        log = self.log
        for entry in log.entries:
            with log.findings.step(log.at(entry.index), log.id):
                self._check_leaf(entry)
        for path in log.bundle.below(f"{log.folder}/evidence/"):
            with log.findings.step(log.origin, log.id):
                evidence = cbor.parse(Evidence, log.bundle.need(path))
                require(evidence.kind == Kind.EVIDENCE, f"{path} is not evidence")
                self._judge(evidence)

    def _check_leaf(self, entry: Entry) -> None:
        leaf, index, continues = entry.leaf, entry.index, self.log.manifest.prologue is not None
        require(self.records.close is None, "a leaf follows CLOSE")
        require((leaf.kind == Kind.GENESIS) == (index < 2), "GENESIS is not exactly leaves 0 and 1")
        require((leaf.kind == Kind.CONTINUES) == (index == 2 and continues), "CONTINUES is misplaced or absent")
        require(leaf.is_known, "unknown leaf: use a newer verifier", Verdict.INCOMPLETE)
        if leaf.kind == Kind.WITHDRAW:
            earlier = self.positions.get(leaf.binding, index) < index
            require(earlier or continues, "WITHDRAW of a leaf that is not before it")
        if leaf.is_public and entry.opening:
            try:
                share = cbor.parse(SHARES[leaf.kind], entry.opening.share)
            except UnknownMember as fault:
                raise Fault(f"{fault}: use a newer verifier", Verdict.INCOMPLETE) from fault
            require(share.kind == leaf.kind, "the share is of another kind")
            require(self._read_share(entry, share) == leaf.binding, "the share contradicts the leaf's binding")
            if isinstance(share, KeyEpoch | RosterShare | Heads | Continues):
                roster = self.log.name_roster(index, share.roster_version, share.roster_digest)
                if isinstance(share, KeyEpoch):
                    self._check_keys(share, roster, leaf.time)
            if isinstance(share, Evidence):
                self._judge(share)

    def _read_share(self, entry: Entry, share: Share) -> bytes:
        """Returns the binding X that the share implies."""
        log = self.log
        match share:
            case Genesis():
                require(share.copy == entry.index, "GENESIS has the wrong copy number")
                require(sha256(label("log"), share.manifest) == log.id, "GENESIS has another log's manifest")
                return log.id
            case Heads():
                return self._read_heads(entry.index, share)
            case Erase():
                log.check_target(entry, share.log, share.target, entry.leaf.binding)
                if share.extent == 1 and share.log is None:
                    self.records.erased.add(share.target)
                return entry.leaf.binding
            case Continues():
                stated = Prologue(share.log, share.origin, share.size, share.root, share.reason)
                require(stated == log.manifest.prologue, "CONTINUES is not the manifest's prologue")
            case Policy():
                self.records.policies[entry.index] = share.bundles
            case Close():
                self.records.close = share
        return bytes(32)

    def _read_heads(self, index: int, share: Heads) -> bytes:
        require(cbor.ascending(head.log for head in share.heads), "the heads do not ascend")
        for head in share.heads:
            before = self.newest_heads.get(head.log)
            require(head.log != self.log.id, "the log names its own head")
            require(before is None or before.size <= head.size, "a head goes back")
            if before is None or before.size < head.size:
                self.newest_heads[head.log] = head
            self.records.heads.append((index, head))
        newest = sorted(self.newest_heads.values())
        return Tree(leaf_hash(label("heads"), head.log, u64(head.size), head.root) for head in newest).root()

    def _check_keys(self, share: KeyEpoch, roster: RosterBody, time: int) -> None:
        require(share.log_keys or share.encryption_period is not None, "KEY_EPOCH names no key")
        listings = [(hub, log) for hub in roster.hubs for log in hub.logs if log.id == self.log.id]
        for hub, listed in listings:
            period = next((key.period for key in reversed(hub.encryption_keys) if key.start <= time), None)
            if share.log_keys in (None, note.keys_at(listed.periods, time)) and share.encryption_period in (
                None,
                period,
            ):
                return
        raise Fault("KEY_EPOCH names a key that its roster does not list for this time")

    def _judge(self, evidence: Evidence) -> None:
        raise Fault(f"evidence proves two histories of {convicted(evidence, self.log.chain)}", Verdict.DIVERGED)


def convicted(evidence: Evidence, chain: Chain) -> str:
    """The origin of the forked log. Any roster in force counts: a later one may have ended the notes' key period."""
    hubs = (hub for roster in reversed(chain.in_force) for hub in roster.body.hubs)
    for listed in (log for hub in hubs for log in hub.logs if log.id == evidence.log):
        if note.convicts(evidence, listed.origin, listed.periods):
            return listed.origin
    raise Fault("the evidence proves nothing")
