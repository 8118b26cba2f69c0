"""Deterministic CBOR (0.3), decoded into the types of `shapes`.

A dataclass is a map whose keys number its fields, and a NamedTuple is an array. `X | None` is an optional member.
"""

import dataclasses
import types
import typing
from collections.abc import Callable, Iterable
from functools import cache
from itertools import pairwise
from typing import Annotated, Any, Literal, NamedTuple, TypeVar

import cbor2

from .verdict import Fault, UnknownMember, require

T = TypeVar("T")
Reader = Callable[[Any], Any]

NESTING_DEPTH_MAX = 64
EXTENSION_KEY_MIN = 1000


class Range(NamedTuple):
    """Inclusive bounds of a number, or of the length of a string or list."""

    low: int
    high: int


class Key(NamedTuple):
    """The map key of a field that does not follow its predecessor's."""

    number: int


def encode(value: object) -> bytes:
    return cbor2.dumps(value, canonical=True)


def decode(data: bytes) -> object:
    try:
        value: object = cbor2.loads(data, max_depth=NESTING_DEPTH_MAX)
    except cbor2.CBORDecodeError as error:
        raise Fault(f"invalid CBOR: {error}") from error
    _check_profile(value, 1)
    # One comparison rules out long heads, indefinite lengths, tags, key order, duplicate keys and trailing bytes.
    require(encode(value) == data, "CBOR is not in its deterministic form")
    return value


def _check_profile(value: object, depth: int) -> None:
    require(depth <= NESTING_DEPTH_MAX, "CBOR is nested too deeply")
    if type(value) is dict:
        require(
            all(type(key) is int and 0 <= key < 2**64 for key in value), "a CBOR map key is not an unsigned integer"
        )
        value = list(value.values())
    if type(value) is list:
        for item in value:
            _check_profile(item, depth + 1)
    elif type(value) is int:
        require(-(2**64) <= value < 2**64, "CBOR integer out of range")
    else:
        require(value is None or type(value) in (bool, bytes, str), "CBOR has a tag, float or simple value")


def read(shape: type[T], value: object) -> T:
    """Converts a decoded item to `shape`."""
    hint: Any = shape
    return typing.cast(T, _reader(hint)(value))


def parse(shape: type[T], data: bytes) -> T:
    return read(shape, decode(data))


@cache
def _reader(hint: Any) -> Reader:
    origin, arguments = typing.get_origin(hint), typing.get_args(hint)
    if origin is Annotated:
        inner = _reader(arguments[0])
        return next((_bounded(inner, bounds) for bounds in arguments if isinstance(bounds, Range)), inner)
    if origin in (typing.Union, types.UnionType):
        return _reader(arguments[0])
    if origin is Literal:
        return _checked(lambda value: type(value) is type(arguments[0]) and value in arguments, f"one of {arguments}")
    if origin is list:
        is_list, item = _reader(list), _reader(arguments[0])
        return lambda value: [item(member) for member in is_list(value)]
    if origin is dict:
        return _reader(dict)
    if dataclasses.is_dataclass(hint):
        return _map_reader(hint)
    if hasattr(hint, "_fields"):
        return _array_reader(hint)
    if hint is int:
        return _checked(lambda value: type(value) is int and value >= 0, "an unsigned integer")
    return _checked(lambda value: hint is object or type(value) is hint, hint.__name__)


def _checked(holds: Callable[[Any], bool], expected: str) -> Reader:
    def reader(value: Any) -> Any:
        if not holds(value):
            raise Fault(f"malformed record: expected {expected}")
        return value

    return reader


def _bounded(inner: Reader, bounds: Range) -> Reader:
    def holds(value: Any) -> bool:
        size = value if type(value) is int else len(value.encode() if type(value) is str else value)
        return bounds.low <= size <= bounds.high

    check = _checked(holds, f"a size from {bounds.low} to {bounds.high}")
    return lambda value: check(inner(value))


def _is_optional(hint: Any) -> bool:
    arguments = typing.get_args(hint)
    return _is_optional(arguments[0]) if typing.get_origin(hint) is Annotated else type(None) in arguments


def _map_reader(shape: Any) -> Reader:
    members: dict[int, tuple[Reader, bool]] = {}
    key = -1
    for hint in typing.get_type_hints(shape, include_extras=True).values():
        key = next((mark.number for mark in typing.get_args(hint) if isinstance(mark, Key)), key + 1)
        members[key] = _reader(hint), _is_optional(hint)
    required = {key for key, (_, optional) in members.items() if not optional}

    def reader(value: Any) -> Any:
        require(type(value) is dict and required <= value.keys(), f"malformed {shape.__name__}")
        if any(key not in members and key < EXTENSION_KEY_MIN for key in value):
            raise UnknownMember(f"{shape.__name__} has an unknown member")
        return shape(*(member(value[key]) if key in value else None for key, (member, _) in members.items()))

    return reader


def _array_reader(shape: Any) -> Reader:
    members = [_reader(hint) for hint in typing.get_type_hints(shape, include_extras=True).values()]
    shortest = len(members) - len(shape._field_defaults)

    def reader(value: Any) -> Any:
        require(type(value) is list and shortest <= len(value) <= len(members), f"malformed {shape.__name__}")
        return shape(*(member(item) for member, item in zip(members, value, strict=False)))

    return reader


def ascending(*sequences: Iterable[Any]) -> bool:
    """Whether each sequence strictly ascends."""
    return all(a < b for values in sequences for a, b in pairwise(values))
