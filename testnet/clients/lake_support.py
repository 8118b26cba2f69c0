"""The places that a lake is in, and the engines that read it, for lake_queries.py."""

import json
import re
import shutil
import urllib.request
from pathlib import Path

import duckdb
from harness import eventually

SHIPPED = Path(__file__).resolve().parents[2] / "deploy/lake"
BUCKET = "cresset"


class Directory:
    def __init__(self, folder: Path) -> None:
        self.folder = folder / "target"

    def settings(self, prefix: str) -> str:
        return f'directory = "{self.folder / prefix}"\n'

    def read(self, path: str) -> bytes:
        return (self.folder / path).read_bytes()

    def local(self, prefix: str) -> Path:
        return self.folder / prefix


class Bucket:
    def __init__(self, folder: Path, url: str, ca: str, access_key: str, secret: str) -> None:
        import boto3

        self.folder, self.url, self.ca, self.access_key = folder, url, ca, access_key
        (folder / "s3.key").write_text(secret)
        keys = {"aws_access_key_id": access_key, "aws_secret_access_key": secret}
        self.client = boto3.client("s3", endpoint_url=url, verify=ca, region_name="us-east-1", **keys)
        self.client.create_bucket(Bucket=BUCKET)

    def settings(self, prefix: str, bucket: str = BUCKET, key_file: str = "s3.key") -> str:
        return (
            f'url = "{self.url}/{bucket}"\nprefix = "{prefix}"\naccess_key = "{self.access_key}"\n'
            f'key_file = "{self.folder / key_file}"\nca = "{self.ca}"\nnetworks = ["127.0.0.0/8"]\n'
        )

    def read(self, path: str) -> bytes:
        return self.client.get_object(Bucket=BUCKET, Key=path)["Body"].read()

    def local(self, prefix: str) -> Path:
        """A new copy. DuckDB would have to download an extension to read S3 itself."""
        copy = self.folder / "copy"
        shutil.rmtree(copy / prefix, ignore_errors=True)
        for page in self.client.get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix=f"{prefix}/"):
            for key in (entry["Key"] for entry in page.get("Contents", [])):
                (copy / key).parent.mkdir(parents=True, exist_ok=True)
                (copy / key).write_bytes(self.read(key))
        return copy / prefix


def statements(file: str, lake: str = "") -> list[str]:
    text = re.sub(r"^--.*\n", "", (SHIPPED / file).read_text(), flags=re.MULTILINE).replace("LAKE", lake)
    return [statement for statement in text.split(";") if statement.strip()]


class DuckDb:
    def __init__(self, target: Directory | Bucket) -> None:
        self.target = target

    def query(self, sql: str) -> list[tuple]:
        with duckdb.connect(config={"autoinstall_known_extensions": False}) as connection:
            connection.execute("SET TimeZone = 'Asia/Tokyo'")
            for statement in statements("duckdb.sql", str(self.target.local("tables"))):
                connection.execute(statement)
            return connection.execute(sql).fetchall()


class Trino:
    def __init__(self, port: int) -> None:
        import trino

        self.port = port
        self.errors = (trino.exceptions.Error, OSError, ValueError)
        self.connection = trino.dbapi.connect("127.0.0.1", port, "test", catalog="lake", schema="cresset", timezone="Asia/Tokyo")
        eventually("Trino", self.is_ready)
        self.query("CREATE SCHEMA cresset")
        for statement in statements("trino.sql", f"s3://{BUCKET}/tables"):
            self.query(statement)

    def is_ready(self) -> bool:
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{self.port}/v1/info") as response:
                is_starting = json.load(response)["starting"]
            return not is_starting and bool(self.query("SELECT node_id FROM system.runtime.nodes"))
        except self.errors:
            return False

    def query(self, sql: str) -> list[tuple]:
        return [tuple(row) for row in self.connection.cursor().execute(sql).fetchall()]
