"""Breaks a hub's writer and its PostgreSQL primary under load. Nothing acknowledged may be lost, and the log must not fork."""

import argparse
import contextlib
import json
import random
import signal
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from databases import PASSWORD, Database, healthy_primary, repair_standbys
from harness import check, eventually
from hubs import Hub, event, found_consortium, run
from load import Load
from processes import Server
from relay import Cable

TARGET_S = 90
REJOIN_S = 90
FAULTS = [f"{how} {what}" for what in ("writer", "primary") for how in ("kill", "pause", "cut")] + ["cancel commit"]


def storage(work: Path, ports: list[int]) -> str:
    """The main database of deploy/patroni/storage.toml."""
    hosts = json.dumps([f"127.0.0.1:{port}" for port in ports])
    files = f'password_file = "{work / "password"}"\nca_file = "{work / "ca.pem"}"'
    return f'[storage]\nbackend = "postgres"\n[storage.database]\nhosts = {hosts}\n{files}\n'


class Cluster:
    """Three databases; two machines of one hub and its gateway process; another hub, which knows only the first machine's address."""

    def __init__(self, arguments: argparse.Namespace, cleanup: contextlib.ExitStack) -> None:
        work: Path = arguments.work
        self.databases = [Database(work / f"db-{n}", arguments.etcd, arguments.postgres_bin) for n in (1, 2, 3)]
        for database in self.databases:
            cleanup.callback(database.kill)
            database.start()
        site, peer_site = found_consortium(work / "consortium")
        self.machines = [Hub(site), Hub(site.add_machine(work / "second"))]
        self.gateway, self.peer = Hub(site.add_machine(work / "gateway"), "--gateway"), Hub(peer_site)
        self.cables = {hub: Cable() for hub in self.machines}
        (work / "password").write_text(PASSWORD)
        for hub in (*self.machines, self.gateway):
            ports = [database.port for database in self.databases]
            ports = list(map(self.cables[hub].relay, ports)) if hub in self.cables else ports
            hub.configure(storage(work, ports))
        self.primary().create_role()
        self.machines[0].cli("hub", "migrate", "--to", "postgres")
        for hub in (self.peer, *self.machines, self.gateway):
            cleanup.callback(hub.kill)
            hub.start()

    def primary(self) -> Database:
        until = time.monotonic() + REJOIN_S
        eventually("the standbys", lambda: healthy_primary(self.databases) or time.monotonic() > until)
        if time.monotonic() > until:
            repair_standbys(self.databases)
        return eventually("a primary with two standbys", lambda: healthy_primary(self.databases))

    def writer(self) -> Hub:
        def look() -> Hub | None:
            pairs = zip(self.machines, reversed(self.machines), strict=True)
            found = next((one for one, other in pairs if one.is_ready() and other.is_standby()), None)
            return found if self.gateway.is_ready() else None

        return eventually("a writer, a standby and the gateway process", look)

    def inject(self, fault: str) -> Callable[[], None]:
        """Returns what repairs it."""
        primary, writer = self.primary(), self.writer()
        how, what = fault.split()
        server: Server = writer if what == "writer" else primary
        # A primary that is cut off from etcd and its standbys still hears the writer.
        cable = self.cables[writer] if what == "writer" else primary.cable
        if how == "kill":
            server.kill()
            return server.start
        if how == "pause":
            server.send(signal.SIGSTOP)
            return partial(server.send, signal.SIGCONT)
        cable.connected.clear()
        if how == "cancel":
            # PostgreSQL then reports success for a commit that no standby has, and loses it with the primary.
            sql = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
            eventually("a commit that waits for a standby", lambda: primary.query(sql))
        return cable.connected.set

    def audit(self, work: Path, until: int) -> str:
        """Waits until the other hub's log confirms everything up to a time."""
        consortium = self.peer.site.network.consortium
        bundles = [work / "bundle-at", work / "bundle-lu"]
        for hub, bundle in zip((self.writer(), self.peer), bundles, strict=True):
            hub.cli("audit", "export", bundle, "--wait", "0")
        options = ["--json", "--consortium", consortium, "--confirmed-by", "any", "--until", str(until)]
        return str(json.loads(run("cresset-audit", "replay", *bundles, *options))["verdict"])


def schedule(chance: random.Random, faults: list[str]) -> Iterator[str]:
    while True:
        yield from chance.sample(faults, len(faults))


def main(arguments: argparse.Namespace, cleanup: contextlib.ExitStack) -> None:
    chance, cluster = random.Random(arguments.seed), Cluster(arguments, cleanup)
    cluster.writer()
    load = Load(cluster.machines, cluster.gateway, cluster.peer)
    print(f"seed {arguments.seed}\nround  fault          signing again  reads answered")
    slowest, answered, asked = 0.0, 0, 0
    for number, fault in zip(range(1, arguments.rounds + 1), schedule(chance, arguments.faults), strict=False):
        eventually("a signed publish", partial(load.signed_after, time.monotonic()))
        # The seed also decides what the fault interrupts.
        time.sleep(chance.uniform(0, 2))
        repair = cluster.inject(fault)
        began = time.monotonic()
        # The first second is left out: a publish may get through before a cut takes effect.
        seconds = 1 + eventually(f"a signature after `{fault}`", partial(load.signed_after, began + 1))
        good, reads = load.reads_after(began)
        repair()
        print(f"{number:5}  {fault:13}  {seconds:11.1f} s  {good} of {reads}", flush=True)
        slowest, answered, asked = max(slowest, seconds), answered + good, asked + reads
    cluster.primary()
    writer = cluster.writer()
    load.stop()
    load.verify(writer)
    print(f"{len(load.acknowledged)} acknowledged events are at both hubs; one root for each of {len(load.roots)} sizes")
    writer.cli("log", "fsck")
    until = int(time.time())
    time.sleep(1)
    last, document = event()
    check(writer.control("/v1/publish", document), "the last event was not accepted")
    look = partial(writer.control, f"/v1/objects/{last}")
    eventually("the other hub's confirmation", lambda: (look() or {}).get("anchoring", {}).get("confirmed_by"))
    print(f"audit: {cluster.audit(arguments.work, until)}")
    print(f"signing again after at most {slowest:.1f} s (target {TARGET_S} s); {answered} of {asked} reads answered")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--faults", nargs="+", choices=FAULTS, default=FAULTS)
    parser.add_argument("--work", type=Path, required=True)
    parser.add_argument("--etcd", type=int, required=True, help="its client port")
    parser.add_argument("--postgres-bin", type=Path, required=True)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with contextlib.ExitStack() as stack:
        main(parser.parse_args(), stack)
