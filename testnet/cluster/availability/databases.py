"""PostgreSQL servers under Patroni, set up with the files in deploy/patroni.

Each reaches etcd, and is reached by the others, through a cable of its own.
"""

import contextlib
import http.client
import json
import os
import shutil
import ssl
import subprocess
import sys
from pathlib import Path

import yaml
from harness import check, free_port
from processes import Server
from relay import Cable

SHIPPED = Path(__file__).resolve().parents[3] / "deploy" / "patroni"
# That of every role, as patroni.yml has it.
PASSWORD = "CHANGE-ME"


class Database(Server):
    """The parent of its directory has ca.pem, and db-1.pem and db-1.key for 127.0.0.1, which all servers share."""

    def __init__(self, directory: Path, etcd: int, programs: Path) -> None:
        self.port, self.api, self.cable = free_port(), free_port(), Cable()
        self.directory, self.data, self.programs = directory, directory / "data", programs
        directory.mkdir()
        for name in ("ca.pem", "db-1.pem", "db-1.key"):
            shutil.copy(directory.parent / name, directory)
        (directory / "patroni.yml").write_text(json.dumps(self.configuration(etcd)))
        command = [sys.executable, "-m", "patroni", str(directory / "patroni.yml")]
        if os.geteuid() == 0:
            for path in (directory, *directory.iterdir()):
                shutil.chown(path, "nobody", "nogroup")
            command = ["setpriv", "--reuid", "nobody", "--regid", "nogroup", "--clear-groups", *command]
        super().__init__(command, directory.with_suffix(".log"), {"HOME": str(directory)})

    def configuration(self, etcd: int) -> object:
        """The shipped file, with this machine's addresses, paths and user, and with shortcuts for quick rounds."""
        text = (SHIPPED / "patroni.yml").read_text().replace("postgres peer", "postgres scram-sha-256")
        for path in ("/etc/patroni", "/var/run/postgresql"):
            text = text.replace(path, str(self.directory))
        config = yaml.safe_load(text)
        config |= {"name": self.directory.name, "watchdog": {"mode": "off"}}
        config["etcd3"] |= {"hosts": [f"127.0.0.1:{self.cable.relay(etcd)}"], "use_proxies": True}
        config["restapi"] |= self.addresses("127.0.0.1", self.api)
        # As with the shipped 0.0.0.0, Patroni takes `localhost` for its own server's address.
        config["postgresql"] |= self.addresses("localhost", self.port)
        config["postgresql"] |= {"data_dir": str(self.data), "bin_dir": str(self.programs), "basebackup": {"checkpoint": "fast"}}
        config["bootstrap"]["initdb"].append("no-sync")
        return config

    def addresses(self, host: str, port: int) -> dict[str, str]:
        return {"listen": f"{host}:{port}", "connect_address": f"127.0.0.1:{self.cable.relay(port)}"}

    def connect_api(self, timeout: int) -> contextlib.closing[http.client.HTTPSConnection]:
        context = ssl.create_default_context(cafile=self.directory / "ca.pem")
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        context.load_cert_chain(self.directory / "db-1.pem", self.directory / "db-1.key")
        return contextlib.closing(http.client.HTTPSConnection("127.0.0.1", self.api, timeout=timeout, context=context))

    def roots(self) -> list[int]:
        """Patroni detaches PostgreSQL, which is then known by its data directory."""
        with contextlib.suppress(OSError, ValueError, IndexError):
            pid = int((self.data / "postmaster.pid").read_text().split()[0])
            if bytes(self.data) in Path(f"/proc/{pid}/cmdline").read_bytes():
                return [*super().roots(), pid]
        return super().roots()

    def has_role(self, role: str) -> bool:
        """Asks Patroni's health check `primary`, `replica` or `sync`."""
        with self.connect_api(5) as connection:
            with contextlib.suppress(OSError, http.client.HTTPException):
                connection.request("GET", f"/{role}")
                return connection.getresponse().status == 200
            return False

    def reinitialise(self) -> None:
        """What `patronictl reinit` does: copies the primary's data again."""
        with self.connect_api(30) as connection:
            connection.request("POST", "/reinitialize", json.dumps({"force": True}))
            print(f"{self.data.parent.name} does not stream: {connection.getresponse().read().decode()}", flush=True)

    def psql(self, user: str, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
        """Connects to the database that has the user's name."""
        url = f"postgresql://{user}:{PASSWORD}@127.0.0.1:{self.port}/{user}?connect_timeout=5"
        command: list[str | Path] = [self.programs / "psql", "-XAt", "-v", "ON_ERROR_STOP=1", *arguments, url]
        return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)

    def query(self, sql: str) -> list[str]:
        return self.psql("postgres", "-c", sql).stdout.split()

    def create_role(self) -> None:
        """As the guide does for a hub with gateway processes. The role must be able to do what the hub does after an erasure."""
        further = f"ALTER ROLE cresset PASSWORD '{PASSWORD}'; GRANT pg_read_all_stats TO cresset"
        created = self.psql("postgres", "-f", SHIPPED / "database.sql", "-c", further)
        check(created.returncode == 0, created.stderr)
        retired = self.psql("cresset", "-c", "SELECT pg_switch_wal()", "-c", "CHECKPOINT")
        check(retired.returncode == 0, retired.stderr)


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
    """Reinitialises those that do not stream. A failed pg_rewind can leave a former primary diverged."""
    for primary in (database for database in databases if database.has_role("primary")):
        streaming = primary.query("SELECT application_name FROM pg_stat_replication")
        for database in databases:
            if database is not primary and database.data.parent.name not in streaming:
                database.reinitialise()
