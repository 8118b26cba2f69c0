"""The answers to the shipped queries, computed from what an account gets from the MISP API."""

import math
import time
from collections import defaultdict
from dataclasses import dataclass
from datetime import UTC, datetime

TLP = ["TLP:CLEAR", "TLP:GREEN", "TLP:AMBER", "TLP:AMBER+STRICT"]
WEEK_S = 7 * 86_400


@dataclass(frozen=True)
class Report:
    """One attribute. The hub and the time of sharing are from the log entry of its event."""

    value: str
    event: str
    attribute: str
    tlp: str
    first_seen: int | None
    hub: str
    leaf: int
    shared_at: int


def strictest(labels: list[str]) -> str:
    return max(labels, key=TLP.index)


def by_value(reports: list[Report]) -> list[tuple[str, list[Report], str]]:
    groups = defaultdict(list)
    for report in reports:
        groups[report.value].append(report)
    return [(value, group, strictest([one.tlp for one in group])) for value, group in sorted(groups.items())]


def several_hubs(reports: list[Report]) -> list[tuple]:
    rows = [(value, len({one.hub for one in group}), len({one.event for one in group}), tlp) for value, group, tlp in by_value(reports)]
    return sorted((row for row in rows if row[1] > 1), key=lambda row: (-row[1], -row[2]))


def rising(reports: list[Report]) -> list[tuple]:
    def week(report: Report) -> int:
        return max(0, int(time.time() - (report.first_seen or report.shared_at)) // WEEK_S)

    rows = []
    for value, group, tlp in by_value([report for report in reports if week(report) < 2]):
        this, last = (len({one.event for one in group if week(one) == number}) for number in (0, 1))
        if this > max(1, last):
            rows.append((value, this, last, tlp))
    return sorted(rows, key=lambda row: row[2] - row[1])


def first_reporter(reports: list[Report]) -> list[tuple]:
    rows = []
    for value, group, tlp in by_value(reports):
        first = sorted((min(one.shared_at for one in group if one.hub == hub), hub) for hub in {one.hub for one in group})
        if len(first) > 1:
            when = datetime.fromtimestamp(first[0][0], UTC).replace(tzinfo=None)
            rows.append((value, first[0][1], when, first[1][0] - first[0][0], tlp))
    return rows


def time_to_share(reports: list[Report]) -> list[tuple]:
    rows = []
    for hub in sorted({report.hub for report in reports if report.first_seen}):
        delays = sorted(one.shared_at - one.first_seen for one in reports if one.hub == hub and one.first_seen)
        rows.append((hub, len(delays), *(delays[math.ceil(len(delays) * tenths / 10) - 1] for tenths in (5, 9))))
    return rows


QUERIES = {"several-hubs": several_hubs, "rising": rising, "first-reporter": first_reporter, "time-to-share": time_to_share}
