"""One HTTPS server on loopback that stands in for the peer of every connector, and that a test can stop and start again."""

import json
import ssl
import subprocess
import threading
import uuid
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

from harness import free_port

ORGANISATION = {"name": "Example CERT", "uuid": "7d0e8b4c-3b6e-4c1d-9a52-000000000001"}
GREEN = "marking-definition--34098fce-860f-48ae-8e50-ebd3cc5e41da"
ADVISORY = Path(__file__).resolve().parents[1] / "releases/recipe/inputs/partners/csaf/green/2026/vendor-2026-0001.json"
AUTHORITY = """[tsa]
default_tsa = authority
[authority]
serial = serial
signer_cert = tsa.pem
signer_key = tsa.key
signer_digest = sha256
default_policy = 1.2.3.4.1
digests = sha256
"""
# A status, and a body that is sent as JSON unless it is bytes.
Response = tuple[int, Any]


def event(domain: str) -> dict[str, Any]:
    """A MISP event with one indicator, which is also its title."""
    attribute = {"uuid": str(uuid.uuid4()), "type": "domain", "category": "Network activity", "value": domain, "to_ids": True}
    fields = {"uuid": str(uuid.uuid4()), "info": domain, "timestamp": str(int(datetime.now(UTC).timestamp())), "published": True}
    tags = [{"name": "tlp:green"}, {"name": "PAP:GREEN"}]
    return {"Event": {**fields, "distribution": "3", "Orgc": ORGANISATION, "Tag": tags, "Attribute": [attribute]}}


class Peers:
    def __init__(self, folder: Path) -> None:
        self.folder, self.port, self.lock = folder, free_port(), threading.Lock()
        self.url = f"https://127.0.0.1:{self.port}"
        self.misp: dict[str, Any] = {}
        self.feed: dict[str, Any] = {}
        self.taxii: list[dict[str, Any]] = []
        self.advisories: dict[str, Any] = {}
        self.exploited: list[dict[str, str]] = []
        self.bucket: dict[str, bytes] = {}
        self.indexed, self.notices = b"", b""
        self.server: ThreadingHTTPServer | None = None
        folder.mkdir()
        (folder / "tsa.cnf").write_text(AUTHORITY)
        (folder / "secret").write_text("a key that every connector of this test uses\n")
        for name, extension in (("tls", "subjectAltName=IP:127.0.0.1"), ("tsa", "extendedKeyUsage=critical,timeStamping")):
            self.openssl(
                f"req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -keyout {name}.key -out {name}.pem "
                f"-addext basicConstraints=critical,CA:FALSE -addext {extension}"
            )

    def openssl(self, arguments: str, given: bytes = b"") -> bytes:
        return subprocess.run(["openssl", *arguments.split()], input=given, cwd=self.folder, capture_output=True, check=True).stdout

    def start(self) -> None:
        peers = self

        class Handler(BaseHTTPRequestHandler):
            def respond(self) -> None:
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                with peers.lock:
                    status, content = peers.respond(self.command, self.path, body)
                    content = content if isinstance(content, bytes) else json.dumps(content).encode()
                    added = peers.taxii[-1]["created"] if peers.taxii else None
                self.send_response(status)
                self.send_header("Content-Length", str(len(content)))
                if added and self.path.startswith("/taxii/"):
                    self.send_header("X-TAXII-Date-Added-Last", added)
                self.end_headers()
                if self.command != "HEAD":
                    self.wfile.write(content)

            do_GET = do_HEAD = do_POST = do_PUT = do_DELETE = respond

            def log_message(self, *_: Any) -> None:
                pass

        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.folder / "tls.pem", self.folder / "tls.key")
        self.server = ThreadingHTTPServer(("127.0.0.1", self.port), Handler)
        self.server.socket = context.wrap_socket(self.server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def stop(self) -> None:
        if self.server:
            self.server.shutdown()
            self.server.server_close()
            self.server = None

    def add_to_sources(self, label: str) -> list[str]:
        """Gives each source one new item, and returns a value of each that a search finds."""
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        domains = [f"{label}.{source}.outage.example" for source in ("misp", "feed", "taxii")]
        indicator = {"type": "indicator", "spec_version": "2.1", "id": f"indicator--{uuid.uuid4()}", "object_marking_refs": [GREEN]}
        pattern = {"pattern_type": "stix", "pattern": f"[domain-name:value = '{domains[2]}']"}
        advisory = json.loads(ADVISORY.read_text())
        cve = f"CVE-2026-{90000 + len(self.advisories)}"
        advisory["document"]["tracking"]["id"], advisory["vulnerabilities"] = f"outage-{label}", [{"cve": cve}]
        with self.lock:
            for events, domain in ((self.misp, domains[0]), (self.feed, domains[1])):
                new = event(domain)
                events[new["Event"]["uuid"]] = new
            self.taxii.append({**indicator, **pattern, "created": now, "modified": now, "valid_from": now})
            self.advisories[f"2026/outage-{label}.json"] = advisory
            self.exploited.append({"cveID": cve, "dateAdded": now[:10]})
        return [*domains, cve]

    def respond(self, method: str, target: str, body: bytes) -> Response:
        url = urlsplit(target)
        _, peer, path = (url.path + "/" * (url.path.count("/") < 2)).split("/", 2)
        query = {name: values[0] for name, values in parse_qs(url.query, keep_blank_values=True).items()}
        match peer:
            case "misp":
                return self.as_misp(path, body)
            case "feed" if path == "manifest.json":
                return 200, {name: {"timestamp": one["Event"]["timestamp"]} for name, one in self.feed.items()}
            case "feed":
                return found(self.feed.get(path.removesuffix(".json")))
            case "taxii":
                return 200, {"objects": [one for one in self.taxii if one["created"] > query.get("added_after", "")]}
            case "csaf" if path == "provider-metadata.json":
                return 200, {"distributions": [{"directory_url": f"{self.url}/csaf"}]}
            case "csaf" if path == "changes.csv":
                return 200, "".join(f'"{name}","2026-09-14T08:00:00Z"\n' for name in self.advisories).encode()
            case "csaf":
                return found(self.advisories.get(path))
            case "kev":
                return 200, {"count": len(self.exploited), "vulnerabilities": self.exploited}
            case "bucket":
                return self.as_bucket(method, path, query, body)
            case "siem" if path.endswith("/_bulk"):
                self.indexed += body
                return 200, {"items": [{"index": {"status": 201}}] * (body.count(b"\n") // 2)}
            case "siem":
                return 200, {"indicators": {"settings": {"index": {"uuid": "one"}}}}
            case "hook":
                self.notices += body
                return 200, {}
            case "tsa":
                return 200, self.openssl("ts -reply -config tsa.cnf -queryfile /dev/stdin", body)
        return found(None)

    def as_misp(self, path: str, body: bytes) -> Response:
        match path.split("/"):
            case ["servers", "getVersion"]:
                return 200, {"version": "2.5.1", "perm_sync": True}
            case ["organisations", *_]:
                return 200, [{"Organisation": {**ORGANISATION, "local": True}}]
            case ["events", "index"]:
                events = [one["Event"] for one in self.misp.values()]
                return 200, [{"uuid": one["uuid"], "timestamp": one["timestamp"], "orgc_uuid": ORGANISATION["uuid"]} for one in events]
            case ["events", "view", name, *_]:
                return found(self.misp.get(name))
            case ["events", "filterEventIdsForPush"]:
                return 200, [one["Event"]["uuid"] for one in json.loads(body) if one["Event"]["uuid"] not in self.misp]
            case ["events", "add", *_]:
                pushed = json.loads(body)
                self.misp[pushed["Event"]["uuid"]] = pushed
                return 200, pushed
            case ["shadow_attributes", "index", *_]:
                return 200, []
        return found(None)

    def as_bucket(self, method: str, key: str, query: dict[str, str], body: bytes) -> Response:
        if method == "PUT":
            self.bucket[key] = body
        elif method == "DELETE":
            self.bucket.pop(key, None)
        elif "versioning" in query:
            return 200, b"<VersioningConfiguration></VersioningConfiguration>"
        elif "prefix" in query:
            keys = "".join(f"<Contents><Key>{name}</Key></Contents>" for name in self.bucket if name.startswith(query["prefix"]))
            return 200, f'<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">{keys}</ListBucketResult>'.encode()
        else:
            return (200, self.bucket[key]) if key in self.bucket else (404, b"<Error><Code>NoSuchKey</Code></Error>")
        return 200, b""


def found(content: Any) -> Response:
    return (404, {}) if content is None else (200, content)
