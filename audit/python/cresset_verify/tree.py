"""The Merkle tree of RFC 9162 (2.8)."""

from collections.abc import Iterable, Sequence

from .crypto import sha256

TILE_WIDTH = 256


def leaf_hash(*parts: bytes) -> bytes:
    return sha256(b"\0", *parts)


def node_hash(left: bytes, right: bytes) -> bytes:
    return sha256(b"\1", left, right)


def root_after(frontier: Sequence[bytes], size: int = 0, leaves: Iterable[bytes] = ()) -> bytes:
    """The root after appending leaf hashes to the frontier of a tree of `size` leaves."""
    stack = list(frontier)
    for count, leaf in enumerate(leaves, size + 1):
        stack.append(leaf)
        while len(stack) > count.bit_count():
            stack[-2:] = [node_hash(*stack[-2:])]
    root = stack.pop() if stack else sha256()
    for left in reversed(stack):
        root = node_hash(left, root)
    return root


class Tree:
    def __init__(self, leaf_hashes: Iterable[bytes]) -> None:
        self.levels: list[list[bytes]] = [[]]
        """The roots of all perfect subtrees, by height."""
        self.extend(leaf_hashes)

    def extend(self, leaf_hashes: Iterable[bytes]) -> None:
        self.hashes.extend(leaf_hashes)
        for height in range(1, len(self.hashes).bit_length()):
            if height == len(self.levels):
                self.levels.append([])
            new = self.levels[height - 1][2 * len(self.levels[height]) :]
            self.levels[height] += [node_hash(*pair) for pair in zip(new[::2], new[1::2], strict=False)]

    @property
    def hashes(self) -> list[bytes]:
        return self.levels[0]

    def frontier(self, size: int) -> list[bytes]:
        return [self.levels[h][(size >> h) - 1] for h in reversed(range(size.bit_length())) if size >> h & 1]

    def root(self, size: int | None = None) -> bytes:
        return root_after(self.frontier(len(self.hashes) if size is None else size))

    def tile(self, level: int, number: int) -> bytes:
        return b"".join(self.levels[8 * level][TILE_WIDTH * number : TILE_WIDTH * (number + 1)])


def tile_name(number: int, count: int) -> str:
    """The path of a tile in a row of `count` items."""
    digits = f"{number:,}".split(",")
    name = "/".join([f"x{group:0>3}" for group in digits[:-1]] + [f"{digits[-1]:0>3}"])
    width = count - TILE_WIDTH * number
    return name if width >= TILE_WIDTH else f"{name}.p/{width}"


def _climb(index: int, last: int, start: bytes, proof: Sequence[bytes]) -> tuple[bytes, list[bytes]] | None:
    """The root that a path leads to, and its left siblings. None if the path has the wrong length."""
    root, left = start, []
    for sibling in proof:
        if last == 0:
            return None
        if index & 1 or index == last:
            root = node_hash(sibling, root)
            left.append(sibling)
            while index and not index & 1:
                index, last = index >> 1, last >> 1
        else:
            root = node_hash(root, sibling)
        index, last = index >> 1, last >> 1
    return (root, left) if last == 0 else None


def left_siblings(index: int, size: int, leaf: bytes, proof: Sequence[bytes], root: bytes) -> list[bytes] | None:
    """The left siblings of an inclusion proof, or None if the proof does not hold."""
    reached = _climb(index, size - 1, leaf, proof) if index < size else None
    return reached[1] if reached and reached[0] == root else None


def transcript_roots(older: int, newer: int, transcript: Sequence[bytes]) -> tuple[bytes, bytes] | None:
    """Both roots that a consistency transcript with explicit seed shows."""
    if not (0 < older < newer and transcript):
        return None
    index, last = older - 1, newer - 1
    while index & 1:
        index, last = index >> 1, last >> 1
    reached = _climb(index, last, transcript[0], transcript[1:])
    if reached is None:
        return None
    older_root = transcript[0]
    for left in reached[1]:
        older_root = node_hash(left, older_root)
    return older_root, reached[0]
