"""What the scripts of this folder may read from a lake, and how they write what they derive from it."""

import argparse
import json
import time
import uuid
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import duckdb

CAMPAIGN, SUGGESTION = "derived:campaign", "derived:suggestion"
TLP = ["tlp:clear", "tlp:green", "tlp:amber", "tlp:amber+strict"]
PAP = ["PAP:CLEAR", "PAP:GREEN", "PAP:AMBER", "PAP:RED"]

# Left out: earlier results, exercises, anonymous sources, and limits that no tag can pass on.
# Techniques are topics. Tags and values add bare ids and links to ATT&CK, and serve a lake from before there was a table of topics.
VIEWS = rf"""
CREATE MACRO is_usable(hub, marking) AS
  hub IS NOT NULL AND NOT regexp_matches(marking, '"(exercise:cresset|cresset:(sharing-groups|classification|identifier)=)');
CREATE MACRO technique_in(text) AS replace(upper(regexp_extract(
  text, '(?i)^(?:|.* - |attack\.|https?://attack\.mitre\.org/(?:wiki/)?techniques?/)(T[01]\d\d\d(?:[./]\d\d\d)?)["/]?$', 1)), '/', '.');
CREATE VIEW derived AS SELECT object_uuid FROM all_objects WHERE regexp_matches(tags, '"({CAMPAIGN}|{SUGGESTION})"');
CREATE VIEW objects AS FROM all_objects ANTI JOIN derived USING (object_uuid) WHERE is_usable(hub, marking);
CREATE VIEW observables AS FROM all_observables ANTI JOIN derived USING (object_uuid) WHERE is_usable(hub, marking);
CREATE VIEW techniques AS
SELECT object_uuid, technique_in(text) AS technique, marking FROM (
  SELECT object_uuid, unnest(from_json(tags, '["varchar"]')) AS text, marking FROM objects
  UNION ALL SELECT object_uuid, split_part(topic, ':', 2), marking FROM all_topics ANTI JOIN derived USING (object_uuid)
    WHERE kind = 'technique' AND is_usable(hub, marking)
  UNION ALL SELECT object_uuid, value, marking FROM observables WHERE type IN ('text', 'comment', 'other', 'link')
) WHERE technique <> '';
"""
NO_TOPICS = "CREATE VIEW all_topics AS SELECT object_uuid, hub, marking, '' AS kind, '' AS topic FROM all_objects LIMIT 0"
VERSIONS = """
SELECT object_uuid, min(object_version) FROM (
  SELECT object_uuid, object_version FROM all_objects UNION SELECT object_uuid, object_version FROM all_observables
) SEMI JOIN (SELECT unnest(from_json(?, '["varchar"]')) AS object_uuid) USING (object_uuid) GROUP BY ALL
"""


@dataclass(frozen=True)
class Derived:
    """A result, to be published as a MISP event."""

    identity: uuid.UUID
    title: str
    tags: list[str]
    # By type and value, whether it is for detection.
    values: dict[tuple[str, str], bool]
    # As UUID@VERSION. They stay out of the event: the hub names each only to those who have it.
    inputs: list[str]


def printable(text: object) -> str:
    """Text that cannot control a terminal."""
    return "".join(letter if letter.isprintable() else ascii(letter)[1:-1] for letter in str(text))


@contextmanager
def opened(lake: str) -> Iterator[duckdb.DuckDBPyConnection]:
    """The views `objects`, `observables` and `techniques`. Ends the program if the lake cannot be read."""
    # Without a temporary directory, no row is left on disk where an erasure would miss it.
    with duckdb.connect(config={"temp_directory": ""}) as database:
        try:
            database.execute("SET enable_progress_bar = false")
            for table in ("objects", "observables"):
                database.read_parquet(f"{lake}/{table}/*.parquet").create_view(f"all_{table}")
            topics = f"{lake}/topics/*.parquet"
            if database.execute("FROM glob(?)", [topics]).fetchall():
                database.read_parquet(topics).create_view("all_topics")
            else:
                database.execute(NO_TOPICS)
            database.execute(VIEWS)
            yield database
        except duckdb.OutOfMemoryException:
            raise SystemExit(f"the lake {printable(lake)} does not fit into memory. Use a machine with more.") from None
        except duckdb.Error as error:
            cause = printable(str(error).partition("\n")[0])
            advice = "Name a directory that `cresset connector lake export` wrote. If it was being updated, run this again."
            raise SystemExit(f"cannot read the lake {printable(lake)}: {cause}\n{advice}") from None


def strictest(markings: Iterable[str]) -> list[str]:
    """The strictest TLP and PAP, and every further condition of any of these cells of the column `marking`."""
    tags: set[str] = {tag for marking in set(markings) for tag in json.loads(marking)}
    labels = [max(tags.intersection(scale), key=scale.index) for scale in (TLP, PAP)]
    return labels + sorted(tags.difference(TLP, PAP))


def versioned(database: duckdb.DuckDBPyConnection, objects: Iterable[str]) -> dict[str, str]:
    """Each object as UUID@VERSION, so that the hub refuses a result from a version that was withdrawn after the export."""
    return {name: f"{name}@{version}" for name, version in database.execute(VERSIONS, [json.dumps(list(objects))]).fetchall()}


def new_directory(text: str) -> Path:
    """The type of an argument that names where results go."""
    if Path(text).exists():
        advice = "Delete it, or name another."
        raise argparse.ArgumentTypeError(f"{printable(text)} exists; events of an earlier run may hold what was withdrawn since. {advice}")
    return Path(text)


def write(out: Path, results: Iterable[Derived]) -> None:
    """Writes each event, and beside it the list of its inputs, where `cresset publish` looks for it."""
    try:
        out.mkdir(mode=0o700, parents=True)
        for result in results:
            attributes = [
                {"uuid": str(uuid.uuid5(result.identity, f"{kind} {value}")), "type": kind, "value": value, "to_ids": to_ids}
                for (kind, value), to_ids in result.values.items()
            ]
            event = {
                "uuid": str(result.identity),
                "info": result.title,
                "timestamp": str(int(time.time())),
                "distribution": "3",
                "Tag": [{"name": name} for name in result.tags],
                "Attribute": attributes,
            }
            # The list first, so that a full disk leaves no event without one.
            (out / f"{result.identity}.json.inputs").write_text("".join(f"{name}\n" for name in result.inputs))
            (out / f"{result.identity}.json").write_text(json.dumps({"Event": event}, indent=1))
    except OSError as error:
        advice = "Name a new directory in a place that you may write to."
        raise SystemExit(f"cannot write to {printable(out)}: {error.strerror}. {advice}") from None
