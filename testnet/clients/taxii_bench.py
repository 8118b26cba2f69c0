"""Adds and reads STIX objects over TAXII: a hub beside medallion and OpenTAXII, with one client and over HTTPS.

The hub is measured twice, first with few objects held and then with --held. It signs, logs and encrypts what it is given, and a second
hub on the same machine receives it meanwhile. The peers hold only --peer-objects: medallion compares each new object with all that it has.
The ratios are to the peers at that size.
"""

import argparse
import json
import time

import requests
from harness import Hub, eventually, hubs
from taxii_support import MEDIA_TYPE, PASSWORD, USER, indicator, peer

BATCH = 1_000
ACCOUNT = "bench@cert.example"
# The least ratios, with the hub filled.
ADD_TARGET, READ_TARGET = 3, 15


class Client:
    def __init__(self, url: str, certificate: str, credentials: tuple[str, str] | None) -> None:
        self.url, self.count, self.last_id = f"{url}objects/", 0, ""
        self.session = requests.Session()
        self.session.trust_env = False
        self.session.verify, self.session.auth = certificate, credentials
        self.session.headers.update({"Accept": MEDIA_TYPE, "Content-Type": MEDIA_TYPE})

    @classmethod
    def of_hub(cls, hub: Hub) -> "Client":
        return cls(f"{hub.url}/taxii2/cti/collections/all/", hub.certificate, ("bench", hub.keys[ACCOUNT]))

    def add(self, count: int) -> float:
        """Objects a second, without the time that it takes to make them."""
        seconds = 0.0
        for start in range(self.count, self.count + count, BATCH):
            objects = [indicator(number) for number in range(start, min(start + BATCH, self.count + count))]
            body, self.last_id = json.dumps({"objects": objects}), objects[-1]["id"]
            began = time.perf_counter()
            status = self.session.post(self.url, data=body).json()
            seconds += time.perf_counter() - began
            assert status.get("success_count") == len(objects), str(status)[:500]
        self.count += count
        return count / seconds

    def read(self, count: int, **query: str) -> float:
        """Objects a second, in pages that nobody has read before."""
        began = time.perf_counter()
        ids: set[str] = set()
        while len(ids) < count:
            page = self.session.get(self.url, params={"limit": str(BATCH), **query}).json()
            ids.update(item["id"] for item in page["objects"] if item["type"] == "indicator")
            if not page.get("more"):
                break
            query["next"] = page["next"]
        assert len(ids) == count, f"{len(ids)} of {count} objects"
        return count / (time.perf_counter() - began)

    def has(self, stix_id: str) -> bool:
        return self.session.get(f"{self.url}{stix_id}/").ok


def measure_hub(client: Client, recipient: Client, count: int) -> tuple[float, float, int]:
    """Adding competes with the recipient for the processor. Reading starts when that has received the last object."""
    now = time.time()
    since = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(now)) + f".{int(now % 1 * 1e6):06}Z"
    added = client.add(count)
    eventually("the second hub", lambda: recipient.has(client.last_id))
    return added, client.read(count, added_after=since), client.count


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--opentaxii", required=True, metavar="PYTHON", help="a Python with OpenTAXII")
    parser.add_argument("--objects", type=int, default=20_000, help="objects of each measurement of the hub")
    parser.add_argument("--held", type=int, default=1_000_000, help="objects that the hub holds after the second")
    parser.add_argument("--peer-objects", type=int, default=1_000, help="objects that each peer gets; more make medallion slower")
    options = parser.parse_args()
    rows = {}
    with hubs(f"{ACCOUNT} --kind organisation --publishes") as (hub, other, folder):
        for name, arguments, credentials in [("medallion", (), (USER, PASSWORD)), ("opentaxii", (options.opentaxii,), None)]:
            with peer(name, folder, *arguments) as (url, certificate):
                client = Client(url, certificate, credentials)
                rows[name] = client.add(options.peer_objects), client.read(options.peer_objects), client.count
        client, recipient = Client.of_hub(hub), Client.of_hub(other)
        rows["hub"] = measure_hub(client, recipient, options.objects)
        if (missing := options.held - 2 * options.objects) > 0:
            client.add(missing)
            eventually("the second hub", lambda: recipient.has(client.last_id))
            # Dates are given when the collection is next read, and may run ahead of the clock for a moment.
            client.session.get(client.url, params={"limit": 1})
        time.sleep(1)
        rows["hub, filled"] = measure_hub(client, recipient, options.objects)
    print(f"{'TAXII':<12}{'held':>10}{'add/s':>10}{'read/s':>10}{'add/medallion':>15}{'read/OpenTAXII':>16}")
    for name, (add, read, held) in rows.items():
        ratios = f"{add / rows['medallion'][0]:>15.1f}{read / rows['opentaxii'][1]:>16.1f}"
        print(f"{name:<12}{held:>10,}{add:>10,.0f}{read:>10,.0f}{ratios}")
    print(f"{'wanted':<42}{f'>= {ADD_TARGET}':>15}{f'>= {READ_TARGET}':>16}")


if __name__ == "__main__":
    main()
