"""The Merkle tree of RFC 9162 (2.8)."""

from collections.abc import Iterable, Sequence

from .crypto import sha256

TILE_WIDTH = 256


def leaf_hash(*parts: bytes) -> bytes:
    return sha256(b"\0", *parts)


def node_hash(left: bytes, right: bytes) -> bytes:
    return sha256(b"\1", left, right)


class Tree:
    def __init__(self, leaf_hashes: Iterable[bytes]) -> None:
        self.levels = [list(leaf_hashes)]
        """The roots of all perfect subtrees, by height."""
        while len(below := self.levels[-1]) > 1:
            self.levels.append([node_hash(*pair) for pair in zip(below[::2], below[1::2], strict=False)])

    @property
    def hashes(self) -> list[bytes]:
        return self.levels[0]

    def frontier(self, size: int) -> list[bytes]:
        return [self.levels[h][(size >> h) - 1] for h in reversed(range(size.bit_length())) if size >> h & 1]

    def root(self, size: int | None = None) -> bytes:
        frontier = self.frontier(len(self.hashes) if size is None else size)
        root = frontier.pop() if frontier else sha256()
        for left in reversed(frontier):
            root = node_hash(left, root)
        return root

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
