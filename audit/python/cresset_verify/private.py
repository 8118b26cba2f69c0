"""The private records of a hub's own log (steps 6 to 9, 13 and 14 of 10.4)."""

from dataclasses import dataclass

from . import attachments, cbor, decisions, slots
from .attachments import Given
from .decisions import View, label_of
from .events import LogRecovery
from .leaf import Kind
from .partners import Agreements
from .replica import Entry, Replica
from .shapes import Fetch, Header, KeyGrant, PolicyBundle, Publish, PublishAudit, Release, Slot, Withdraw
from .transfers import Transfers
from .verdict import Fault, Verdict, require

RED = 4
AUDIENCE, GRANT = 1, 2
RECORDS = frozenset(kind for kind in Kind if kind >= Kind.PUBLISH and kind != Kind.PRIVATE)


@dataclass
class Released:
    index: int
    share: Release
    given: Given
    views: list[View] | None = None
    """None if the decision table is absent or invalid."""
    published: int = 0
    direct: int = 0
    """How many of the `published` views were logged as PRIVATE leaves."""

    def lacks(self, direct: bool) -> bool:
        """Whether a view behind this kind of leaf is still due."""
        if self.published >= self.share.views:
            return False
        found = self.direct if direct else self.published - self.direct
        return self.views is None or found < sum((view.label.tlp == RED) == direct for view in self.views)


class PrivateRecords:
    def __init__(
        self, log: Replica, bundles: dict[bytes, PolicyBundle], agreements: Agreements, public_only: bool
    ) -> None:
        self.log, self.bundles, self.public_only = log, bundles, public_only
        self.transfers, self.attachments = Transfers(log, agreements, public_only), log.records.attachments
        self.releases: dict[bytes, Released] = {}
        self.current: Released | None = None
        """The RELEASE that only grants and views have followed so far."""
        self.has_absent = False
        """Whether an opening was absent so far, erased or not."""
        self.grants: dict[bytes, frozenset[bytes]] = {}
        self.announced: list[tuple[Entry, list[View]]] = []
        self.missing: list[int] = []
        """The leaves whose absent opening nothing excuses."""
        self.has_gap = False
        """Whether an opening is absent that no ERASE covers."""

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
        if self.public_only:
            return
        self._name_restores()
        for release in self.releases.values():
            with log.findings.step(log.at(release.index), log.id):
                if release.published < release.share.views:
                    self._not_shown(release.index, "a view has no PUBLISH leaf")
        if log.records.close and log.records.close.destruction is not None:
            with log.findings.step(log.origin, log.id):
                slots.check_departure(log.records.statements, log.records.close.destruction == 1, not self.has_gap)

    def _name_restores(self) -> None:
        """Says which of the missing openings the hub has lost in a restore, by its own statement."""
        events = (event for slot in self.log.records.events.slots for _, event in slot.events)
        for event in events:
            if isinstance(event, LogRecovery) and any(event.start <= index < event.end for index in self.missing):
                with self.log.findings.step(self.log.origin, self.log.id):
                    what = f"the hub states that it got leaves {event.start} to {event.end - 1} back after a restore"
                    raise Fault(what, Verdict.INCOMPLETE)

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
                release = cbor.read(Release, share)
                with self.log.findings.step(self.log.at(entry.index), self.log.id):
                    self.transfers.check_kept(entry, release)
                self._check_release(entry, release)
            case Kind.PUBLISH:
                view = cbor.read(Publish, share)
                with self.log.findings.step(self.log.at(entry.index), self.log.id):
                    self.transfers.check_import(entry, view)
                self._check_view(entry, view)
            case Kind.KEYGRANT:
                self._check_grant(entry, cbor.read(KeyGrant, share))
            case Kind.WITHDRAW:
                self._check_withdrawal(entry, cbor.read(Withdraw, share))
            case Kind.TRANSFER:
                self.transfers.check_record(entry, entry.opening.share)
            case Kind.FETCH:
                if not self.attachments.permits(fetch := cbor.read(Fetch, share)):
                    self.attachments.unexplained.append((entry.index, fetch, not self.has_absent))
            case Kind.SLOT if entry.audit is not None:
                self.log.records.statements += slots.statements(cbor.read(Slot, share), entry.audit)
                self.log.records.events.add_slot(entry.index, leaf.time, entry.audit)
        if entry.audit is None:
            self._not_shown(entry.index, "the audit part is not shown")

    def _not_shown(self, index: int, what: str) -> None:
        """A private record may be missing if the leaf that needs it is outside the audited period."""
        require(index not in self.log.selection.period, what, Verdict.INCOMPLETE)

    def _check_absent(self, entry: Entry) -> None:
        erased, kind = entry.index in self.log.records.erased, entry.leaf.kind
        expected = self.log.selection.expects(entry.index)
        self.has_absent, self.has_gap = True, self.has_gap or not (erased and expected)
        release, direct, is_view = self.current, kind == Kind.PRIVATE, False
        if release and (direct or kind == Kind.PUBLISH) and release.lacks(direct):
            self._count_view(
                entry, release, [view for view in release.views or [] if (view.label.tlp == RED) == direct]
            )
            is_view = True
        elif kind != Kind.KEYGRANT:
            self.current = None
        excused = self.public_only or not expected or (erased and is_view)
        if not excused:
            self.missing.append(entry.index)
        require(excused, "the opening is neither shown nor that of an erased view", Verdict.INCOMPLETE)

    def _check_grant(self, entry: Entry, grant: KeyGrant) -> None:
        header = _header(entry)
        require((header.kind, header.audience) == (GRANT, grant.audience), "the header names another audience")
        members = frozenset(grant.members) - {self.log.manifest.hub}
        require(self.grants.setdefault(grant.audience, members) == members, "an audience is granted again")

    def _check_release(self, entry: Entry, share: Release) -> None:
        self.current = self.releases[entry.leaf.commitment] = release = Released(entry.index, share, Given(share.views))
        self.attachments.releases[share.uuid].append(release.given)
        roster = decisions.check_share(self.log, entry, share)
        if entry.audit is None and entry.index not in self.log.selection.period:
            return
        release.views = decisions.permitted_views(self.log, entry, share, roster, self.bundles)
        release.given.hubs = frozenset().union(*(view.hubs for view in release.views))

    def _check_view(self, entry: Entry, share: Publish) -> None:
        self.log.records.recipients[entry.index] = None
        label = label_of(share.marking)
        require((label.tlp == RED) == (entry.leaf.kind == Kind.PRIVATE), "exactly TLP:RED stands behind PRIVATE")
        if entry.audit is None:
            return
        audit = cbor.parse(PublishAudit, entry.audit)
        release = self.releases.get(audit.release)
        if release is None or release.published >= release.share.views:
            what = "no RELEASE that is shown before this view leaves room for it"
            require(self.has_absent, what)
            self._not_shown(entry.index, what)
            return
        require((share.uuid, share.version) == (release.share.uuid, release.share.version), "another object's RELEASE")
        release.given.may_be_attachment &= share.media_type == attachments.MEDIA_TYPE
        whole = label_of(audit.strictest)
        require(label.tlp <= whole.tlp and label.pap <= whole.pap, "the view is stricter than its object")
        views = [view for view in release.views or [] if view.label == label]
        self._count_view(entry, release, views)
        require(views or release.views is None, "the RELEASE permits no view of this marking")

    def _count_view(self, entry: Entry, release: Released, candidates: list[View]) -> None:
        release.published += 1
        self.attachments.views[entry.index] = release.given
        release.direct += entry.leaf.kind == Kind.PRIVATE
        if candidates:
            self.log.records.recipients[entry.index] = frozenset().union(*(view.hubs for view in candidates))
            if entry.leaf.kind == Kind.PUBLISH:
                self.announced.append((entry, candidates))

    def _check_audience(self, entry: Entry, candidates: list[View]) -> None:
        header = _header(entry)
        if header.kind != AUDIENCE or header.audience is None:
            raise Fault("the header is not that of a view for an audience")
        if header.audience not in self.grants:
            self._not_shown(entry.index, "the KEYGRANT of this view is not shown")
            return
        view = next((view for view in candidates if view.hubs == self.grants[header.audience]), None)
        if view is None:
            raise Fault("the audience is not the set of hubs that was decided on")
        self.log.records.recipients[entry.index] = view.hubs
        require(header.relay <= view.relay, "the header lets more hubs relay than was decided")

    def _check_withdrawal(self, entry: Entry, share: Withdraw) -> None:
        leaf = entry.leaf
        if leaf.kind == Kind.WITHDRAW:
            require((share.leaf, share.reason) == (leaf.binding, leaf.reason), "the share contradicts its leaf")
        self.log.check_target(entry, share.log, share.target, share.leaf)
        if share.log is None:
            self.attachments.withdraw(share.target)


def _header(entry: Entry) -> Header:
    try:
        return cbor.parse(Header, entry.header or b"")
    except Fault as fault:
        raise Fault("the header cannot be read, so the audience is unknown", Verdict.INCOMPLETE) from fault
