"""The table test of every entrance against every exit, on real hubs. Needs DuckDB, openssl and root.

A cell is a document under one restriction that is sent in by one entrance. Its canary, a word that occurs nowhere else, must leave
only to the audiences that the restriction allows. With `--all`, every entrance gets every container under every restriction.
"""

import json
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from operator import itemgetter
from pathlib import Path

from canary_cells import ALLOWED, NEIGHBOUR, READERS, TABLE, VICTIM, Cell, Table
from canary_clients import Control, MailServer, Sources, send
from canary_documents import VICTIM_DOMAIN, attribute, event, intelmq_event
from canary_entrances import WRITERS, Entrances
from canary_exits import Exits
from canary_fixture import VICTIM_ADDRESS, Fixture
from canary_sequences import RULE_ACCOUNTS, Sequences
from connector_peers import Peers
from harness import Hub, Network, check, eventually, running_network, testnet

# Fields of the status.
QUEUES = ("lag", "envelopes_missing", "queued", "extract_lag")
# Early warnings go out only when they are ordered, so this channel may be there before a later step restricts a cell.
FROM_THE_START = """
[csaf_provider]
public = true

[[notify]]
name = "outside"
url = "{url}/hook"
subscribe = ["early-warning"]
ceiling = "amber"
{peer}
"""


@contextmanager
def step(name: str) -> Iterator[None]:
    started = time.monotonic()
    yield
    print(f"{time.monotonic() - started:5.0f} s  {name}", flush=True)


def connect_partners(hub: Hub, far: Hub, folder: Path) -> None:
    """Lists each consortium in the roster of the other, for an air gap in each direction."""
    (folder / "agreement").write_text("Signed")
    for receiver, sender, name in ((far, hub, "west"), (hub, far, "far")):
        terms = f"--partner {name}={sender.network.consortium} --partner-hub {name}={receiver.country} --ceiling {name}=amber+strict"
        terms += f" --until {name}=2098-12-31 --agreement {name}={folder}/agreement"
        testnet("roster", "--dir", receiver.network.directory, "--", *terms.split())
        (folder / f"from-{name}").mkdir()
        receiver.run("transfer", "key", "--out", folder / f"for-{name}.key")
        receiver.act("configure", f'[[transfer_in]]\npartner = "{name}"\ndirectory = "{folder}/from-{name}"')
    far.act("configure", f'[[transfer_out]]\nname = "west"\naccount = "system"\nkey_file = "{folder}/for-far.key"\ndirectory = "{folder}/from-far"')


def restart_with(hub: Hub, sections: str) -> None:
    hub.act("stop")
    hub.act("configure", sections)
    hub.act("start")
    wait_until_open(hub)


def wait_until_open(hub: Hub) -> None:
    eventually("the log to open", lambda: (hub.run("status", codes=None) or {}).get("gate") == "open")


def fill_sections(sections: Iterable[str], peers: Peers, mail: MailServer, folder: Path) -> str:
    peer = f'key_file = "{peers.folder}/secret"\nca = "{peers.folder}/tls.pem"\nnetworks = ["127.0.0.1"]'
    return "\n".join(sections).format(url=peers.url, peer=peer, folder=folder, mail=mail.server_address[1])


def send_mark(entrances: Entrances, name: str, sender: Hub | None = None, author: str = "") -> Cell:
    """A control that shows how far an exit has come."""
    cell = entrances.table.add("command publish", name, "clear", author=author)
    values = attribute("domain", f"{cell.word}.watched.example"), attribute("target-machine", VICTIM_ADDRESS)
    document = event(*values, names=["tlp:clear", "PAP:GREEN"], info=cell.word)
    send(sender or entrances.hub, "publish", entrances.write("json", json.dumps(document).encode()), "--matchable")
    if not sender:
        alert = send(entrances.hub, "alert", "send", "--title", cell.word, "--severity", "low", "--label", "clear")
        send(entrances.hub, "alert", "early-warning", alert["id"], "--send")
    return cell


def wait_for(hub: Hub, cell: Cell) -> None:
    eventually(f"{cell.row} at {hub.country}", lambda: cell.word in Control(hub).get("objects?limit=1000").body.decode())


def wait_until_delivered(*hubs: Hub) -> None:
    for hub in hubs:
        look = partial(Control(hub).get, "status")
        eventually(f"the queues of {hub.country} to empty", lambda look=look: not any(itemgetter(*QUEUES)(look().json())))


def wait_for_sources(hub: Hub) -> None:
    def is_polled() -> bool:
        sources = [one for one in Control(hub).get("status").json()["targets"] if one["name"].startswith("source-")]
        return bool(sources) and all("try again" not in one["error"] if one["error"] else one["last_success"] for one in sources)

    eventually("the first poll of each source", is_polled)


def settle(entrances: Entrances, neighbour: Hub, outsider: Hub, far: Hub) -> Cell:
    """Waits until all that was sent has gone as far as it will. Returns the last cell."""
    hub = entrances.hub
    # The hub publishes the batches of IntelMQ in the order in which they came.
    batch = entrances.table.add("route /intelmq/events", "last", "control")
    entrances.post("/intelmq/events", intelmq_event("control", batch.word))
    eventually("IntelMQ's batches", lambda: hub.run("search", f"{batch.word}.example", codes=None)["values"][0]["objects"])
    wait_for(hub, send_mark(entrances, "last from LU", neighbour, "named hub"))
    wait_for(hub, send_mark(entrances, "last from the partner", far, "partner"))
    wait_until_delivered(neighbour, hub)
    last = send_mark(entrances, "last")
    for receiver in (neighbour, outsider):
        wait_for(receiver, last)
        wait_until_delivered(hub, receiver)
    return last


def fill_table(table: Table, network: Network, folder: Path, stack: ExitStack) -> None:
    hub, neighbour, outsider = network.hubs
    is_complete = "--all" in sys.argv
    with step("set up the hubs and their peers"):
        peers, sources, mail = Peers(folder / "peers"), Sources(folder / "sources"), MailServer()
        for server in (peers, sources):
            server.start()
            stack.callback(server.stop)
        partner = Network(folder / "partner", "--countries=FI", "--account=system --kind organisation")
        stack.callback(partner.stop)
        far = partner.hubs[0]
        connect_partners(hub, far, folder)
        hub.run("account", "assets", VICTIM, "--network", VICTIM_ADDRESS, "--domain", VICTIM_DOMAIN)
        hub.run("account", "email", VICTIM, VICTIM)
        hub.run("account", "assets", NEIGHBOUR, "--network", "203.0.113.0/24")
        hub.config.write_text(hub.config.read_text().replace("[national]\n", "[national]\nmcp = true\n"))
        for one in (*network.hubs, far):
            wait_until_open(one)

    with step("ask every exit about each kind of object"):
        fixture = Fixture(hub, folder, table)
        fixture.publish_removed()
        restart_with(hub, fill_sections([FROM_THE_START], sources, mail, folder))
        fixture.publish_restricted()
        exits = Exits(hub, table)
        exits.ask_about(fixture.subjects)

    with step("send by every entrance"):
        entrances = Entrances(hub, folder, table, is_complete)
        sequences = Sequences(entrances, neighbour)
        sequences.send_later_steps()
        sequences.reject_growth(outsider)
        sequences.send_under_national_rules()
        restart_with(hub, fill_sections(TABLE["section"]["content"].values(), peers, mail, folder) + entrances.fill_sources(sources))
        wait_for_sources(hub)
        first = send_mark(entrances, "first")
        entrances.by_messages(neighbour)
        entrances.by_https()
        entrances.by_misp_elements()
        entrances.by_console()
        entrances.by_command(neighbour, far)
        entrances.finish()
        last = settle(entrances, neighbour, outsider, far)

    with step("read every exit"):
        exits.read_everything(is_complete)
        exits.read_hub(neighbour, "named hub")
        exits.read_hub(outsider, "other hub")
        exits.read_connectors(last, peers, sources, mail, far, folder / "lake")

    exits.expect_whole(first, last)
    exits.compare_with_program(folder)
    entrances.compare_with_program(exits.paths)


def main() -> None:
    table = Table()
    accounts = [f"--account={name} {options}" for name, options in (READERS | WRITERS | RULE_ACCOUNTS).items()]
    with running_network("--countries=AT,LU,EE", *accounts) as (network, folder), ExitStack() as stack:
        fill_table(table, network, folder, stack)

    # A restriction that was never stored, or an account that can read nothing, would pass everything.
    for audience in ("operator", "named hub", *READERS):
        got = {cell.restriction for cell in table.by_audience[audience]}
        for restriction in [name for name in TABLE["controls"]["readable"] if audience in ALLOWED[name] and name not in got]:
            table.faults[f"{audience} | {restriction}"] = "may be read, but never was"

    failures = table.judge()
    check(not failures, "\n".join(["", *failures]))
    entrances = {cell.entrance for cell in table.cells.values()}
    print(f"{len(table.cells)} cells by {len(entrances)} entrances, {len(table.by_exit)} exits, and no failure.")


if __name__ == "__main__":
    main()
