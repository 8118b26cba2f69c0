"""Checks the TLS handshakes, signatures and certificates of a new consortium with OpenSSL: `openssl_oracle.py PROGRAM`.

Every check has a negative control, which must fail for the expected reason. The keys are in files, so that Cresset's own code signs
(the test tokens use OpenSSL), and OpenSSL can take the place of a hub. The second verifier only decodes; it verifies nothing here.
"""

import base64
import re
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cresset_verify import cbor, note
from cresset_verify.crypto import P384_SPKI_PREFIX, label, sha256, u64
from cresset_verify.shapes import RosterBody, RosterFile, SignedRoster
from cryptography.hazmat.primitives.asymmetric.utils import encode_dss_signature
from harness import DEADLINE_S, Hub, Network, check, free_port, program

# The first version with ML-KEM and ML-DSA.
VERSION_MIN = (3, 5)
# Guards against a loop that has nothing to check.
EXPECTED_CHECKS = 48
PEER_GROUP = "SecP384r1MLKEM1024"
HTTPS_GROUP = "X25519MLKEM768"
HYBRID_GROUPS = HTTPS_GROUP, "SecP256r1MLKEM768", PEER_GROUP
REQUIRE_HYBRID = "\n[tls]\nrequire_hybrid = true\n"
# The DER bytes of a SubjectPublicKeyInfo that precede the key.
SPKI_PREFIXES = {
    "ECDSA P-384": P384_SPKI_PREFIX,
    "ML-DSA-65": bytes.fromhex("308207b2300b0609608648016503040312038207a100"),
    "ML-DSA-87": bytes.fromhex("30820a32300b060960864801650304031303820a2100"),
}
# A hub sends its own hello and then closes the connection when it gets this frame.
INVALID_HELLO = b"\0\0\0\1\0"

Arguments = list[str | Path]


class OpenSsl:
    """Runs the program in a scratch directory, and counts the checks that passed."""

    def __init__(self, name: str, directory: Path) -> None:
        program = shutil.which(name)
        version = subprocess.check_output([program, "version"], text=True).strip() if program else "not found"
        match = re.match(r"OpenSSL (\d+)\.(\d+)", version)
        if not program or not match or (int(match[1]), int(match[2])) < VERSION_MIN:
            sys.exit(
                f"error: OpenSSL 3.5 or newer is required, but `{name}` is {version}\n"
                "hint: install micromamba and run `make oracle`, or set CRESSET_OPENSSL to the program"
            )
        print(version)
        self.program = Path(program).absolute()
        self.directory = directory
        self.passed = 0

    def expect(self, what: str, arguments: Arguments, *expected: str | bytes, send: bytes = b"") -> None:
        """Requires all of `expected` in the output. An exit code does not tell why something failed."""
        log = self.directory / "openssl.log"
        command = [self.program, *arguments]
        with (
            log.open("wb") as file,
            subprocess.Popen(command, bufsize=0, cwd=self.directory, stdin=subprocess.PIPE, stdout=file, stderr=file) as process,
        ):
            try:
                # The input stays open, because its end would close a TLS connection before the hub has responded.
                if send and process.stdin:
                    process.stdin.write(send)
                process.wait(DEADLINE_S)
            finally:
                process.kill()
        output = log.read_bytes()
        missing = [text for text in expected if (text.encode() if isinstance(text, str) else text) not in output]
        check(expected and not missing, f"{what}: expected {missing} in:\n{output.decode(errors='replace')}")
        self.passed += 1
        print(f"ok: {what}")

    def file(self, name: str, content: bytes) -> str:
        (self.directory / name).write_bytes(content)
        return name


def flip_last_bit(data: bytes) -> bytes:
    return data[:-1] + bytes([data[-1] ^ 1])


def domain(hub: Hub) -> str:
    return f"hub.{hub.country.lower()}.example"


def check_signature(openssl: OpenSsl, what: str, algorithm: str, key: bytes, message: bytes, signature: bytes) -> None:
    verify: Arguments = ["pkeyutl", "-verify", "-rawin", "-pubin", "-inkey", openssl.file("key.der", SPKI_PREFIXES[algorithm] + key)]
    if algorithm == "ECDSA P-384":
        signature = encode_dss_signature(int.from_bytes(signature[:48]), int.from_bytes(signature[48:]))
        verify += ["-digest", "sha384"]
    verify += ["-sigfile", openssl.file("signature", signature), "-in"]
    openssl.expect(f"{what}: {algorithm} verifies", [*verify, openssl.file("message", message)], "Signature Verified Successfully")
    changed = openssl.file("message", flip_last_bit(message))
    openssl.expect(f"{what}: {algorithm} fails for a changed message", [*verify, changed], "Signature Verification Failure")


def check_roster(openssl: OpenSsl, network: Network) -> RosterBody:
    """Checks the officers' signatures (specification, 5.2) of the newest roster, and returns it."""
    chain = cbor.parse(RosterFile, (network.directory / "roster-1.cbor").read_bytes())
    signed = cbor.read(SignedRoster, chain.rosters[-1])
    roster = cbor.parse(RosterBody, signed.body)
    message = label("roster-signature") + bytes.fromhex(network.consortium) + u64(roster.version) + sha256(label("roster"), signed.body)
    for entry in signed.signatures:
        keys = next(officer.keys for officer in roster.officers if officer.role == entry.role)
        check_signature(openssl, f"roster, {entry.role}", "ECDSA P-384", keys.p384, message, entry.signatures.p384)
        check_signature(openssl, f"roster, {entry.role}", "ML-DSA-87", keys.ml_dsa, message, entry.signatures.ml_dsa)
    return roster


def check_checkpoint(openssl: OpenSsl, hub: Hub, roster: RosterBody) -> None:
    """Checks both signatures (specification, 2.9) with the keys that the roster lists."""
    tiles = hub.directory / "tiles"
    hub.run("log", "export-tiles", tiles)
    origin, size, root, _, *lines = (tiles / "checkpoint").read_text().splitlines()
    keys = next(entry for entry in roster.hubs if entry.country == hub.country).logs[0].periods[0].keys
    for algorithm, key, line in zip(("ECDSA P-384", "ML-DSA-65"), (keys.p384, keys.ml_dsa), lines, strict=True):
        # A key id of 4 bytes, a time of 8 bytes, and the signature.
        data = base64.b64decode(line.split()[-1])
        message = note.signed_bytes(origin, int.from_bytes(data[4:12]), int(size), base64.b64decode(root))
        check_signature(openssl, f"checkpoint of {origin}", algorithm, key, message, data[12:])


def trust_only(certificate: str | Path) -> Arguments:
    return ["-CAfile", certificate, "-no-CApath", "-no-CAstore"]


def check_chain(openssl: OpenSsl, hub: Hub) -> None:
    root = hub.network.directory / "ceremony/root.pem"
    issuing = root.with_name("issuing.pem")
    leaf = hub.directory / "welcome.pem"

    def verify(anchor: str | Path, intermediate: str | Path, certificate: str | Path, *options: str) -> Arguments:
        return ["verify", "-x509_strict", "-check_ss_sig", *trust_only(anchor), "-untrusted", intermediate, *options, certificate]

    def damaged(certificate: Path) -> str:
        """The first certificate of the file, with one wrong bit in its signature."""
        der = flip_last_bit(base64.b64decode(certificate.read_text().split("-----")[2]))
        return openssl.file("damaged.pem", b"-----BEGIN CERTIFICATE-----\n" + base64.encodebytes(der) + b"-----END CERTIFICATE-----\n")

    for purpose in ("sslserver", "sslclient"):
        openssl.expect(f"chain: valid for {purpose}", verify(root, issuing, leaf, "-purpose", purpose, "-verify_hostname", domain(hub)), f"{leaf}: OK")
    openssl.expect("chain: invalid for mail", verify(root, issuing, leaf, "-purpose", "smimesign"), "unsuitable certificate purpose")
    openssl.expect("chain: invalid for another name", verify(root, issuing, leaf, "-verify_hostname", "other.example"), "hostname mismatch")
    failure = "depth lookup: certificate signature failure"
    openssl.expect("chain: a damaged hub certificate fails", verify(root, issuing, damaged(leaf)), f"0 {failure}")
    openssl.expect("chain: a damaged issuing CA fails", verify(root, damaged(issuing), leaf), f"1 {failure}")
    openssl.expect("chain: a damaged root fails", verify(damaged(root), issuing, leaf), f"2 {failure}")


def check_https(openssl: OpenSsl, hub: Hub) -> None:
    client: Arguments = ["s_client", "-brief", "-verify_return_error", "-connect", f"127.0.0.1:{hub.ports['national']}"]
    trusting = client + trust_only(hub.certificate)
    request = b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
    served = "Verification: OK", "HTTP/1.1 "
    for group in HYBRID_GROUPS:
        openssl.expect(f"HTTPS: chooses {group}, although listed last", [*trusting, "-groups", f"X25519:{group}"], f"group: {group}", *served, send=request)
    openssl.expect("HTTPS: serves a classical client", [*trusting, "-groups", "X25519"], *served, send=request)
    openssl.expect("HTTPS: refuses an unsupported group", [*trusting, "-groups", "MLKEM512"], "alert handshake failure")
    openssl.expect("HTTPS: fails under another root", client + trust_only(hub.network.directory / "ceremony/root.pem"), "certificate verify failed")

    hub.act("stop")
    config = hub.config.read_text()
    hub.config.write_text(config + REQUIRE_HYBRID)
    hub.act("start")
    openssl.expect("HTTPS, required: serves a hybrid client", [*trusting, "-groups", HTTPS_GROUP], *served, send=request)
    openssl.expect("HTTPS, required: refuses a classical client", [*trusting, "-groups", "X25519:P-256:P-384"], "alert handshake failure")
    hub.config.write_text(config)


@contextmanager
def calling(hub: Hub, url: str, ca: Path, settings: str) -> Iterator[None]:
    """Has a stopped hub call a SIEM again and again. `doctor` does that with the connectors' own client."""
    config = hub.config.with_name("calling.toml")
    siem = f'[[siem]]\nname = "oracle"\ncontent = "activity"\nurl = "{url}"\nca = "{ca}"\nnetworks = ["127.0.0.1"]\n'
    config.write_text(f"{hub.config.read_text()}\n{siem}{settings}")
    done = threading.Event()

    def call() -> None:
        while not done.wait(0.1):
            subprocess.run([program("cresset"), "--config", config, "doctor"], capture_output=True, check=False)

    thread = threading.Thread(target=call)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def check_outbound_tls(openssl: OpenSsl, stopped: Hub) -> None:
    certificate = openssl.directory / "server.pem"
    create: Arguments = ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-subj", "/CN=siem"]
    subprocess.run([openssl.program, *create, "-keyout", "server.key", "-out", certificate], cwd=openssl.directory, capture_output=True, check=True)
    port = free_port()
    server: Arguments = ["s_server", "-brief", "-naccept", "1", "-accept", f"127.0.0.1:{port}", "-cert", certificate, "-key", "server.key", "-groups"]

    with calling(stopped, f"tls://127.0.0.1:{port}", certificate, ""):
        for group in HYBRID_GROUPS:
            openssl.expect(f"outbound: connects over {group}", [*server, group], f"Temp Key: {group}")
        openssl.expect("outbound: prefers hybrid where the server has no preference", [*server, f"X25519:{HTTPS_GROUP}"], f"Temp Key: {HTTPS_GROUP}")
        openssl.expect("outbound: reaches a classical server", [*server, "P-256"], "Ciphersuite: ")
        openssl.expect("outbound: reaches a server with TLS 1.2", [*server, "P-256", "-tls1_2"], "Ciphersuite: ")
        openssl.expect("outbound: fails without a common group", [*server, "MLKEM512"], "no suitable key share")

    with calling(stopped, f"tls://127.0.0.1:{port}", certificate, REQUIRE_HYBRID):
        openssl.expect("outbound, required: reaches a hybrid server", [*server, PEER_GROUP], f"Temp Key: {PEER_GROUP}")
        openssl.expect("outbound, required: refuses a classical server", [*server, "X25519:P-256:P-384"], "no suitable key share")
        openssl.expect("outbound, required: refuses TLS 1.2", [*server, "X25519:P-256:P-384", "-tls1_2"], "no shared cipher")


def check_peer_tls(openssl: OpenSsl, hub: Hub, peer: Hub) -> None:
    """OpenSSL replaces `peer`, first as the server and then as the client: each role runs a different half of the key exchange."""
    ceremony = hub.network.directory / "ceremony"
    [key] = peer.directory.rglob("tls*.key")
    identity: Arguments = ["-key", key, "-cert", peer.directory / "welcome.pem", "-cert_chain", ceremony / "issuing.pem"]
    common: Arguments = ["-brief", "-alpn", "cresset/1", "-verify_return_error", "-verify_hostname", domain(hub), *trust_only(ceremony / "root.pem")]
    # The hub's hello has the consortium id, so finding it shows that both sides derived the same traffic keys.
    hello = bytes.fromhex(hub.network.consortium)
    suite: Arguments = ["-tls1_3", "-groups", PEER_GROUP, "-ciphersuites", "TLS_AES_256_GCM_SHA384"]
    other_groups = ["secp384r1", "X25519", "MLKEM1024", HTTPS_GROUP]
    peer.act("stop")

    server: Arguments = ["s_server", "-accept", f"127.0.0.1:{peer.ports['peers']}", "-naccept", "1", "-Verify", "2", *common, *identity]
    openssl.expect(f"hub as client: sends its hello over {PEER_GROUP}", server + suite, hello, send=INVALID_HELLO)
    openssl.expect("hub as client: fails under another name", [*server, *suite, "-verify_hostname", "other.example"], "certificate verify failed")
    openssl.expect("hub as client: offers none of the other groups", [*server, "-groups", ":".join(other_groups)], "no suitable key share")

    anonymous: Arguments = ["s_client", "-connect", f"127.0.0.1:{hub.ports['peers']}", *common]
    client = anonymous + identity
    openssl.expect(f"hub as server: sends its hello over {PEER_GROUP}", client + suite, hello, send=INVALID_HELLO)
    for group in other_groups:
        openssl.expect(f"hub as server: refuses {group}", [*client, "-groups", group], "alert handshake failure")
    openssl.expect("hub as server: refuses TLS 1.2", [*client, "-tls1_2"], "alert protocol version")
    weaker: Arguments = ["-groups", PEER_GROUP, "-ciphersuites", "TLS_AES_128_GCM_SHA256"]
    openssl.expect("hub as server: refuses AES-128", client + weaker, "alert handshake failure")
    openssl.expect("hub as server: requires a certificate", anonymous + suite, "alert certificate required")


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="cresset-oracle-") as name:
        openssl = OpenSsl(sys.argv[1], Path(name))
        network = Network(Path(name) / "hubs", "--keys-in-files")
        try:
            hub, peer = network.hubs
            roster = check_roster(openssl, network)
            check_checkpoint(openssl, hub, roster)
            check_chain(openssl, hub)
            check_https(openssl, hub)
            check_peer_tls(openssl, hub, peer)
            check_outbound_tls(openssl, peer)
        finally:
            network.stop()
    check(openssl.passed == EXPECTED_CHECKS, f"{openssl.passed} checks ran instead of {EXPECTED_CHECKS}")
    print(f"{openssl.passed} checks passed")


if __name__ == "__main__":
    main()
