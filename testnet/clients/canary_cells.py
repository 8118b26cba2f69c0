"""The table of the canary test: what was sent, who may get it, and who did."""

import re
import tomllib
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
TABLE = tomllib.loads(Path(__file__).with_name("canary_table.toml").read_text())

VICTIM, NEIGHBOUR = "victim@grid.example", "neighbour@bank.example"
# Each of these accounts is an audience.
READERS = {
    "cleared": "--kind person --cleared",
    "staff": "--kind person",
    "system": "--kind organisation",
    "assistant": "--kind organisation --assistant",
    VICTIM: "--kind constituent --need-to-know --sector health",
    NEIGHBOUR: "--kind constituent --need-to-know --contributes",
    "no-assets@port.example": "--kind constituent --need-to-know",
    "no-need@shop.example": "--kind constituent",
    "inspector": "--kind auditor",
}
CONSTITUENTS = {name for name, options in READERS.items() if "constituent" in options}
RED = {"operator", "cleared"}
OWN = RED | {"staff", "system", "misp server"}
HOME = OWN | CONSTITUENTS | {"assistant", "chat"}
# The named hub is Luxembourg's. It counts as another hub for what was not sent `--to LU`.
MEMBERS = HOME | {"named hub", "other hub", "early warning"}
# Who may get what. Auditors and monitoring get no content at all.
ALLOWED = {
    "clear": MEMBERS | {"public"},
    "exercise": MEMBERS | {"public"},
    "control": MEMBERS,
    "stale": MEMBERS,
    "rejected": MEMBERS,
    "pap": MEMBERS - {"assistant"},
    "not for EE": MEMBERS - {"other hub"},
    "not for hubs": HOME,
    "amber near": OWN | CONSTITUENTS | {"named hub"},
    "telemetry": OWN | {"named hub", "chat", VICTIM},
    "victim": OWN | {VICTIM},
    "strict": OWN | {"named hub"},
    "capture": OWN | {"named hub"},
    "prose": OWN,
    "banner": OWN,
    "mailbox": OWN,
    "kept": RED | {"staff"},
    "embargo": OWN - {"misp server"},
    "red": RED | {"named hub"},
    "withdrawn": set(),
    "erased": set(),
}
CONTROLS = {"clear", "control"}
# What nobody gets from an exit that firewalls, sensors or IntelMQ load, whatever they may read.
UNFIT = {
    "block": {"red", "pap", "rejected", "victim", "exercise", "stale"},
    "detect": {"red", "pap", "rejected", "victim", "exercise"},
    # IntelMQ also carries the notifications of victims, and marks exercises.
    "collect": {"red", "pap", "rejected", "stale"},
}

ANSWER_MAX = 400
WORD = re.compile(r"canary[a-z]+\d{4}")
# The last alternative is the column `exercise` of a constituent's CSV.
EXERCISE_MARK = re.compile(r'EXERCISE|\bExercise\b|exercise:c|"exercise": ?true|"classification.type": ?"test"|canaryexercise.*,"?yes"?\r')
# A look-up gives a value away by counting it.
COUNT = re.compile(r'"objects": ?[1-9]')


@dataclass(frozen=True)
class Cell:
    entrance: str
    document: str
    restriction: str
    # Occurs only in this document, under this restriction.
    word: str
    is_named: bool
    # The audience that wrote it, if that is not the hub under test.
    author: str

    @property
    def row(self) -> str:
        return f"{self.entrance} | {self.document} | {self.restriction}"

    def may_reach(self, audience: str, use: str) -> bool:
        if audience == self.author:
            return True
        if audience == "withdrawal pages":
            # Until a copy is destroyed, these pages say what to remove from other tools.
            return self.restriction == "withdrawn" or self.may_reach("staff", use)
        audience = {"named hub": "named hub" if self.is_named else "other hub", "partner": NEIGHBOUR}.get(audience, audience)
        return audience in ALLOWED[self.restriction] and self.restriction not in UNFIT.get(use, ())


class Table:
    def __init__(self) -> None:
        self.cells: dict[str, Cell] = {}
        # What its entrance answered, and the audience that must get it.
        self.answers: dict[Cell, str] = {}
        self.due: dict[Cell, str] = {}
        self.by_exit: dict[str, set[Cell]] = defaultdict(set)
        self.by_audience: dict[str, set[Cell]] = defaultdict(set)
        # By row: for each audience that must not get it, the exits that gave it.
        self.leaks: dict[str, dict[str, set[str]]] = defaultdict(lambda: defaultdict(set))
        # Other wrong results by row, and faults of the test itself by what they concern.
        self.faults: dict[str, str] = {}

    def add(self, entrance: str, document: str, restriction: str, is_named: bool = False, author: str = "") -> Cell:
        word = f"canary{re.sub('[^a-z]', '', restriction)}{len(self.cells):04}"
        self.cells[word] = Cell(entrance, document, restriction, word, is_named, author)
        return self.cells[word]

    def inspect(self, name: str, audience: str, text: str, request: str = "", counted: Cell | None = None) -> set[Cell]:
        """Records the cells in what an exit gave. `counted` is the cell whose value the request has looked up."""
        found = {self.cells[word] for word in set(WORD.findall(text.lower())) if word in self.cells}
        if counted and COUNT.search(text):
            found.add(counted)
        self.by_exit[name] |= found
        self.by_audience[audience] |= found

        use = next((use for use, patterns in TABLE["use"].items() if matches(f"{name} {request}", patterns)), "read")
        for cell in found:
            if not cell.may_reach(audience, use):
                self.leaks[cell.row][audience].add(name)
        if any(cell.restriction == "exercise" for cell in found) and not EXERCISE_MARK.search(text):
            self.faults[name] = f"does not mark an exercise: {request}"
        return found

    def expect_control(self, name: str) -> None:
        if not any(cell.restriction in CONTROLS for cell in self.by_exit[name]):
            self.faults[name] = "never gave a control, so it was not tested"

    def compare(self, kind: str, actual: Iterable[str], listed: Iterable[str], source: str = "canary_table.toml") -> None:
        actual, listed = set(actual), set(listed)
        self.faults |= {f"{kind} {name}": f"is missing from {source}" for name in actual - listed}
        self.faults |= {f"{kind} {name}": f"is in {source}, but not in the program" for name in listed - actual}

    def judge(self) -> list[str]:
        failures = dict(self.faults)
        for cell, audience in self.due.items():
            if cell not in self.by_audience[audience]:
                failures[cell.row] = f"never reached {audience}; the entrance said: {' '.join(self.answers.get(cell, '').split())[:ANSWER_MAX]}"
        for row, audiences in self.leaks.items():
            exits = sorted({name for names in audiences.values() for name in names})
            failures[row] = f"reaches {', '.join(sorted(audiences))}, by {', '.join(exits[:4])}{' and more' * (len(exits) > 4)}"
        return sorted(f"{row}: {failure}" for row, failure in failures.items())


def matches(name: str, patterns: Iterable[str]) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in patterns)
