"""Signs a release's checksums with ML-DSA-87 and ECDSA P-384, in the formats of OpenSSL. Run it with .ci/verifier-python.

usage: signatures.py generate|check KEYS
       signatures.py sign|verify KEYS FILE

PASSPHRASE_FILE names a file whose first line is the passphrase of the private keys.
"""

import os
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, mldsa

CHECKOUT = Path(__file__).resolve().parents[2]
MANUAL = "see docs/contributing/release.md"


@dataclass(frozen=True)
class Algorithm:
    name: str
    generate: Callable[[], Any]
    accepts: Callable[[Any], bool]
    parameters: tuple[Any, ...] = ()


ALGORITHMS = (
    Algorithm("mldsa87", mldsa.MLDSA87PrivateKey.generate, lambda key: isinstance(key, mldsa.MLDSA87PublicKey)),
    Algorithm(
        "p384",
        lambda: ec.generate_private_key(ec.SECP384R1()),
        lambda key: isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name == "secp384r1",
        (ec.ECDSA(hashes.SHA384()),),
    ),
)


def passphrase() -> bytes | None:
    file = os.environ.get("PASSPHRASE_FILE")
    if not file:
        return None

    return Path(file).read_bytes().split(b"\n")[0] or sys.exit(f"error: the first line of {file} is empty; write the passphrase there")


def public_key(keys: Path, algorithm: Algorithm) -> Any:
    file = keys / f"{algorithm.name}.pub"
    try:
        key = serialization.load_pem_public_key(file.read_bytes())
    except (ValueError, UnsupportedAlgorithm):
        sys.exit(f"error: {file} is not a public key in PEM; {MANUAL}")

    if not algorithm.accepts(key):
        sys.exit(f"error: {file} is a key of another algorithm; {MANUAL}")
    return key


def private_key(keys: Path, algorithm: Algorithm) -> Any:
    file = keys / f"{algorithm.name}.key"
    try:
        key = serialization.load_pem_private_key(file.read_bytes(), passphrase())
    except (TypeError, ValueError, UnsupportedAlgorithm) as error:
        sys.exit(f"error: cannot load {file}: {error}\nhint: check PASSPHRASE_FILE and the key's format; {MANUAL}")

    if key.public_key() != public_key(keys, algorithm):
        sys.exit(f"error: {file} does not belong to {algorithm.name}.pub; supply the pair whose public key your users have")
    return key


def generate(keys: Path) -> None:
    if keys.resolve().is_relative_to(CHECKOUT):
        sys.exit(f"error: {keys.resolve()} is inside the checkout, where keys could be committed; name a directory outside it")
    if keys.exists() and any(keys.iterdir()):
        sys.exit(f"error: {keys} is not empty; name a new directory, so that no key is replaced")

    secret = passphrase()
    encryption = serialization.BestAvailableEncryption(secret) if secret else serialization.NoEncryption()
    os.umask(0o077)
    keys.mkdir(parents=True, exist_ok=True)

    for algorithm in ALGORITHMS:
        key = algorithm.generate()
        private = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption)
        public = key.public_key().public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
        (keys / f"{algorithm.name}.key").write_bytes(private)
        (keys / f"{algorithm.name}.pub").write_bytes(public)


def sign(keys: Path, file: Path) -> None:
    for algorithm in ALGORITHMS:
        signature = private_key(keys, algorithm).sign(file.read_bytes(), *algorithm.parameters)
        Path(f"{file}.{algorithm.name}.sig").write_bytes(signature)


def verify(keys: Path, file: Path) -> None:
    for algorithm in ALGORITHMS:
        signature = Path(f"{file}.{algorithm.name}.sig")
        try:
            public_key(keys, algorithm).verify(signature.read_bytes(), file.read_bytes(), *algorithm.parameters)
        except InvalidSignature:
            sys.exit(f"error: {signature} does not verify; make the release again")


def main() -> None:
    match sys.argv[1:]:
        case ["generate", keys]:
            generate(Path(keys))
        case ["check", keys]:
            for algorithm in ALGORITHMS:
                private_key(Path(keys), algorithm)
        case ["sign", keys, file]:
            sign(Path(keys), Path(file))
        case ["verify", keys, file]:
            verify(Path(keys), Path(file))
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    try:
        main()
    except OSError as error:
        sys.exit(f"error: {error.filename}: {error.strerror}; {MANUAL}")
