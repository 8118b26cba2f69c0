"""Where the files of a bundle come from: a directory or a tar archive."""

import os
import tarfile
from collections.abc import Iterable
from pathlib import Path
from typing import Protocol

from .verdict import Missing

MANIFEST = "manifest.cbor"
HEADER_BYTES_MAX = 2**16


class Unreadable(Missing):
    """The source is not a readable bundle."""


class Source(Protocol):
    def paths(self) -> Iterable[str]: ...

    def read(self, path: str, limit: int) -> bytes | None:
        """At most `limit` + 1 bytes of a file, or None if it is absent."""


class Directory:
    def __init__(self, root: Path) -> None:
        self.root = root.resolve()

    def paths(self) -> Iterable[str]:
        for folder, _, names in os.walk(self.root):
            yield from (Path(folder, name).relative_to(self.root).as_posix() for name in names)

    def read(self, path: str, limit: int) -> bytes | None:
        file = self.root / path
        try:
            if not os.path.lexists(file):
                return None
            if Path(os.path.realpath(file)) != file or not file.is_file():
                raise Unreadable(f"{file} is a link or not a regular file")
            with file.open("rb") as stream:
                return stream.read(min(limit, file.stat().st_size) + 1)
        except OSError as error:
            raise Unreadable(f"cannot read {file}: {error.strerror}") from error


class Archive:
    """An uncompressed tar file, read in place: no name in it reaches the file system."""

    def __init__(self, file: Path) -> None:
        self.file = file
        try:
            with tarfile.open(file, "r:") as archive:
                members = [(m.name.removeprefix("./"), m) for m in archive if m.isreg() and not m.issparse()]
        except (OSError, ValueError, tarfile.TarError) as error:
            raise Unreadable(f"{file} is damaged, or is not an uncompressed tar archive: {error}") from error
        if any(member.offset_data - member.offset > HEADER_BYTES_MAX for _, member in members):
            raise Unreadable(f"{file} has an entry whose headers exceed {HEADER_BYTES_MAX} bytes")
        roots = [name.removesuffix(MANIFEST) for name, _ in members if name.rpartition("/")[2] == MANIFEST]
        self.members = {name.removeprefix(roots[0]): m for name, m in members if roots and name.startswith(roots[0])}
        if len(roots) != 1 or len(dict(members)) != len(members):
            raise Unreadable(f"{file} is cut short, holds several bundles, or holds a file twice")

    def paths(self) -> Iterable[str]:
        return self.members

    def read(self, path: str, limit: int) -> bytes | None:
        if (member := self.members.get(path)) is None:
            return None
        try:
            with self.file.open("rb") as stream:
                stream.seek(member.offset_data)
                return stream.read(min(member.size, limit + 1))
        except OSError as error:
            raise Unreadable(f"cannot read {self.file}: {error.strerror}") from error


class ArchiveDirectory(Directory):
    """A directory of archives, such as scheduled bundles."""

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        self.archives = sorted(file for file in root.glob("[!.]*.tar") if file.is_file())


def locate(path: Path) -> Source:
    if path.is_file():
        return Archive(path)
    directory = ArchiveDirectory(path)
    return directory if directory.archives and not os.path.lexists(path / MANIFEST) else Directory(path)
