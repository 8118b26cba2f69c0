"""Writes a lake without a hub, with the columns that the scripts in deploy/lake read, and makes those scripts importable."""

import json
import sys
import uuid
from pathlib import Path

import duckdb

SHIPPED = Path(__file__).resolve().parents[2] / "deploy" / "lake"
sys.path.insert(0, str(SHIPPED))
COMMON = {"object_uuid": "varchar", "object_version": "bigint", "hub": "varchar", "marking": "varchar", "shared_at": "timestamp"}
COLUMNS = {
    "objects": COMMON | {"title": "varchar", "tags": "varchar"},
    "observables": COMMON | {"type": "varchar", "value": "varchar", "observable": "varchar", "to_detect": "boolean"},
    "topics": COMMON | {"kind": "varchar", "topic": "varchar"},
}


def marked(*tags: str) -> str:
    return json.dumps(["tlp:green", "PAP:GREEN", *tags])


class Fixture:
    def __init__(self) -> None:
        self.rows: dict[str, list[dict]] = {table: [] for table in COLUMNS}

    def add(self, values=(), tags=(), title: str = "", **cells) -> str:
        """Adds an object with values for detection, and returns its UUID."""
        name = str(uuid.UUID(int=len(self.rows["objects"]) + 1))
        common = {"object_uuid": name, "object_version": 1, "hub": "hub.example", "marking": marked()} | cells
        self.rows["objects"].append(common | {"title": title, "tags": json.dumps(list(tags))})
        self.rows["observables"] += [common | {"type": "domain", "value": one, "observable": one, "to_detect": True} for one in values]
        return name

    def attribute(self, name: str, kind: str, value: str, *tags: str, to_detect: bool = False) -> None:
        common = {"object_uuid": name, "hub": "hub.example", "marking": marked(*tags)}
        self.rows["observables"].append(common | {"type": kind, "value": value, "observable": value if to_detect else None, "to_detect": to_detect})

    def topic(self, name: str, key: str, *tags: str) -> None:
        self.rows["topics"].append({"object_uuid": name, "hub": "hub.example", "marking": marked(*tags), "kind": key.split(":")[0], "topic": key})

    def write(self, folder: Path) -> str:
        for table, columns in COLUMNS.items():
            (folder / table).mkdir(parents=True, exist_ok=True)
            rows = duckdb.sql("SELECT unnest(from_json(?, ?), recursive := true)", params=[json.dumps(self.rows[table]), json.dumps([columns])])
            rows.write_parquet(str(folder / table / "part.parquet"))
        return str(folder)
