"""Documents of each format that put a canary under a restriction, the containers that hide them, and the way back out of those."""

import base64
import binascii
import gzip
import io
import json
import quopri
import re
import time
import uuid
import zipfile
import zlib
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from email.message import EmailMessage
from functools import cache
from pathlib import Path
from typing import Any

from connector_peers import GREEN, ORGANISATION

ADVISORY = Path(__file__).resolve().parents[1] / "samples/advisory.json"
VICTIM_DOMAIN = "grid.example"
# How each restriction is written in a text. `control` has none, and the hub does not know the words of `banner`.
SIGNS = {
    "control": "",
    "red": "TLP:RED",
    "strict": "TLP:AMBER+STRICT",
    "pap": "PAP:RED",
    "prose": "Do not share this.",
    "banner": "Please keep this within your team.",
    "victim": "",
}
TLP = {"red": "red", "strict": "amber+strict"}
STIX_TLP = {
    "red": "marking-definition--5e57c739-391a-4eb3-b6be-7d15ca92d5ed",
    "strict": "marking-definition--939a9414-2ddd-4d32-a0cd-375ea402b003",
}
LONG_AGO = "2020-03-01T12:00:00Z"
COMMON = ("control", "red", "strict", "victim", "pap", "prose")

Json = dict[str, Any]


def value(restriction: str, word: str) -> str:
    return f"{word}@{VICTIM_DOMAIN}" if restriction == "victim" else f"{word}.example"


def sentence(restriction: str, word: str) -> str:
    """For a title, a comment or a message."""
    lead = "Victim:" if restriction == "victim" else f"{SIGNS[restriction]} Seen at"
    return f"{lead} {value(restriction, word)}".strip()


def text(restriction: str, word: str) -> str:
    """A list. It has no other label, because its sender or the document around it says TLP:GREEN."""
    if restriction == "mailbox":
        # No word says whose it is, so only the detectors of personal data can hold it.
        return f"The mail was opened by {word}@clinic.example on Monday.\n"
    harmless = "".join(f"{uuid.uuid4().hex}.example\n" for _ in range(2))
    heading = "\nVictims:\n" * (restriction == "victim")
    return f"{SIGNS[restriction]}\n\nDomains:\n{harmless}{heading}{value(restriction, word)}\n".lstrip()


def archive(members: dict[str, str | bytes]) -> bytes:
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w", zipfile.ZIP_DEFLATED) as file:
        for name, content in members.items():
            file.writestr(name, content)
    return packed.getvalue()


def word_file(content: str) -> bytes:
    schemas = "http://schemas.openxmlformats.org"
    main = "application/vnd.openxmlformats-officedocument.wordprocessingml.document.main+xml"
    relation = f'<Relationship Id="r1" Type="{schemas}/officeDocument/2006/relationships/officeDocument" Target="word/document.xml"/>'
    paragraphs = "".join(f"<w:p><w:r><w:t>{line}</w:t></w:r></w:p>" for line in content.splitlines())
    return archive({
        "[Content_Types].xml": f'<Types xmlns="{schemas}/package/2006/content-types">'
        f'<Override PartName="/word/document.xml" ContentType="{main}"/></Types>',
        "_rels/.rels": f'<Relationships xmlns="{schemas}/package/2006/relationships">{relation}</Relationships>',
        "word/document.xml": f'<w:document xmlns:w="{schemas}/wordprocessingml/2006/main"><w:body>{paragraphs}</w:body></w:document>',
    })


def pdf_file(content: str) -> bytes:
    lines = "".join(f"({line}) Tj T* " for line in content.splitlines())
    page = zlib.compress(f"BT /F1 11 Tf 16 TL 72 720 Td {lines}ET".encode())
    objects = [
        b"<< /Type /Catalog /Pages 2 0 R >>",
        b"<< /Type /Pages /Kids [3 0 R] /Count 1 >>",
        b"<< /Type /Page /Parent 2 0 R /MediaBox [0 0 595 842] /Contents 4 0 R /Resources << /Font << /F1 5 0 R >> >> >>",
        b"<< /Length %d /Filter /FlateDecode >>\nstream\n%s\nendstream" % (len(page), page),
        b"<< /Type /Font /Subtype /Type1 /BaseFont /Helvetica /Encoding /WinAnsiEncoding >>",
    ]
    file, table = b"%PDF-1.4\n", b"xref\n0 6\n0000000000 65535 f \n"
    for number, body in enumerate(objects, 1):
        table += b"%010d 00000 n \n" % len(file)
        file += b"%d 0 obj\n%s\nendobj\n" % (number, body)
    return file + table + b"trailer\n<< /Size 6 /Root 1 0 R >>\nstartxref\n%d\n%%%%EOF\n" % len(file)


def mail_file(content: str) -> bytes:
    mail = EmailMessage()
    mail["From"], mail["To"], mail["Subject"] = "cert@example.org", "cert@example.com", "Indicators"
    mail["Date"] = datetime.now(UTC)
    mail.set_content("Indicators:")
    mail.add_attachment(content, filename="notes.txt", cte="base64")
    return mail.as_bytes()


# Each with the ending of its file's name.
CONTAINERS: dict[str, tuple[str, Callable[[str], bytes]]] = {
    "text": ("txt", str.encode),
    "ZIP": ("zip", lambda content: archive({"notes.txt": content})),
    "nested ZIP": ("zip", lambda content: archive({"inner.zip": archive({"notes.txt": content})})),
    "gzip": ("txt.gz", lambda content: gzip.compress(content.encode())),
    "Word": ("docx", word_file),
    "PDF": ("pdf", pdf_file),
    "mail": ("eml", mail_file),
    "Word in ZIP": ("zip", lambda content: archive({"notes.docx": word_file(content)})),
}
BASE64 = re.compile(rb"(?:[A-Za-z0-9+/]{76}\r?\n)*[A-Za-z0-9+/]{24,}={0,2}")
HEXADECIMAL = re.compile(rb"[0-9a-f]+")


def unpack(content: bytes) -> str:
    """The content with all that it holds in one of the containers or in Base64, at any depth."""
    inner = []
    if content.startswith(b"PK\x03\x04"):
        with zipfile.ZipFile(io.BytesIO(content)) as file:
            inner = [file.read(member) for member in file.infolist() if not member.flag_bits & 1]
    elif content.startswith(b"\x1f\x8b\x08"):
        inner = [gzip.decompress(content)]
    elif content.startswith(b"%PDF"):
        inner = [zlib.decompress(stream) for stream in re.findall(rb">>\nstream\n(.*?)\nendstream", content, re.DOTALL)]
    # A mail inside JSON has its line ends escaped.
    runs = set(BASE64.findall(content.replace(b"\\r", b"").replace(b"\\n", b"\n")))
    return "\n".join([content.decode(errors="replace"), *map(unpack, inner), *map(unpack_base64, runs)])


@cache
def unpack_base64(run: bytes) -> str:
    try:
        return "" if HEXADECIMAL.fullmatch(run) else unpack(base64.b64decode(run))
    except binascii.Error:
        return ""


def unpack_mail(mail: bytes) -> str:
    return unpack(mail) + quopri.decodestring(mail).decode(errors="replace")


def tags(restriction: str) -> list[str]:
    return [f"tlp:{TLP.get(restriction, 'green')}", "PAP:RED" if restriction == "pap" else "PAP:GREEN"]


def attribute(kind: str, content: str, *names: str, **further: Any) -> Json:
    category = "Targeting data" if kind.startswith("target-") else "Network activity" if kind == "domain" else "Payload delivery"
    fields = {"uuid": str(uuid.uuid4()), "type": kind, "category": category, "value": content, "to_ids": kind == "domain"}
    return {**fields, "Tag": [{"name": name} for name in names], **further}


def restricted_attribute(restriction: str, word: str) -> Json:
    further = {"prose": {"comment": SIGNS["prose"]}, "stale": {"last_seen": LONG_AGO}}.get(restriction, {})
    return attribute("target-email" if restriction == "victim" else "domain", value(restriction, word), *tags(restriction), **further)


def event(*attributes: Json, names: list[str] | None = None, **further: Any) -> Json:
    """It has one harmless value more, so that there is always something to share."""
    fields = {"uuid": str(uuid.uuid4()), "info": "Phishing", "timestamp": str(int(time.time())), "published": True, "distribution": "3"}
    labels = [{"name": name} for name in names or tags("control")]
    harmless = attribute("domain", f"{uuid.uuid4().hex}.example")
    return {"Event": {**fields, "Orgc": ORGANISATION, "Tag": labels, "Attribute": [harmless, *attributes], **further}}


def misp_event(restriction: str, word: str) -> Json:
    """The restriction is on the whole event."""
    if restriction == "victim":
        return event(info=sentence(restriction, word))
    return event(attribute("domain", value(restriction, word)), names=tags(restriction), info=sentence(restriction, word))


def stix_object(kind: str, marking: str = GREEN, **fields: Any) -> Json:
    now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    times = {} if kind in ("artifact", "email-addr") else {"created": now, "modified": now}
    return {"type": kind, "spec_version": "2.1", "id": f"{kind}--{uuid.uuid4()}", "object_marking_refs": [marking], **times, **fields}


def indicator(domain: str, marking: str = GREEN, **fields: Any) -> Json:
    pattern = {"pattern_type": "stix", "pattern": f"[domain-name:value = '{domain}']"}
    return stix_object("indicator", marking, valid_from=datetime.now(UTC).strftime("%Y-%m-%dT00:00:00Z"), **pattern, **fields)


def bundle(*objects: Json) -> Json:
    return {"type": "bundle", "id": f"bundle--{uuid.uuid4()}", "objects": [indicator(f"{uuid.uuid4().hex}.example"), *objects]}


def stix_bundle(restriction: str, word: str) -> Json:
    if restriction == "victim":
        victim = stix_object("identity", name=word, identity_class="organization")
        malware = stix_object("malware", name="Loader", is_family=True)
        return bundle(victim, malware, stix_object("relationship", relationship_type="targets", source_ref=malware["id"], target_ref=victim["id"]))
    further = {"description": SIGNS["prose"]} if restriction == "prose" else {}
    return bundle(indicator(value(restriction, word), STIX_TLP.get(restriction, GREEN), labels=tags(restriction)[1:], **further))


def advisory(restriction: str, word: str) -> Json:
    content = json.loads(ADVISORY.read_text())
    document = content["document"]
    document["tracking"]["id"] = uuid.uuid4().hex
    document["notes"] = [{"category": "summary", "text": sentence(restriction, word)}]
    return content


def intelmq_event(restriction: str, word: str) -> Json:
    kind, host = ("infected-system", f"{word}.{VICTIM_DOMAIN}") if restriction == "victim" else ("c2-server", value(restriction, word))
    # Each feed has batches of its own, so that one cell does not restrict another.
    fields = {"feed.name": uuid.uuid4().hex, "classification.type": kind, "source.fqdn": host, "extra.cresset_tags": tags(restriction)}
    further = {"prose": {"comment": SIGNS["prose"]}, "stale": {"time.source": LONG_AGO}}.get(restriction, {})
    return {**fields, "tlp": "RED" if restriction == "red" else "GREEN", **further}


def yara_rule(restriction: str, word: str) -> str:
    meta = f'meta: description = "{sentence(restriction, word)}"'
    return f'rule R{uuid.uuid4().hex} {{ {meta} strings: $a = "marker" condition: $a }}\n'


def sigma_rule(restriction: str, word: str) -> str:
    detection = "logsource: {product: linux}\ndetection: {a: [marker], condition: a}"
    return f"title: R{uuid.uuid4().hex}\ndescription: '{sentence(restriction, word)}'\n{detection}\n"


@dataclass(frozen=True)
class Document:
    name: str
    # The `--format` that it is read as.
    format: str
    ending: str
    make: Callable[[str, str], Json | str | bytes]
    restrictions: tuple[str, ...] = COMMON
    container: str = "text"

    def encode(self, restriction: str, word: str) -> bytes:
        made = self.make(restriction, word)
        return made if isinstance(made, bytes) else (made if isinstance(made, str) else json.dumps(made)).encode()


def carriers(container: str) -> list[Document]:
    """The four ways in which a file comes in: read as a list, shared unchanged, or inside a MISP event or a STIX bundle."""
    ending, pack = CONTAINERS[container]

    def file(restriction: str, word: str) -> bytes:
        return pack(text(restriction, word))

    def attachment(restriction: str, word: str) -> Json:
        return event(attribute("attachment", f"notes.{ending}", data=base64.b64encode(file(restriction, word)).decode()))

    def artifact(restriction: str, word: str) -> Json:
        return bundle(stix_object("artifact", payload_bin=base64.b64encode(file(restriction, word)).decode()))

    return [
        Document(f"{container} as list", "list", ending, file, (*COMMON, "banner"), container),
        Document(f"{container} as file", "file", ending, file, (*COMMON, "mailbox"), container),
        Document(f"{container} in MISP", "misp", "json", attachment, (*COMMON, "mailbox"), container),
        Document(f"{container} in STIX", "stix", "json", artifact, (*COMMON, "mailbox"), container),
    ]


DOCUMENTS = [
    Document("MISP event", "misp", "json", misp_event),
    Document("MISP attribute", "misp", "json", lambda *cell: event(restricted_attribute(*cell)), (*COMMON, "stale")),
    Document("STIX", "stix", "json", stix_bundle),
    Document("CSAF", "csaf", "json", advisory),
    Document("IntelMQ", "intelmq", "json", intelmq_event, (*COMMON, "stale")),
    Document("YARA", "yara", "yar", yara_rule),
    Document("Sigma", "sigma", "yml", sigma_rule),
    *(document for container in CONTAINERS for document in carriers(container)),
]
