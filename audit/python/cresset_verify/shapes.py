"""The shapes of `protocol-spec/cddl` that occur in bundles. See `cbor` for how they are read."""

from dataclasses import dataclass
from typing import Annotated, Literal, NamedTuple

from .cbor import Key, Range

Hash = Annotated[bytes, Range(32, 32)]
Id = Annotated[bytes, Range(16, 16)]
Proof = Annotated[list[Hash], Range(0, 128)]
Suite = Literal[1]
EndReason = Literal[0, 1, 2, 3]
Extent = Literal[0, 1]
Cause = Literal[0, 1, 2, 3, 4]
Tlp = Literal[0, 1, 2, 3, 4]
Pap = Literal[0, 1, 2, 3]
Relay = Literal[0, 1, 2]
Status = Literal[0, 1, 2, 3]
Role = Annotated[str, Range(1, 32)]
P384Key = Annotated[bytes, Range(97, 97)]
P384Signature = Annotated[bytes, Range(96, 96)]
MlDsa65Key = Annotated[bytes, Range(1952, 1952)]
EncryptionKey = Annotated[bytes, Range(1665, 1665)]

# log.cddl


class Opening(NamedTuple):
    r: Hash
    share: Annotated[bytes, Range(0, 16384)]
    inner_mac: Hash


class AuditPart(NamedTuple):
    r2: Hash
    audit: bytes


class Head(NamedTuple):
    log: Hash
    size: int
    root: Hash


@dataclass(frozen=True)
class LogKeys:
    p384: P384Key
    ml_dsa: MlDsa65Key


@dataclass
class Prologue:
    log: Hash
    origin: str
    size: int
    root: Hash
    reason: EndReason


@dataclass
class LogManifest:
    consortium: Hash
    hub: Id
    origin: str
    keys: LogKeys
    prologue: Prologue | None
    created: int


@dataclass
class Share:
    kind: int
    suite: Suite


@dataclass
class Genesis(Share):
    copy: int
    manifest: bytes


@dataclass
class KeyEpoch(Share):
    roster_version: int
    roster_digest: Hash
    log_keys: LogKeys | None
    encryption_period: int | None


@dataclass
class Policy(Share):
    bundles: list[Hash]
    engine: str


@dataclass
class RosterShare(Share):
    roster_version: int
    roster_digest: Hash
    successor: Hash | None


@dataclass
class Heads(Share):
    heads: Annotated[list[Head], Range(0, 192)]
    roster_version: int
    roster_digest: Hash


class LeafPath(NamedTuple):
    leaf: Hash
    proof: Proof


@dataclass
class ForkPoint:
    index: int
    older: LeafPath
    newer: LeafPath


@dataclass
class Evidence(Share):
    log: Hash
    older: str
    newer: str
    transcript: Proof
    fork: ForkPoint | None


@dataclass
class Close(Share):
    reason: EndReason
    successor: Hash | None
    destruction: Literal[0, 1] | None


@dataclass
class Continues(Share):
    log: Hash
    origin: str
    size: int
    root: Hash
    reason: EndReason
    roster_version: int
    roster_digest: Hash


@dataclass
class Erase(Share):
    target: int
    log: Hash | None
    extent: Extent
    cause: Cause
    time: int


@dataclass
class Withdraw(Share):
    target: int
    leaf: Hash
    log: Hash | None
    reason: Literal[1, 2, 3, 4]


@dataclass
class Slot(Share):
    first_second: int
    root: Hash
    padded_count: int


@dataclass
class SlotAudit:
    seed: Hash
    statements: list[Annotated[list[object], Range(1, 6)]]


@dataclass(frozen=True)
class LeafRef:
    log: Hash
    index: int
    leaf: Hash


class Received(NamedTuple):
    variant: Literal[0]
    target: LeafRef
    outcome: Literal[0, 1, 2, 3]
    time: int
    reason: str | None = None


class Destroyed(NamedTuple):
    variant: Literal[1]
    target: LeafRef
    extent: Extent
    cause: Cause
    time: int
    kept_on: str | None = None


class Acknowledged(NamedTuple):
    variant: Literal[2]
    target: LeafRef
    time: int


Statement = Received | Destroyed | Acknowledged


@dataclass
class Release(Share):
    uuid: Id
    version: int
    roster_version: int
    roster_digest: Hash
    bundles: list[Hash]
    views: int
    table_digest: Hash


class SealedManifest(NamedTuple):
    manifest: bytes
    digest: Hash


@dataclass
class BundledLog:
    id: Hash
    origin: str
    size: Annotated[int, Range(0, 2**48)]
    own: bool


@dataclass
class BundledFile:
    path: Annotated[str, Range(1, 160)]
    length: int
    digest: Hash


@dataclass
class BundleManifest:
    layout: int
    consortium: Hash
    created: int
    logs: list[BundledLog]
    files: Annotated[list[BundledFile], Range(0, 2**20)]


@dataclass
class LogSignatures:
    p384: P384Signature
    ml_dsa: Annotated[bytes, Range(3309, 3309)]


class BundleSignature(NamedTuple):
    statement: bytes
    signatures: LogSignatures


@dataclass
class Period:
    since: int | None
    until: int | None


@dataclass
class ExportStatement:
    manifest: Hash
    log: Hash
    period: Period
    hubs: list[Id]


@dataclass
class SidecarItem:
    position: Annotated[int, Range(0, 255)]
    header: Annotated[bytes, Range(0, 512)] | None
    opening: Opening | None


@dataclass
class Sidecar:
    items: list[SidecarItem]


# envelope.cddl and object.cddl


@dataclass
class Header:
    kind: Annotated[Literal[1, 2, 3], Key(2)]
    suite: int
    relay: Relay
    audience: Hash | None
    serial: int | None
    roster_version: int | None
    roster_digest: Hash | None
    period: int | None
    stanzas: Annotated[int, Range(1, 256)] | None
    salt: Hash
    padded_length: Annotated[int, Range(512, 2**28)]
    segment_length: Literal[65536]
    key_commitment: Hash
    segment_root: Hash


@dataclass
class KeyGrant(Share):
    audience: Hash
    serial: int
    roster_version: int
    members: list[Id]
    ends: int
    replaces: Hash | None


Marking = dict[int, object]
"""A marking or marking class. Only its first two members are interpreted: see `Label`."""


@dataclass
class Label:
    tlp: Tlp
    pap: Pap


@dataclass
class Publish(Share):
    uuid: Id
    version: int
    object_root: Hash
    padded_count: int
    media_type: str
    marking: Marking
    retention: int | None
    parents: Annotated[list[object] | None, Key(11)]
    origin_proof: Annotated[bytes | None, Key(1000)]


@dataclass
class PublishAudit:
    release: Hash
    strictest: Marking


# membership.cddl


@dataclass(frozen=True)
class OfficerKeys:
    p384: P384Key
    ml_dsa: Annotated[bytes, Range(2592, 2592)]


@dataclass
class OfficerSignatures:
    p384: P384Signature
    ml_dsa: Annotated[bytes, Range(4627, 4627)]


@dataclass
class Officer:
    role: Role
    keys: OfficerKeys
    encryption_key: EncryptionKey


@dataclass
class KeyPeriod:
    start: int
    end: int | None
    keys: LogKeys


@dataclass
class ListedLog:
    id: Hash
    origin: str
    periods: Annotated[list[KeyPeriod], Range(1, 32)]


@dataclass
class HubEncryptionKey:
    period: int
    start: int
    key: EncryptionKey


@dataclass
class Endpoint:
    network: Role
    host: Annotated[str, Range(1, 100)]
    port: Annotated[int, Range(1, 65535)]


@dataclass
class Hub:
    id: Id
    country: str
    jurisdiction: str
    domain: Annotated[str, Range(3, 100)]
    status: Status
    roles: Annotated[list[Role], Range(0, 8)]
    tls_keys: Annotated[list[Hash], Range(1, 32)]
    authentication_key: MlDsa65Key
    logs: Annotated[list[ListedLog], Range(1, 32)]
    encryption_keys: Annotated[list[HubEncryptionKey], Range(1, 32)]
    recovery_key: EncryptionKey
    endpoints: Annotated[list[Endpoint], Range(0, 16)]
    custody: Literal[0, 1]
    vet_again: int | None


@dataclass
class Group:
    id: Id
    version: Annotated[int, Range(1, 2**64)]
    commitment: Hash
    document: bytes


@dataclass
class Associate:
    name: Role
    role: Literal[0, 1, 2, 3]
    jurisdiction: str
    encryption_key: EncryptionKey
    vet_again: int


class VersionRange(NamedTuple):
    low: Annotated[int, Range(1, 65535)]
    high: Annotated[int, Range(1, 65535)]


@dataclass
class RosterBody:
    version: int
    name: Annotated[str, Range(1, 100)]
    nonce: Hash
    consortium: Hash | None
    predecessors: Annotated[list[Hash], Range(0, 2)]
    issued: int
    expires: int
    officers: Annotated[list[Officer], Range(1, 32)]
    quorum: int
    suites: Annotated[list[Suite], Range(1, 1)]
    root_certificate: Hash
    hubs: Annotated[list[Hub], Range(0, 256)]
    groups: Annotated[list[Group], Range(0, 1024)]
    policy: Hash | None
    versions: VersionRange
    exceptions: Annotated[list[str], Range(0, 32)]
    associates: Annotated[list[Associate], Range(1, 32)] | None
    partners: Annotated[object | None, Key(1000)]
    """Not read here, because a malformed list leaves the roster valid."""
    renewal: object | None
    history: object | None
    history_groups: object | None
    root_handover: object | None
    root_handover_ml_dsa: object | None
    """Like the partners, these are read where they are needed. A malformed one counts as absent."""


class CaCertificates(NamedTuple):
    root: Annotated[bytes, Range(1, 4096)]
    issuing: Annotated[bytes, Range(1, 4096)]


class HandoverTerms(NamedTuple):
    old: CaCertificates
    new: CaCertificates
    expires: int


class RootHandover(NamedTuple):
    terms: HandoverTerms
    signature: P384Signature


@dataclass
class RosterSignature:
    role: Role
    signatures: OfficerSignatures


@dataclass
class Endorsement:
    certificate: Annotated[bytes, Range(1, 4096)]
    signature: P384Signature


@dataclass
class Consent:
    log: Hash
    opening: Opening
    proof: str


@dataclass
class Rescue:
    endorsement: Endorsement
    consents: Annotated[list[Consent], Range(1, 256)]


@dataclass
class SignedRoster:
    body: bytes
    signatures: Annotated[list[RosterSignature], Range(1, 33)]
    rescue: Rescue | None


@dataclass
class RosterFile:
    rosters: Annotated[list[object], Range(1, 65536)]


@dataclass
class Suspension:
    consortium: Hash
    roster_digest: Hash
    hub: Id
    issued: int
    until: int
    reason: Annotated[str, Range(1, 512)]
    role: Role


@dataclass
class SignedSuspension:
    body: bytes
    signatures: OfficerSignatures


# policy.cddl


@dataclass
class PolicyBundle:
    name: str
    version: int
    layer: Literal[0, 1, 2]
    schema: str
    policies: str


@dataclass
class ObjectFacts:
    kind: Literal[1, 2] | None
    owner: object | None
    logged: int | None
    anchoring: int | None
    source: str | None


@dataclass
class Situation:
    now: int
    lane: Literal[0, 1]
    only: bool
    groups: list[Id]
    country: str
    own_groups: list[Id]
    exercise: bool
    direct: bool
    owner: bool
    facts: ObjectFacts | None
    surface: int | None
    hub: Id | None


@dataclass
class Recipient:
    id: Id
    country: str
    jurisdiction: str
    status: Status
    roles: list[str]
    groups: list[Id]
    named: bool
    custody: Literal[0, 1]
    refused_by: list[Id] | None


@dataclass
class Answer:
    permit: Literal[0, 1]
    rules: list[str]
    obligations: list[Annotated[int, Range(0, 7)]]


class UnitRun(NamedTuple):
    units: Annotated[int, Range(1, 2**22)]
    marking_class: int


@dataclass
class Approver:
    user: int
    time: int


@dataclass
class Approval:
    plan: Hash
    roster_digest: Hash
    content: Hash
    publisher: int
    approvers: Annotated[list[Approver], Range(1, 2**64)]


class HistoryGrant(NamedTuple):
    hub: Id
    since: int


@dataclass
class HistoryScope:
    group: Id | None
    approver: Approver | None


@dataclass
class HistoryRecord:
    scope: HistoryScope
    parent: LeafRef
    first_released: int


@dataclass
class Ceiling:
    tlp: Tlp
    covers_unlabelled: bool
    covers_telemetry: bool


@dataclass
class DecisionTable:
    engine: str
    schema: Hash
    bundles: list[Hash]
    uuid: Id
    version: int
    situation: Situation
    named: list[Id]
    classes: list[Marking]
    runs: Annotated[list[UnitRun], Range(1, 2**22)]
    recipients: Annotated[list[Recipient], Range(0, 256)]
    answers: list[Answer]
    decisions: list[int]
    relay: list[Relay]
    approval: Approval | None
    detectors: str
    ceiling: Ceiling | None


# transfer.cddl and attachment.cddl

Link = Literal[0, 1]
Item = Annotated[list[object], Range(2, 2)]
"""A variant and its map, kept as they were encoded because they are hashed."""


@dataclass
class Partner:
    name: Role
    consortium: Hash
    hub: Id
    link: Link
    agreement: Hash
    ceiling: Tlp
    until: int
    sender: Id | None


@dataclass
class PartnerList:
    partners: Annotated[list[Partner], Range(1, 64)]


@dataclass
class Receiver:
    consortium: Hash
    hub: Id


@dataclass
class Transfer(Share):
    receiver: Receiver
    link: Link
    number: int
    time: int
    part: int
    parts: Annotated[int, Range(0, 2**32 - 1)]
    manifest: Hash
    root: Hash


@dataclass
class TransferAudit:
    seed: Hash
    items: Annotated[list[Item], Range(0, 100)]


@dataclass
class Parent:
    log: Hash
    leaf: Hash


@dataclass
class ObjectItem:
    uuid: Id
    version: int
    object_root: Hash
    padded_count: int
    media_type: str
    view: Hash
    origin: Parent | None


@dataclass
class WithdrawalItem:
    uuid: Id
    version: int
    reason: Literal[1, 2, 3, 4]


@dataclass
class LoggedLeaf:
    log: Hash
    index: int
    leaf: Annotated[bytes, Range(80, 80)]
    opening: Opening


@dataclass
class IncludedLeaf:
    logged: LoggedLeaf
    path: Proof


@dataclass
class ProvenItem:
    place: int
    salt: Hash
    item: Item
    path: Proof


@dataclass
class OriginProof:
    consortium: Hash
    included: IncludedLeaf
    note: str
    item: ProvenItem | None


@dataclass
class Fetch(Share):
    uuid: Id
    hub: Id
