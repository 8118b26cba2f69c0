"""Patches (24.1), written from the specification to check its vectors. No bundle or exhibit has any."""

from cresset_verify import cbor
from cresset_verify.crypto import sha256
from cresset_verify.verdict import require


def expand_patch(base: bytes, payload: bytes) -> bytes:
    patch = cbor.parse(dict, payload)
    unused = dict(enumerate(cbor.parse(dict, base)[1]))
    numbers: dict[int, int] = {}
    parts = [patch[11]]
    for is_insert, arguments in patch[12]:
        if is_insert:
            parts += arguments
            continue
        start, count, number = arguments
        units = [unused.pop(position) for position in range(start, start + count)]
        numbers[units[0][3]] = number
        parts += [cbor.encode(unit | {3: numbers.get(unit[3], unit[3])}) for unit in units]
    view = b"".join([*parts, patch[13]])
    require([len(view), sha256(view)] == patch[10], "the patch does not give its target")
    return view
