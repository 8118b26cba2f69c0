"""PostgreSQL servers under Patroni. Each reaches etcd, and is reached by the others, through a cable of its own."""

import contextlib
import http.client
import json
import os
import shutil
import subprocess
from pathlib import Path

from harness import free_port
from processes import Server
from relay import Cable

# The same as in deploy/patroni/patroni.yml, which also says why this uses version 2 of etcd's API.
SETTINGS = {"ttl": 20, "loop_wait": 2, "retry_timeout": 5, "synchronous_mode": True, "synchronous_mode_strict": True}
PARAMETERS = {"wal_keep_size": "512MB", "wal_retrieve_retry_interval": "500ms"}


class Database(Server):
    def __init__(self, directory: Path, etcd: int, programs: Path) -> None:
        self.port, self.api, self.cable = free_port(), free_port(), Cable()
        self.data, self.programs = directory / "data", programs
        rewinding = {"use_pg_rewind": True, "remove_data_directory_on_rewind_failure": True}
        config = {
            "scope": "cresset",
            "name": directory.name,
            "etcd": {"hosts": [f"127.0.0.1:{self.cable.relay(etcd)}"], "use_proxies": True},
            "restapi": self.addresses(self.api),
            "watchdog": {"mode": "off"},
            "bootstrap": {
                "dcs": {**SETTINGS, "postgresql": {**rewinding, "parameters": PARAMETERS}},
                "initdb": ["data-checksums", "no-sync", {"encoding": "UTF8"}],
            },
            "postgresql": {
                **self.addresses(self.port),
                "data_dir": str(self.data),
                "bin_dir": str(programs),
                "pgpass": str(directory / "pgpass"),
                "basebackup": {"checkpoint": "fast"},
                "authentication": {"superuser": {"username": "cresset"}, "replication": {"username": "replicator"}},
                "parameters": {"unix_socket_directories": str(directory)},
                "pg_hba": ["host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"],
            },
        }
        directory.mkdir()
        (directory / "patroni.yml").write_text(json.dumps(config))
        command = ["patroni", str(directory / "patroni.yml")]
        if os.geteuid() == 0:
            shutil.chown(directory, "nobody", "nogroup")
            command = ["setpriv", "--reuid", "nobody", "--regid", "nogroup", "--clear-groups", *command]
        super().__init__(command, directory.with_suffix(".log"), {"HOME": str(directory)})

    def addresses(self, port: int) -> dict[str, str]:
        return {"listen": f"127.0.0.1:{port}", "connect_address": f"127.0.0.1:{self.cable.relay(port)}"}

    def roots(self) -> list[int]:
        """Patroni detaches PostgreSQL, which is then known by its data directory."""
        with contextlib.suppress(OSError, ValueError, IndexError):
            pid = int((self.data / "postmaster.pid").read_text().split()[0])
            if bytes(self.data) in Path(f"/proc/{pid}/cmdline").read_bytes():
                return [*super().roots(), pid]
        return super().roots()

    def has_role(self, role: str) -> bool:
        """Asks Patroni's health check `primary`, `replica` or `sync`."""
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.api, timeout=5)) as connection:
            with contextlib.suppress(OSError, http.client.HTTPException):
                connection.request("GET", f"/{role}")
                return connection.getresponse().status == 200
            return False

    def reinitialise(self) -> None:
        """What `patronictl reinit` does: copies the primary's data again."""
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.api, timeout=30)) as connection:
            connection.request("POST", "/reinitialize", json.dumps({"force": True}))
            print(f"{self.data.parent.name} does not stream: {connection.getresponse().read().decode()}", flush=True)

    def query(self, sql: str) -> list[str]:
        url = f"postgresql://cresset@127.0.0.1:{self.port}/postgres?connect_timeout=5"
        command = [str(self.programs / "psql"), "-XAtc", sql, url]
        return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False).stdout.split()


def healthy_primary(databases: list[Database]) -> Database | None:
    """The primary, once all others stream from it and one of them is synchronous."""
    primary = next((database for database in databases if database.has_role("primary")), None)
    # pg_basebackup streams, too, while it rebuilds a standby.
    sql = "SELECT 1 FROM pg_stat_replication WHERE state = 'streaming' AND replay_lsn IS NOT NULL"
    streams = primary.query(sql) if primary else []
    standbys = [database for database in databases if database.has_role("replica")]
    is_safe = len(streams) == len(standbys) == len(databases) - 1 and any(one.has_role("sync") for one in standbys)
    return primary if is_safe else None


def repair_standbys(databases: list[Database]) -> None:
    """Reinitialises those that do not stream. After a failed pg_rewind, Patroni 3.0.2 can leave a former primary diverged."""
    for primary in (database for database in databases if database.has_role("primary")):
        streaming = primary.query("SELECT application_name FROM pg_stat_replication")
        for database in databases:
            if database is not primary and database.data.parent.name not in streaming:
                database.reinitialise()
