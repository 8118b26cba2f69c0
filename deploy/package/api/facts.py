"""Lists what other crates can rely on. A version is compatible if it keeps every fact of the one before."""

import json
from collections.abc import Iterator
from typing import Any

from exports import Item, Libraries

# Stable Rust cannot name these.
UNSTABLE_TRAITS = ("Freeze", "UnsafeUnpin", "TrivialClone")
UNORDERED_LISTS = {"bounds", "impl_trait", "traits", "where_predicates"}

Facts = Iterator[tuple[str, Any]]


def is_exhaustive(item: Item) -> bool:
    return "non_exhaustive" not in item.data["attrs"]


def is_required(member: Item) -> bool:
    default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[member.kind]
    return not member.inner[default]


def function_facts(path: str, function: Any) -> Facts:
    header = dict(function["header"])
    if header.pop("is_const"):
        yield f"constness of {path}", None

    # rustdoc repeats each `impl Trait` argument as a parameter, with its source text as the name.
    parameters = [parameter for parameter in function["generics"]["params"] if not parameter["name"].startswith("impl ")]
    generics = function["generics"] | {"params": parameters}
    inputs = [(name == "self", parameter) for name, parameter in function["sig"]["inputs"]]
    yield f"function {path}", [header, generics, inputs, function["sig"]["output"]]


def field_facts(path: str, item: Item) -> Facts:
    shape = item.inner["kind"]
    form, content = (shape, []) if isinstance(shape, str) else next(iter(shape.items()))
    if isinstance(content, list):
        fields, has_private = item.children(content), None in content
    else:
        fields, has_private = item.children(content["fields"]), content["has_stripped_fields"]

    for field in fields:
        yield f"field {path}::{field.data['name']}", field.inner
    if is_exhaustive(item) and not has_private:
        yield f"exhaustive fields of {path}", [form, sorted(field.data["name"] for field in fields)]


def variant_facts(path: str, item: Item) -> Facts:
    variants = item.children(item.inner["variants"])
    if is_exhaustive(item):
        yield f"exhaustive variants of {path}", sorted(variant.data["name"] for variant in variants)

    can_be_cast = all(variant.inner["kind"] == "plain" for variant in variants)
    value = -1
    for variant in variants:
        name = f"{path}::{variant.data['name']}"
        explicit = variant.inner["discriminant"]
        value = int(explicit["value"]) if explicit else value + 1

        yield f"variant {name}", None
        yield from field_facts(name, variant)
        if can_be_cast:
            yield f"discriminant of {name}", value


def trait_facts(path: str, item: Item) -> Facts:
    members = item.children(item.inner["items"])
    yield f"trait {path}", [item.inner[key] for key in ("generics", "bounds", "is_unsafe")]
    yield f"required items of {path}", sorted(member.data["name"] for member in members if is_required(member))
    if item.inner["is_dyn_compatible"]:
        yield f"dyn {path}", None

    for member in members:
        yield from item_facts(f"{path}::{member.data['name']}", member)


def impl_facts(path: str, block: Item) -> Facts:
    trait = block.inner["trait"]
    if block.inner["blanket_impl"] or block.inner["is_negative"]:
        return

    header = [block.inner["generics"], block.inner["for"]]
    members = block.children(block.inner["items"])
    if not trait:
        for member in members:
            for subject, detail in item_facts(f"{path}::{member.data['name']}", member):
                yield subject, [header, detail]
        return

    if trait["path"].split("::")[-1] not in UNSTABLE_TRAITS:
        types = [(member.data["name"], member.inner) for member in members if member.kind == "assoc_type"]
        yield f"impl {path}", [trait, header, sorted(types)]


def item_facts(path: str, item: Item) -> Facts:
    match item.kind:
        case "foreign":
            yield f"re-export {path}", {"id": item.number, "path": path, "args": None}
        case "module" | "macro" | "variant" | "extern_crate":
            yield f"{item.kind} {path}", None
        case "function":
            yield from function_facts(path, item.inner)
        case "constant" | "assoc_const" | "static":
            yield f"{item.kind} {path}", item.inner["type"]
        case "type_alias" | "assoc_type":
            yield f"type {path}", item.inner
        case "struct" | "enum":
            yield f"{item.kind} {path}", item.inner["generics"]
            yield from (field_facts if item.kind == "struct" else variant_facts)(path, item)
            for block in item.children(item.inner["impls"]):
                yield from impl_facts(path, block)
        case "trait":
            yield from trait_facts(path, item)
            for block in item.children(item.inner["implementations"]):
                yield from impl_facts(path, block)
        case other:
            raise SystemExit(f"error: {path} is a {other}, which this check does not know; extend deploy/package/api/facts.py")


class Interface:
    def __init__(self, libraries: Libraries, crates: list[str], earlier_names: set[str]) -> None:
        self.libraries = libraries
        self.exports = libraries.exports(crates)

        # A type keeps the name that it had in the earlier version, so that moving or renaming it changes no signature.
        self.names: dict[Item, str] = {}
        for path, item in sorted(self.exports, key=lambda export: (export[0] not in earlier_names, len(export[0]), export[0])):
            if not item.is_foreign:
                self.names.setdefault(item, path)

    def name(self, item: Item, written: str) -> str:
        item = self.libraries.definition(item)
        if item in self.names:
            return self.names[item]

        entry = item.crate.paths.get(item.number)
        path: list[str] = entry["path"] if entry else written.split("::")
        if not entry or path[0] in self.libraries.scripts:
            return path[-1]

        # Both versions have the same standard library, but a dependency may have moved a type between its private modules.
        return "::".join(path if path[0] in ("std", "core", "alloc") else [path[0], path[-1]])

    def normalise(self, value: Any, item: Item) -> Any:
        """Replaces rustdoc's numbers, which differ between runs, with names."""
        if isinstance(value, list | tuple):
            return [self.normalise(element, item) for element in value]
        if not isinstance(value, dict):
            return value
        if "id" in value:
            return [self.name(Item(item.crate, value["id"]), value["path"]), self.normalise(value["args"], item)]

        normalised = {key: self.normalise(element, item) for key, element in value.items()}
        for key in UNORDERED_LISTS & normalised.keys():
            normalised[key].sort(key=json.dumps)
        return normalised

    def facts(self) -> Iterator[tuple[str, str]]:
        for path, item in self.exports:
            for subject, detail in item_facts(path, item):
                normalised = self.normalise(detail, item)
                if subject.startswith("impl "):
                    subject = f"impl {normalised[0][0]} at {path}"
                yield subject, json.dumps(normalised, sort_keys=True)
