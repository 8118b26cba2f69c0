"""The rules of one roster body (5.3, 5.16), of succession (5.4), and of a rescue."""

import ipaddress
import re
import unicodedata
from collections import Counter
from itertools import pairwise

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from . import cbor, note, tree
from .cbor import ascending
from .crypto import P384_SPKI_PREFIX, label, ml_dsa_verifies, p384_verifies, sha256, u64
from .leaf import Kind, Leaf, commitment
from .shapes import Consent, Hub, ListedLog, Rescue, RootHandover, RosterBody, RosterShare, RosterSignature
from .verdict import Fault, require

ACTIVE, SUSPENDED = 0, 1
ROOT_SIGNER = "(root)"
ML_DSA_87_SPKI_PREFIX = bytes.fromhex("30820a32300b060960864801650304031303820a2100")
ML_DSA_87_KEY_BYTES = 2592
LIFETIME_SECONDS_MAX = 34_560_000
STANZA_BYTES, GROUP_PLAINTEXT_BYTES = 1713, 5120
ROLE = re.compile("[a-z0-9]([a-z0-9-]*[a-z0-9])?")
DNS_NAME = re.compile(rf"{note.DNS_LABEL}(\.{note.DNS_LABEL})*")
COUNTRY = re.compile("[A-Z]{2}")
PROOF_FILE = re.compile(
    r"c2sp\.org/tlog-proof@v1\nextra (\S+)\nindex (0|[1-9][0-9]{0,14})\n((?:\S+\n)*)\n(.+)", re.DOTALL
)


def is_plain(text: str) -> bool:
    return bool(text) and text == text.strip() and not any(unicodedata.category(c) == "Cc" for c in text)


def check_body(body: RosterBody) -> None:
    associates = body.associates or []
    if body.version == 0:
        later = body.consortium, body.predecessors, body.hubs, body.groups, body.policy, body.exceptions, associates
        require(not any(later), "version 0 names more than officers")
    require(body.issued < body.expires <= body.issued + LIFETIME_SECONDS_MAX, "invalid lifetime")
    require(len(body.officers) / 2 < body.quorum <= len(body.officers), "the quorum is not a majority")
    require(body.versions.low <= body.versions.high, "invalid range of protocol versions")
    roles, names = [officer.role for officer in body.officers], [associate.name for associate in associates]
    ids = [hub.id for hub in body.hubs], [group.id for group in body.groups]
    require(ascending(roles, names, body.predecessors, *ids), "a list does not ascend")
    require(all(map(ROLE.fullmatch, roles + names)) and not set(roles) & set(names), "invalid role")
    require(all(map(is_plain, [body.name, *body.exceptions])), "invalid text")
    keys: list[object] = [associate.encryption_key for associate in associates]
    for officer in body.officers:
        keys += [sha256(P384_SPKI_PREFIX, officer.keys.p384), officer.keys.ml_dsa, officer.encryption_key]
    for hub in body.hubs:
        _check_hub(hub)
        keys += [*hub.tls_keys, hub.authentication_key, hub.recovery_key, *(key.key for key in hub.encryption_keys)]
        for log in hub.logs:
            keys += [("log", log.id), log.origin]
            for period in log.periods:
                keys += [sha256(P384_SPKI_PREFIX, period.keys.p384), period.keys.ml_dsa]
    require(len(set(keys)) == len(keys), "a key, log id or origin serves twice")
    standing = [hub for hub in body.hubs if hub.status in (ACTIVE, SUSPENDED)]
    require(len({hub.domain for hub in standing}) == len(standing), "two hubs have one domain")
    for country, count in Counter(hub.country for hub in body.hubs if hub.status == ACTIVE).items():
        excepted = any(text.startswith(f"{country}: ") for text in body.exceptions)
        require(count == 1 or excepted, f"{country} has several active hubs and no exception")
    length = 8 + 2 + STANZA_BYTES * (len(standing) + len(roles)) + GROUP_PLAINTEXT_BYTES + 16
    require(all(len(group.document) == length for group in body.groups), "a group document has the wrong length")


def _check_hub(hub: Hub) -> None:
    require(COUNTRY.fullmatch(hub.country) and COUNTRY.fullmatch(hub.jurisdiction), "invalid country")
    require(DNS_NAME.fullmatch(hub.domain) and "." in hub.domain, "invalid domain")
    require(all(map(ROLE.fullmatch, hub.roles + [endpoint.network for endpoint in hub.endpoints])), "invalid role")
    require(all(_is_host(endpoint.host) for endpoint in hub.endpoints), "invalid host")
    origins = [note.split_origin(log.origin) for log in hub.logs]
    lists = hub.roles, hub.tls_keys, [generation for _, generation in origins]
    periods, starts = [key.period for key in hub.encryption_keys], [key.start for key in hub.encryption_keys]
    require(ascending(*lists, periods, starts), f"a list of {hub.domain} does not ascend")
    require(origins[-1][0] == hub.domain, f"the newest log of {hub.domain} is under another domain")
    for log in hub.logs:
        ordered = all(a.end is not None and a.end <= b.start for a, b in pairwise(log.periods))
        require(ordered and all(p.end is None or p.start < p.end for p in log.periods), "key periods overlap")


def _is_host(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return bool(DNS_NAME.fullmatch(host))
    return True


def check_succession(before: RosterBody, body: RosterBody) -> None:
    require(body.nonce == before.nonce and body.issued >= before.issued, "another nonce, or an earlier time of issue")
    hubs = {hub.id: hub for hub in body.hubs}
    for old in before.hubs:
        new = hubs.get(old.id)
        if new is None or new.country != old.country or len(new.logs) < len(old.logs):
            raise Fault(f"{old.domain} or one of its logs is dropped, or its country changes")
        require(old.status <= SUSPENDED or new.status == old.status, f"{old.domain} comes back")
        for logs in zip(old.logs, new.logs, strict=False):
            require(_keeps_past(*logs, before.issued), f"the past of {logs[0].origin} changes")
    groups = {group.id: group for group in before.groups}
    for group in body.groups:
        if was := groups.get(group.id):
            same = (group.version, group.commitment) == (was.version, was.commitment)
            require(same or group.version > was.version, "a group changes without a new version")


def _keeps_past(old: ListedLog, new: ListedLog, issued: int) -> bool:
    if (old.id, old.origin) != (new.id, new.origin) or len(new.periods) < len(old.periods):
        return False
    return all(
        (a.start, a.keys) == (b.start, b.keys) and (a.end == b.end or (a.end is None and (b.end or 0) >= issued))
        for a, b in zip(old.periods, new.periods, strict=False)
    )


def check_root(consortium: bytes, before: RosterBody, body: RosterBody) -> None:
    """The root changes only with the old root's signature."""
    try:
        terms, signature = cbor.read(RootHandover, body.root_handover)
    except Fault:
        require(body.root_certificate == before.root_certificate, "the root changes without a handover")
        return
    require(sha256(terms.old.root) == before.root_certificate, "the handover is from another root")
    require(sha256(terms.new.root) == body.root_certificate, "the handover is to another root")
    require(body.issued <= terms.expires, "the handover has expired")
    message = label("root-handover") + consortium + cbor.encode([list(terms.old), list(terms.new), terms.expires])
    require(p384_verifies(_root_key(terms.old.root), message, signature), "the old root has not signed the handover")
    if key := _root_ml_dsa_key(terms.old.root):
        second = body.root_handover_ml_dsa
        is_valid = isinstance(second, bytes) and ml_dsa_verifies(key, message, second)
        require(is_valid, "the old root's ML-DSA key has not signed the handover")


def _root_ml_dsa_key(certificate: bytes) -> bytes | None:
    """The second key of a hybrid root."""
    key = certificate.partition(ML_DSA_87_SPKI_PREFIX)[2][:ML_DSA_87_KEY_BYTES]
    return key if len(key) == ML_DSA_87_KEY_BYTES else None


def check_hybrid_root(rescue: Rescue, signatures: list[RosterSignature], message: bytes) -> list[RosterSignature]:
    """A hybrid root's signatures come first among those of a rescue. Returns the others, which are the officers'."""
    key = _root_ml_dsa_key(rescue.endorsement.certificate)
    if key is None:
        return signatures
    first = signatures[0]
    is_valid = first.role == ROOT_SIGNER and first.signatures.p384 == rescue.endorsement.signature
    is_valid = is_valid and ml_dsa_verifies(key, message, first.signatures.ml_dsa)
    require(is_valid, "the root's ML-DSA key has not signed the rescue")
    return signatures[1:]


def _root_key(certificate: bytes) -> bytes:
    try:
        key = x509.load_der_x509_certificate(certificate).public_key()
    except (ValueError, UnsupportedAlgorithm, x509.InvalidVersion) as error:
        raise Fault("invalid root certificate") from error
    return key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo).removeprefix(P384_SPKI_PREFIX)


def check_rescue(
    rescue: Rescue, consortium: bytes, before: RosterBody, digests: tuple[bytes, bytes], version: int
) -> None:
    """`digests` are those of `before` and of the roster that follows it as `version`."""
    certificate = rescue.endorsement.certificate
    require(sha256(certificate) == before.root_certificate, "the rescue has another root certificate")
    point = _root_key(certificate)
    message = label("rescue") + consortium + u64(version) + digests[1]
    require(p384_verifies(point, message, rescue.endorsement.signature), "the root key has not signed the rescue")
    logs = {hub.logs[-1].id: hub.logs[-1] for hub in before.hubs if hub.status == ACTIVE}
    require(len(logs) >= 3 and len(rescue.consents) > len(logs) / 2, "too few hubs agree to the rescue")
    require(ascending(consent.log for consent in rescue.consents), "the consents do not ascend")
    for consent in rescue.consents:
        require(consent.log in logs, "a consent is not from the log of an active hub")
        share = _proven_share(consent, consortium, logs[consent.log], before.issued)
        named = share.kind, share.roster_version, share.roster_digest, share.successor
        require(named == (Kind.ROSTER, before.version, *digests), "a hub agreed to another roster")


def _proven_share(consent: Consent, consortium: bytes, log: ListedLog, not_before: int) -> RosterShare:
    match = PROOF_FILE.fullmatch(consent.proof)
    if not match:
        raise Fault("a consent has no valid proof file")
    data, proof = note.unbase64(match[1]), [note.unbase64(line) for line in match[3].split()]
    leaf, head = Leaf.parse(data), note.verify(match[4].encode(), log.origin, log.periods[-1:])
    require(not head.late and head.time >= not_before, "a consent is dated outside its keys or before the roster")
    included = tree.left_siblings(int(match[2]), head.size, tree.leaf_hash(data), proof, head.root) is not None
    opens = commitment(consortium, log.id, leaf.kind, leaf.flags, consent.opening) == leaf.commitment
    require(included and opens and leaf.kind == Kind.ROSTER, "a consent is not a ROSTER leaf of its log")
    return cbor.parse(RosterShare, consent.opening.share)
