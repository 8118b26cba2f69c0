"""Follows docs/guides/kubernetes.md with real hubs. Started by ../kubernetes, which provides the servers and the hub of Estonia."""

import json
import os
import shutil
import signal
import ssl
import sys
from typing import Any
from urllib.parse import urlsplit

import values
from commands import WORK, attempt, eventually, run
from pods import Pod, claim_directory
from release import SELECTOR, Release

CONSORTIUM = WORK / "consortium"
ESTONIA = ("cresset", "--config", CONSORTIUM / "hub-ee/cresset.toml")
POSTGRES_URL = os.environ["POSTGRES_URL"]


def step(text: str) -> None:
    print(f"  {text}", flush=True)


def start(release: Release) -> list[Pod]:
    return [Pod(release, pod) for pod in release.current_pods()]


def upgrade(old: Pod, **changes: Any) -> Pod:
    """Upgrades a release with one pod, which the controller replaces by itself."""
    old.release.deploy(**changes)
    old.stop()
    (new,) = start(old.release)
    return new


def admit(name: str, request: bytes) -> bytes:
    """What the officers and the issuing CA do. Returns the welcome file."""

    def pki(arguments: str) -> None:
        run("cresset-pki", *arguments.split(), "--roster", "ceremony/roster.cbor", "--consortium", "ceremony/consortium.id", cwd=CONSORTIUM)

    (CONSORTIUM / f"{name}.request").write_bytes(request)
    for number in (1, 2):
        pki(f"approve {name}.request --officer officer-{number}/holder.toml --out {name}.{number}.approval")
    pki(f"roster next --request {name}.request --approval {name}.1.approval {name}.2.approval --out {name}.body")
    for number in (1, 2):
        pki(f"roster sign {name}.body --yes --officer officer-{number}/holder.toml --out {name}.{number}.signature")
    pki(f"roster assemble {name}.body --signature {name}.1.signature {name}.2.signature --out ceremony/roster.cbor")
    pki(f"issue --request {name}.request --issuing issuing/holder.toml --ceremony ceremony --certificate {name}.pem --welcome {name}.welcome")
    run(*ESTONIA, "roster", "import", CONSORTIUM / "ceremony/roster.cbor")
    return (CONSORTIUM / f"{name}.welcome").read_bytes()


def enrol(pod: Pod, country: str) -> bytes:
    """Returns the recovery file."""
    name = f"hub-{country.lower()}"
    pod.execute("cat >consortium.id; echo designated >act.pdf", (CONSORTIUM / "ceremony/consortium.id").read_bytes())
    pod.execute(
        f"cresset hub enrol request --consortium consortium.id --country {country} --domain {name}.example --endpoint {name}.example:7443"
        " --evidence act.pdf --recovery-key-out recovery.key -o hub.request"
    )
    pod.execute("cat >welcome; cresset hub enrol finish welcome; cresset doctor", admit(name, pod.execute("cat hub.request")))
    return pod.execute("cat recovery.key")


def await_writer(pods: list[Pod]) -> Pod:
    """The pod that becomes ready, once it signs."""

    def ready() -> list[Pod]:
        for pod in pods:
            assert pod.processes["hub"].poll() is None, pod.log()
        return [pod for pod in pods if pod.passes("readiness")]

    (writer,) = eventually("a ready pod", ready)
    assert writer.passes("startup") and writer.passes("liveness")
    eventually("signing", lambda: attempt("curl", "--fail", f"http://{writer.address}:9464/readyz").returncode == 0)
    return writer


def share(pod: Pod, domain: str) -> None:
    assert attempt(*ESTONIA, "search", domain).returncode == 5, "not found"
    pod.execute(f"echo {domain} >list.txt; cresset publish list.txt --label green --title {domain}")
    eventually(f"{domain} in Estonia", lambda: attempt(*ESTONIA, "search", domain).returncode == 0)


def database(release: Release, name: str) -> dict[str, Any]:
    """Creates a role with its database and Secret, and returns the values for them."""
    run("psql", POSTGRES_URL, "-c", f"CREATE ROLE {name} LOGIN PASSWORD 'secret of {name}'", "-c", f"CREATE DATABASE {name} OWNER {name}")
    release.put("Secret", "database", {"password": f"secret of {name}", "ca.crt": (WORK / "ca.pem").read_text()})
    server = {"hosts": [f"db.example:{urlsplit(POSTGRES_URL).port}"], "name": name, "user": name, "singleServer": True}
    return values.ON_POSTGRES | {"postgres": values.DATABASE | server}


def put_certificate(release: Release, name: str) -> str:
    certificate = (WORK / f"{name}.pem").read_text()
    release.put("Secret", "tls", {"tls.crt": certificate, "tls.key": (WORK / f"{name}.key").read_text()})
    return certificate


def serves(pod: Pod, listener: str, certificate: str) -> bool:
    try:
        return ssl.get_server_certificate((pod.address, pod.port(listener)), timeout=10) == certificate
    except OSError:
        return False


def on_a_volume() -> None:
    step("enrols in maintenance, with key files")
    release = Release("volume", values.TRIAL | {"api": {"tlsSecret": "tls"}, "console": {"enabled": True, "tlsSecret": "tls"}})
    certificate = put_certificate(release, "hub")
    release.deploy(maintenance=True)
    (pod,) = start(release)
    recovery_file = enrol(pod, "AT")

    step("starts, passes its probes, shares and backs itself up")
    pod = await_writer([upgrade(pod, maintenance=False)])
    share(pod, "first.example")
    eventually("a backup", lambda: "Backed up" in pod.log("backup"))

    step("a second pod on the same volumes does not start")
    (second,) = start(release)
    assert second.processes["hub"].wait(60) != 0 and "another process" in second.log(), second.log()
    second.stop()

    step("a second operator has a user of their own")
    profile = {
        "securityContext": {"runAsUser": 20001},
        "volumeMounts": [{"name": "config", "mountPath": "/etc/cresset"}, {"name": "control", "mountPath": "/run/cresset"}],
    }
    (WORK / "operator.json").write_text(json.dumps(profile))
    release.kubectl("debug", pod.name, "--image", "cresset", "--profile", "restricted", "--custom", "operator.json", "--", "bash")
    (session,) = release.get("pod", pod.name)["spec"]["ephemeralContainers"]
    assert run(*pod.inside(session), "bash", "-ec", "cresset status >/dev/null; id -u") == b"20001\n"

    step("serves a renewed certificate without a reload")
    assert serves(pod, "api", certificate) and serves(pod, "console", certificate)
    certificate = put_certificate(release, "renewed")
    pod.update_secrets()
    eventually("the renewed certificate", lambda: serves(pod, "api", certificate) and serves(pod, "console", certificate))
    share(pod, "renewed.example")
    assert "reloading the configuration" not in pod.log()

    step("a changed configuration replaces the pod, which keeps its data and its backup schedule")
    pod = await_writer([upgrade(pod, config="[storage]\nrelay_retention_days = 3")])
    assert ["storage.relay_retention_days", "3"] in json.loads(pod.execute("cresset --json hub config check"))["settings"]
    share(pod, "second.example")
    pod.execute("cresset search first.example")
    assert pod.log("backup") == ""

    step("restores the backup on a new data volume")
    pod.stop()
    shutil.rmtree(claim_directory(release, "data-cresset-0"))
    pod = upgrade(pod, maintenance=True)
    pod.execute("cat >consortium.id", (CONSORTIUM / "ceremony/consortium.id").read_bytes())
    pod.execute("cresset hub restore /var/backups/cresset/hub --consortium consortium.id")
    # Exit code 3: other hubs did not yet have the openings of the last minutes.
    pod.execute("cat >recovery.key; cresset hub recover --recovery-key recovery.key || [ $? = 3 ]", recovery_file)
    pod = await_writer([upgrade(pod, maintenance=False)])
    eventually("what was shared after the backup", lambda: pod.attempt("cresset search second.example").returncode == 0)

    step("moves to PostgreSQL")
    pod = upgrade(pod, maintenance=True, **database(release, "austria"))
    pod.execute("cresset hub migrate --to postgres")
    pod = await_writer([upgrade(pod, maintenance=False)])
    share(pod, "third.example")
    pod.execute("cresset search first.example")
    pod.stop()


def on_postgres() -> None:
    step("enrols in maintenance, with a PKCS#11 token")
    many = {"accessMode": "ReadWriteMany"}
    token = {
        "keys": {"module": "/usr/lib/softhsm/libsofthsm2.so", "pinSecret": "pin"},
        "extraEnv": [{"name": "SOFTHSM2_CONF", "value": "/etc/token/softhsm2.conf"}],
        "extraVolumes": [{"name": "token", "configMap": {"name": "token"}}],
        "extraVolumeMounts": [{"name": "token", "mountPath": "/etc/token", "readOnly": True}],
    }
    release = Release("postgres", values.TRIAL | token | {"volumes": {"shared": many, "backups": many}})
    release.put("Secret", "pin", {"pin": "right-pin"})
    release.put("ConfigMap", "token", {"softhsm2.conf": "directories.tokendir = /var/lib/cresset-shared/tokens\n"})
    release.deploy(maintenance=True, **database(release, "luxembourg"))
    (idle,) = start(release)
    idle.execute("mkdir /var/lib/cresset-shared/tokens; softhsm2-util --init-token --free --label cresset --pin right-pin --so-pin officer-pin")
    enrol(idle, "LU")
    first = await_writer([upgrade(idle, maintenance=False)])
    share(first, "fourth.example")

    step("with a standby, an upgrade replaces no pod until the operator deletes them")
    before = release.pods()[0]["metadata"]["uid"]
    release.deploy(replicas=2, backup={"directory": "next"})
    assert eventually("the standby", lambda: pods if len(pods := release.pods()) == 2 else None)[0]["metadata"]["uid"] == before
    release.kubectl("delete", "pod", "-l", SELECTOR)
    first.stop()
    pods = start(release)
    writer = await_writer(pods)
    (standby,) = (pod for pod in pods if pod is not writer)

    step("the standby is alive but not ready, and only the writer makes backups")
    eventually("the standby's role", lambda: "standby: another process is the writer" in standby.log())
    assert standby.passes("startup") and standby.passes("liveness") and not standby.passes("readiness")
    assert b"warning" not in writer.execute("cresset hub config check")
    eventually("a backup", lambda: "Backed up" in writer.log("backup"))
    assert standby.log("backup") == ""

    step("the standby takes over from a killed writer")
    writer.stop(signal.SIGKILL)
    await_writer([standby])
    share(standby, "fifth.example")
    standby.execute("cresset search fourth.example")
    standby.stop()

    step("a wrong PIN is tried once, however many pods start and restart")
    release.put("Secret", "pin", {"pin": "wrong-pin"})
    pods = start(release)
    pod = eventually("the refusal", lambda: next((pod for pod in pods if pod.processes["hub"].poll() == 77), None))
    (waiting,) = (other for other in pods if other is not pod)
    eventually("the other pod's advice", lambda: "more attempts could lock it" in waiting.log())
    waiting.stop()
    pod.start("hub")
    eventually("the advice", lambda: "more attempts could lock it" in pod.log())
    release.put("Secret", "pin", {"pin": "right-pin"})
    pod.update_secrets()
    assert len(pod.log().splitlines()) == 1 and not pod.passes("liveness"), pod.log()
    pod.execute("cresset doctor; rm /var/lib/cresset-shared/pin-refused")
    await_writer([pod]).stop()


if __name__ == "__main__":
    parts = {"values": values.check, "volume": on_a_volume, "postgres": on_postgres}
    for part in sys.argv[1:] or parts:
        print(part, flush=True)
        parts[part]()
