"""The archives of a directory, joined into one bundle for each exporting hub (10.10)."""

import re
from collections import defaultdict
from dataclasses import replace

from . import cbor
from .bundle import IN_LOG, ROSTER, TILED, Bundle
from .crypto import label, sha256
from .note import split_origin
from .replica import RECORD_BYTES
from .shapes import BundledLog, Sidecar
from .sources import Archive, ArchiveDirectory
from .tree import TILE_WIDTH, Tree, leaf_hash, tile_name
from .verdict import Fault, Missing, require


def join(directory: ArchiveDirectory) -> list[Bundle]:
    hubs: defaultdict[tuple[bytes, str], dict[tuple[int, int, int, bytes], Bundle]] = defaultdict(dict)
    for file in directory.archives:
        try:
            part = Bundle(Archive(file))
        except Fault as fault:
            fault.args = (f"{file.name!r}: {fault}",)
            raise

        own = next((log for log in part.manifest.logs if log.own), None)
        domain, generation = split_origin(own.origin) if own else ("", 0)
        place = generation, own.size if own else 0, part.manifest.created, part.digest
        parts = hubs[part.manifest.consortium, domain]
        if part.signature or place not in parts:
            parts[place] = part
    return [JoinedBundle([parts[place] for place in sorted(parts)]) for parts in hubs.values()]


class JoinedLog:
    """The files of a log that are merged from several archives."""

    def __init__(self, listed: BundledLog) -> None:
        self.listed = replace(listed)
        self.checkpoints: dict[int, bytes] = {}
        self.leaves: dict[int, bytes] = {}
        self.sidecars: defaultdict[int, dict[int, dict[int, object]]] = defaultdict(dict)
        self.evidence: set[bytes] = set()

    def add(self, path: str, size: int, data: bytes) -> None:
        """Adds a file of an archive in which the log has `size` leaves."""
        conflict = f"two archives have different histories of {self.listed.origin}"
        tiled = TILED.fullmatch(path)
        tile = int(re.sub("[x/]", "", tiled[2])) if tiled else 0

        if path.startswith("checkpoint"):
            covered = size if path == "checkpoint" else int(path[-15:])
            require(self.checkpoints.get(covered, data).split(b"\n")[:3] == data.split(b"\n")[:3], conflict)
            self.checkpoints[covered] = data
        elif path.startswith("tile/entries/"):
            shorter, longer = sorted([self.leaves.get(tile, b""), data], key=len)
            require(longer.startswith(shorter), conflict)
            self.leaves[tile] = longer
        elif path.startswith("beside/"):
            self._add_sidecar(tile, data)
        elif path.startswith("evidence/"):
            self.evidence.add(data)

    def _add_sidecar(self, tile: int, data: bytes) -> None:
        positions = [item.position for item in cbor.parse(Sidecar, data).items]
        require(cbor.ascending(positions), "a sidecar is out of order")

        items = cbor.read(list[dict[int, object]], cbor.parse(dict[int, object], data)[0])
        merged = self.sidecars[tile]
        for position, item in zip(positions, items, strict=True):
            merged[position] = dict(sorted((merged.get(position, {}) | item).items()))

    def to_files(self) -> dict[str, bytes]:
        """The files as a whole bundle has them, by their paths in the log's directory."""
        size = self.listed.size
        files = {f"checkpoints/{covered:015}": note for covered, note in self.checkpoints.items()}
        if size in self.checkpoints:
            files["checkpoint"] = self.checkpoints[size]
        for number, evidence in enumerate(sorted(self.evidence)):
            files[f"evidence/{number:06}.cbor"] = evidence
        for tile, items in self.sidecars.items():
            files[f"beside/{tile_name(tile, size)}"] = cbor.encode({0: [items[at] for at in sorted(items)]})

        tree = Tree([])
        for tile, first in enumerate(range(0, size, TILE_WIDTH)):
            data = files[f"tile/entries/{tile_name(tile, size)}"] = self.leaves.get(tile, b"")
            tree.extend(leaf_hash(data[at + 2 : at + RECORD_BYTES]) for at in range(0, len(data), RECORD_BYTES))
            if len(tree.hashes) < min(first + TILE_WIDTH, size):
                raise Missing(f"a bundle is missing: none has leaf {len(tree.hashes)} of {self.listed.origin}")

        for level, hashes in enumerate(tree.levels[::8]):
            for tile in range(-(-len(hashes) // TILE_WIDTH)):
                files[f"tile/{level}/{tile_name(tile, len(hashes))}"] = tree.tile(level, tile)
        return files


class JoinedBundle(Bundle):
    """The whole bundle that the archives of one hub make together."""

    def __init__(self, parts: list[Bundle]) -> None:
        self.parts = parts
        self.digest = sha256(label("bundle"), *(part.digest for part in parts))
        self._logs: dict[str, JoinedLog] = {}
        self._holders: dict[str, Bundle] = {}
        """The last archive with each file that is not merged."""
        for part in parts:
            self._add(part)

        self._merged: dict[str, bytes] = {}
        for log_id, log in self._logs.items():
            self._merged |= {f"logs/{log_id}/{path}": data for path, data in log.to_files().items()}
        self._paths = sorted([*self._holders, *self._merged])
        self.manifest = replace(parts[-1].manifest, logs=[self._logs[key].listed for key in sorted(self._logs)])

        versions = sorted({int(path[7:15]) for path in self.below("roster/")})
        for expected, version in enumerate(versions):
            if version != expected:
                raise Missing(f"a bundle is missing: none has roster version {expected}")

    def _add(self, part: Bundle) -> None:
        for listed in part.manifest.logs:
            joined = self._logs.setdefault(listed.id.hex(), JoinedLog(listed)).listed
            joined.size = max(joined.size, listed.size)
            joined.own |= listed.own

        sizes = {listed.id.hex(): listed.size for listed in part.manifest.logs}
        for path in part.files:
            # The rosters of one version all come from one archive, and its twins follow this path.
            if (roster := ROSTER.fullmatch(path)) and not roster[2]:
                for number in range(10):
                    self._holders.pop(f"roster/{roster[1]}.twin-{number}.cbor", None)

            if (in_log := IN_LOG.fullmatch(path)) and not in_log[2].startswith("audit/"):
                self._logs[in_log[1]].add(in_log[2], sizes[in_log[1]], part.need(path))
            else:
                self._holders[path] = part

    def has(self, path: str) -> bool:
        return path in self._holders or path in self._merged

    def get(self, path: str) -> bytes | None:
        return self._holders[path].get(path) if path in self._holders else self._merged.get(path)

    def unlisted(self, path: str, limit: int) -> bytes | None:
        files = (part.unlisted(path, limit) for part in reversed(self.parts))
        return next((data for data in files if data is not None), None)

    def below(self, prefix: str) -> list[str]:
        return [path for path in self._paths if path.startswith(prefix)]
