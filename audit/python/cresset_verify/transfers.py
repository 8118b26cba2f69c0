"""Exports and imports of one log, against the partner entries (step 14 of 10.4)."""

from . import cbor, origin
from .leaf import Kind
from .partners import BRIDGE, GRACE_SECONDS, Agreements, Occasion
from .replica import Entry, Replica
from .shapes import ObjectItem, Publish, Receiver, Release
from .tree import leaf_hash
from .verdict import Fault, Verdict, require

KEPT_SHARE = 1001


class Transfers:
    def __init__(self, log: Replica, agreements: Agreements, public_only: bool) -> None:
        self.log, self.agreements, self.public_only = log, agreements, public_only

    def check_record(self, entry: Entry, data: bytes) -> None:
        share = origin.read_share(data)
        if entry.audit is None:
            return
        objects = [item for item in origin.read_items(share, entry.audit) if isinstance(item, ObjectItem)]
        # Withdrawals may be transferred even without an agreement.
        if not objects or (occasion := self._occasion(entry)) is None:
            return
        require(self.agreements.has_role_for(occasion, share.link), "the hub's roles do not fit this kind of link")
        if share.link == BRIDGE:
            ceiling = self.agreements.permit(occasion, share.receiver.consortium).ceiling
            self.log.records.bridged += [(entry.index, item, ceiling) for item in objects]

    def check_kept(self, entry: Entry, release: Release) -> None:
        """An import that went to no other hub is in the decision table of its RELEASE."""
        table = cbor.decode(entry.audit) if entry.audit and release.views == 0 else None
        if isinstance(table, dict) and isinstance(data := table.get(KEPT_SHARE), bytes):
            share = cbor.parse(Publish, data)
            same = (share.kind, share.uuid, share.version) == (Kind.PUBLISH, release.uuid, release.version)
            require(same, "the import in the decision table is not a share of its object")
            self.check_import(entry, share)

    def check_import(self, entry: Entry, share: Publish) -> None:
        if share.origin_proof is None:
            return
        proof = origin.read_proof(share.origin_proof)
        if (occasion := self._occasion(entry)) is None:
            return
        self.log.records.imports.add((share.uuid, share.version, share.object_root))
        partner, logged = self.agreements.permit(occasion, proof.consortium), proof.included.logged
        require(cbor.read(int, share.marking.get(0)) <= partner.ceiling, "the import is above the ceiling")
        require(share.parents == [{0: logged.log, 1: leaf_hash(logged.leaf)}], "the origin is not the only parent")
        chain = self.agreements.chains.get(proof.consortium)
        if found := chain and origin.verify(proof, share, chain):
            here = Receiver(self.agreements.consortium, occasion.hub)
            require(found.sent_to in (None, here), "the origin sent it to another hub")
            require(not (found.is_import and partner.link == BRIDGE), "it had crossed before, and a bridge is one hop")
        elif not self.public_only:
            remedy = f"name the newest roster file of `{partner.name}` with --partner-roster"
            raise Fault(f"the origin of this import was NOT checked: {remedy}", Verdict.INCOMPLETE)

    def _occasion(self, entry: Entry) -> Occasion | None:
        """None for a log that no roster lists."""
        log, time = self.log, entry.leaf.time
        if log.chain.listing(log.id) is None:
            return None
        named = log.records.rosters.items()
        old = (v for v, at in named if at < entry.index and log.entries[at].leaf.time + GRACE_SECONDS < time)
        return Occasion(log.manifest.hub, time, max(old, default=0))
