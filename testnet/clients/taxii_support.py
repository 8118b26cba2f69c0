"""medallion and OpenTAXII on the loopback interface, for the TAXII checks and the TAXII benchmark.

As a program it is one of the two peers: taxii_support.py medallion|opentaxii FOLDER
"""

import json
import os
import ssl
import subprocess
import sys
import uuid
from contextlib import contextmanager
from pathlib import Path

from harness import eventually

MEDIA_TYPE = "application/taxii+json;version=2.1"
GREEN = "marking-definition--34098fce-860f-48ae-8e50-ebd3cc5e41da"
AMBER = "marking-definition--f88d31f6-486f-44da-b317-01333bde0b82"
RED = "marking-definition--5e57c739-391a-4eb3-b6be-7d15ca92d5ed"
USER, PASSWORD = "hub", "not-a-secret"
COLLECTION = "91a7b528-80eb-42ed-a74d-c6fbd5a26116"


def indicator(number, marking=GREEN):
    time_ = "2026-03-01T12:00:00.000Z"
    return {
        "type": "indicator",
        "spec_version": "2.1",
        "id": f"indicator--{uuid.uuid4()}",
        "created": time_,
        "modified": time_,
        "name": f"Beacon {number}",
        "pattern": f"[domain-name:value = 'beacon{number}.example.org']",
        "pattern_type": "stix",
        "valid_from": time_,
        "object_marking_refs": [marking],
    }


def self_signed(certificate: Path, key: Path) -> None:
    subject = ["-subj", "/CN=127.0.0.1", "-addext", "subjectAltName=IP:127.0.0.1"]
    new_key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", str(key)]
    subprocess.run(["openssl", "req", "-x509", *new_key, *subject, "-out", str(certificate)], check=True, capture_output=True)


@contextmanager
def peer(name, folder, python=sys.executable, client: Path | None = None):
    """Runs a server over HTTPS, only for the certificate `client` if given; gives the URL of its empty collection and its certificate."""
    folder = folder / name
    folder.mkdir()
    self_signed(folder / "certificate.pem", folder / "key.pem")
    if client:
        (folder / "client.pem").write_text(client.read_text())
    log, ready = folder / "log", folder / "collection"
    with log.open("w") as output:
        process = subprocess.Popen([python, __file__, name, folder], stdout=output, stderr=output)
    try:
        eventually(name, lambda: process.poll() is not None or (ready.exists() and ready.read_text()))
        assert process.poll() is None, log.read_text()
        yield ready.read_text(), str(folder / "certificate.pem")
    finally:
        process.terminate()
        process.wait()


def medallion(folder):
    from medallion import load_app

    collection = {
        "id": COLLECTION,
        "title": "Indicators",
        "can_read": True,
        "can_write": True,
        "media_types": ["application/stix+json;version=2.1"],
        "objects": [],
        "manifest": [],
    }
    information = {"title": "Root", "versions": [MEDIA_TYPE], "max_content_length": 1 << 30}
    data = {"/discovery": {"title": "medallion"}, "root": {"information": information, "status": [], "collections": [collection]}}
    (folder / "data.json").write_text(json.dumps(data))
    backend = {"module": "medallion.backends.memory_backend", "module_class": "MemoryBackend"}
    backend["filename"] = str(folder / "data.json")
    settings = {"backend": backend, "users": {USER: PASSWORD}, "taxii": {"max_page_size": 100}}
    (folder / "settings.json").write_text(json.dumps(settings))
    return load_app(folder / "settings.json"), f"/root/collections/{COLLECTION}/"


def opentaxii(folder):
    def database(name):
        return {"db_connection": f"sqlite:///{folder}/{name}.db", "create_tables": True}

    persistence = {"class": "opentaxii.persistence.sqldb.Taxii2SQLDatabaseAPI", "parameters": database("data")}
    settings = {
        "auth_api": {"class": "opentaxii.auth.sqldb.SQLDatabaseAPI", "parameters": {**database("auth"), "secret": PASSWORD}},
        "taxii1": None,
        "taxii2": {"persistence_api": persistence, "title": "OpenTAXII", "max_content_length": 1 << 30},
    }
    (folder / "settings.yml").write_text(json.dumps(settings))
    os.environ["OPENTAXII_CONFIG"] = str(folder / "settings.yml")
    # With SQLite, OpenTAXII 0.9.3 fails to write the UUID of a status.
    json.JSONEncoder.default = lambda _, value: str(value)
    from opentaxii.http import app

    with app.app_context():
        api = app.taxii_server.servers.taxii2.persistence.api
        root = api.add_api_root("Root", is_public=True)
        collection = api.add_collection(root.id, "Indicators", is_public=True, is_public_write=True)
    return app, f"/taxii2/{root.id}/collections/{collection.id}/"


def serve(name, folder):
    from werkzeug.serving import make_server

    app, path = {"medallion": medallion, "opentaxii": opentaxii}[name](folder)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(folder / "certificate.pem", folder / "key.pem")
    if (folder / "client.pem").exists():
        tls.load_verify_locations(folder / "client.pem")
        tls.verify_mode = ssl.CERT_REQUIRED
    server = make_server("127.0.0.1", 0, app, threaded=True, ssl_context=tls)
    (folder / "collection").write_text(f"https://127.0.0.1:{server.server_port}{path}")
    server.serve_forever()


if __name__ == "__main__":
    serve(sys.argv[1], Path(sys.argv[2]))
