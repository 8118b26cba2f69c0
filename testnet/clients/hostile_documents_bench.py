"""Measures what hostile documents cost a hub: its peak memory, and the delay of ordinary events that arrive beside them.

Rounds with and without the PDF alternate, so that other load on the machine affects both alike. It fails on a wrong result, not on a slow one.
"""

import argparse
import statistics
import time
from concurrent.futures import ThreadPoolExecutor

from harness import Hub, check, eventually, hubs
from hostile_documents import (
    ERASED,
    find_parser,
    pdf_file,
    peak_mib,
    publish,
    send_list,
    show,
    word_file,
)

# Each of the two pages inflates to 28 MiB, just below the size that the reader refuses.
PAGES = 2
OPERATORS = 7 << 20
WORD_ELEMENTS = 1_400_000
EVENTS_PER_ROUND = 5
IDLE_S = 5


def time_ordinary_event(origin: Hub, holder: Hub) -> float:
    """Seconds from the start of `cresset publish` until `cresset show` at the recipient has the event."""
    start = time.monotonic()
    event = publish(origin, "ordinary.evil-example.net")
    holder.run("show", event, "--wait", "300")
    return time.monotonic() - start


def time_without_pdf(origin: Hub, holder: Hub) -> list[float]:
    return [time_ordinary_event(origin, holder) for _ in range(EVENTS_PER_ROUND)]


def time_beside_pdf(origin: Hub, holder: Hub, pdf: bytes) -> list[float]:
    """The times of the events that are published while the recipient parses the PDF."""
    times: list[float] = []
    with ThreadPoolExecutor() as pool:
        # The recipient may begin before `publish` returns.
        hostile = pool.submit(publish, origin, "slow.evil-example.net", pdf)
        eventually("the recipient's parser", lambda: find_parser(holder))
        while len(times) < EVENTS_PER_ROUND and find_parser(holder):
            times.append(time_ordinary_event(origin, holder))

    holder.run("show", hostile.result(), "--wait", "300")
    wait_until_idle(holder)
    return times


def wait_until_idle(hub: Hub) -> None:
    """A recipient parses a file again after it has stored the event, and that must not slow the round without the PDF."""
    last_busy = time.monotonic()

    def is_idle() -> bool:
        nonlocal last_busy
        if find_parser(hub):
            last_busy = time.monotonic()
        return time.monotonic() - last_busy > IDLE_S

    eventually("the end of parsing", is_idle)


def describe(times: list[float]) -> str:
    return f"median {statistics.median(times):.2f} s, {min(times):.2f} to {max(times):.2f} s, {len(times)} events"


def measure_delay(origin: Hub, holder: Hub, rounds: int) -> None:
    usual: list[float] = []
    beside: list[float] = []
    for number in range(rounds):
        usual += time_without_pdf(origin, holder)
        beside += time_beside_pdf(origin, holder, pdf_file(f"Round {number}", OPERATORS, PAGES))

    check(beside, "the recipient parsed each PDF before an event could be published")
    print(f"without the PDF: {describe(usual)}")
    print(f"beside the PDF:  {describe(beside)}")
    print(f"ratio of the medians: {statistics.median(beside) / statistics.median(usual):.2f}")


def send_remaining_files(origin: Hub, holder: Hub) -> None:
    """Sends the Word file to the recipient, and uploads both files to the origin."""
    word = word_file('<a b=""/>' * WORD_ELEMENTS)
    event = publish(origin, "word.evil-example.net", word)
    holder.run("show", event, "--wait", "300")
    wait_until_idle(holder)

    for name, file in [("word", word), ("pdf", pdf_file("c2.evil-example.net", OPERATORS, PAGES))]:
        status, text = send_list(origin, name, file)
        check(status < 500, text)
        print(f"upload of the {name} file, {len(file) / 1000:.0f} kB: status {status}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, help="rounds of each kind (default: %(default)s)")
    rounds = parser.parse_args().rounds

    with hubs("sensor --kind organisation --publishes") as (origin, holder, _):
        # A recipient parses received files only once it has erased a value.
        earlier = publish(origin, "earlier.evil-example.net", pdf_file(f"From {ERASED}", 0))
        eventually("the first event", lambda: show(holder, earlier))
        holder.run("subject", "erase", ERASED, "--yes", "--reason", "a request")
        wait_until_idle(holder)
        before = [peak_mib(origin), peak_mib(holder)]

        measure_delay(origin, holder, rounds)
        send_remaining_files(origin, holder)
        for name, hub, earlier_peak in zip(["origin", "recipient"], [origin, holder], before, strict=True):
            print(f"peak memory of the {name}: {peak_mib(hub)} MiB; {earlier_peak} MiB before these files")


if __name__ == "__main__":
    main()
