"""Views (4.3 to 4.5), which exhibits enclose."""

from collections.abc import Callable, Iterator
from itertools import groupby
from typing import Any

from . import cbor
from .crypto import label, mac, sha256, u64
from .shapes import Publish
from .tree import leaf_hash, node_hash
from .verdict import Fault, require

FLAT_FULL, EXPLICIT, TREE_FULL, SEEDED = 2, 3, 4, 5
SYSTEM_LEAVES = 2
PADDED_COUNT_MAX = 2**26

Map = dict[int, Any]
Leaves = dict[int, list[Any]]
"""Place, marking and value, by index."""
Nodes = dict[range, bytes]
"""A hash or seed, by the leaves below the node."""


def derive(seed: bytes, selector: int) -> bytes:
    return sha256(label("seed-tree"), seed, bytes([selector]))


def halves(node: range) -> tuple[range, range]:
    return node[: len(node) // 2], node[len(node) // 2 :]


def seeds_below(node: range, seed: bytes) -> Nodes:
    seeds = {node: seed}
    if len(node) > 1:
        for side, child in enumerate(halves(node)):
            seeds |= seeds_below(child, derive(seed, side))
    return seeds


def largest_subtrees(node: range, is_wanted: Callable[[int], bool]) -> Iterator[range]:
    if all(map(is_wanted, node)):
        yield node
    elif len(node) > 1:
        for child in halves(node):
            yield from largest_subtrees(child, is_wanted)


def fold(node: range, hashes: Nodes) -> bytes:
    return hashes.get(node) or node_hash(*(fold(child, hashes) for child in halves(node)))


def leaf(index: int) -> range:
    return range(index, index + 1)


def hash_leaves(leaves: Leaves, salts: Nodes) -> Nodes:
    return {
        leaf(index): leaf_hash(label("attribute"), cbor.encode([salts[leaf(index)], index, *content]))
        for index, content in leaves.items()
    }


def unit_leaves(view: Map, unit: Map, index: int, attributes: int, offsets: list[int]) -> Leaves:
    marking = view[0][unit[3]]
    leaves = {index: [2, marking, [unit[0], unit[1], unit.get(2), attributes]]}
    for offset, (tail, value, *_) in zip(offsets, unit[5], strict=True):
        leaves[index + 1 + offset] = [unit[4] + tail, marking, value]
    return leaves


def lay_out(view: Map, native_digest: bytes) -> Leaves:
    """The leaves of a full copy, without padding."""
    classes = [[unit for unit in view[1] if unit[3] == number] for number in range(len(view[0]))]
    sizes = [1 << (sum(1 + len(unit[5]) for unit in units) - 1).bit_length() for units in classes]
    regions = sorted(range(len(classes)), key=sizes.__getitem__)
    runs = [[regions.index(number), len(list(run))] for number, run in groupby(unit[3] for unit in view[1])]
    leaves: Leaves = {0: [0, None, native_digest], 1: [1, None, runs]}
    end = SYSTEM_LEAVES
    for number in regions:
        index = end + -end % sizes[number]
        end = index + sizes[number]
        for unit in classes[number]:
            attributes = len(unit[5])
            leaves |= unit_leaves(view, unit, index, attributes, list(range(attributes)))
            index += 1 + attributes
    return leaves


def full_hashes(view: Map, tree: range) -> Nodes:
    seed, native_digest = (view.get(TREE_FULL) or view[FLAT_FULL]).values()
    leaves = lay_out(view, native_digest)
    if TREE_FULL in view:
        seeds = seeds_below(tree, seed)
        padding = largest_subtrees(tree, lambda index: index not in leaves)
        return hash_leaves(leaves, seeds) | {node: derive(seeds[node], 2) for node in padding}
    key = mac(label("attribute-salt"), seed)
    salts = {leaf(index): mac(key, u64(index), b"\1") for index in tree}
    return hash_leaves({index: leaves.get(index, [3, None, None]) for index in tree}, salts)


def open_explicit(view: Map) -> tuple[Leaves, Nodes]:
    leaves: Leaves = {}
    salts: Nodes = {}
    for unit in view[1]:
        index, salt, attributes = unit[6].values()
        leaves |= unit_leaves(view, unit, index, attributes, [shown[2] for shown in unit[5]])
        salts |= {leaf(index): salt} | {leaf(index + 1 + shown[2]): shown[3] for shown in unit[5]}
    return leaves, salts


def open_seeded(view: Map, tree: range) -> tuple[Leaves, Nodes]:
    """The disclosed leaves, and every seed that follows from the proof."""
    gaps = {number: (skipped, withheld) for number, skipped, withheld in view[SEEDED][2]}
    leaves: Leaves = {}
    end = SYSTEM_LEAVES
    for number, unit in enumerate(view[1]):
        skipped, withheld = gaps.get(number, (0, []))
        attributes = len(unit[5]) + len(withheld)
        offsets = [offset for offset in range(attributes) if offset not in withheld]
        leaves |= unit_leaves(view, unit, end + skipped, attributes, offsets)
        end += skipped + 1 + attributes
    seeds: Nodes = {}
    for node, seed in zip(largest_subtrees(tree, leaves.__contains__), view[SEEDED][1], strict=True):
        seeds |= seeds_below(node, seed)
    return leaves, seeds


def root(payload: bytes, padded_count: int) -> bytes:
    view = cbor.parse(dict, payload)
    tree = range(padded_count)
    if FLAT_FULL in view or TREE_FULL in view:
        return fold(tree, full_hashes(view, tree))
    leaves, salts = open_seeded(view, tree) if SEEDED in view else open_explicit(view)
    hidden = largest_subtrees(tree, lambda index: index not in leaves)
    rest = dict(zip(hidden, (view.get(SEEDED) or view[EXPLICIT])[0], strict=True))
    return fold(tree, hash_leaves(leaves, salts) | rest)


def count_verified_units(payload: bytes, share: Publish, tlp: int) -> int:
    """Verifies a payload against its share, whose label is `tlp`."""
    count = share.padded_count
    require(count.bit_count() == 1 and count <= PADDED_COUNT_MAX, "the share has an invalid padded count")
    view = cbor.parse(dict, payload)
    try:
        _check_form(view, range(count), tlp)
        require(root(payload, count) == share.object_root, "the document is not the one that was published")
    except (AttributeError, LookupError, TypeError, ValueError, OverflowError, RecursionError) as error:
        raise Fault("the document is malformed") from error
    return len(view[1])


def _check_form(view: Map, tree: range, tlp: int) -> None:
    """Checks that all that a payload shows is a leaf of its own in the tree, and so is covered by the root."""
    proofs = view.keys() - {0, 1}
    require(len(proofs) == 1 and proofs <= {FLAT_FULL, EXPLICIT, TREE_FULL, SEEDED}, "the document has no single proof")
    used = list(dict.fromkeys(unit[3] for unit in view[1]))
    require(used and used == list(range(len(view[0]))), "the document's markings are unused or out of order")
    require(all(marking[0] <= tlp for marking in view[0]), "the document is marked more strictly than its share")

    if EXPLICIT in view:
        within = all(0 <= shown[2] < unit[6][2] for unit in view[1] for shown in unit[5])
        require(within, "an attribute of the document is outside its unit")
        leaves = open_explicit(view)[0]
    else:
        require(all(6 not in unit for unit in view[1]), "the document has openings beside another proof")
        leaves = open_seeded(view, tree)[0] if SEEDED in view else lay_out(view, b"")
    content = [index for index in leaves if SYSTEM_LEAVES <= index < len(tree)]
    require(len(content) == sum(1 + len(unit[5]) for unit in view[1]), "the document's units overlap or leave the tree")
