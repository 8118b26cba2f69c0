"""Checks two hubs against two real MISP servers: one pushes to its hub, and the other pulls from the other hub.

Use test servers: the checks add an organisation, a sharing group, a cluster and events to them, and change no setting.
See docs/contributing/testnet.md.
"""

import argparse
from contextlib import ExitStack

from real_misp_feed import LOST_EDITIONS, FeedCheck
from real_misp_fields import FieldCheck
from real_misp_large import ATTRIBUTES_MIN, LargeEventCheck
from real_misp_route import Api

CHECKS = ("fields", "large", "feed")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("misp-a", "misp-b", "hub-a", "hub-b"):
        parser.add_argument(f"--{name}", nargs=3, required=True, metavar=("URL", "KEY_FILE", "CA_FILE"))
    parser.add_argument("--group", required=True, metavar="UUID", help="a sharing group that both hubs are in")
    parser.add_argument("--peer-ports", nargs="+", type=int, metavar="PORT", help="of all hubs, on this machine")
    parser.add_argument("--attributes", type=int, default=3000, help="size of the large event (default: 3000)")
    parser.add_argument("--lost", nargs="*", type=int, default=LOST_EDITIONS, help="editions whose pull is lost")
    parser.add_argument("--only", nargs="+", choices=CHECKS, default=CHECKS, help="the checks to run (default: all)")
    arguments = parser.parse_args()
    if "large" in arguments.only and not arguments.peer_ports:
        parser.error("the check `large` needs --peer-ports to measure the traffic between hubs")
    if arguments.attributes < ATTRIBUTES_MIN:
        parser.error(f"--attributes must be at least {ATTRIBUTES_MIN}, or the hubs' other traffic hides the event")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    a, b, hub_a, hub_b = (Api(*one) for one in (arguments.misp_a, arguments.misp_b, arguments.hub_a, arguments.hub_b))
    print("MISP", " and ".join(server.call("servers/getVersion")["version"] for server in (a, b)))
    if "fields" in arguments.only:
        print("fields, from A to B")
        with ExitStack() as cleanup:
            FieldCheck(a, b, hub_a, hub_b, cleanup).check(arguments.group)
    for direction, route in (("A to B", (a, b, hub_a, hub_b)), ("B to A", (b, a, hub_b, hub_a))):
        if "large" in arguments.only:
            print(f"large, from {direction}")
            with ExitStack() as cleanup:
                LargeEventCheck(*route, cleanup).check(arguments.attributes, arguments.peer_ports)
        if "feed" in arguments.only:
            print(f"feed, from {direction}")
            with ExitStack() as cleanup:
                FeedCheck(*route, cleanup).check(arguments.lost)


if __name__ == "__main__":
    main()
