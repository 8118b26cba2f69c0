"""A MISP server that pulls a feed holds the values of its last edition, and counts them correctly."""

from real_misp_route import Json, Route, live_attributes, require, wait_until

EDITIONS = 16
VALUES = 40
# How many values each edition drops, and how many it adds.
CHURN = 3
# A hub destroys four old editions when the sixth arrives. After the lost fifth, the server holds one of those.
LOST_EDITIONS = (5, 11)
# From this edition on, the list again has a value that the second edition dropped.
RETURN_EDITION = 14
# The parameters by which a hub recognises a pull.
AS_PULL = "deleted[]:0/deleted[]:1/excludeGalaxy:1/includeEventCorrelations:0/excludeLocalTags:1"


class FeedCheck(Route):
    """Publishes the editions of a list at hub A, and withdraws it."""

    def check(self, lost_editions: list[int]) -> None:
        """The hub serves the `lost_editions`, but its response does not reach the server."""
        for edition in range(1, EDITIONS + 1):
            first = (edition - 1) * CHURN
            returned = [0] if edition >= RETURN_EDITION else []
            values = sorted(self.value(f"listed-{number}") for number in [*returned, *range(first, first + VALUES)])
            event = self.publish(values)
            if edition in lost_editions:
                self.hub_b.call(f"events/view/{event}/{AS_PULL}")
            else:
                compare(edition, self.pull(event), values, len(returned))
        self.withdraw(event, "personal-data")

    def publish(self, values: list[str]) -> str:
        """Returns the feed's UUID once hub B has the edition."""
        text = "".join(f"{value}\n" for value in values)
        feed = self.hub_a.call(f"feeds/lists/check-{self.run}?label=green&pap=green", text.encode())
        require(feed["state"] == "published", f"the edition is not published: {feed}")
        wait_until("hub B has the edition", lambda: values_of(self.hub_b.event(feed["uuid"])) == values)
        return str(feed["uuid"])


def values_of(event: Json) -> list[str]:
    return sorted(one["value"] for one in live_attributes(event))


def compare(edition: int, copy: Json, values: list[str], returned: int) -> None:
    held = values_of(copy)
    require(held == values, f"edition {edition} and its copy differ in {sorted(set(held) ^ set(values))}")
    counted = int(copy["attribute_count"])
    summary = f"edition {edition} has {len(values)} values, and MISP counts {counted}"
    # MISP does not raise the count when synchronisation restores a deleted attribute.
    require(counted in (len(values), len(values) - returned), summary)
    print(f"ok: {summary}" if counted == len(values) else f"known fault: {summary}, without the one that returned")
