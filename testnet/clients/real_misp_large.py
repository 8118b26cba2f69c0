"""A large event that MISP pushes and edits twice arrives whole, and its edits travel between the hubs as patches."""

import re
import subprocess

from real_misp_route import Json, Route, live_attributes, require, wait_until

ATTRIBUTES_MIN = 2000
# Of the first version's traffic. Both include checkpoints and receipts, which are much larger than a patch.
EDIT_SHARE_MAX = 0.25
COMPARED_FIELDS = ("uuid", "type", "category", "value", "to_ids", "comment")


class LargeEventCheck(Route):
    """Sends one event in three versions, and withdraws it."""

    def check(self, size: int, peer_ports: list[int]) -> None:
        attributes = [self.attribute(f"host-{number}") for number in range(size)]
        event = self.add_event("large", ["tlp:green"], distribution=2, Attribute=attributes)
        whole = self.send(event, size, peer_ports)
        print(f"ok: {size} attributes arrive, with {whole} bytes between hubs")
        for edit in (1, 2):
            changed, deleted = self.uuid(f"host-{edit * size // 3}"), self.uuid(f"host-{edit}")
            self.a.call(f"attributes/edit/{changed}", {"value": self.value(f"changed-{edit}")})
            self.a.call(f"attributes/delete/{deleted}", {})
            self.a.call(f"attributes/add/{event}", self.attribute(f"added-{edit}"))
            traffic = self.send(event, size, peer_ports)
            require(traffic < whole * EDIT_SHARE_MAX, f"edit {edit} took {traffic} bytes, too many for a patch")
            print(f"ok: edit {edit} arrives, with {traffic} bytes between hubs")
        self.withdraw(event, "error")

    def send(self, event: str, size: int, peer_ports: list[int]) -> int:
        """Publishes at A and compares B's copy. Returns the bytes that hubs exchanged until hub B had the version."""
        original = self.a.event(event)

        def has_arrived() -> bool:
            found = self.hub_b.find(f"events/view/{event}/metadata:1")
            return bool(found) and int(found["Event"]["timestamp"]) >= int(original["timestamp"])

        before = bytes_by_connection(peer_ports)
        self.a.call(f"events/publish/{event}", {})
        wait_until("hub B has the version", has_arrived)
        after = bytes_by_connection(peer_ports)
        require(before.keys() <= after.keys(), "a connection between hubs closed, so their traffic is unknown")
        copy = self.pull(event)
        differences = sorted(content_of(original) ^ content_of(copy))
        require(not differences, f"{len(differences)} attributes are at one server only, such as {differences[:3]}")
        live, counted = len(live_attributes(copy)), int(copy["attribute_count"])
        require(live == counted == size, f"the copy has {live} of {size} attributes, and counts {counted}")
        return sum(after.values()) - sum(before.values())


def content_of(event: Json) -> set[tuple[str, ...]]:
    return {tuple(str(one[field]) for field in COMPARED_FIELDS) for one in live_attributes(event)}


def bytes_by_connection(ports: list[int]) -> dict[tuple[str, ...], int]:
    """The bytes received at each end of the connections to these ports. Hubs have no metric for their traffic."""
    ends = " or ".join(f"sport = :{port} or dport = :{port}" for port in ports)
    command = ["ss", "--tcp", "--info", "--numeric", "--no-header", "--oneline", "state", "established", f"( {ends} )"]
    lines = subprocess.check_output(command, text=True).splitlines()
    require(bool(lines), f"no hub on this machine is connected to the ports {ports}")
    return {tuple(line.split()[2:4]): sum(map(int, re.findall(r"bytes_received:(\d+)", line))) for line in lines}
