"""Sends each document and each text, under each restriction, in by every entrance. The sender says TLP:GREEN and answers no question."""

import base64
import json
import re
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from itertools import count
from pathlib import Path
from typing import Any

from canary_cells import REPOSITORY, TABLE, Cell, Table, matches
from canary_clients import (
    Api,
    Console,
    Control,
    Reply,
    Sources,
    hidden_fields,
    run,
    send,
)
from canary_documents import (
    COMMON,
    DOCUMENTS,
    Document,
    Json,
    attribute,
    event,
    restricted_attribute,
    sentence,
    tags,
    text,
)
from canary_exits import COMMANDS, METHODS, only_reads, route_name
from connector_peers import ORGANISATION
from harness import Hub, check, eventually

# Their organisations are no reader's, because authors may read all that they wrote.
WRITER, CONTRIBUTOR, AUTHOR = "writer@sensors.example", "contributor@isac.example", "author@desk.example"
WRITERS = {
    WRITER: "--kind organisation --publishes --alerts",
    CONTRIBUTOR: "--kind constituent --contributes",
    AUTHOR: "--kind person --publishes --cleared",
}
CONSOLE_ROUTE = re.compile(r'\.route\(\s*"(/(?!v1/)[^"]*)",[^"]*?\bpost\(')
SENDERS = 3
FORMATS = {document.format for document in DOCUMENTS}

# Gets a document and its content, or a restriction and a word. Returns what the hub has answered.
SendDocument = Callable[[Document, bytes], object]
SendText = Callable[[str, str], object]


class Entrances:
    def __init__(self, hub: Hub, folder: Path, table: Table, is_complete: bool) -> None:
        self.hub, self.folder, self.table, self.is_complete = hub, folder, table, is_complete
        self.api, self.console = Api(hub), Console(hub, AUTHOR)
        self.pool = ThreadPoolExecutor(SENDERS)
        self.sending: dict[Cell, Future[object]] = {}
        self.turn = count()

    def choose(self, formats: set[str], is_complete: bool) -> Iterator[tuple[Document, str]]:
        """Plain documents under all restrictions. Unless all are wanted, each container gets one, and they take turns."""
        for document in DOCUMENTS:
            if document.format in formats and (is_complete or document.container == "text"):
                yield from ((document, restriction) for restriction in document.restrictions)
            elif document.format in formats:
                yield document, document.restrictions[next(self.turn) % len(document.restrictions)]

    def send_documents(self, entrance: str, formats: set[str], enter: SendDocument, is_named: bool = False, author: str = "") -> None:
        for document, restriction in self.choose(formats, self.is_complete or entrance == "command publish"):
            cell = self.table.add(entrance, document.name, restriction, is_named, author)
            self.start(cell, "operator" if author else "other hub", enter, document, document.encode(restriction, cell.word))

    def send_texts(self, entrance: str, enter: SendText, due: str = "other hub") -> None:
        for restriction in COMMON:
            cell = self.table.add(entrance, "text", restriction, is_named=due == "named hub")
            self.start(cell, due, enter, restriction, cell.word)

    def start(self, cell: Cell, due: str, enter: Callable[..., object], *arguments: object) -> None:
        if cell.restriction == "control" and not matches(cell.row, TABLE["controls"]["may_wait"]):
            self.table.due[cell] = due
        self.sending[cell] = self.pool.submit(enter, *arguments)

    def finish(self) -> None:
        for cell, sending in self.sending.items():
            answer = sending.result()
            self.table.answers[cell] = f"{answer.status} {answer.body[-2000:].decode()}" if isinstance(answer, Reply) else str(answer)
            check("try again" not in self.table.answers[cell].lower(), f"{cell.row} was not sent: {self.table.answers[cell]}")

    def write(self, ending: str, content: bytes) -> Path:
        """In a folder of its own. Files with the same name would be versions of each other."""
        file = self.folder / uuid.uuid4().hex / f"{uuid.uuid4().hex}.{ending}"
        file.parent.mkdir()
        file.write_bytes(content)
        return file

    def command(self, *arguments: str | Path, hub: Hub | None = None) -> str:
        return run((hub or self.hub).config, *arguments).stdout.decode()

    def publish(self, document: Document, content: bytes, *options: str, hub: Hub | None = None) -> str:
        label = ["--label", "green"] * (document.format in ("list", "file", "yara", "sigma"))
        return self.command("publish", self.write(document.ending, content), "--format", document.format, *label, *options, hub=hub)

    def post(self, target: str, body: Any = b"", account: str = WRITER) -> Reply:
        return self.api.call(account, "POST", target, body)

    def by_command(self, neighbour: Hub, far: Hub) -> None:
        def feed(document: Document, content: bytes) -> str:
            return self.publish(document, content, "--feed", uuid.uuid4().hex, "--pap", "green")

        def from_folder(document: Document, content: bytes) -> str:
            return self.command("publish", self.write(document.ending, content).parent)

        self.send_documents("command publish", FORMATS, lambda *sent: self.publish(*sent, "--to", "LU"), is_named=True)
        self.send_documents("command publish: a folder", {"misp", "stix"}, from_folder)
        self.send_documents("command publish: a feed", {"list"}, feed)
        self.send_documents("section network", {"misp"}, lambda *sent: self.publish(*sent, "--to", "AT", hub=neighbour), author="named hub")
        self.send_documents("section transfer_in", {"misp"}, lambda *sent: self.publish(*sent, "--matchable", hub=far), author="partner")

        for kind, ending, content in (("list", "txt", text("control", "named")), ("file", "txt", "Isolate the host.\n")):
            cell = self.table.add("command publish", f"the name of a {kind}", "not for hubs")
            file = self.write(ending, content.encode())
            send(self.hub, "publish", file.rename(file.with_stem(f"Incident {cell.word}")), "--format", kind, "--label", "green")

    def by_https(self) -> None:
        def upload_list(_: Document, content: bytes) -> Reply:
            return self.post(f"/feeds/lists/{uuid.uuid4().hex}?label=green&pap=green", content)

        def add_objects(_: Document, content: bytes) -> Reply:
            envelope = {"objects": json.loads(content)["objects"]}
            return self.api.call(WRITER, "POST", "/taxii2/cti/collections/all/objects/", envelope, {"Content-Type": "application/taxii+json"})

        def contribute(_: Document, content: bytes) -> object:
            answer = self.post("/events/add", content, CONTRIBUTOR)
            name = json.loads(content)["Event"]["uuid"]
            waiting = [one for one in Control(self.hub).get("contributions").json()["contributions"] if one["event"] == name]
            return self.command("review", "contribution", "approve", str(waiting[0]["id"])) if waiting else answer

        def upload(restriction: str, word: str) -> Reply:
            fields = {"filename": "image.tif", "kind": "imagery", "label": "green", "title": sentence(restriction, word)}
            metadata = ",".join(f"{name} {base64.b64encode(content.encode()).decode()}" for name, content in fields.items())
            tus = {"Tus-Resumable": "1.0.0", "Content-Type": "application/offset+octet-stream"}
            made = self.api.call(WRITER, "POST", "/attachments/uploads", b"", {**tus, "Upload-Length": "32", "Upload-Metadata": metadata})
            if "Location" not in made.headers:
                return made
            target = f"/attachments/uploads/{made.headers['Location'].split('/')[-1]}"
            return self.api.call(WRITER, "PATCH", target, uuid.uuid4().hex, {**tus, "Upload-Offset": "0"})

        self.send_documents("route /events/add", {"misp"}, lambda _, content: self.post("/events/add", content))
        self.send_documents("command review contribution approve", {"misp"}, contribute)
        self.send_documents("route /taxii2/cti/collections/{collection}/objects/", {"stix"}, add_objects)
        self.send_documents("route /feeds/lists/{name}", {"list"}, upload_list)
        self.send_documents("route /intelmq/events", {"intelmq"}, lambda _, content: self.post("/intelmq/events", content))
        self.send_texts("route /attachments/uploads", upload)

    def by_misp_elements(self) -> None:
        """Each cell changes a draft of its own, which is then published."""

        def element(*cell: str) -> Json:
            return restricted_attribute(*cell)

        def group(*cell: str) -> Json:
            return {"name": "domain-ip", "meta-category": "network", "Attribute": [{**element(*cell), "object_relation": "domain"}]}

        def report(*cell: str) -> Json:
            return {"name": "Analysis", "content": sentence(*cell), "distribution": "5"}

        def sample(*cell: str) -> Json:
            return {"files": [{"filename": "sample.txt", "data": base64.b64encode(b"MZ").decode()}], "comment": sentence(*cell), "distribution": "5"}

        def note(*cell: str) -> Json:
            fields = {"uuid": str(uuid.uuid4()), "object_uuid": "{event}", "object_type": "Event", "modified": "2026-09-14 08:00:00"}
            return {**fields, "note": sentence(*cell), "distribution": "3", "Orgc": ORGANISATION}

        def proposal(*cell: str) -> Json:
            return {"uuid": str(uuid.uuid4()), "type": "domain", "value": "proposed.example", "comment": sentence(*cell)}

        def cluster(*cell: str) -> Json:
            fields = {"uuid": "{cluster}", "type": "tool", "value": "Loader", "tag_name": 'misp-galaxy:tool="{cluster}"', "version": "1"}
            galaxy = {"uuid": ORGANISATION["uuid"], "name": "Tool", "type": "tool", "namespace": "misp"}
            return {"GalaxyCluster": {**fields, "description": sentence(*cell), "distribution": "3", "published": True, "Galaxy": galaxy}}

        bodies: dict[str, Callable[..., Any]] = {
            "/events/edit/{event}": lambda *cell: {"Event": {"Attribute": [element(*cell)]}},
            "/events/freeTextImport/{event}": lambda *cell: {"value": text(*cell)},
            "/events/upload_sample/{event}": sample,
            "/attributes/add/{event}": element,
            "/attributes/edit/{attribute}": lambda *cell: {"comment": sentence(*cell)},
            "/objects/add/{event}": group,
            "/objects/edit/{object}": group,
            "/eventReports/add/{event}": report,
            "/eventReports/edit/{report}": report,
            "/objectReferences/add": lambda *cell: {"object_uuid": "{object}", "referenced_uuid": "{attribute}", "comment": sentence(*cell)},
            "/tags/attachTagToObject": lambda *cell: {"uuid": "{attribute}", "tag": sentence(*cell)},
            "/analyst_data/add/{type}/{subject}/{subject_type}": note,
            "/analyst_data/pushAnalystData": lambda *cell: {"Note": note(*cell)},
            "/galaxies/pushCluster": lambda *cell: [cluster(*cell)],
            "/shadowAttributes/add/{event}": proposal,
            "/shadowAttributes/edit/{attribute}": proposal,
            "/events/pushProposals/{event}": lambda *cell: [proposal(*cell)],
        }

        def change_draft(route: str, restriction: str, word: str) -> Reply:
            names = {name: str(uuid.uuid4()) for name in ("event", "attribute", "object", "report", "cluster")}
            parts = {"Object": [group("control", "old") | {"uuid": names["object"]}]}
            parts["EventReport"] = [report("control", "old") | {"uuid": names["report"]}]
            parts["Tag"] = [{"name": name} for name in (*tags("control"), f'misp-galaxy:tool="{names["cluster"]}"')]
            is_proposal = route.startswith(("/shadowAttributes", "/events/pushProposals"))
            draft = event(attribute("domain", "old.example", uuid=names["attribute"]), uuid=names["event"], published=is_proposal, **parts)
            check(self.post("/events/add", draft).status == 200, f"cannot add a draft for {route}")

            names |= {"type": "Note", "subject": names["event"], "subject_type": "Event"}
            request = re.sub(r"\{(\w+)\}", lambda match: names[match[1]], f"{route} {json.dumps(bodies[route](restriction, word))}")
            answer = self.post(*request.split(" ", 1))
            return self.post(f"/events/publish/{names['event']}") if answer.status == 200 else answer

        for route in bodies:
            self.send_texts(f"route {route}", lambda *cell, route=route: change_draft(route, *cell))

    def by_messages(self, neighbour: Hub) -> None:
        """Alerts, cases, notes and reports, by command, over HTTPS and in the console."""
        heading = {"title": "Outage", "severity": "low", "label": "green"}
        options = [word for name, content in heading.items() for word in (f"--{name}", content)]
        case = send(self.hub, "case", "open", "--title", "Outages", "--label", "green", "--to", "LU")["objects"][0]["uuid"]
        theirs = send(neighbour, "alert", "send", *options)["id"]
        request = send(neighbour, "alert", "ask", "--text", "Who has seen it?", "--label", "green", "--to", "AT")["id"]
        for name in (theirs, request):
            eventually("Luxembourg's messages", lambda name=name: Control(self.hub).get(f"objects/{name}").status == 200)

        def alert() -> str:
            return str(self.post("/alerts", heading).json()["id"])

        def attach(said: str) -> str:
            return self.command("object", "attachment", "add", self.write("tif", uuid.uuid4().bytes), "--kind", "imagery", "--label", "green", "--title", said)

        to_all: dict[str, Callable[[str], object]] = {
            "command alert send": lambda said: self.command("alert", "send", *options, "--description", said),
            "command alert update": lambda said: self.command("alert", "update", alert(), "--note", said),
            "command alert clear": lambda said: self.command("alert", "clear", alert(), "--note", said),
            "command object note add": lambda said: self.command("object", "note", "add", alert(), "--text", said),
            "command object attachment add": attach,
            "route /alerts": lambda said: self.post("/alerts", {**heading, "description": said}),
            "route /alerts/{id}/update": lambda said: self.post(f"/alerts/{alert()}/update", {"note": said}),
            "route /alerts/{id}/clear": lambda said: self.post(f"/alerts/{alert()}/clear", {"note": said}),
            "page /alerts/new": lambda said: self.console.submit("/alerts/new", {**heading, "description": said}),
            "page /alerts/{id}/update": lambda said: self.console.submit(f"/alerts/{alert()}/update", {**heading, "note": said}),
            "page /alerts/{id}/clear": lambda said: self.console.submit("/alerts/new", {"reason": said}, f"/alerts/{alert()}/clear"),
            "page /notes/new": lambda said: self.release(self.console.submit(f"/notes/new?about={alert()}", {"text": said})),
            "page /write": lambda said: self.release(self.console.submit("/write", {**heading, "description": said, "action": "plan"})),
        }
        message = {"kind": "request", "about": theirs}
        to_neighbour: dict[str, Callable[[str], object]] = {
            "command alert ask": lambda said: self.command("alert", "ask", theirs, "--text", said),
            "command alert answer": lambda said: self.command("alert", "answer", request, "--text", said),
            "command alert false-positive": lambda said: self.command("alert", "false-positive", theirs, "--text", said),
            "command case open": lambda said: self.command("case", "open", "--title", said, "--label", "green", "--to", "LU"),
            "command case add": lambda said: self.command("case", "add", case, "--text", said),
            "route /messages": lambda said: self.post("/messages", {**message, "text": said}),
            "page /alerts/requests/new": lambda said: self.console.submit("/alerts/requests/new", {**message, "text": said}),
            "page /alerts/requests/{id}": lambda said: self.console.submit(f"/alerts/requests/{request}", {"text": said}),
            "page /cases/new": lambda said: self.release(self.console.submit("/cases/new", {**heading, "description": said, "to": "LU"})),
        }
        to_outside: dict[str, Callable[[str], object]] = {
            "command alert early-warning": lambda said: self.command("alert", "early-warning", alert(), "--send", "--note", said),
            "route /alerts/{id}/early-warning": lambda said: self.post(f"/alerts/{alert()}/early-warning", {"note": said}),
            "page /alerts/{id}/early-warning": lambda said: self.console.submit(f"/alerts/{alert()}/early-warning", {**heading, "note": said}),
        }
        for due, entrances in (("other hub", to_all), ("named hub", to_neighbour), ("early warning", to_outside)):
            for entrance, enter in entrances.items():
                self.send_texts(entrance, lambda *cell, enter=enter: enter(sentence(*cell)), due)

        # The hub has one draft of its report, so these go one by one. Each period is another object.
        for days, restriction in enumerate(COMMON, 1):
            cell = self.table.add("command report write", "text", restriction)
            written = self.command("report", "write", "--key-point", sentence(restriction, cell.word))
            self.start(cell, "other hub", str, written + self.command("report", "--draft", "--publish", "--days", str(days)))
        send(self.hub, "report", "clear")

    def release(self, planned: Reply) -> Reply:
        """Presses Release on the plan that a form has led to, without ticking any box."""
        if "Location" not in planned.headers:
            return planned
        page = planned.headers["Location"].split("?")[0]
        return self.console.post(page, {**hidden_fields(self.console.fetch("GET", page)), "action": "release"})

    def by_console(self) -> None:
        token = hidden_fields(self.console.fetch("GET", "/release"))

        def upload(document: Document, content: bytes) -> Reply:
            fields = {"label": "green", "title": uuid.uuid4().hex} if document.format in ("list", "file") else {}
            fields |= {"unchanged": "yes"} if document.format == "file" else {}
            return self.release(self.console.post("/release", token | fields, content))

        self.send_documents("page /release", {"misp", "stix", "list", "file"}, upload)

    def fill_sources(self, sources: Sources) -> str:
        """Gives the servers their documents, and returns the sections with which the hub polls each of them once."""

        def add_event(events: dict[str, Any], content: bytes) -> None:
            document = json.loads(content)
            events[document["Event"]["uuid"]] = document

        self.send_documents("section misp", {"misp"}, lambda _, content: add_event(sources.misp, content))
        self.send_documents("section feed", {"misp"}, lambda _, content: add_event(sources.feed, content))
        self.send_documents("section csaf", {"csaf"}, lambda _, content: sources.add_advisory(json.loads(content)))
        self.send_documents("section taxii", {"stix"}, lambda _, content: sources.add_file({"objects": json.loads(content)["objects"]}, "objects/"))
        self.send_documents("section list", {"list"}, lambda _, content: sources.add_file(content, "list"))
        self.finish()

        polled = [
            ("misp", "misp", f'push = false\nkey_file = "{sources.folder}/secret"'),
            ("feed", "feed", ""),
            ("csaf", "csaf/provider-metadata.json", "allow_unsigned = true"),
            *(("list", path, 'label = "green"\npap = "green"') for path in sources.files if path.endswith("list")),
            *(("taxii", path.removesuffix("objects/"), "") for path in sources.files if path.endswith("objects/")),
        ]
        server = f'ca = "{sources.folder}/tls.pem"\nnetworks = ["127.0.0.1"]'
        return "".join(
            f'[[{kind}]]\nname = "source-{number}"\nurl = "{sources.url}/{path}"\n{settings}\n{server}\n'
            for number, (kind, path, settings) in enumerate(polled)
        )

    def compare_with_program(self, paths: dict[str, Any]) -> None:
        """Whatever can change the hub is an entrance that has cells, unless the table says why it needs none."""
        writing = [path for path, item in paths.items() if not all(only_reads(method, item[method]) for method in item.keys() & METHODS)]
        sources = [file for folder in ("crates/app/console/src", "crates/features") for file in (REPOSITORY / folder).rglob("*.rs")]
        pages = [page for file in sources if {"console", "pages", "pages.rs"} & {*file.parts} for page in CONSOLE_ROUTE.findall(file.read_text())]
        kinds = {"route": map(route_name, writing), "command": COMMANDS["actions"], "page": pages, "section": TABLE["section"]["sources"]}

        used = {cell.entrance.split(":")[0] for cell in self.table.cells.values()}
        exempt = {name for names in TABLE["no_cells"].values() for name in names}
        self.table.compare("entrance", (f"{kind} {name}" for kind, names in kinds.items() for name in names), used | exempt)
