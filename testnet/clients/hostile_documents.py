"""Sends running hubs small documents that cost much time or memory, and checks that only the parser process pays.

The test stops or kills that process, instead of waiting for its limits, so that no check depends on the machine's speed.
"""

import base64
import io
import json
import os
import signal
import ssl
import time
import urllib.error
import urllib.request
import uuid
import zipfile
import zlib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import DEADLINE_S, Hub, check, eventually, hubs

ERASED = "jane.doe@mail.example"
NOT_FOUND = 5
# What the hub's peak memory may grow by. The Word file takes over 400 MiB to parse.
GROWTH_MIB_MAX = 64


def word_file(body: str) -> bytes:
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as package:
        package.writestr("[Content_Types].xml", "<Types/>")
        package.writestr("word/document.xml", f"<w:document><w:body><w:p><w:r><w:t>c2.evil-example.net</w:t></w:r></w:p>{body}</w:body></w:document>")
    return file.getvalue()


def pdf_file(text: str, operators: int, pages: int = 1) -> bytes:
    stream = zlib.compress(f"BT /F 10 Tf ({text}) Tj ET ".encode() + b"q Q " * operators)
    font = "<</Font <</F <</Type /Font /BaseFont /Helvetica /Encoding /WinAnsiEncoding>> >> >>"
    file = b"%PDF-1.7\n"
    for page in range(1, pages + 1):
        contents = pages + page
        file += f"{page} 0 obj <</Type /Page /Contents {contents} 0 R /Resources {font} >> endobj\n".encode()
        file += f"{contents} 0 obj <</Filter /FlateDecode /Length {len(stream)}>> stream\n".encode() + stream + b"\nendstream endobj\n"
    return file + b"%%EOF\n"


def peak_mib(hub: Hub) -> int:
    status = Path(f"/proc/{hub.pid}/status").read_text()
    return int(status.split("VmHWM:")[1].split()[0]) // 1024


def find_parser(hub: Hub) -> int | None:
    """The id of the hub's parser process, if it has one that has confined itself."""
    for status in Path("/proc").glob("[0-9]*/status"):
        try:
            fields = dict(line.split(":", 1) for line in status.read_text().splitlines())
            is_parser = int(fields["PPid"]) == hub.pid and b"--parser-process" in status.with_name("cmdline").read_bytes()
        except OSError:
            continue
        if is_parser and int(fields["NoNewPrivs"]) == 1:
            return int(status.parent.name)
    return None


def wait_for_parser(hub: Hub) -> int:
    deadline = time.monotonic() + DEADLINE_S
    while (parser := find_parser(hub)) is None:
        check(time.monotonic() < deadline, "no parser process has started")
    # It reports its confinement first; a failure before that would count as one to start.
    time.sleep(0.05)
    return parser


def send_list(hub: Hub, name: str, file: bytes) -> tuple[int, str]:
    context = ssl.create_default_context(cafile=hub.certificate)
    context.check_hostname = False
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
    request = urllib.request.Request(f"{hub.url}/feeds/lists/{name}?label=green", file, {"Authorization": hub.keys["sensor"]})
    try:
        with opener.open(request, timeout=DEADLINE_S) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def publish(hub: Hub, value: str, attachment: bytes | None = None) -> str:
    attributes: list[dict[str, object]] = [{"uuid": str(uuid.uuid4()), "type": "domain", "category": "Network activity", "value": value}]
    if attachment:
        data = base64.b64encode(attachment).decode()
        # Without a role, a mailbox in the file would hold it at its origin.
        report = {"type": "attachment", "category": "External analysis", "value": "report.pdf", "Tag": [{"name": 'cresset:identifier="attacker"'}]}
        attributes.append({"uuid": str(uuid.uuid4()), "data": data, **report})
    event = {"uuid": str(uuid.uuid4()), "info": "Report", "timestamp": "1790000000", "distribution": "3", "Tag": [{"name": "tlp:green"}], "Attribute": attributes}
    file = hub.directory / f"{event['uuid']}.json"
    file.write_text(json.dumps({"Event": event}))
    hub.run("publish", file)
    return str(event["uuid"])


def show(hub: Hub, event: str) -> str | None:
    shown = hub.run("show", event, codes=(0, NOT_FOUND))
    return json.dumps(shown) if shown else None


def check_uploads(hub: Hub) -> None:
    [parser] = [finding for finding in hub.run("doctor", codes=(0, 1))["checks"] if finding["check"] == "parser"]
    check(parser["verdict"] == "ok" or parser["finding"].endswith("without Landlock"), parser)
    status, text = send_list(hub, "report", word_file(""))
    check(status < 300, text)

    before = peak_mib(hub)
    status, text = send_list(hub, "elements", word_file('<a b=""/>' * 1_400_000))
    check(status < 500, text)
    print(f"ok: after the Word file, the hub's peak memory is {peak_mib(hub)} MiB; it was {before} MiB")
    check(peak_mib(hub) - before < GROWTH_MIB_MAX, "the hub has parsed the file itself")

    with ThreadPoolExecutor() as pool:
        upload = pool.submit(send_list, hub, "operators", pdf_file("c2.evil-example.net", 14_000_000))
        os.kill(wait_for_parser(hub), signal.SIGKILL)
        status, text = upload.result()
    check(400 <= status < 500 and "too much time or memory" in text, (status, text))
    print("ok: an upload that ends the parser gets an error")


def check_recipient(origin: Hub, holder: Hub) -> None:
    earlier = publish(origin, "earlier.evil-example.net", pdf_file(f"From {ERASED}", 0))
    eventually("the first event", lambda: show(holder, earlier))
    holder.run("subject", "erase", ERASED, "--yes", "--reason", "a request")

    named = publish(origin, "named.evil-example.net", pdf_file(f"Write to {ERASED} today", 0))
    check("JVBER" not in eventually("the event with the erased value", lambda: show(holder, named)), "the file with the erased value is served")
    print("ok: a file with an erased value is removed")

    with ThreadPoolExecutor() as pool:
        started = pool.submit(wait_for_parser, holder)
        slow = publish(origin, "slow.evil-example.net", pdf_file("Steps", 3_000_000))
        parser = started.result()
    os.kill(parser, signal.SIGSTOP)
    try:
        ordinary = publish(origin, "ordinary.evil-example.net")
        eventually("an ordinary event, while the parser hangs", lambda: show(holder, ordinary))
        check(show(holder, slow) is None, "an event is served before its file is searched")
    finally:
        os.kill(parser, signal.SIGKILL)

    eventually("the review case", lambda: "the parser failed on an embedded file" in json.dumps(holder.run("review", "list")))
    check(show(holder, slow) is None, "an event is served although its file was not searched")
    print("ok: a parser that hangs delays no other event, and its own is held")


def main() -> None:
    with hubs("sensor --kind organisation --publishes") as (austria, luxembourg, _):
        check_uploads(austria)
        check_recipient(austria, luxembourg)


if __name__ == "__main__":
    main()
