"""Finds the paths by which other crates can name items, through re-exports, globs and type aliases."""

import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from workspace import document


class Crate:
    def __init__(self, documentation: Any) -> None:
        self.root = documentation["root"]
        self.index = {int(number): item for number, item in documentation["index"].items()}
        self.paths = {int(number): entry for number, entry in documentation["paths"].items()}
        self.numbers = {(entry["kind"], *entry["path"]): number for number, entry in self.paths.items() if number in self.index}


@dataclass(frozen=True)
class Item:
    crate: Crate
    number: int

    @property
    def is_foreign(self) -> bool:
        return self.number not in self.crate.index

    @property
    def data(self) -> Any:
        return self.crate.index[self.number]

    @property
    def kind(self) -> str:
        return "foreign" if self.is_foreign else str(next(iter(self.data["inner"])))

    @property
    def inner(self) -> Any:
        return self.data["inner"][self.kind]

    def children(self, numbers: list[int | None]) -> list["Item"]:
        """rustdoc writes null for a private field."""
        return [Item(self.crate, number) for number in numbers if number is not None]


def renamed_type(alias: Any) -> int | None:
    """The target of `type Old<T> = New<T>`, or None if the alias does more than rename."""
    target = alias["type"].get("resolved_path")
    parameters = alias["generics"]["params"]
    has_default = any(kind.get("default") for parameter in parameters for kind in parameter["kind"].values())
    if not target or has_default:
        return None

    arguments = target["args"]["angle_bracketed"]["args"] if target["args"] else []
    names = [parameter["name"] for parameter in parameters]
    unchanged = [{"lifetime": name} if name.startswith("'") else {"type": {"generic": name}} for name in names]
    return int(target["id"]) if arguments == unchanged else None


class Libraries:
    """The libraries of one workspace. An internal one is documented only if a public one refers to it."""

    def __init__(self, scripts: dict[str, Path]) -> None:
        self.scripts = scripts
        self.loaded: dict[str, Crate] = {}

    def crate(self, name: str) -> Crate:
        if name not in self.loaded:
            self.loaded[name] = Crate(document(self.scripts[name]))
        return self.loaded[name]

    def definition(self, item: Item) -> Item:
        if item.kind == "type_alias" and (target := renamed_type(item.inner)) is not None:
            return self.definition(Item(item.crate, target))

        entry = item.crate.paths.get(item.number)
        if not item.is_foreign or not entry or entry["path"][0] not in self.scripts:
            return item

        owner = self.crate(entry["path"][0])
        number = owner.numbers.get((entry["kind"], *entry["path"]))
        return item if number is None else self.definition(Item(owner, number))

    def members(self, module: Item, globs: tuple[Item, ...] = ()) -> Iterator[tuple[str, Item]]:
        for child in module.children(module.inner["variants" if module.kind == "enum" else "items"]):
            if child.kind != "use":
                yield child.data["name"], self.definition(child)
                continue

            target = self.definition(Item(child.crate, child.inner["id"]))
            if target.is_foreign and target.crate.paths[target.number]["path"][0] in self.scripts:
                sys.exit(f"error: cannot follow `pub use {child.inner['source']}`; extend deploy/package/api/exports.py")

            if not child.inner["is_glob"]:
                yield child.inner["name"], target
            elif target.is_foreign:
                yield "*", target
            elif target not in globs:
                yield from self.members(target, (*globs, target))

    def walk(self, path: str, item: Item, parents: tuple[Item, ...] = ()) -> Iterator[tuple[str, Item]]:
        yield path, item
        if item.kind != "module" or item in parents:
            return

        for name, member in self.members(item):
            yield from self.walk(f"{path}::{name}", member, (*parents, item))

    def exports(self, crates: list[str]) -> list[tuple[str, Item]]:
        return [export for name in crates for export in self.walk(name, Item(self.crate(name), self.crate(name).root))]
