"""The files of a bundle and its manifest (2.13, 10.3, and step 1 of 10.4)."""

import re

from . import cbor
from .crypto import label, sha256
from .note import NOTE_BYTES_MAX, split_origin
from .shapes import BundledFile, BundledLog, BundleManifest, SealedManifest
from .sources import MANIFEST, Source, Unreadable
from .tree import TILE_WIDTH, tile_name
from .verdict import Fault, Missing, require

MANIFEST_BYTES_MAX = 2**27
SIGNATURE_BYTES_MAX = 2**16
SUSPENSIONS = "officers/suspensions.cbor"
ROSTER = re.compile(r"roster/([0-9]{8})(?:\.twin-([0-9]))?\.cbor")
POLICY = re.compile(r"policy/([0-9a-f]{64})\.cbor")
IN_LOG = re.compile(r"logs/([0-9a-f]{64})/(.+)")
NUMBERED = re.compile(r"(checkpoints|backup)/([0-9]{15})|(audit)/([0-9]{15})\.cbor|evidence/[0-9]{6}\.cbor")
TILED = re.compile(r"(beside|tile/entries|tile/[0-5])/((?:x[0-9]{3}/)*[0-9]{3})(\.p/[0-9]+)?")


class Bundle:
    """A bundle whose files match its manifest."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self.parts: list[Bundle] = [self]
        """The exports that it consists of, oldest first."""
        data = source.read(MANIFEST, MANIFEST_BYTES_MAX)
        if data is None:
            raise Unreadable(f"not a bundle: there is no {MANIFEST}")
        sealed = cbor.parse(SealedManifest, data)
        require(sha256(label("bundle"), sealed.manifest) == sealed.digest, "the manifest's seal is broken")
        item = cbor.decode(sealed.manifest)
        if isinstance(item, dict) and type(item.get(0)) is int and item[0] > 1:
            raise Unreadable(f"the bundle has layout {item[0]}: use a newer verifier")
        self.digest, self.manifest = sha256(label("bundle"), data), cbor.read(BundleManifest, item)
        logs, files = self.manifest.logs, self.manifest.files
        require(self.manifest.layout == 1, "the bundle has no valid layout")
        require(cbor.ascending(log.id for log in logs), "the manifest's logs do not ascend")
        require(cbor.ascending(file.path for file in files), "the manifest's paths do not ascend")
        require(sum(log.own for log in logs) <= 1, "the manifest marks several logs as own")
        for log in logs:
            split_origin(log.origin)
        self._sizes = {log.id.hex(): log.size for log in logs}
        self.files: dict[str, BundledFile] = {file.path: file for file in files}
        self._check_files()
        self.signature = source.read("signature.cbor", SIGNATURE_BYTES_MAX)

    def _check_files(self) -> None:
        for file in self.files.values():
            limit = self._limit(file.path)
            require(limit is not None, f"{file.path!r} has no place in this bundle")
            require(file.length <= (limit or 0), f"{file.path} is too large")
        if absent := [path for path in self.files if self.get(path) is None]:
            raise Missing(f"{absent[0]} is missing")
        for path in self._source.paths():
            of_layout = self._limit(path) is not None or re.fullmatch("logs/[0-9a-f]{64}/checkpoint", path)
            if of_layout and path not in self.files:
                raise Missing(f"{path} is not listed in the manifest")

    def _limit(self, path: str) -> int | None:
        """The size limit of a path of the layout; None for any other path."""
        if path == SUSPENSIONS:
            return 2**26
        if ROSTER.fullmatch(path):
            return 9_437_184
        if POLICY.fullmatch(path):
            return 2**20
        match = IN_LOG.fullmatch(path)
        return _limit_in_log(match[2], self._sizes[match[1]]) if match and match[1] in self._sizes else None

    def has(self, path: str) -> bool:
        return path in self.files

    def get(self, path: str) -> bytes | None:
        """A listed file. It is digested at every read, because the medium may change."""
        file = self.files.get(path)
        if file is None or (data := self._source.read(path, file.length)) is None:
            return None
        if len(data) != file.length or sha256(label("bundle"), data) != file.digest:
            raise Fault(f"{path} is not the file that the manifest lists")
        return data

    def unlisted(self, path: str, limit: int) -> bytes | None:
        """Reads a file that the manifest does not list, and that is therefore unauthenticated."""
        data = self._source.read(path, limit)
        require(data is None or len(data) <= limit, f"{path} is too large")
        return data

    def need(self, path: str) -> bytes:
        if (data := self.get(path)) is None:
            raise Missing(f"{path} is missing")
        return data

    def is_own(self, log: BundledLog) -> bool:
        """The manifest's `own` flag counts only together with an audit part, which no other hub has (10.2)."""
        return log.own and bool(self.below(f"logs/{log.id.hex()}/audit/"))

    def below(self, prefix: str) -> list[str]:
        return [path for path in self.files if path.startswith(prefix)]


def _limit_in_log(path: str, size: int) -> int | None:
    if path == "checkpoint":
        return NOTE_BYTES_MAX
    if match := NUMBERED.fullmatch(path):
        kind, number = match[1] or match[3], int(match[2] or match[4] or 0)
        if kind == "checkpoints":
            return NOTE_BYTES_MAX if number <= size else None
        if kind is None:
            return 16384
        return (2**22 + 64 if kind == "audit" else 9 * 2**20) if number < size else None
    if match := TILED.fullmatch(path):
        row, number = match[1], int(re.sub("[x/]", "", match[2]))
        count = size >> 8 * int(row[-1]) if row[-1].isdigit() else size
        if number * TILE_WIDTH < count and path == f"{row}/{tile_name(number, count)}":
            return TILE_WIDTH * {"beside": 17152, "tile/entries": 82}.get(row, 32)
    return None
