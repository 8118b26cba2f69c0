"""What the scripts of this folder may read from a lake, and the marking of what they derive from it."""

import json
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

import duckdb

DERIVED = "derived:campaign"
TLP = ["tlp:clear", "tlp:green", "tlp:amber", "tlp:amber+strict"]
PAP = ["PAP:CLEAR", "PAP:GREEN", "PAP:AMBER", "PAP:RED"]

# Left out: earlier results, exercises, anonymous sources, and limits that no tag can pass on.
# A lake has no column for techniques. They are tags of an object, or values that are an id, a galaxy's name or a link to ATT&CK.
VIEWS = rf"""
CREATE MACRO is_usable(hub, marking) AS
  hub IS NOT NULL AND NOT regexp_matches(marking, '"(exercise:cresset|cresset:(sharing-groups|classification|identifier)=)');
CREATE MACRO technique_in(text) AS replace(upper(regexp_extract(
  text, '(?i)^(?:|.* - |attack\.|https?://attack\.mitre\.org/(?:wiki/)?techniques?/)(T[01]\d\d\d(?:[./]\d\d\d)?)["/]?$', 1)), '/', '.');
CREATE VIEW derived AS SELECT object_uuid FROM all_objects WHERE contains(tags, '"{DERIVED}"');
CREATE VIEW objects AS FROM all_objects ANTI JOIN derived USING (object_uuid) WHERE is_usable(hub, marking);
CREATE VIEW observables AS FROM all_observables ANTI JOIN derived USING (object_uuid) WHERE is_usable(hub, marking);
CREATE VIEW techniques AS
SELECT object_uuid, technique_in(text) AS technique, marking FROM (
  SELECT object_uuid, unnest(from_json(tags, '["varchar"]')) AS text, marking FROM objects
  UNION ALL SELECT object_uuid, value, marking FROM observables WHERE type IN ('text', 'comment', 'other', 'link')
) WHERE technique <> '';
"""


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
            database.execute(VIEWS)
            yield database
        except duckdb.OutOfMemoryException:
            raise SystemExit(f"the lake {printable(lake)} does not fit into memory. Use a machine with more.") from None
        except duckdb.Error as error:
            cause = printable(str(error).partition("\n")[0])
            advice = "Name a directory that `cresset lake export` wrote. If it was being updated, run this again."
            raise SystemExit(f"cannot read the lake {printable(lake)}: {cause}\n{advice}") from None


def strictest(markings: Iterable[str]) -> list[str]:
    """The strictest TLP and PAP, and every further condition of any of these cells of the column `marking`."""
    tags: set[str] = {tag for marking in set(markings) for tag in json.loads(marking)}
    labels = [max(tags.intersection(scale), key=scale.index) for scale in (TLP, PAP)]
    return labels + sorted(tags.difference(TLP, PAP))
