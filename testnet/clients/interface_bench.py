"""Times every command, route and console page at a small pool and a large one. It fails if a call fails, not if it is slow.

Once it is filled, the hub is restarted. A call's first run after that counts as cold, and the median of its next runs as warm.
Calls share caches, so use --only to get the cold time of one alone.
"""

import argparse
import os
import re
import shlex
import statistics
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory

from canaries import wait_until_open
from canary_cells import matches
from canary_clients import Api, Console, Reply, hidden_fields
from canary_exits import PLACEHOLDER
from harness import Hub, check, hubs, program
from interface_calls import TABLE, Call, Interfaces
from interface_pool import ACCOUNTS, ACTORS, POPULAR, Pool

# A small answer may take twice as long from the large pool, or any time below the floor.
SMALL_BYTES_MAX, RATIO_MAX, FLOOR_MS = 64 << 10, 2, 20
# The hub counts as idle once it has used less than this share of a processor for a moment.
IDLE_SHARE, IDLE_MOMENT_S, IDLE_WAIT_S_MAX = 0.2, 0.05, 120
# The exit codes of a command whose object waits to be signed, and of a search without a hit.
ACCEPTED, NOT_FOUND = 3, 5
# The status with which a hub refuses an export above its stated limit.
TOO_LARGE = 413
CALL_WIDTH = 110


@dataclass(frozen=True)
class Answer:
    size: int
    failure: str = ""
    is_too_large: bool = False


@dataclass(frozen=True)
class Run:
    elapsed_ms: float
    processor_ms: float
    answer: Answer


def read_processor_ms(hub: Hub) -> float:
    # The clock id that `clock_getcpuclockid` gives for a process.
    return 1000 * time.clock_gettime(~(hub.pid or 0) << 3 | 2)


def wait_until_idle(hub: Hub) -> None:
    """So that no call is charged with the background work of the one before."""
    deadline = time.monotonic() + IDLE_WAIT_S_MAX
    while time.monotonic() < deadline:
        used = read_processor_ms(hub)
        time.sleep(IDLE_MOMENT_S)
        if read_processor_ms(hub) - used < 1000 * IDLE_MOMENT_S * IDLE_SHARE:
            return


class Client:
    def __init__(self, pool: Pool) -> None:
        self.hub, self.api, self.console = pool.hub, Api(pool.hub), Console(pool.hub, "staff")
        self.consoles = {"staff": self.console, "auditor": Console(pool.hub, "auditor")}
        self.token = hidden_fields(self.console.fetch("GET", "/alerts/new"))["token"]
        # The handshake is no part of the first call.
        self.api.call("staff", "GET", "/health/live")

    def find_links(self) -> dict[str, str]:
        """The console puts what is searched for into its addresses only in encrypted form."""

        def search(**fields: str) -> str:
            return self.console.post("/search", {"token": self.token, **fields}).headers["Location"]

        def find_profile(text: str) -> str:
            links = re.findall(r'href="/about/([\w-]+)', self.console.fetch("GET", search(text=text)).body.decode())
            return str(links[0])

        pages = {"search_token": search(text="phishing"), "list": search(values=f"{POPULAR}\nunknown.example")}
        pages = {name: page.split("/")[-1] for name, page in pages.items()}
        return pages | {"popular_token": find_profile(POPULAR), "actor_token": find_profile(ACTORS[0])}

    def time_call(self, call: Call, names: dict[str, str]) -> Run:
        request = PLACEHOLDER.sub(lambda match: names[match[1]], call.request)
        account = next((name for name, patterns in TABLE["callers"].items() if matches(call.interface, patterns)), "staff")
        with TemporaryDirectory() as scratch:
            senders: dict[str, Callable[[], Answer]] = {
                "command": lambda: self.run_command(request.replace("OUT", f"{scratch}/out")),
                "route": lambda: self.call_route(account, *request.split(" ", 2)),
                "page": lambda: self.open_page(account, *request.split(" ", 2)),
            }
            wait_until_idle(self.hub)

            began, used = time.perf_counter(), read_processor_ms(self.hub)
            try:
                answer = senders[call.kind]()
            except (AssertionError, OSError) as error:
                # A timeout at one call must not cost the figures of all others.
                answer = Answer(0, str(error))
            elapsed_ms, processor_ms = 1000 * (time.perf_counter() - began), read_processor_ms(self.hub) - used

            written = sum(file.stat().st_size for file in Path(scratch).rglob("*") if file.is_file())
        return Run(elapsed_ms, processor_ms, replace(answer, size=answer.size + written))

    def run_command(self, arguments: str) -> Answer:
        command = [str(program("cresset")), "--config", str(self.hub.config), *shlex.split(arguments)]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, env=os.environ | self.hub.environment, capture_output=True, text=True, check=False)
        if done.returncode in (0, ACCEPTED) or (done.returncode == NOT_FOUND and arguments.startswith("search ")):
            return Answer(len(done.stdout))
        return Answer(0, f"exit code {done.returncode}: {done.stderr or done.stdout}")

    def call_route(self, account: str, method: str, target: str, body: str = "") -> Answer:
        headers = {"Content-Type": "application/taxii+json"} if target.startswith("/taxii2/") else {}
        return judge_reply(self.api.call(account, method, target, body, headers))

    def open_page(self, account: str, method: str, target: str, form: str = "") -> Answer:
        if method == "GET":
            return judge_reply(self.consoles[account].fetch(method, target))
        headers = {"Content-Type": "application/x-www-form-urlencoded"}
        return judge_reply(self.console.fetch(method, target, f"token={self.token}&{form}".encode(), headers))


def judge_reply(reply: Reply) -> Answer:
    if reply.status == TOO_LARGE:
        return Answer(0, is_too_large=True)

    is_signed_out = reply.headers.get("Location", "").startswith("/signin")
    # MCP reports its errors with status 200.
    is_tool_error = b'"isError":true' in reply.body
    if reply.status >= 400 or is_signed_out or is_tool_error:
        return Answer(0, f"status {reply.status}: {reply.body.decode(errors='replace')}")
    return Answer(len(reply.body))


@contextmanager
def filled_pool(size: int, smallest: int) -> Iterator[Pool]:
    """Each size has hubs of its own, or the writes at the first would slow the calls at the second."""
    with hubs(*(f"{name} {rights}" for name, rights in ACCOUNTS.items())) as (hub, neighbour, folder):
        hub.config.write_text(hub.config.read_text().replace("[national]\n", "[national]\nmcp = true\n"))
        hub.act("configure", "[csaf_provider]\npublic = true")
        pool = Pool(hub, neighbour, folder)
        pool.add_subjects(smallest)

        began = time.monotonic()
        pool.add_events(size)
        print(f"Added {size:,} events in {time.monotonic() - began:.0f} s.", flush=True)
        yield pool


def measure(pool: Pool, reads: list[Call], writes: list[Call], rounds: int) -> dict[Call, list[Run]]:
    # Looking for the links would warm the hub.
    names = pool.names | Client(pool).find_links() | {"review": pool.list_reviews()[0]}
    pool.hub.act("stop")
    pool.hub.act("start")
    wait_until_open(pool.hub)

    client = Client(pool)
    runs = defaultdict(list, {call: [client.time_call(call, names) for _ in range(rounds)] for call in reads})
    for _ in range(rounds if writes else 0):
        names = pool.prepare_writes()
        for call in writes:
            runs[call].append(client.time_call(call, names))
    return runs


def summarise(runs: list[Run]) -> list[float]:
    """Elapsed time cold and warm, then processor time cold and warm."""
    cold, *warm = runs
    elapsed, processor = statistics.median(run.elapsed_ms for run in warm), statistics.median(run.processor_ms for run in warm)
    return [cold.elapsed_ms, elapsed, cold.processor_ms, processor]


class Row:
    def __init__(self, call: Call, small: list[Run], large: list[Run]) -> None:
        self.call, self.answer = call, large[-1].answer
        self.times = list(zip(summarise(small), summarise(large), strict=True))
        self.failure = next((run.answer.failure for run in small + large if run.answer.failure), "")

        is_answered = not (self.failure or self.answer.is_too_large)
        is_small = is_answered and self.answer.size <= SMALL_BYTES_MAX and call.interface not in TABLE["whole_pool"]
        self.is_marked = is_small and any(after > max(RATIO_MAX * before, FLOOR_MS) for before, after in self.times)

    def rank(self) -> tuple[bool, float]:
        return self.is_marked, max(after for _, after in self.times)

    def __str__(self) -> str:
        size = "failed" if self.failure else "too large" if self.answer.is_too_large else f"{self.answer.size:,}"
        times = "".join(f"{before:8.1f}{after:9.1f}{after / max(before, 0.1):6.1f} |" for before, after in self.times)
        return f"{'!' if self.is_marked else ' '}{times}{size:>11}  {str(self.call)[:CALL_WIDTH]}"


def print_table(rows: list[Row], sizes: list[int]) -> None:
    print(" " + "".join(f"{title:>23} |" for title in ("elapsed ms, cold", "elapsed ms, warm", "hub CPU ms, cold", "hub CPU ms, warm")))
    print(" " + f"{sizes[0]:8,}{sizes[1]:9,}{'ratio':>6} |" * 4 + f"{'bytes':>11}  call")
    print(*sorted(rows, key=Row.rank, reverse=True), sep="\n")
    marked = sum(row.is_marked for row in rows)
    print(f"! marks {marked} of {len(rows)} calls: at most {SMALL_BYTES_MAX >> 10} KiB, over {FLOOR_MS} ms, and a ratio above {RATIO_MAX}.")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="only check that every interface is timed or exempt; starts no hub")
    parser.add_argument("--events", type=int, nargs=2, default=[10_000, 100_000], metavar=("SMALL", "LARGE"), help="default: %(default)s")
    parser.add_argument("--warm", type=int, default=3, help="warm runs of each call (default: %(default)s)")
    parser.add_argument("--only", default="", metavar="TEXT", help="time only the calls with this text; one write selects all writes")
    options = parser.parse_args()
    if not 10 <= options.events[0] < options.events[1] or options.warm < 1:
        parser.error("it takes 10 <= SMALL < LARGE, and at least one warm run")
    return options


def main() -> None:
    options, interfaces = parse_options(), Interfaces()
    if faults := interfaces.find_faults():
        sys.exit("\n".join(f"error: {fault}" for fault in faults))
    print(f"{len(interfaces.methods)} interfaces, of which {len(interfaces.exempt)} are exempt.", flush=True)
    if options.check:
        return

    reads = [call for call in interfaces.reads if options.only in str(call)]
    # Each write builds on those before it.
    writes = interfaces.writes if any(options.only in str(call) for call in interfaces.writes) else []
    if not reads + writes:
        sys.exit(f"error: no call has the text `{options.only}`")

    measured = []
    for size in options.events:
        with filled_pool(size, options.events[0]) as pool:
            measured.append(measure(pool, reads, writes, 1 + options.warm))

    small, large = measured
    rows = [Row(call, small[call], large[call]) for call in small]
    print_table(rows, options.events)
    failures = [f"\n{row.call}: {' '.join(row.failure.split())[:400]}" for row in rows if row.failure]
    check(not failures, "".join(failures))


if __name__ == "__main__":
    main()
