"""Child processes that tests break."""

import contextlib
import os
import signal
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from harness import check


class Server:
    """A program that can be killed, paused and started again. The signals reach its descendants too."""

    def __init__(self, command: Sequence[str | Path], log: Path, environment: Mapping[str, str]) -> None:
        self.command, self.log, self.environment = command, log, {**os.environ, **environment}
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=self.environment, cwd="/"
            )

    def runs(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def roots(self) -> list[int]:
        return [self.process.pid] if self.process and self.runs() else []

    def send(self, number: signal.Signals) -> None:
        pids = self.roots()
        for pid in pids:
            # Stopped first, so that it starts no child after the list is read.
            with contextlib.suppress(OSError):
                os.kill(pid, signal.SIGSTOP if number == signal.SIGKILL else number)
                for children in Path(f"/proc/{pid}/task").glob("*/children"):
                    pids.extend(map(int, children.read_text().split()))
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def kill(self) -> None:
        self.send(signal.SIGKILL)
        if self.process:
            self.process.wait()

    def stop(self) -> None:
        if self.process:
            self.process.terminate()
            check(self.process.wait(120) == 0, f"unclean exit; see {self.log}")
