"""What the chart renders and refuses, without a running hub."""

import json
import tomllib
from typing import Any

from commands import attempt, run
from release import CHART, Release

TRIAL = {"image": {"repository": "registry.example/cresset"}, "keys": {"kind": "file"}}
DATABASE = {"hosts": ["db-1.example", "db-2.example:5433"], "passwordSecret": "database", "caSecret": "database"}
SERVERS = [{"ipBlock": {"cidr": "192.0.2.1/32"}}]
ON_POSTGRES = {"postgres": DATABASE, "networkPolicy": {"postgres": SERVERS}}

REFUSALS: list[tuple[dict[str, Any], str]] = [
    ({"image": {}}, "image.repository is required"),
    ({"keys": {}}, "keys.module is required"),
    ({"keys": {"module": "/opt/hsm.so"}}, "keys.pinSecret is required"),
    ({"keys": {"kind": "file", "module": "/opt/hsm.so"}}, "the keys would not be on the token"),
    ({"keys": {"kind": "file", "pin": "1234"}}, "'pin' not allowed"),
    ({"replica": 2}, "'replica' not allowed"),
    ({"replicas": 2}, "replicas above 1 need postgres.hosts"),
    ({"userId": 0}, "/userId"),
    ({"volumes": {"data": {"accessMode": "ReadWriteMany"}}}, "/volumes/data/accessMode"),
    ({"volumes": {"data": {"size": "100GB"}}}, "/volumes/data/size"),
    ({"backup": {"directory": "../elsewhere"}}, "/backup/directory"),
    ({"api": {"from": [{"cidr": "10.0.0.0/8"}]}}, "/api/from/0"),
    ({"postgres": {"hosts": ["postgresql://db.example"]}}, "/postgres/hosts/0"),
    ({"postgres": DATABASE | {"hosts": []}}, "postgres.hosts is empty"),
    ({"postgres": DATABASE | {"passwordSecret": ""}}, "postgres.passwordSecret is required"),
    ({"postgres": DATABASE | {"caSecret": ""}}, "postgres.caSecret is required"),
    ({"postgres": DATABASE}, "networkPolicy.postgres is required"),
    (ON_POSTGRES | {"replicas": 2}, "accessMode must be ReadWriteMany"),
    ({"config": "[national"}, "config is not valid TOML"),
    ({"config": '[national]\nlisten = "0.0.0.0:443"'}, "config sets national.listen"),
]


def ports(rules: list[Any]) -> list[list[int]]:
    return [[port["port"] for port in rule["ports"]] for rule in rules]


def check() -> None:
    run("helm", "lint", "--strict", CHART, "-f", "-", stdin=json.dumps(TRIAL).encode())
    for values, message in REFUSALS:
        done = attempt("helm", "template", CHART, "-f", "-", stdin=json.dumps(TRIAL | values).encode())
        assert done.returncode != 0 and message in done.stderr.decode(), (values, done.stderr)

    assigned = run("helm", "template", CHART, "-f", "-", stdin=json.dumps(TRIAL | {"userId": None}).encode()).decode()
    assert "runAsNonRoot: true" in assigned and not any(key in assigned for key in ["runAsUser:", "runAsGroup:", "fsGroup:"])

    release = Release("values", dict(TRIAL))
    release.deploy()
    version = run("cresset", "--version").split()[1].decode()
    assert release.current_pods()[0]["spec"]["containers"][0]["image"] == f"registry.example/cresset:{version}", "update Chart.yaml"
    policy = release.get("networkpolicy", "cresset")["spec"]
    assert ports(policy["ingress"]) == [[7443]], "by default, only other hubs may connect"
    assert ports(policy["egress"]) == [[53, 53, 5353, 5353], [7443, 7480]]

    office = [{"ipBlock": {"cidr": "198.51.100.0/24"}}]
    release.deploy(
        **ON_POSTGRES,
        image={"repository": "registry.example/cresset", "tag": "1", "pullSecrets": ["registry"]},
        peers={"service": {"type": "LoadBalancer", "annotations": {"example.org/pool": "public"}}},
        api={"from": office, "service": {"type": "NodePort"}},
        console={"enabled": True, "from": office, "tlsSecret": "console"},
        metrics={"from": [{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "monitoring"}}}]},
        secrets=["misp"],
        podAnnotations={"example.org/owner": "cert"},
        nodeSelector={"zone": "secure"},
        tolerations=[{"key": "dedicated", "operator": "Exists"}],
        config='[storage]\nrelay_bytes = 10_737_418_240\n[[misp]]\nname = "national"',
    )
    (pod,) = release.current_pods()
    policy = release.get("networkpolicy", "cresset")["spec"]
    assert ports(policy["ingress"]) == [[8443], [8444], [9464], [7443]]
    assert policy["ingress"][0]["from"] == office
    assert policy["egress"][-1]["to"] == SERVERS and ports(policy["egress"])[-1] == [5432, 5433]
    labels = pod["metadata"]["labels"].items()
    assert policy["podSelector"]["matchLabels"].items() <= labels
    services = release.get("services")["items"]
    assert all(service["spec"]["selector"].items() <= labels for service in services)
    targets = {port["targetPort"]: port["port"] for service in services for port in service["spec"]["ports"]}
    assert targets == {port["name"]: port["containerPort"] for port in pod["spec"]["containers"][0]["ports"]}
    secrets = {volume["secret"]["secretName"]: volume["secret"].get("items") for volume in pod["spec"]["volumes"] if "secret" in volume}
    assert secrets["misp"] is None and [item["key"] for item in secrets["database"]] == ["password", "ca.crt"]
    config = tomllib.loads(release.get("configmap", "cresset")["data"]["cresset.toml"])
    assert repr(config["storage"]["relay_bytes"]) == "10737418240" and config["misp"] == [{"name": "national"}]

    run("helm", "-n", "values", "uninstall", "cresset")
    claims = release.get("persistentvolumeclaims")["items"]
    kept = {claim["metadata"]["name"] for claim in claims if "deletionTimestamp" not in claim["metadata"]}
    assert kept == {"backups-cresset", "data-cresset-0", "fence-cresset-0", "shared-cresset"}, kept
