"""The items of a Transfer record (18.2), and the origin proof (18.3)."""

from dataclasses import dataclass

from . import cbor, note, tree
from .crypto import label, mac, u64
from .leaf import Kind, Leaf, commitment
from .rosters import Chain
from .shapes import ObjectItem, OriginProof, ProvenItem, Publish, Receiver, Transfer, TransferAudit, WithdrawalItem
from .verdict import Fault, require

ITEM_LEAVES = 128
PROOF_BYTES_MAX = 14 * 2**10
AUDIT_BYTES_MAX = 2**14


@dataclass
class Origin:
    hub: bytes
    sent_to: Receiver | None
    """Set if the proof contains a Transfer record."""
    is_import: bool
    """Whether the origin's share has an origin proof itself."""


def read_share(data: bytes) -> Transfer:
    share = cbor.parse(Transfer, data)
    require(share.kind == Kind.TRANSFER and share.number > 0 and share.part < share.parts, "malformed Transfer record")
    return share


def read_item(item: list[object]) -> ObjectItem | WithdrawalItem:
    variant, members = cbor.read(int, item[0]), cbor.read(dict[int, object], item[1])
    require(variant <= 1 and all(key < cbor.EXTENSION_KEY_MIN for key in members), "malformed item")
    return cbor.read(WithdrawalItem, members) if variant else cbor.read(ObjectItem, members)


def read_items(share: Transfer, audit: bytes) -> list[ObjectItem | WithdrawalItem]:
    """The items of an audit part, which must match the share's root."""
    require(len(audit) <= AUDIT_BYTES_MAX, "the audit part of a Transfer record is too large")
    part = cbor.parse(TransferAudit, audit)
    encodings = [cbor.encode(item) for item in part.items] + [b""] * (ITEM_LEAVES - len(part.items))
    salts = (mac(part.seed, label("transfer-item"), u64(n)) for n in range(ITEM_LEAVES))
    root = tree.Tree(sorted(map(_item_hash, salts, encodings))).root()
    require(root == share.root, "the items are not those of the Transfer record")
    return [read_item(item) for item in part.items]


def _item_hash(salt: bytes, encoding: bytes) -> bytes:
    return tree.leaf_hash(label("transfer-item"), salt, encoding)


def read_proof(data: bytes) -> OriginProof:
    require(len(data) <= PROOF_BYTES_MAX, "the origin proof is too large")
    return cbor.parse(OriginProof, data)


def verify(proof: OriginProof, share: Publish, chain: Chain) -> Origin | None:
    """None if the chain lacks the log or its keys, which a later roster version may have."""
    logged = proof.included.logged
    require(proof.consortium == chain.consortium, "the origin proof is of another consortium")
    if (found := chain.listing(logged.log)) is None:
        return None
    hub, log = found
    try:
        head = note.verify(proof.note.encode(), log.origin, log.periods)
    except note.UnknownKeys:
        return None
    if head.late:
        return None
    leaf, path = Leaf.parse(logged.leaf), proof.included.path
    included = tree.left_siblings(logged.index, head.size, tree.leaf_hash(logged.leaf), path, head.root) is not None
    require(included, "the origin's leaf is not under its checkpoint")
    opens = commitment(chain.consortium, logged.log, leaf.kind, leaf.flags, logged.opening) == leaf.commitment
    require(opens, "the origin's opening is that of another leaf")
    stated: Publish | ObjectItem
    if proof.item is None:
        stated = cbor.parse(Publish, logged.opening.share)
        publishes = leaf.kind in (Kind.PUBLISH, Kind.PRIVATE) and stated.kind == Kind.PUBLISH
        require(publishes, "the origin's leaf publishes no object")
        origin = Origin(hub.id, None, stated.origin_proof is not None)
    else:
        require(leaf.kind == Kind.PRIVATE, "the origin's leaf is no Transfer record")
        record = read_share(logged.opening.share)
        stated, origin = _own_object(proof.item, record), Origin(hub.id, record.receiver, False)
    members = "uuid", "version", "object_root", "padded_count", "media_type"
    require(all(getattr(stated, name) == getattr(share, name) for name in members), "the origin has another object")
    return origin


def _own_object(proven: ProvenItem, record: Transfer) -> ObjectItem:
    start = _item_hash(proven.salt, cbor.encode(proven.item))
    included = tree.left_siblings(proven.place, ITEM_LEAVES, start, proven.path, record.root) is not None
    require(included, "the item is not in the origin's Transfer record")
    item = read_item(proven.item)
    if not isinstance(item, ObjectItem) or item.origin is not None:
        raise Fault("the item is not an object of the sender's own")
    return item
