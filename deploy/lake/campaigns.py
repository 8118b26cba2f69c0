#!/usr/bin/env python3
"""Clusters the objects of a lake into campaigns, and writes each as a MISP event for `cresset publish`.

An event carries the tags of every marking that went into it, and a hub reads several markings as the strictest of them.
The hub withdraws a published event when one of its inputs is withdrawn.
It needs DuckDB: pip install duckdb
"""

import argparse
import heapq
import json
import uuid
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field

import duckdb
from inputs import (
    CAMPAIGN,
    Derived,
    new_directory,
    opened,
    printable,
    strictest,
    versioned,
    write,
)

NAMESPACE = uuid.UUID("6f1c9a52-30d7-4b0e-8a55-0c2f7e9d41b3")
# A value in more objects than this is shared infrastructure, and would join unrelated campaigns.
OBJECTS_PER_TERM_MAX = 50
# Groups join while their objects are at least this similar on average.
CUT = 0.3
METHODS = ("components", "linkage")

MENTIONS = f"""
CREATE TABLE mentions AS
SELECT object_uuid, false AS is_technique, observable AS term, type, value, marking FROM observables
WHERE observable IS NOT NULL AND to_detect
QUALIFY count(DISTINCT object_uuid) OVER (PARTITION BY observable) <= {OBJECTS_PER_TERM_MAX}
"""
TECHNIQUES = "INSERT INTO mentions SELECT object_uuid, true, technique, 'text', 'shared technique ' || technique, marking FROM techniques"
SHARING = "SELECT list(DISTINCT object_uuid) AS sharing FROM mentions GROUP BY term HAVING len(sharing) > 1"

# Only rare terms make pairs, so there are fewer than 25 for each mention. A common technique adds to pairs that exist anyway.
SIMILARITIES = f"""
WITH counted AS (
  SELECT *, count(*) OVER (PARTITION BY is_technique, term) AS holders FROM (SELECT DISTINCT object_uuid, is_technique, term FROM mentions)
), weighted AS (
  SELECT *, 1 + ln((1 + (SELECT count(DISTINCT object_uuid) FROM mentions)) / (1 + holders)) AS idf FROM counted
), vectors AS MATERIALIZED (
  SELECT *, idf / sqrt(sum(idf * idf) OVER (PARTITION BY object_uuid, is_technique)) AS weight FROM weighted
), rare AS (
  FROM vectors WHERE holders BETWEEN 2 AND {OBJECTS_PER_TERM_MAX}
), common AS (
  SELECT object_uuid, list(term) AS terms, list((term, weight)) AS weights FROM (FROM vectors WHERE holders > {OBJECTS_PER_TERM_MAX}) GROUP BY ALL
), pairs AS (
  SELECT a.object_uuid AS one, b.object_uuid AS other,
    sum(if(is_technique, 0, a.weight * b.weight)) AS by_values, sum(if(is_technique, a.weight * b.weight, 0)) AS by_techniques
  FROM rare a JOIN rare b USING (is_technique, term) WHERE a.object_uuid < b.object_uuid GROUP BY ALL
)
SELECT one, other, round((sqrt(by_values) + by_techniques + coalesce(
  list_sum([mine[2] * b.weights[list_position(b.terms, mine[1])][2] FOR mine IN a.weights]), 0)) / 2, 9)
FROM pairs LEFT JOIN common a ON a.object_uuid = one LEFT JOIN common b ON b.object_uuid = other
ORDER BY one, other
"""

# Each term of a campaign's objects that two of them share, and the markings of all the others.
CONTENTS = """
WITH members AS (SELECT unnest(from_json($members, '[{"object_uuid": "varchar", "campaign": "integer"}]'), recursive := true)),
terms AS (
  SELECT campaign, is_technique, term, count(DISTINCT object_uuid) > 1 AS is_shared,
    arg_max((type, value), (object_uuid, type, value)) AS spelling, list(DISTINCT marking) AS markings
  FROM mentions JOIN members USING (object_uuid) GROUP BY campaign, is_technique, term
)
SELECT campaign, is_technique, if(is_shared, spelling, NULL), markings FROM terms WHERE is_shared OR $is_weighted ORDER BY 1, 2, term
"""


@dataclass
class Campaign:
    """A group of objects, what they share, and the markings of what was compared."""

    sources: list[str]
    # By type and value, whether it is for detection.
    shared: dict[tuple[str, str], bool] = field(default_factory=dict)
    markings: set[str] = field(default_factory=set)


def components(sharing: Iterable[list[str]]) -> list[list[str]]:
    """The connected components of the objects, given those that share each value."""
    parent: dict[str, str] = {}

    def root(node: str) -> str:
        while parent.setdefault(node, node) != node:
            parent[node] = parent[parent[node]]
            node = parent[node]
        return node

    for first, *others in sharing:
        for other in others:
            parent[root(other)] = root(first)
    groups: dict[str, list[str]] = defaultdict(list)
    for node in parent:
        groups[root(node)].append(node)
    return list(groups.values())


def average_linkage(similarities: Iterable[tuple[str, str, float]]) -> list[list[str]]:
    """The groups of at least two objects. A pair that is not given has the similarity 0, and costs nothing."""
    sums: dict[str, dict[str, float]] = defaultdict(dict)
    queue = []
    for one, other, similarity in similarities:
        sums[one][other] = sums[other][one] = similarity
        if similarity >= CUT:
            queue.append((-similarity, one, other))
    heapq.heapify(queue)
    groups = {name: [name] for name in sums}

    def average(one: str, other: str) -> float:
        return sums[one][other] / (len(groups[one]) * len(groups[other]))

    def offer(one: str, other: str) -> None:
        if average(one, other) >= CUT:
            heapq.heappush(queue, (-average(one, other), one, other))

    while queue:
        negated, one, other = heapq.heappop(queue)
        if one not in groups or other not in groups:
            continue
        # An average falls when a group grows. Its entry is corrected here, so that a merge need not visit the larger side's neighbours.
        if average(one, other) < -negated:
            offer(one, other)
            continue
        if len(sums[one]) < len(sums[other]):
            one, other = other, one
        groups[one] += groups.pop(other)
        for neighbour, total in sums.pop(other).items():
            del sums[neighbour][other]
            if neighbour != one:
                sums[one][neighbour] = sums[neighbour][one] = sums[one].get(neighbour, 0) + total
                offer(one, neighbour)
    return [group for group in groups.values() if len(group) > 1]


def find(database: duckdb.DuckDBPyConnection, method: str) -> list[Campaign]:
    """The campaigns of a lake, by one of the METHODS."""
    database.execute(MENTIONS)
    if method == "linkage":
        database.execute(TECHNIQUES)
        groups = average_linkage(database.execute(SIMILARITIES).fetchall())
    else:
        groups = components(sharing for (sharing,) in database.execute(SHARING).fetchall())
    campaigns = [Campaign(sorted(group)) for group in groups]
    members = [{"object_uuid": source, "campaign": number} for number, group in enumerate(groups) for source in group]
    # In a cosine, a term counts even if nobody shares it, and so does its marking.
    rows = database.execute(CONTENTS, {"members": json.dumps(members), "is_weighted": method == "linkage"}).fetchall()
    for number, is_technique, spelling, markings in rows:
        campaigns[number].markings.update(markings)
        if spelling:
            campaigns[number].shared[spelling] = not is_technique
    return campaigns


def derived(campaign: Campaign, inputs: dict[str, str]) -> Derived:
    """The UUID follows from the inputs, so that the same campaign becomes a new version."""
    identity = uuid.uuid5(NAMESPACE, " ".join(campaign.sources))
    title = f"Campaign of {len(campaign.sources)} reports with shared {'indicators' if any(campaign.shared.values()) else 'techniques'}"
    return Derived(identity, title, [*strictest(campaign.markings), CAMPAIGN], campaign.shared, [inputs[name] for name in campaign.sources])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("lake", help="directory of the lake; training tables, if a model is to learn from the result")
    parser.add_argument("out", type=new_directory, help="new directory for the events and the lists of their inputs")
    methods = "components: through any shared value; linkage: by average similarity of values and techniques (default: %(default)s)"
    parser.add_argument("--method", choices=METHODS, default="components", help=methods)
    arguments = parser.parse_args()
    with opened(arguments.lake) as database:
        campaigns = find(database, arguments.method)
        inputs = versioned(database, (name for campaign in campaigns for name in campaign.sources))
    write(arguments.out, (derived(campaign, inputs) for campaign in campaigns))
    print(f"{len(campaigns)} campaigns. See who would get them: cresset publish {printable(arguments.out)} --dry-run")


if __name__ == "__main__":
    main()
