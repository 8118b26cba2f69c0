"""The OPRF of RFC 9497 in base mode on ristretto255 (RFC 9496), in plain integers. It is slow, and only checks vectors."""

import hashlib

P = 2**255 - 19
ORDER = 2**252 + 27742317777372353535851937790883648493
D = -121665 * pow(121666, -1, P) % P
SQRT_M1 = pow(2, (P - 1) // 4, P)
IDENTITY = (0, 1, 1, 0)
CONTEXT = b"OPRFV1-\0-ristretto255-SHA512"


def is_negative(x):
    return x % P & 1


def absolute(x):
    return -x % P if is_negative(x) else x % P


def sqrt_ratio(u, v):
    """Whether u / v is a square, and the non-negative root of that or of SQRT_M1 times it."""
    r = u * v**3 * pow(u * v**7, (P - 5) // 8, P) % P
    check = v * r * r % P
    if check in (-u % P, -u * SQRT_M1 % P):
        r *= SQRT_M1
    return check in (u % P, -u % P), absolute(r)


INVSQRT_A_MINUS_D = sqrt_ratio(1, -1 - D)[1]
# The RFC's constant is the negative root.
SQRT_AD_MINUS_ONE = -sqrt_ratio(-D - 1, 1)[1] % P


def add(first, second):
    (x1, y1, z1, t1), (x2, y2, z2, t2) = first, second
    a, b, c, d = (y1 - x1) * (y2 - x2), (y1 + x1) * (y2 + x2), 2 * D * t1 * t2, 2 * z1 * z2
    e, f, g, h = b - a, d - c, d + c, b + a
    return e * f % P, g * h % P, f * g % P, e * h % P


def multiply(scalar, point):
    result = IDENTITY
    for bit in f"{scalar:b}":
        result = add(result, result)
        if bit == "1":
            result = add(result, point)
    return result


def decode(data):
    """None for the identity, and for what is not the canonical encoding of an element."""
    s = int.from_bytes(data, "little")
    if not 0 < s < P or is_negative(s):
        return None
    u1, u2 = 1 - s * s, 1 + s * s
    v = (-D * u1 * u1 - u2 * u2) % P
    is_square, inverse = sqrt_ratio(1, v * u2 * u2 % P)
    x = absolute(2 * s * inverse * u2)
    y = u1 * inverse * inverse * u2 * v % P
    return (x, y, 1, x * y % P) if is_square and y and not is_negative(x * y) else None


def encode(point):
    x, y, z, t = point
    u1, u2 = (z + y) * (z - y) % P, x * y % P
    inverse = sqrt_ratio(1, u1 * u2 * u2 % P)[1]
    first, denominator = inverse * u1, inverse * u2
    z_inverse = first * denominator * t
    if is_negative(t * z_inverse):
        x, y, denominator = y * SQRT_M1, x * SQRT_M1, first * INVSQRT_A_MINUS_D
    if is_negative(x * z_inverse):
        y = -y
    return absolute(denominator * (z - y)).to_bytes(32, "little")


def elligator(data):
    t = int.from_bytes(data, "little") % 2**255
    r = SQRT_M1 * t * t % P
    u, v = (r + 1) * (1 - D * D) % P, (-1 - r * D) * (r + D) % P
    is_square, s = sqrt_ratio(u, v)
    s, c = (s, -1) if is_square else (-absolute(s * t), r)
    n = c * (r - 1) * (D - 1) ** 2 - v
    w0, w1, w2, w3 = 2 * s * v, n * SQRT_AD_MINUS_ONE, 1 - s * s, 1 + s * s
    return w0 * w3 % P, w2 * w1 % P, w1 * w3 % P, w0 * w2 % P


def expand(message, tag):
    """64 octets of expand_message_xmd (RFC 9380), which is one block of SHA-512."""
    tag += bytes([len(tag)])
    first = hashlib.sha512(bytes(128) + message + b"\0\x40\0" + tag).digest()
    return hashlib.sha512(first + b"\1" + tag).digest()


def with_length(data):
    return len(data).to_bytes(2) + data


def hash_to_group(message):
    uniform = expand(message, b"HashToGroup-" + CONTEXT)
    return add(elligator(uniform[:32]), elligator(uniform[32:]))


def derive_key(seed, info):
    """With the counter 0, which gives the key unless that is zero."""
    return int.from_bytes(expand(seed + with_length(info) + b"\0", b"DeriveKeyPair" + CONTEXT), "little") % ORDER


def output(message, element):
    return hashlib.sha512(with_length(message) + with_length(encode(element)) + b"Finalize").digest()


def blind(message, scalar):
    return encode(multiply(scalar, hash_to_group(message)))


def blind_evaluate(key, blinded):
    return encode(multiply(key, decode(blinded)))


def finalize(message, scalar, evaluated):
    return output(message, multiply(pow(scalar, -1, ORDER), decode(evaluated)))


def evaluate(key, message):
    return output(message, multiply(key, hash_to_group(message)))
