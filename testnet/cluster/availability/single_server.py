"""What an operator does with a hub on PostgreSQL, from the first check to the way back."""

import argparse
import contextlib
import json
import shutil
import signal
import sys
from pathlib import Path

from harness import check, eventually
from hubs import BEACON, RED_VALUE, Hub, event, found_consortium, run, storage

POSTGRES = ('backend = "postgres"', "single_server = true")
VIEW = f"/events/view/{BEACON}"


def refuses(hub: Hub, command: str, code: int, words: str) -> None:
    output = hub.cli(*command.split(), code=code)
    check(words in " ".join(output.split()), f"`{command}` does not say `{words}`:\n{output}")


def publish(hub: Hub) -> str:
    name, document = event()
    check(hub.control("/v1/publish", document), "the event was not accepted")
    return name


def dump(host: str) -> str:
    return run("psql", f"postgresql://cresset@{host}/postgres", "--no-psqlrc", "--command", "COPY (TABLE cresset.rows) TO STDOUT")


def migrate(hub: Hub, hosts: list[str]) -> None:
    hub.configure(storage(hosts, *POSTGRES))
    refuses(hub, "run", 1, "cresset hub migrate --to postgres")
    hub.configure(storage(hosts))
    refuses(hub, "hub migrate --to postgres", 1, "no synchronous standby")
    hub.configure(storage(hosts, "single_server = true"))
    print(hub.cli("hub", "migrate", "--to", "postgres"), end="")
    check("already" in hub.cli("hub", "migrate", "--to", "postgres"), "a repeated migration changed something")
    refuses(hub, "run", 1, "has moved to PostgreSQL")
    hub.configure(storage(hosts, "single_server = true", schema="other"))
    refuses(hub, "hub migrate --to postgres", 1, "already been migrated")
    hub.configure(storage(hosts, *POSTGRES, schema="other"))
    refuses(hub, "run", 1, "holds no hub")
    hub.configure(storage(hosts, 'backend = "postgres"'))
    for command in ("run", "hub config check", "doctor"):
        refuses(hub, command, 1, "no synchronous standby")
    hub.configure(storage(hosts, *POSTGRES))
    hub.cli("hub", "config", "check")
    hub.cli("log", "fsck")
    hub.cli("hub", "backup", hub.directory / "while-stopped")


def same_responses(writer: Hub, gateway: Hub) -> None:
    paths = [VIEW, "/events/index", "/attributes/restSearch", "/feed/manifest.json", "/feeds/blocklist/text"]
    paths += ["/taxii2/cti/collections/", "/csaf/advisories", "/accounts", "/sharing_groups/index"]
    for account in ("misp", "analyst", "hospital"):
        collections = json.loads(writer.https(account, "/taxii2/cti/collections/")[1])["collections"]
        for path in paths + [f"/taxii2/cti/collections/{one['id']}/manifest/" for one in collections]:
            here, there = gateway.https(account, path), writer.https(account, path)
            check(here == there and 200 <= here[0] < 500, f"{account} {path}:\n{here}\n{there}")


def through_gateway(writer: Hub, gateway: Hub) -> None:
    def logged_reads() -> int:
        return writer.https("auditor", "/access-log")[1].count('"act":"read"')

    added = json.loads(writer.cli("--json", "account", "add", "checker", "--kind", "auditor", "--organisation", "CERT"))
    for hub in (writer, gateway):
        hub.site.keys["auditor"] = added["key"]
    eventually("the new account", lambda: gateway.https("auditor", "/access-log")[0] == 200)
    counts = [logged_reads()]
    for hub in (writer, gateway):
        check(RED_VALUE in hub.https("analyst", VIEW)[1], "a cleared person does not get TLP:RED")
        counts.append(logged_reads())
    check(0 < counts[1] - counts[0] == counts[2] - counts[1], f"reads of TLP:RED are logged differently: {counts}")
    check("only reads the store" not in gateway.log.read_text(), "a forwarded read is logged as an error")
    writer.cli("account", "disable", added["accounts"][0]["id"])
    eventually("the account to be refused", lambda: gateway.https("auditor", "/access-log")[0] in (401, 403))
    eventually("the gateway's record of that", lambda: "refused" in writer.cli("account", "activity", "checker"))

    for published in (False, True):
        name, document = event(published)
        check(gateway.https("misp", "/events/add", document)[0] == 200, "a write was not passed on")
        check(gateway.https("misp", f"/events/view/{name}")[0] == 200, "a client does not read its own write")
    check(gateway.https("hospital", f"/events/view/{name}")[0] == 200, "a constituent does not get the event")
    writer.cli("withdraw", name, "--class", "error", "--reason", "test")
    eventually("the withdrawal", lambda: gateway.https("hospital", f"/events/view/{name}")[0] == 404)

    policy = writer.directory / "strict.cedar"
    rule = 'forbid (principal, action in [Action::"serve", Action::"export"], resource);'
    policy.write_text(f'@id("nobody")\n@words("nothing is served")\n{rule}\n')
    writer.cli("policy", "adopt", policy, "--reason", "test")
    eventually("the stricter policy", lambda: gateway.https("hospital", VIEW)[0] == 404)
    writer.cli("policy", "rollback", "--reason", "test")
    writer.cli("sharing", "stop", "--reason", "test")
    writer.cli("sharing", "start", "--reason", "test")
    eventually("the former policy", lambda: gateway.https("hospital", VIEW)[0] == 200)


def without_writer(gateway: Hub) -> None:
    status, text = gateway.https("hospital", VIEW)
    check(status == 200 and RED_VALUE not in text, f"reads do not go on: {status} {text}")
    status, text = gateway.https("analyst", VIEW)
    check(status >= 500 and RED_VALUE not in text, "TLP:RED is served although it cannot be logged")
    check(gateway.https("misp", "/events/add", event()[1])[0] >= 500, "a write is acknowledged without a writer")


def back_up_and_restore(hub: Hub, peer: Hub, hosts: list[str], backups: Path) -> list[str]:
    """Returns the events that were published before and after the backup."""
    added = json.loads(hub.cli("--json", "account", "add", "leaver", "--kind", "person", "--organisation", "CERT"))
    hub.site.keys["leaver"] = added["key"]
    names = [publish(hub)]
    hub.cli("hub", "backup", backups)
    hub.cli("account", "disable", added["accounts"][0]["id"])
    later = publish(hub)
    check(peer.control(f"/v1/objects/{later}?wait_s=25"), "the peer lacks the event")
    consortium = hub.control("/v1/status")["consortium_id"]
    restore = f"hub restore {backups} --consortium {consortium}"
    refuses(hub, restore, 6, "another process")
    hub.stop()
    refuses(hub, restore, 1, "PostgreSQL holds a hub")
    hub.configure(storage(hosts, *POSTGRES, schema="restored"))
    print(hub.cli(*restore.split()), end="")
    hub.start()
    eventually("the restored hub", hub.is_ready)
    check(RED_VALUE in hub.https("analyst", VIEW)[1], "accounts, the HTTPS key or TLP:RED did not come back")
    check(hub.https("leaver", VIEW)[0] in (401, 403), "a disabled account works again")
    return [*names, later]


def main(work: Path, hosts: list[str], cleanup: contextlib.ExitStack) -> None:
    site, peer_site = found_consortium(work / "consortium")
    first, second, peer = Hub(site), Hub(site.add_machine(work / "second")), Hub(peer_site)
    gateway = Hub(site.add_machine(work / "gateway"), "--gateway")
    if (keys := site.directory / "private-keys").exists():
        shutil.copytree(keys, work / "wrapping-key", ignore=shutil.ignore_patterns("log-*"))
        gateway.text = gateway.text.replace(str(keys), str(work / "wrapping-key"))
    for hub in (first, second, gateway, peer):
        cleanup.callback(hub.kill)
    migrate(first, hosts)
    print("ok: an unsafe database and a migrated source are refused")

    for hub in (second, gateway):
        hub.configure(storage(hosts, *POSTGRES))
    for hub in (peer, first):
        hub.start()
    eventually("the writer", first.is_ready)
    for hub in (second, gateway):
        hub.start()
    eventually("the standby and the gateway process", lambda: second.is_standby() and gateway.is_ready())
    refuses(second, "status", 6, "standby")
    refuses(second, "hub migrate --to embedded", 6, "another process")
    check('cresset_role{role="standby"} 1' in second.monitor("/metrics"), "the metrics do not show the standby")
    check("writer in epoch" in first.cli("status"), "the status does not show the writer")
    same_responses(first, gateway)
    through_gateway(first, gateway)
    print("ok: a gateway process responds like the writer, and follows accounts, withdrawals and policy")

    names = [publish(first)]
    first.kill()
    eventually("the takeover", second.is_ready)
    names.append(publish(second))
    check(gateway.https("misp", "/events/add", event()[1])[0] == 200, "the gateway process misses the new writer")
    second.stop()
    without_writer(gateway)
    gateway.stop()
    print("ok: a machine with an empty disk takes over, and reads go on without a writer")

    check(b"PRIVATE KEY".hex() not in dump(hosts[0]), "a dump holds the HTTPS key")
    second.start()
    eventually("the writer", second.is_ready)
    names += back_up_and_restore(second, peer, hosts, work / "backups")
    second.stop()
    print("ok: a backup is restored into an empty schema, and a disabled account stays disabled")

    print(second.cli("hub", "migrate", "--to", "embedded"), end="")
    first.configure(storage(hosts, *POSTGRES, schema="restored"))
    refuses(first, "run", 1, "holds no hub")
    second.configure("")
    second.cli("log", "fsck")
    second.start()
    eventually("the embedded hub", second.is_ready)
    names.append(publish(second))
    check(RED_VALUE in second.https("analyst", VIEW)[1], "accounts or objects did not come back")
    for hub in (second, peer):
        for name in names:
            check(hub.control(f"/v1/objects/{name}?wait_s=25"), f"{name} is not at {hub.directory.name}")
    check(peer.control("/v1/evidence")["evidence"] == [], "the log has forked")
    print("ok: the hub continues its log on RocksDB")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--work", type=Path, required=True)
    parser.add_argument("--host", required=True)
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with contextlib.ExitStack() as stack:
        main(arguments.work, [arguments.host], stack)
