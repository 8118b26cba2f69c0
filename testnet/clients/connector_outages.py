"""Stops the peer of every connector of a real hub. Each must raise its Prometheus alert, and lose nothing. Needs promtool and openssl."""

import json
import re
import subprocess
import time
import urllib.request
from pathlib import Path

from connector_peers import Peers, event
from harness import Hub, check, eventually, hubs

RULES = Path(__file__).resolve().parents[2] / "deploy/prometheus/rules.yml"
RULES_TEST = RULES.with_name("rules-test.yml")
ACCOUNT = "export@cert.example"
# Kind, name, alert and settings of each connector. The rules' test uses the same kinds and names.
CONNECTORS = [
    ("misp", "national", "CressetSourceFailing", 'url = "{url}/misp"\nkey_file = "{key}"\nevery = "2s"'),
    ("feed", "osint", "CressetSourceFailing", 'url = "{url}/feed"\nevery = "2s"'),
    ("taxii", "partner", "CressetSourceFailing", 'url = "{url}/taxii"\nevery = "2s"'),
    ("csaf", "vendor", "CressetSourceFailing", 'url = "{url}/csaf/provider-metadata.json"\nallow_unsigned = true\nevery = "2s"'),
    ("exploited", "kev", "CressetSourceFailing", 'url = "{url}/kev/catalogue.json"\nevery = "2s"'),
    (
        "lake",
        "tables",
        "CressetDeliveryFailing",
        'url = "{url}/bucket"\naccount = "{account}"\naccess_key = "id"\nkey_file = "{key}"\nevery = "2s"',
    ),
    ("siem", "soc", "CressetDeliveryFailing", 'url = "{url}/siem"\naccount = "{account}"\nindex = "indicators"'),
    ("notify", "duty", "CressetDeliveryFailing", 'url = "{url}/hook"\nkey_file = "{key}"\nsubscribe = ["alerts"]'),
    ("timestamps", "authority", "CressetTimeStampsFailing", 'url = "{url}/tsa"\nevery = "2s"'),
]


def configure(hub: Hub, peers: Peers) -> None:
    sections = ""
    for kind, name, _, settings in CONNECTORS:
        sections += "\n[timestamps]\n" if kind == "timestamps" else f'\n[[{kind}]]\nname = "{name}"\n'
        sections += settings.format(url=peers.url, key=peers.folder / "secret", account=ACCOUNT)
        sections += f'\nca = "{peers.folder / "tls.pem"}"\nnetworks = ["127.0.0.0/8"]\n'
    hub.act("stop")
    hub.act("configure", sections)
    hub.act("start")
    checked = hub.run("hub", "config", "check")
    listed = {key for key, _ in checked["settings"]}
    check(listed >= {kind for kind, *_ in CONNECTORS} and not checked["warnings"], checked)


def scrape(hub: Hub) -> dict[str, str]:
    with urllib.request.urlopen(f"http://127.0.0.1:{hub.ports['metrics']}/metrics") as response:
        lines = response.read().decode().splitlines()
    return dict(line.rsplit(" ", 1) for line in lines if not line.startswith("#"))


def failing_series(kind: str, name: str) -> str:
    return f'cresset_target_failing{{kind="{kind}",name="{name}"}}'


def scrape_when_all(hub: Hub, failing: bool) -> dict[str, str]:
    def look() -> dict[str, str] | None:
        metrics = scrape(hub)
        return metrics if all(metrics.get(failing_series(kind, name)) == str(int(failing)) for kind, name, *_ in CONNECTORS) else None

    return eventually(f"every connector to {'fail' if failing else 'work'}", look)


def check_alerts(metrics: dict[str, str], failing: bool, folder: Path) -> None:
    """Has promtool evaluate the shipped rules on a hub that exports these metrics for 40 minutes."""
    expected = []
    for kind, name, alert, _ in CONNECTORS if failing else []:
        labels = "" if kind == "timestamps" else f',kind="{kind}",name="{name}"'
        expected.append({"labels": f'{{alertname="{alert}"{labels}}}', "value": 1})
    query = 'count by (alertname, kind, name) (ALERTS{alertstate="firing",alertname=~"Cresset.*Failing"})'
    test = {
        "interval": "1m",
        "input_series": [{"series": series, "values": f"{value}+0x40"} for series, value in metrics.items()],
        "promql_expr_test": [{"expr": query, "eval_time": "40m", "exp_samples": expected}],
    }
    # JSON is YAML.
    (folder / "scraped.yml").write_text(json.dumps({"rule_files": [str(RULES)], "tests": [test]}))
    subprocess.run(["promtool", "test", "rules", folder / "scraped.yml"], check=True)


def check_rules_test(metrics: dict[str, str]) -> None:
    """The rules and their test use what a hub exports, and the test covers every rule and connector."""
    rules, test = RULES.read_text(), RULES_TEST.read_text()

    def shape(series: str) -> str:
        return series if series.startswith("cresset_target_") else re.sub(r'="[^"]*"', "", series)

    tested = set(re.findall(r"series: '(cresset_.*?)'", test))
    unknown = {shape(series) for series in tested} - {shape(series) for series in metrics}
    unknown |= set(re.findall(r"cresset_\w+", rules)) - {series.split("{")[0] for series in metrics}
    check(not unknown, f"the hub does not export {unknown}")
    untested = [alert for alert in re.findall(r"alert: (\w+)", rules) if f'alertname="{alert}"' not in test]
    untested += [kind for kind, name, *_ in CONNECTORS if failing_series(kind, name) not in tested]
    check(not untested, f"the rules' test omits {untested}")


def produce(hub: Hub, peers: Peers, label: str) -> list[str]:
    """Something new for every connector. Returns the values that the hub is to pull."""
    eventually("the log to open", lambda: hub.run("status", codes=None)["gate"] == "open")
    file = peers.folder / f"{label}.json"
    file.write_text(json.dumps(event(f"{label}.hub.outage.example")))
    hub.run("publish", file)
    hub.run("alert", "send", "--title", f"Alert {label}", "--severity", "low", "--label", "green")
    return peers.add_to_sources(label)


def objects_in_lake(hub: Hub) -> int | None:
    summary = hub.run("connector", "lake", "status", codes=None)["lakes"][0]["summary"]
    return summary and summary["rows"].get("objects")


def wait_for_everything(hub: Hub, peers: Peers, label: str, pulled: list[str], since: float) -> None:
    pushed = f"{label}.hub.outage.example"
    for value in pulled:
        eventually(f"{value} at the hub", lambda value=value: hub.run("search", value, codes=None)["values"][0]["objects"])
    cve = peers.exploited[-1]["cveID"]
    eventually(f"{cve} as exploited", lambda: hub.run("reference", "exploited", "show", cve, codes=None)["status"] == "exploited")
    eventually("the event at MISP", lambda: any(one["Event"]["info"] == pushed for one in list(peers.misp.values())))
    eventually("the indicator at the SIEM", lambda: pushed.encode() in peers.indexed)
    eventually("the alert at the webhook", lambda: f"Alert {label}".encode() in peers.notices)
    # The lake's account sees everything here, and its rows are counted from files that the bucket has accepted.
    objects = len(hub.run("list")["objects"])
    eventually("every object in the lake", lambda: objects_in_lake(hub) == objects)
    eventually("a new time stamp", lambda: int(scrape(hub)["cresset_last_time_stamp_timestamp_seconds"]) >= int(since))


def main() -> None:
    with hubs(f"{ACCOUNT} --kind organisation") as (hub, _, folder):
        peers = Peers(folder / "peers")
        try:
            peers.start()
            configure(hub, peers)
            started = time.time()
            wait_for_everything(hub, peers, "before", produce(hub, peers, "before"), started)
            check_alerts(scrape_when_all(hub, failing=False), False, folder)
            print("ok: every connector works, and none raises an alert")

            peers.stop()
            pulled = produce(hub, peers, "during")
            scrape_when_all(hub, failing=True)
            hub.act("kill")
            hub.act("start")
            metrics = scrape_when_all(hub, failing=True)
            check_alerts(metrics, True, folder)
            check_rules_test(metrics)
            warnings = " ".join(hub.run("status", codes=None)["warnings"])
            findings = " ".join(one["finding"] for one in hub.run("doctor", codes=(1,))["checks"] if one["verdict"] == "fail")
            for kind, name, *_ in CONNECTORS:
                check(f"{kind} `{name}` fails" in warnings and f"{kind} `{name}` fails" in findings, f"{kind}: {warnings} {findings}")
            print("ok: with its peer stopped, each connector raises an alert and shows in status and doctor, also after a crash")

            started = time.time()
            peers.start()
            wait_for_everything(hub, peers, "during", pulled, started)
            check_alerts(scrape_when_all(hub, failing=False), False, folder)
            print("ok: each connector has caught up, and the alerts have ended")
        finally:
            peers.stop()


if __name__ == "__main__":
    main()
