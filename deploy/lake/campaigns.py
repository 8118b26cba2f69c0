#!/usr/bin/env python3
"""Clusters the objects of a lake into campaigns, and writes each as a MISP event for `cresset publish`.

Objects belong together if they share an observable. An event carries the tags of every marking that went into it, and a hub reads
several markings as the strictest of them. It needs DuckDB: pip install duckdb
"""

import argparse
import json
import time
import uuid
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

import duckdb

DERIVED = "derived:campaign"
NAMESPACE = uuid.UUID("6f1c9a52-30d7-4b0e-8a55-0c2f7e9d41b3")
TLP = ["tlp:clear", "tlp:green", "tlp:amber", "tlp:amber+strict"]
PAP = ["PAP:CLEAR", "PAP:GREEN", "PAP:AMBER", "PAP:RED"]
# A value in more objects than this is shared infrastructure, and would join unrelated campaigns.
OBJECTS_PER_VALUE_MAX = 50

# Left out: earlier results, exercises, anonymous sources, and limits that no tag can pass on.
SHARED_VALUES = r"""
SELECT observable, object_uuid, type, value, marking
FROM read_parquet($lake || '/observables/*.parquet')
WHERE observable IS NOT NULL AND to_detect AND hub IS NOT NULL
  AND NOT regexp_matches(marking, '"(exercise:cresset|cresset:(sharing-groups|classification|identifier)=)')
  AND object_uuid NOT IN (SELECT object_uuid FROM read_parquet($lake || '/objects/*.parquet') WHERE contains(tags, $derived))
QUALIFY count(DISTINCT object_uuid) OVER (PARTITION BY observable) BETWEEN 2 AND $objects_max
ORDER BY ALL
"""


@dataclass(frozen=True)
class Report:
    """An object's mention of a value that others mention too."""

    observable: str
    object_uuid: str
    type: str
    value: str
    marking: str


def cluster(reports: list[Report]) -> list[list[Report]]:
    """The connected components of the graph of objects and observables."""
    parent: dict[str, str] = {}

    def root(node: str) -> str:
        while parent.setdefault(node, node) != node:
            parent[node] = parent[parent[node]]
            node = parent[node]
        return node

    first_with: dict[str, str] = {}
    for report in reports:
        parent[root(report.object_uuid)] = root(first_with.setdefault(report.observable, report.object_uuid))
    campaigns: dict[str, list[Report]] = defaultdict(list)
    for report in reports:
        campaigns[root(report.object_uuid)].append(report)
    return list(campaigns.values())


def strictest(reports: list[Report]) -> list[str]:
    """The strictest TLP and PAP, and every further condition of any input."""
    tags: set[str] = {tag for report in reports for tag in json.loads(report.marking)}
    labels = [max(tags.intersection(scale), key=scale.index) for scale in (TLP, PAP)]
    return labels + sorted(tags.difference(TLP, PAP))


def event(reports: list[Report]) -> tuple[uuid.UUID, dict[str, object]]:
    """The UUID follows from the inputs, so that the same campaign becomes a new version."""
    sources = sorted({report.object_uuid for report in reports})
    identity = uuid.uuid5(NAMESPACE, " ".join(sources))
    values = {(report.type, report.value): True for report in {one.observable: one for one in reports}.values()}
    values |= {("text", f"derived from {source}"): False for source in sources}
    attributes = [
        {"uuid": str(uuid.uuid5(identity, f"{kind} {value}")), "type": kind, "value": value, "to_ids": to_ids}
        for (kind, value), to_ids in values.items()
    ]
    return identity, {
        "uuid": str(identity),
        "info": f"Campaign of {len(sources)} reports with shared indicators",
        "timestamp": str(int(time.time())),
        "distribution": "3",
        "Tag": [{"name": name} for name in [*strictest(reports), DERIVED]],
        "Attribute": attributes,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("lake", help="directory of the lake; training tables, if a model is to learn from the result")
    parser.add_argument("out", type=Path, help="new directory for the events")
    arguments = parser.parse_args()
    if arguments.out.exists():
        parser.error(f"{arguments.out} exists; events of an earlier run may hold what was withdrawn since")
    parameters = {"lake": arguments.lake, "derived": f'"{DERIVED}"', "objects_max": OBJECTS_PER_VALUE_MAX}
    campaigns = cluster([Report(*row) for row in duckdb.execute(SHARED_VALUES, parameters).fetchall()])
    arguments.out.mkdir(mode=0o700, parents=True)
    for identity, content in map(event, campaigns):
        (arguments.out / f"{identity}.json").write_text(json.dumps({"Event": content}, indent=1))
    print(f"{len(campaigns)} campaigns. See who would get them: cresset publish {arguments.out} --dry-run")


if __name__ == "__main__":
    main()
