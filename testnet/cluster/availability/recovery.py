"""A hub that is configured as in deploy/patroni/storage.toml, through the loss of its data."""

import argparse
import contextlib
import http.client
import json
import shutil
import signal
import ssl
import subprocess
import sys
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

from harness import check, eventually
from hubs import BEACON, TIMEOUT_S, Hub, event, found_consortium, run

PASSWORD = "test password"


@dataclass
class Database:
    """A server, as its superuser sees it."""

    url: str
    programs: Path

    def sql(self, *statements: str) -> str:
        return run(self.programs / "psql", "-XAtq", "-v", "ON_ERROR_STOP=1", *(f"-c{one}" for one in statements), self.url)

    def section(self, name: str, password: Path, ca: Path) -> str:
        lines = [f"[storage.{name}]", f'hosts = ["127.0.0.1:{urlsplit(self.url).port}"]', 'name = "postgres"', 'user = "hub"']
        return "\n".join([*lines, f'password_file = "{password}"', f'ca_file = "{ca}"', ""])

    def key_rows(self) -> int:
        return int(self.sql("SELECT count(*) FROM cresset.rows WHERE cf LIKE 'key\\__'"))

    def drop(self) -> None:
        self.sql("DROP SCHEMA cresset CASCADE")


@dataclass
class Setup:
    work: Path
    main: Database
    keys: Database

    def storage(self, password: str = PASSWORD, ca: str = "ca") -> str:
        password_file, ca_file = self.work / "password", self.work / f"tls/{ca}.pem"
        password_file.write_text(f"{password}\n")
        password_file.chmod(0o600)
        sections = self.main.section("database", password_file, ca_file)
        sections += self.keys.section("key_database", password_file, ca_file)
        return f'[storage]\nbackend = "postgres"\nsingle_server = true\n{sections}'

    def console(self, port: int) -> str:
        files = f'certificate = "{self.work}/tls/server.pem"\nkey = "{self.work}/tls/server.key"'
        return f'[console]\nlisten = "127.0.0.1:{port}"\nurl = "https://hub.example"\n{files}\n'

    def browse(self, port: int, path: str, cookie: str = "", form: str | None = None) -> tuple[int, str, str]:
        """Status, text and cookies of a response of the console."""
        context = ssl.create_default_context(cafile=self.work / "tls/ca.pem")
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        headers = {"Host": "hub.example", "Origin": "https://hub.example", "Cookie": cookie}
        headers["Content-Type"] = "application/x-www-form-urlencoded"
        with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", port, timeout=TIMEOUT_S, context=context)) as server:
            server.request("GET" if form is None else "POST", path, form, headers)
            response = server.getresponse()
            cookies = [value.split(";")[0] for value in response.headers.get_all("Set-Cookie", [])]
            return response.status, response.read().decode(), "; ".join(cookies)


def publish(hub: Hub, peer: Hub) -> str:
    name, document = event()
    check(hub.control("/v1/publish", document), "the event was not accepted")
    eventually("the peer to store the event", lambda: peer.control(f"/v1/objects/{name}"))
    return name


def migrate(setup: Setup, hub: Hub) -> None:
    for password, ca, words in ((PASSWORD, "other-ca", "certificate"), ("wrong", "ca", "password")):
        hub.configure(setup.storage(password, ca))
        output = hub.cli("hub", "migrate", "--to", "postgres", code=1)
        check(words in output, f"the refusal does not name the {words}: {output}")
    hub.configure(setup.storage())
    for phase in (b"copying", b"verifying"):
        command = ["cresset", "--config", str(hub.config), "hub", "migrate", "--to", "postgres"]
        with subprocess.Popen(command, env=hub.environment, stderr=subprocess.PIPE) as process:
            check(any(line.startswith(phase) for line in process.stderr or []), f"no progress with {phase!r}")
            process.kill()
    print(hub.cli("hub", "migrate", "--to", "postgres"), end="")
    check(setup.main.key_rows() == 0 < setup.keys.key_rows(), "the data keys are not in the key database alone")


def console_and_lake(setup: Setup, writer: Hub, gateway: Hub, peer: Hub) -> None:
    lake, port = setup.work / "lake", gateway.site.ports["console"]
    exported = f'[[lake]]\nname = "analytics"\naccount = "misp"\ndirectory = "{lake}"\nevery = "1s"\n'
    writer.configure(setup.storage() + setup.console(writer.site.ports["console"]) + exported)
    gateway.configure(setup.storage() + setup.console(port))
    for hub in (peer, writer, gateway):
        hub.start()
    eventually("the writer and the gateway process", lambda: writer.is_ready() and gateway.is_ready())

    code = json.loads(writer.cli("--json", "account", "link", "duty-officer"))["url"].split("code=")[1]
    check(setup.browse(port, f"/objects/{BEACON}")[0] in (303, 401), "the console shows an object without a session")
    cookie = setup.browse(port, "/signin/link", form=f"code={code}")[2]
    status, page, _ = setup.browse(port, f"/objects/{BEACON}", cookie)
    check(status == 200 and "Provenance" in page, f"the console does not work through the gateway process: {status} {page}")
    gateway.stop()

    def objects_in_lake() -> int:
        with contextlib.suppress(FileNotFoundError):
            return sum(part["rows"].get("objects", 0) for part in json.loads((lake / "_manifest.json").read_text())["parts"])
        return 0

    before = eventually("the lake", objects_in_lake)
    name = publish(writer, peer)
    eventually("the event in the lake", lambda: objects_in_lake() == before + 1)
    writer.cli("withdraw", name, "--class", "personal-data", "--reason", "test", "--now")
    eventually("the erasure in the lake", lambda: objects_in_lake() == before)


def restored(setup: Setup, hub: Hub, peer: Hub) -> list[str]:
    """Restores the main database alone, as the key database has no backups. Returns events that must survive."""
    kept, erased, dump = publish(hub, peer), publish(hub, peer), setup.work / "backup.sql"
    run(setup.main.programs / "pg_dump", "--schema", "cresset", "--file", dump, setup.main.url)
    stamp = hub.directory / "data/fence/writer.stamp"
    later, backed_up = publish(hub, peer), stamp.read_bytes()
    hub.cli("withdraw", erased, "--class", "personal-data", "--reason", "test", "--now")
    eventually("a later stamp", lambda: stamp.read_bytes() != backed_up)
    hub.stop()
    setup.main.drop()
    run(setup.main.programs / "psql", "-Xq", "-v", "ON_ERROR_STOP=1", "--file", dump, setup.main.url)

    hub.start()
    eventually("the restored hub to sign", hub.is_ready)
    check("restored from a backup" in hub.log.read_text(), "the hub has not noticed the restore")
    check(hub.https("misp", f"/events/view/{erased}")[0] != 200, "an erased event came back with the backup")
    return [kept, later, publish(hub, peer)]


def lost(setup: Setup, hub: Hub, peer: Hub) -> str:
    hub.stop()
    setup.main.drop()
    setup.keys.drop()
    shutil.rmtree(hub.directory / "data")
    hub.configure(setup.storage())
    recover = ["hub", "recover", "--recovery-key", str(hub.directory / "recovery.key"), "--welcome", str(hub.directory / "welcome.cbor")]
    # Exit code 3: the private openings of the last minutes are missing.
    print(hub.cli(*recover, code=3), end="")
    hub.start()
    eventually("the recovered hub to sign", hub.is_ready)
    hub.cli("sharing", "start", "--reason", "checked after the recovery")
    return publish(hub, peer)


def holds(hub: Hub, peer: Hub, names: list[str]) -> None:
    for name in names:
        eventually(f"the hub to hold {name}", partial(hub.control, f"/v1/objects/{name}"))
    check(peer.control("/v1/evidence")["evidence"] == [], "the log has forked")


def main(setup: Setup, cleanup: contextlib.ExitStack) -> None:
    for database in (setup.main, setup.keys):
        database.sql(f"CREATE ROLE hub LOGIN PASSWORD '{PASSWORD}'", "GRANT CREATE ON DATABASE postgres TO hub")
    site, peer_site = found_consortium(setup.work / "consortium")
    hub, gateway, peer = Hub(site), Hub(site.add_machine(setup.work / "gateway"), "--gateway"), Hub(peer_site)
    for process in (hub, gateway, peer):
        process.text = process.text.split("\n[console]")[0]
        process.configure("")
        cleanup.callback(process.kill)
    migrate(setup, hub)
    print("ok: a wrong CA and password are named, and an interrupted migration is completed")
    console_and_lake(setup, hub, gateway, peer)
    print("ok: the console works through a gateway process, and the lake follows an erasure")
    names = restored(setup, hub, peer)
    holds(hub, peer, names)
    print("ok: after a restore the hub fetches the rest of its log, and an erased event stays erased")
    holds(hub, peer, [*names, lost(setup, hub, peer)])
    print("ok: a hub without any database recovers from its peer")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--work", type=Path, required=True)
    parser.add_argument("--postgres-bin", type=Path, required=True)
    parser.add_argument("--main", required=True)
    parser.add_argument("--keys", required=True)
    arguments = parser.parse_args()
    databases = [Database(url, arguments.postgres_bin) for url in (arguments.main, arguments.keys)]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with contextlib.ExitStack() as stack:
        main(Setup(arguments.work, *databases), stack)
