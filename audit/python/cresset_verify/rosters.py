"""The roster chain, conflicting rosters, and suspensions (5.4, 5.5, 5.7, and step 3 of 10.4)."""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import groupby

from . import cbor, roster_rules
from .bundle import SUSPENSIONS, Bundle
from .crypto import both_verify, label, sha256, u64
from .note import keys_at
from .shapes import (
    BundleSignature,
    ExportStatement,
    Hub,
    ListedLog,
    RosterBody,
    RosterFile,
    SignedRoster,
    SignedSuspension,
    Suspension,
)
from .verdict import Fault, Findings, Missing, Verdict, require

CHAIN_BYTES_MAX = 2**29
CLOCK_SKEW_SECONDS_MAX = 300
SUSPENSION_SECONDS_MAX = 172_800


@dataclass
class Roster:
    digest: bytes
    body: RosterBody
    is_rescue: bool


class Chain:
    """The rosters of one consortium, as far as they verify."""

    def __init__(self, consortium: bytes, clock: int) -> None:
        self.consortium, self._clock = consortium, clock
        self.versions: list[list[Roster]] = []
        """All rosters by version: several of one version are in conflict."""
        self.in_force: list[Roster] = []

    @classmethod
    def of_bundle(cls, bundle: Bundle, findings: Findings) -> "Chain":
        chain = cls(bundle.manifest.consortium, bundle.manifest.created)
        files: defaultdict[int, list[str]] = defaultdict(list)
        for path in bundle.below("roster/"):
            files[int(path[7:15])].append(path)
        with findings.step("rosters"):
            require(0 in files, "no roster leads from the consortium id", Verdict.UNANCHORED)
            for version in range(len(files)):
                if version not in files:
                    raise Missing(f"roster version {version} is not in the bundle")
                chain._extend([bundle.need(path) for path in files[version]])
            require(len(chain.versions[-1]) == 1, "nothing resolves the newest twins", Verdict.DIVERGED)
        return chain

    @classmethod
    def of_file(cls, data: bytes) -> "Chain":
        """The chain in a roster file, of whichever consortium its first roster founds. No clock limits it."""
        files = [cbor.encode(roster) for roster in cbor.parse(RosterFile, data).rosters]
        chain = cls(sha256(label("consortium"), cbor.parse(SignedRoster, files[0]).body), 2**64)
        for _, twins in groupby(files, _version):
            chain._extend(list(twins))
        return chain

    def add(self, file: bytes) -> None:
        """Adds the next roster, or one that conflicts with a known version. The versions after a conflict are void."""
        if sha256(label("roster"), cbor.parse(SignedRoster, file).body) in self.digests:
            return
        version = _version(file)
        if version > len(self.versions):
            raise Missing(f"an earlier bundle with roster version {version - 1} is missing")
        earlier = Chain(self.consortium, self._clock)
        earlier.versions = self.versions[:version]
        earlier.in_force = [roster for roster in self.in_force if roster.body.version < version]
        known = self.versions[version] if version < len(self.versions) else []
        twins = [*known, earlier._verify(file)]
        self.versions = [*earlier.versions, twins]
        self.in_force = earlier.in_force + ([] if known else twins)

    def _extend(self, files: list[bytes]) -> None:
        version = len(self.versions)
        try:
            twins = [self._verify(file) for file in files]
            require(len({roster.digest for roster in twins}) == len(twins), "a roster is there twice")
        except Fault as fault:
            raise Fault(f"version {version}: {fault}", fault.verdict) from fault
        self.versions.append(twins)
        if len(twins) == 1:
            self.in_force.append(twins[0])

    def _verify(self, file: bytes) -> Roster:
        signed = cbor.parse(SignedRoster, file)
        body, digest = cbor.parse(RosterBody, signed.body), sha256(label("roster"), signed.body)
        require(body.version == len(self.versions), "the file holds another version")
        roster_rules.check_body(body)
        signers, quorum = body, len(body.officers)
        signatures = signed.signatures
        if body.version == 0:
            founding = sha256(label("consortium"), signed.body) == self.consortium
            require(founding and not signed.rescue, "it is not the founding roster of this consortium")
        else:
            before = self._predecessor(body, signed)
            require(body.consortium == self.consortium, "it names another consortium")
            require(body.issued <= self._clock + CLOCK_SKEW_SECONDS_MAX, "it is dated after the bundle")
            roster_rules.check_succession(before.body, body)
            roster_rules.check_root(self.consortium, before.body, body)
            if signed.rescue:
                digests = before.digest, digest
                roster_rules.check_rescue(signed.rescue, self.consortium, before.body, digests, body.version)
                endorsed = label("rescue") + self.consortium + u64(body.version) + digest
                signatures = roster_rules.check_hybrid_root(signed.rescue, signatures, endorsed)
            else:
                signers, quorum = before.body, before.body.quorum
        keys = {officer.role: officer.keys for officer in signers.officers}
        message = label("roster-signature") + self.consortium + u64(body.version) + digest
        require(cbor.ascending(entry.role for entry in signatures), "the signatures do not ascend")
        for entry in signatures:
            valid = entry.role in keys and both_verify(keys[entry.role], message, entry.signatures)
            require(valid, f"the signature of {entry.role!r} does not verify")
        require(len(signatures) >= quorum, f"{len(signatures)} of {quorum} officers have signed")
        return Roster(digest, body, signed.rescue is not None)

    def _predecessor(self, body: RosterBody, signed: SignedRoster) -> Roster:
        """The roster whose rules and officers apply to `body`."""
        previous = {roster.digest: roster for roster in self.versions[-1]}
        named = len(body.predecessors) == min(len(previous), 2) and set(body.predecessors) <= previous.keys()
        require(named, "it has other predecessors")
        if len(previous) == 1:
            return self.in_force[-1]
        require(
            signed.rescue or not any(twin.is_rescue for twin in previous.values()), "only a rescue resolves a rescue"
        )
        return self.in_force[-1]

    @property
    def digests(self) -> set[bytes]:
        return {roster.digest for twins in self.versions for roster in twins}

    @property
    def hubs(self) -> list[Hub]:
        return self.in_force[-1].body.hubs if self.in_force else []

    def listing(self, log: bytes) -> tuple[Hub, ListedLog] | None:
        return next(((hub, listed) for hub in self.hubs for listed in hub.logs if listed.id == log), None)

    def named(self, version: int, digest: bytes) -> Roster:
        """The roster that a record names."""
        if version >= len(self.versions):
            raise Missing(f"roster version {version} is not in the bundle")
        for roster in self.versions[version]:
            if roster.digest == digest:
                return roster
        # A bundle needs to contain only two of several conflicting rosters.
        verdict = Verdict.INVALID if len(self.versions[version]) == 1 else Verdict.INCOMPLETE
        raise Fault(f"it names another roster of version {version}", verdict)

    def read_suspensions(self, bundle: Bundle) -> Iterator[Suspension]:
        rosters = {roster.digest: roster.body for twins in self.versions for roster in twins}
        for signed in cbor.parse(list[SignedSuspension], bundle.get(SUSPENSIONS) or cbor.encode([])):
            body = cbor.parse(Suspension, signed.body)
            if (roster := rosters.get(body.roster_digest)) is None:
                raise Missing("a suspension names a roster that is not in the bundle")
            keys = next((officer.keys for officer in roster.officers if officer.role == body.role), None)
            valid = keys and both_verify(keys, label("suspension") + signed.body, signed.signatures)
            require(valid and body.consortium == self.consortium, "no officer signed a suspension")
            require(0 < body.until - body.issued <= SUSPENSION_SECONDS_MAX, "a suspension has an invalid duration")
            require(body.issued <= bundle.manifest.created + CLOCK_SKEW_SECONDS_MAX, "a suspension is dated ahead")
            require(any(hub.id == body.hub for hub in roster.hubs), "a suspension names an unknown hub")
            yield body

    def check_signature(self, bundle: Bundle) -> ExportStatement | None:
        """What the exporting hub has signed with the keys of the bundle's time, if anything (2.13)."""
        if bundle.signature is None:
            return None
        signed = cbor.parse(BundleSignature, bundle.signature)
        statement = cbor.parse(ExportStatement, signed.statement)
        require(statement.manifest == bundle.digest, "it is over another manifest")
        if (found := self.listing(statement.log)) is None:
            raise Fault("no roster lists the log that signed")
        hub, log = found
        own = {listed.id for listed in bundle.manifest.logs if listed.own}
        require(own <= {listed.id for listed in hub.logs}, "it is by another hub than the one marked as own")
        message = label("bundle-signature") + signed.statement
        require(
            any(both_verify(period.keys, message, signed.signatures) for period in log.periods), "it does not verify"
        )
        keys = keys_at(log.periods, bundle.manifest.created)
        return statement if keys and both_verify(keys, message, signed.signatures) else None


def _version(file: bytes) -> int:
    return cbor.parse(RosterBody, cbor.parse(SignedRoster, file).body).version
