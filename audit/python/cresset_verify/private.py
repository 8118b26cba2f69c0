"""The private records of a hub's own log: releases, views, grants, withdrawals and slots (steps 6 to 9 of 10.4)."""

from dataclasses import dataclass

from . import cbor, decisions, slots
from .decisions import View, label_of
from .leaf import Kind
from .replica import Entry, Replica
from .shapes import AudienceHeader, KeyGrant, PolicyBundle, Publish, PublishAudit, Release, Slot, Withdraw
from .verdict import Fault, Verdict, require

RED = 4
RECORDS = frozenset(kind for kind in Kind if kind >= Kind.PUBLISH and kind != Kind.PRIVATE)


@dataclass
class Released:
    index: int
    share: Release
    views: list[View] | None = None
    """None if the decision table is absent or at fault."""
    published: int = 0
    direct: int = 0
    """Of `published`, those behind a PRIVATE leaf."""

    def lacks(self, direct: bool) -> bool:
        """Whether a view behind this kind of leaf is still due."""
        if self.published >= self.share.views:
            return False
        found = self.direct if direct else self.published - self.direct
        return self.views is None or found < sum((view.label.tlp == RED) == direct for view in self.views)


class PrivateRecords:
    def __init__(self, log: Replica, bundles: dict[bytes, PolicyBundle]) -> None:
        self.log, self.bundles = log, bundles
        self.releases: dict[bytes, Released] = {}
        self.current: Released | None = None
        """The RELEASE that only grants and views have followed so far."""
        self.hidden: set[bytes] = set()
        """Commitments of the leaves so far whose opening is absent."""
        self.grants: dict[bytes, frozenset[bytes]] = {}
        self.announced: list[tuple[Entry, list[View]]] = []
        self.all_slots_shown = True

    def check(self) -> None:
        log = self.log
        for entry in log.entries:
            if entry.leaf.is_known and not entry.leaf.is_public:
                with log.findings.step(log.at(entry.index), log.id):
                    self._check_record(entry)
            if entry.leaf.is_public or entry.record not in (None, Kind.RELEASE, Kind.KEYGRANT, Kind.PUBLISH):
                self.current = None
        # A grant may follow its view.
        for entry, views in self.announced:
            with log.findings.step(log.at(entry.index), log.id):
                self._check_audience(entry, views)
        for release in self.releases.values():
            with log.findings.step(log.at(release.index), log.id):
                require(release.published >= release.share.views, "a view has no PUBLISH leaf", Verdict.INCOMPLETE)
        if log.records.close and log.records.close.destruction is not None:
            with log.findings.step(log.origin, log.id):
                slots.check_departure(log.records.statements, log.records.close.destruction == 1, self.all_slots_shown)

    def _check_record(self, entry: Entry) -> None:
        if entry.opening is None:
            self._check_absent(entry)
            return
        leaf, share = entry.leaf, cbor.decode(entry.opening.share)
        kind = entry.record = cbor.read(int, cbor.read(dict[int, object], share).get(0))
        if leaf.kind == Kind.PRIVATE:
            require(kind in RECORDS or kind in list(Kind), "unknown record: use a newer verifier", Verdict.INCOMPLETE)
        fits = kind in RECORDS - {Kind.KEYGRANT} if leaf.kind == Kind.PRIVATE else kind == leaf.kind
        require(fits, "this record cannot stand behind this leaf")
        match kind:
            case Kind.RELEASE:
                self._check_release(entry, cbor.read(Release, share))
            case Kind.PUBLISH:
                self._check_view(entry, cbor.read(Publish, share))
            case Kind.KEYGRANT:
                grant = cbor.read(KeyGrant, share)
                members = frozenset(grant.members) - {self.log.manifest.hub}
                require(self.grants.setdefault(grant.audience, members) == members, "an audience is granted again")
            case Kind.WITHDRAW:
                self._check_withdrawal(entry, cbor.read(Withdraw, share))
            case Kind.SLOT if entry.audit is not None:
                self.log.records.statements += slots.statements(cbor.read(Slot, share), entry.audit)
            case Kind.SLOT:
                self.all_slots_shown = False
        require(entry.audit is not None, "the audit part is not shown", Verdict.INCOMPLETE)

    def _check_absent(self, entry: Entry) -> None:
        self.hidden.add(entry.leaf.commitment)
        self.log.records.recipients[entry.index] = None
        release, direct = self.current, entry.leaf.kind == Kind.PRIVATE
        erased = entry.index in self.log.records.erased and (direct or entry.leaf.kind == Kind.PUBLISH)
        if not (erased and release and release.lacks(direct)):
            self.all_slots_shown &= not direct
            raise Fault("the opening is neither shown nor that of an erased view", Verdict.INCOMPLETE)
        self._count_view(entry, release, [view for view in release.views or [] if (view.label.tlp == RED) == direct])

    def _check_release(self, entry: Entry, share: Release) -> None:
        self.current = self.releases[entry.leaf.commitment] = release = Released(entry.index, share)
        roster = decisions.check_share(self.log, entry, share)
        release.views = decisions.permitted_views(self.log, entry, share, roster, self.bundles)

    def _check_view(self, entry: Entry, share: Publish) -> None:
        self.log.records.recipients[entry.index] = None
        label = label_of(share.marking)
        require((label.tlp == RED) == (entry.leaf.kind == Kind.PRIVATE), "exactly TLP:RED stands behind PRIVATE")
        if entry.audit is None:
            return
        audit = cbor.parse(PublishAudit, entry.audit)
        require(audit.release not in self.hidden, "the RELEASE of this view is not shown", Verdict.INCOMPLETE)
        release = self.releases.get(audit.release)
        if release is None or release.published >= release.share.views:
            raise Fault("no RELEASE before this view leaves room for it")
        require((share.uuid, share.version) == (release.share.uuid, release.share.version), "another object's RELEASE")
        whole = label_of(audit.strictest)
        require(label.tlp <= whole.tlp and label.pap <= whole.pap, "the view is stricter than its object")
        views = [view for view in release.views or [] if view.label == label]
        self._count_view(entry, release, views)
        require(views or release.views is None, "the RELEASE permits no view of this marking")

    def _count_view(self, entry: Entry, release: Released, candidates: list[View]) -> None:
        release.published += 1
        release.direct += entry.leaf.kind == Kind.PRIVATE
        if candidates:
            self.log.records.recipients[entry.index] = frozenset().union(*(view.hubs for view in candidates))
            if entry.leaf.kind == Kind.PUBLISH:
                self.announced.append((entry, candidates))

    def _check_audience(self, entry: Entry, candidates: list[View]) -> None:
        try:
            header = cbor.parse(AudienceHeader, entry.header or b"")
        except Fault as fault:
            raise Fault("the header names no audience that can be checked", Verdict.INCOMPLETE) from fault
        require(header.audience in self.grants, "the KEYGRANT of this view is not shown", Verdict.INCOMPLETE)
        view = next((view for view in candidates if view.hubs == self.grants[header.audience]), None)
        if view is None:
            raise Fault("the audience is not the set of hubs that was decided on")
        self.log.records.recipients[entry.index] = view.hubs
        require(header.relay <= view.relay, "the header lets more hubs relay than was decided")

    def _check_withdrawal(self, entry: Entry, share: Withdraw) -> None:
        leaf = entry.leaf
        if leaf.kind == Kind.WITHDRAW:
            require((share.leaf, share.reason) == (leaf.binding, leaf.reason), "the share contradicts its leaf")
        if share.log is None:
            earlier = share.target < entry.index and self.log.tree.hashes[share.target] == share.leaf
            require(earlier, "WITHDRAW of a leaf that is not before it")
