"""Adds and reads STIX objects over TAXII: a hub beside medallion and OpenTAXII, with one client and over HTTPS.

The hub is measured twice, first with few objects held and then with --held. It signs, logs and encrypts what it is given, and a second
hub on the same machine receives it meanwhile.
"""

import argparse
import json
import time

import requests
from harness import hubs
from taxii_support import MEDIA_TYPE, PASSWORD, USER, indicator, peer

BATCH = 1_000


class Client:
    def __init__(self, url, certificate, credentials):
        self.url, self.count = f"{url}objects/", 0
        self.session = requests.Session()
        self.session.trust_env = False
        self.session.verify, self.session.auth = certificate, credentials
        self.session.headers.update({"Accept": MEDIA_TYPE, "Content-Type": MEDIA_TYPE})

    def add(self, count):
        """Objects a second, without the time that it takes to make them."""
        seconds = 0.0
        for start in range(self.count, self.count + count, BATCH):
            numbers = range(start, min(start + BATCH, self.count + count))
            body = json.dumps({"objects": [indicator(number) for number in numbers]})
            began = time.perf_counter()
            status = self.session.post(self.url, data=body).json()
            seconds += time.perf_counter() - began
            assert status.get("success_count") == len(numbers), str(status)[:500]
        self.count += count
        return count / seconds

    def read(self, count, **query):
        """Objects a second, in pages that nobody has read before."""
        began, ids = time.perf_counter(), set()
        while len(ids) < count:
            page = self.session.get(self.url, params={"limit": BATCH, **query}).json()
            ids.update(item["id"] for item in page["objects"] if item["type"] == "indicator")
            if not page.get("more"):
                break
            query["next"] = page["next"]
        assert len(ids) == count, f"{len(ids)} of {count} objects"
        return count / (time.perf_counter() - began)


def measure_hub(client, count):
    now = time.time()
    since = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(now)) + f".{int(now % 1 * 1e6):06}Z"
    return client.add(count), client.read(count, added_after=since), client.count


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--opentaxii", required=True, metavar="PYTHON", help="a Python with OpenTAXII")
    parser.add_argument("--objects", type=int, default=20_000, help="objects of each measurement of the hub")
    parser.add_argument("--held", type=int, default=200_000, help="objects that the hub holds after the second")
    parser.add_argument("--peer-objects", type=int, default=2_000, help="objects for each peer, which slows as it fills")
    options = parser.parse_args()
    rows = {}
    with hubs("bench@cert.example --kind organisation --publishes") as (hub, _, folder):
        for name, arguments, credentials in [("medallion", (), (USER, PASSWORD)), ("opentaxii", (options.opentaxii,), None)]:
            with peer(name, folder, *arguments) as (url, certificate):
                client = Client(url, certificate, credentials)
                rows[name] = client.add(options.peer_objects), client.read(options.peer_objects), client.count
        key = hub.keys["bench@cert.example"]
        client = Client(f"{hub.url}/taxii2/cti/collections/all/", hub.certificate, ("bench", key))
        rows["hub"] = measure_hub(client, options.objects)
        if (missing := options.held - 2 * options.objects) > 0:
            client.add(missing)
            # Dates are given when the collection is next read, and may run ahead of the clock for a moment.
            client.session.get(client.url, params={"limit": 1})
        time.sleep(1)
        rows["hub, filled"] = measure_hub(client, options.objects)
    print(f"{'TAXII':<12}{'held':>10}{'add/s':>10}{'read/s':>10}{'add/medallion':>15}{'read/OpenTAXII':>16}")
    for name, (add, read, held) in rows.items():
        ratios = f"{add / rows['medallion'][0]:>15.1f}{read / rows['opentaxii'][1]:>16.1f}"
        print(f"{name:<12}{held:>10,}{add:>10,.0f}{read:>10,.0f}{ratios}")


if __name__ == "__main__":
    main()
