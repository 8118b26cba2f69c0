"""Clients that publish and read without pause, and the checks of what they were told."""

import threading
import time
from collections import defaultdict
from collections.abc import Callable
from functools import partial

from harness import check, eventually
from hubs import BEACON, Hub, event

PAUSE_S = 0.3


class Load:
    def __init__(self, writers: list[Hub], gateway: Hub, peer: Hub) -> None:
        self.writers, self.gateway, self.peer = writers, gateway, peer
        self.acknowledged: list[str] = []
        self.leaves: list[tuple[int, str]] = []
        self.roots: defaultdict[int, set[str]] = defaultdict(set)
        # Start and end of each publish that came back signed; start and success of each read.
        self.signed: list[tuple[float, float]] = []
        self.reads: list[tuple[float, bool]] = []
        self.stopped = threading.Event()
        # Standbys and former writers are asked too: they must acknowledge nothing that is not kept.
        clients: list[Callable[[], None]] = [partial(self.publish, hub) for hub in writers]
        clients += [partial(self.observe, hub) for hub in (*writers, peer)] + [self.submit, self.read]
        self.threads = [threading.Thread(target=self.repeat, args=(client,), daemon=True) for client in clients]
        for thread in self.threads:
            thread.start()

    def repeat(self, client: Callable[[], None]) -> None:
        while not self.stopped.wait(PAUSE_S):
            client()

    def publish(self, hub: Hub) -> None:
        began, (name, document) = time.monotonic(), event()
        if published := hub.control("/v1/publish?lane=urgent", document):
            self.acknowledged.append(name)
            release = published["objects"][0]["release"]
            if release["index"] is not None:
                self.leaves.append((release["index"], release["leaf_hash"]))
            if release["state"] == "signed":
                self.signed.append((began, time.monotonic()))

    def submit(self) -> None:
        name, document = event()
        if self.gateway.https("misp", "/events/add", document)[0] == 200:
            self.acknowledged.append(name)

    def read(self) -> None:
        began = time.monotonic()
        status, text = self.gateway.https("hospital", f"/events/view/{BEACON}")
        self.reads.append((began, status == 200 and BEACON in text))

    def observe(self, hub: Hub) -> None:
        log = hub.control("/v1/log?origin=AT&limit=1")
        if log and log["note"]:
            _, size, root = log["note"].splitlines()[:3]
            self.roots[int(size)].add(root)

    def signed_after(self, moment: float) -> float | None:
        """Seconds from a moment until a publish that began later was signed."""
        check(all(thread.is_alive() for thread in self.threads), "a client has failed")
        return min((end - moment for began, end in self.signed if began > moment), default=None)

    def reads_after(self, moment: float) -> tuple[int, int]:
        """How many reads succeeded, and how many there were."""
        outcomes = [is_ok for began, is_ok in self.reads if began > moment]
        return sum(outcomes), len(outcomes)

    def stop(self) -> None:
        self.stopped.set()
        for thread in self.threads:
            thread.join()

    def verify(self, writer: Hub) -> None:
        for hub in (writer, self.peer):
            for name in self.acknowledged:
                look = partial(hub.control, f"/v1/objects/{name}")
                eventually(f"acknowledged event {name} at {hub.directory.name}", look)
            for index, leaf_hash in self.leaves:
                found = eventually(f"leaf {index}", partial(leaf_at, hub, index))
                check(found == leaf_hash, f"leaf {index} has changed at {hub.directory.name}")
            check(hub.control("/v1/evidence")["evidence"] == [], "a hub has evidence of a fork")
        forks = {size: roots for size, roots in self.roots.items() if len(roots) > 1}
        check(self.roots and not forks, f"several roots for one size: {forks}")


def leaf_at(hub: Hub, index: int) -> str | None:
    log = hub.control(f"/v1/log?origin=AT&from={index}&limit=1")
    return str(log["leaves"][0]["leaf_hash"]) if log and log["leaves"] else None
