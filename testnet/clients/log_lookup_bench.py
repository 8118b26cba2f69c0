"""Times `cresset lookup --file` beside `grep -F -w -f` with the same indicators, and measures the memory of command and hub.

It fails on a wrong result, not on a slow one.
"""

import argparse
import hashlib
import json
import os
import random
import subprocess
import time
from pathlib import Path

from harness import Hub, check, hubs, program

FEED_VALUES = 100_000
HITS = 100
MIB = 1 << 20
# The exit code of `timeout` for a command that it had to stop.
TIMED_OUT = 124


def invent_value(number: int) -> str:
    """Half are addresses, two fifths names, and the rest hashes. Each number gives another value."""
    if number % 10 < 5:
        # An odd factor permutes the numbers below 2^24.
        host = number * 7919 % (1 << 24)
        return f"{45 + number // (1 << 24)}.{host >> 16}.{host >> 8 & 255}.{host & 255}"
    digest = hashlib.sha256(str(number).encode()).hexdigest()
    return f"www.{digest[:14]}.org" if number % 10 < 9 else digest


def publish_indicators(hub: Hub, folder: Path, count: int) -> Path:
    """Publishes them as feeds, and returns the file of patterns for grep."""
    values = [invent_value(number) for number in range(count)]
    for start in range(0, count, FEED_VALUES):
        feed = folder / f"feed{start}.txt"
        feed.write_text("\n".join(values[start : start + FEED_VALUES]))
        hub.run("publish", "--feed", feed.stem, feed, "--label", "green", "--pap", "green", codes=(0, 3))

    patterns = folder / "patterns.txt"
    patterns.write_text("\n".join(values) + "\n")
    return patterns


def write_log(path: Path, values: list[str], size: int) -> None:
    """Writes a firewall's log that has each value at least once, in random order."""
    shuffle = random.Random(1).shuffle
    with path.open("w") as log:
        while log.tell() < size:
            shuffle(values)
            log.writelines(
                f'date=2026-12-01 time=08:{n % 60:02}:{n % 59:02} devname="fw1" type="traffic" srcip=10.0.0.{n % 200} '
                f'srcport={1024 + n % 60000} dst={value} dstport=443 action="accept" policyid=7 sentbyte={n}\n'
                for n, value in enumerate(values)
            )


def measure(command: list[str | Path], output: Path, codes: tuple[int, ...] = (0,)) -> tuple[float, float, int]:
    """Runs a command, and returns its elapsed seconds, its processor seconds and its peak memory in MiB."""
    start = time.monotonic()
    with output.open("w") as file:
        # A child of this large process would inherit its peak.
        usage = output.with_suffix(".time")
        timed = ["/usr/bin/time", "--quiet", "--format", "%U %S %M", "--output", usage, *command]
        code = subprocess.run(timed, stdout=file, env=os.environ | {"LC_ALL": "C"}, check=False).returncode
    check(code in codes, f"{' '.join(map(str, command))} ended with exit code {code}")

    user, system, peak = usage.read_text().split()
    return time.monotonic() - start, float(user) + float(system), int(peak) // 1024


def read_hub_usage(hub: Hub) -> tuple[float, int]:
    """The hub's processor seconds, and its peak memory in MiB since the last call."""
    process = Path(f"/proc/{hub.pid}")
    ticks = (process / "stat").read_text().rsplit(")", 1)[1].split()[11:13]
    peak = int((process / "status").read_text().split("VmHWM:")[1].split()[0]) // 1024
    (process / "clear_refs").write_text("5")
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK"), peak


def time_lookup(hub: Hub, log: Path, planted: list[str]) -> float:
    result = log.with_suffix(".json")
    before, _ = read_hub_usage(hub)
    elapsed, used, peak = measure([program("cresset"), "--config", hub.config, "--json", "lookup", "--file", log], result)
    after, hub_peak = read_hub_usage(hub)

    report = json.loads(result.read_text())
    check({row["value"] for row in report["values"]} == set(planted), "the known values are not the planted ones")
    print(f"cresset, {log.stat().st_size // MIB} MiB, {report['checked_values']} values: {elapsed:.1f} s")
    print(f"  command: {used:.1f} processor seconds, {peak} MiB; hub: {after - before:.1f} processor seconds, {hub_peak} MiB")
    return elapsed


def compare_with_grep(flags: list[str], patterns: Path, log: Path, limit: int, own: float) -> None:
    """Stops grep after `limit` seconds: with `-w` and a million patterns, it would run for many hours."""
    command: list[str | Path] = ["timeout", str(limit), "grep", *flags, "-f", patterns, log]
    elapsed, used, peak = measure(command, log.with_suffix(".grep"), codes=(0, TIMED_OUT))

    stopped = elapsed >= limit
    print(f"grep {' '.join(flags)}: {'stopped after ' if stopped else ''}{elapsed:.1f} s, {used:.1f} processor seconds, {peak} MiB")
    print(f"  cresset takes {own / elapsed:.2f} of that time")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--indicators", type=int, default=1_000_000, help="default: %(default)s")
    parser.add_argument("--values", type=int, default=200_000, help="distinct values in the log (default: %(default)s)")
    parser.add_argument("--mib", type=int, default=1_024, help="size of the log (default: %(default)s)")
    parser.add_argument("--grep-seconds", type=int, default=240, help="time limit of each run of grep (default: %(default)s)")
    options = parser.parse_args()

    with hubs() as (hub, other, folder):
        other.act("stop")
        patterns = publish_indicators(hub, folder, options.indicators)
        planted = [invent_value(number * (options.indicators // HITS) + number % 10) for number in range(HITS)]
        values = planted + [invent_value(options.indicators + number) for number in range(options.values - HITS)]
        tenth = folder / "tenth.log"
        whole = folder / "whole.log"
        write_log(tenth, values, options.mib * MIB // 10)
        write_log(whole, values, options.mib * MIB)

        # The restart leaves the memory of publishing out.
        hub.act("stop")
        hub.act("start")
        time_lookup(hub, tenth, planted)
        own = time_lookup(hub, whole, planted)

        # Without `-w`, grep also reports parts of other values, but is much faster.
        for flags in (["-F"], ["-F", "-w"]):
            compare_with_grep(flags, patterns, whole, options.grep_seconds, own)


if __name__ == "__main__":
    main()
