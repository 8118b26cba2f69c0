"""Writes the vectors `rosters`, `hello`, `grant` and `history` anew: `python -m tests.sign_consortium`.

They are of one consortium, and are built from the text of chapters 3, 5, 7 and 22. Expected results are stated here, not computed.
Signatures and encryption are randomised, so run it only when a format changes.
"""

import base64
import datetime
import json
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import mldsa
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.kdf.hkdf import HKDF, HKDFExpand
from cryptography.hazmat.primitives.serialization import Encoding

from cresset_verify import cbor
from cresset_verify.crypto import label, sha256, u64
from cresset_verify.leaf import LAYOUT, commitment
from cresset_verify.shapes import Opening
from cresset_verify.tree import leaf_hash

from .encryption import SUITE, derive_public_key
from .rosters import TIME, Consortium, digest
from .signing import Signer
from .test_vectors import VECTORS, vector

Map = dict[int, Any]
Vector = dict[str, Any]

DAY = 86_400
SUITE_CODE = (1).to_bytes(2)
SPKI_PREFIX = bytes.fromhex("3076301006072a8648ce3d020106052b81040022036200")
ROSTER, KEYGRANT = 4, 17
HEADER_FOLLOWS = 1
SUSPENDED = 1
CLEAR, GREEN, AMBER, AMBER_STRICT, RED = range(5)


def certify(subject: str, issuer: str) -> bytes:
    """A CA certificate for the key named `subject`."""
    names = [x509.Name.from_rfc4514_string(f"CN=Example {name},O=Example") for name in (issuer, subject)]
    start = datetime.datetime.fromtimestamp(TIME, datetime.UTC)
    key = Signer(subject).classical.public_key()
    builder = x509.CertificateBuilder(*names, key, x509.random_serial_number(), start, start + datetime.timedelta(days=365))
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=int(subject == issuer)), critical=True)
    return builder.sign(Signer(issuer).classical, hashes.SHA384()).public_bytes(Encoding.DER)


class Hub:
    """A hub with real keys, except for its recovery key."""

    def __init__(self, number: int, country: str) -> None:
        domain = f"hub.{country.lower()}.example"
        self.id = bytes([number] * 16)
        self.log = bytes([number] * 32)
        self.origin = f"{domain}/prov/1"
        self.log_keys = Signer(f"log-{country}")
        self.session_keys = Signer(f"session-{country}")
        self.spki_digest = sha256(SPKI_PREFIX, self.session_keys.keys[0])
        self.seed = sha256(f"encryption-{country}".encode())
        self.encryption_key, encoded_key = derive_public_key(self.seed)
        self.entry = {
            0: self.id, 1: country, 2: country, 3: domain, 4: 0, 5: [], 6: [self.spki_digest], 7: self.session_keys.keys[1],
            8: [{0: self.log, 1: self.origin, 2: [{0: TIME, 2: self.log_keys.keys}]}],
            9: [{0: 0, 1: TIME, 2: encoded_key}], 10: bytes([number] * 1665), 11: [], 12: 0,
        }  # fmt: skip


ROOT = certify("root", "root")
CONSORTIUM = Consortium(sha256(ROOT))
HUBS = AT, EE, LU = Hub(0x10, "AT"), Hub(0x20, "EE"), Hub(0x30, "LU")
HISTORY_GRANT = [LU.id, TIME - 30 * DAY]
THREE_HUBS = CONSORTIUM.next(CONSORTIUM.founding, {11: [hub.entry for hub in HUBS], 1002: [HISTORY_GRANT]})


def build_opening(share: Map) -> Opening:
    return Opening(bytes([7] * 32), cbor.encode(share), bytes([8] * 32))


def build_leaf(hub: Hub, kind: int, flags: int, opening: Opening, x: bytes) -> bytes:
    return LAYOUT.pack(b"CRL1", kind, 0, flags, TIME, commitment(CONSORTIUM.id, hub.log, kind, flags, opening), x)


def build_consent(hub: Hub, successor: Map) -> Map:
    opening = build_opening({0: ROSTER, 1: 1, 2: 1, 3: digest(THREE_HUBS), 4: digest(successor)})
    leaf = build_leaf(hub, ROSTER, 0, opening, bytes(32))
    note = hub.log_keys.note(hub.origin, TIME, 1, leaf_hash(leaf))
    proof = f"c2sp.org/tlog-proof@v1\nextra {base64.b64encode(leaf).decode()}\nindex 0\n\n{note}"
    return {0: hub.log, 1: list(opening), 2: proof}


def sign_roster(body: Map, officer: Signer | None = None, rescue: Map | None = None) -> Vector:
    return {"digest": digest(body), "signed_roster": CONSORTIUM.sign(body, officer, rescue)}


def resolve(before: Map, *twins: Map) -> Map:
    return CONSORTIUM.next(before, {0: before[0] + 2, 4: sorted(map(digest, twins))})


def build_conflict() -> Vector:
    first, second = (CONSORTIUM.next(CONSORTIUM.founding, {1: name}) for name in ("First", "Second"))
    return {
        "first twin": sign_roster(first),
        "second twin": sign_roster(second),
        "successor of one twin": sign_roster(CONSORTIUM.next(first)),
        "resolution": sign_roster(resolve(CONSORTIUM.founding, first, second)),
    }


def build_rescue() -> Vector:
    officer = Signer("new officer", mldsa.MLDSA87PrivateKey)
    body = CONSORTIUM.next(THREE_HUBS, {7: [CONSORTIUM.seat(officer)]})
    endorsement = {0: ROOT, 1: Signer("root").sign(label("rescue") + CONSORTIUM.id + u64(2) + digest(body))[0]}
    consents = [build_consent(hub, body) for hub in (AT, EE)]
    rival = CONSORTIUM.next(THREE_HUBS, {11: [AT.entry, EE.entry | {4: SUSPENDED}, LU.entry]})
    return {
        "rescue with one consent": sign_roster(body, officer, {0: endorsement, 1: consents[:1]}),
        "rescue": sign_roster(body, officer, {0: endorsement, 1: consents}),
        "twin by the old quorum": sign_roster(rival),
        "resolution by the old quorum": sign_roster(resolve(THREE_HUBS, body, rival)),
    }


def build_handover() -> Vector:
    old = [ROOT, certify("issuing CA", "root")]
    new = [certify("new root", "new root"), certify("issuing CA", "new root")]
    body = CONSORTIUM.next(CONSORTIUM.founding, {10: sha256(new[0])})

    def hand_over(signer: str, expires: int) -> Vector:
        terms = [old, new, expires]
        signature = Signer(signer).sign(label("root-handover") + CONSORTIUM.id + cbor.encode(terms))[0]
        return sign_roster(body | {1004: [terms, signature]})

    return {
        "new root without a handover": sign_roster(body),
        "handover signed by the new root": hand_over("new root", TIME),
        "expired handover": hand_over("root", TIME - 1),
        "handover": hand_over("root", TIME),
    }


def step(roster: str, result: str, in_force: str, **details: object) -> Vector:
    return {"roster": roster, "result": result, "in_force": in_force, "taken_out": []} | details


def build_rosters() -> Vector:
    rosters = {"founding": sign_roster(CONSORTIUM.founding), "three hubs": sign_roster(THREE_HUBS)}
    rosters |= build_conflict() | build_rescue() | build_handover()
    twins = sorted((rosters["first twin"], rosters["second twin"]), key=lambda roster: roster["digest"])
    cases = {
        "conflict": [
            step("first twin", "accepted", "first twin"),
            step("resolution", "refused", "first twin", reason="does not name the accepted version"),
            step("second twin", "twin", "founding"),
            step("first twin", "known", "founding"),
            step("successor of one twin", "refused", "founding", reason="must list both as predecessors"),
            step("resolution", "accepted", "resolution"),
        ],
        "rescue": [
            step("three hubs", "accepted", "three hubs"),
            step("rescue with one consent", "refused", "three hubs", reason="1 of 3 active hubs have agreed"),
            step("rescue", "accepted", "rescue"),
            step("twin by the old quorum", "twin", "three hubs", taken_out=[EE.id]),
            step("resolution by the old quorum", "refused", "three hubs", taken_out=[EE.id], reason="only another rescue"),
        ],
        "handover": [
            step("new root without a handover", "refused", "founding", reason="without a handover"),
            step("handover signed by the new root", "refused", "founding", reason="handover does not verify"),
            step("expired handover", "refused", "founding", reason="handover has expired"),
            step("handover", "accepted", "handover"),
        ],
    }
    return {
        "chapter": "5.4, 5.5",
        "use": "Each case starts from `founding`, and offers its rosters in order at `time`. Reasons are informative.",
        "private_keys": "SHA-256 of `officer-1`, `new officer`, `root`, `new root`, `issuing CA`, `log-AT`, `log-EE` and `log-LU`, "
        "each as P-384 scalar and as ML-DSA seed. The certificates do not have the whole profile of 5.10.",
        "time": TIME,
        "consortium_id": CONSORTIUM.id,
        "cases": cases,
        "root_certificate": ROOT,
        "rosters": rosters,
        "twin_evidence": cbor.encode({key: cbor.decode(twin["signed_roster"]) for key, twin in enumerate(twins)}),
    }


def build_hello_frames(role: int, own: Hub, peer: Hub, exporter: bytes) -> Vector:
    body = cbor.encode({0: 1, 1: CONSORTIUM.id, 2: own.id, 3: [1, 3], 4: 1, 5: digest(THREE_HUBS)})
    before = label("hello") + SUITE_CODE + CONSORTIUM.id
    after = bytes([role]) + own.id + peer.id + own.spki_digest + peer.spki_digest + sha256(body)
    return {
        "hub": own.id,
        "spki_digest": own.spki_digest,
        "body": body,
        "signed_message": before + exporter + after,
        "proof": cbor.encode({0: own.session_keys.pq.sign(before + exporter + after)}),
        "proof_for_another_exporter": cbor.encode({0: own.session_keys.pq.sign(before + bytes(48) + after)}),
    }


def build_hello() -> Vector:
    exporter = bytes(range(48))
    return {
        "chapter": "7.4",
        "use": "Both hubs hold `three hubs` of rosters.json, and get a full session. Frames are without their length.",
        "private_keys": "SHA-256 of `session-AT` and of `session-EE`, each as TLS scalar and as ML-DSA seed",
        "exporter": exporter,
        "dialer": build_hello_frames(0, AT, EE, exporter),
        "listener": build_hello_frames(1, EE, AT, exporter),
        "refusal": cbor.encode({1: 5}),
    }


def build_grant() -> Vector:
    key, serial, members = bytes([0x0B] * 32), 5, (AT, LU)
    audience = HKDF(hashes.SHA384(), 32, None, label("audience") + CONSORTIUM.id + AT.log + u64(serial)).derive(key)
    opening = build_opening({0: KEYGRANT, 1: 1, 2: audience, 3: serial, 4: 1, 5: [hub.id for hub in members], 6: TIME + DAY})
    r, share, inner_mac = opening
    content = cbor.encode([share, r, inner_mac, b""])
    plaintext = (u64(len(content)) + content).ljust(512, b"\0")

    salt = sha256(label("salt"), bytes([0x0C] * 32), key, sha256(content))
    origin = {0: CONSORTIUM.id, 1: AT.log}
    terms = {
        2: 2, 3: 1, 4: 1, 5: audience, 6: serial, 7: 1, 8: digest(THREE_HUBS), 9: 0, 10: len(HUBS),
        11: salt, 12: len(plaintext), 13: 65_536,
    }  # fmt: skip
    prefix = cbor.encode(origin | terms)
    object_key = HKDF(hashes.SHA384(), 32, salt, label("object") + prefix).derive(key)
    expanded = HKDFExpand(hashes.SHA384(), 64, label("env")).derive(object_key)

    info = label("grant") + SUITE_CODE + CONSORTIUM.id + AT.log + digest(THREE_HUBS) + u64(serial)
    stanzas = [SUITE.encrypt(key if hub in members else bytes(32), hub.encryption_key, info=info + hub.id) for hub in HUBS]
    pieces = [b"".join(stanzas), AESGCM(expanded[:32]).encrypt(bytes(11) + b"\1", plaintext, prefix)]
    digests = [sha256(label("segments"), b"\0", number.to_bytes(4), piece) for number, piece in enumerate(pieces)]
    wire = terms | {14: expanded[32:], 15: sha256(label("segments"), b"\1", *digests)}
    full = cbor.encode(origin | wire)
    return {
        "chapter": "3.6, 3.7",
        "use": "A grant under `three hubs` of rosters.json. The stanza of a hub that is no member holds zeros.",
        "log_id": AT.log,
        "recipients": [{"hub": hub.id, "seed": hub.seed, "info": info + hub.id, "member": hub in members} for hub in HUBS],
        "audience_key": key,
        "share": share,
        "content": content,
        "wire": cbor.encode(wire),
        "full": full,
        "leaf": build_leaf(AT, KEYGRANT, HEADER_FOLLOWS, opening, sha256(label("envelope"), full)),
        "body": b"".join(pieces),
    }


def build_history_table(record: Map, addressed: list[bytes], *, only: bool, covered: list[int]) -> bytes:
    """A table for LU with one unit for each TLP, whose number is that of its class."""
    levels = range(RED + 1)
    permits = ["tlp-clear", "tlp-green", "tlp-amber"]
    answers = [{0: 1, 1: [permits[tlp]], 2: []} for tlp in covered] + [{0: 0, 1: ["outside-history-grant"], 2: []}]
    situation = {0: TIME, 1: 0, 2: only, 3: addressed, 4: "AT", 5: [], 6: False, 7: False, 8: False}
    return cbor.encode({
        0: "cedar-policy/4.14 cresset-policy/3+history", 1: bytes([1] * 32), 2: [bytes([2] * 32)], 3: bytes([7] * 16), 4: TIME,
        5: situation, 6: [], 7: [{0: tlp, 1: 0} for tlp in levels], 8: [[1, tlp] for tlp in levels],
        9: [{0: LU.id, 1: "LU", 2: "LU", 3: 0, 4: [], 5: addressed, 6: False, 7: 0}],
        10: answers, 11: [min(tlp, len(covered)) for tlp in levels], 12: [int(tlp != RED) for tlp in levels],
        14: "cresset-detectors/3", 1002: record,
    })  # fmt: skip


def build_history() -> Vector:
    group, approver = bytes([6] * 16), {0: 1001, 1: TIME}
    parent_hash, first_released = bytes([9] * 32), TIME - DAY
    cases = []
    for name, scope, addressed, only, covered in [
        ("consortium", {}, [], False, [CLEAR, GREEN]),
        ("consortium, released only to a group", {}, [group], True, []),
        ("group", {0: group}, [group], True, [CLEAR, GREEN]),
        ("group with an approver", {0: group, 1: approver}, [group], True, [CLEAR, GREEN, AMBER]),
        ("group that was not addressed", {0: group, 1: approver}, [], False, []),
    ]:
        record = {0: scope, 1: {0: AT.log, 1: 5, 2: parent_hash}, 2: first_released}
        cases.append({"name": name, "covered": covered, "table": build_history_table(record, addressed, only=only, covered=covered)})

    earlier = bytes.fromhex(vector("object")["views"][1]["share"])
    return {
        "chapter": "22.1, 22.3, 22.4",
        "use": "`grant` is in `three hubs` of rosters.json. The tables name no real policy, so they cannot be replayed.",
        "grant": cbor.encode(HISTORY_GRANT),
        "earlier_share": earlier,
        "share": cbor.encode(cbor.decode(earlier) | {11: [{0: AT.log, 1: parent_hash}], 1002: first_released}),
        "cases": cases,
    }


if __name__ == "__main__":
    for file, build in {"rosters": build_rosters, "hello": build_hello, "grant": build_grant, "history": build_history}.items():
        (VECTORS / f"{file}.json").write_text(json.dumps(build(), indent=2, default=bytes.hex) + "\n")
