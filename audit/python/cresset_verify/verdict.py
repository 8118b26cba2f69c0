"""Verdicts and findings (10.5)."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import IntEnum


class Verdict(IntEnum):
    """Ascending by severity."""

    WITNESSED = 0
    RECOVERED = 1
    SIGNED_ONLY = 2
    STALE = 3
    INCOMPLETE = 4
    UNANCHORED = 5
    DIVERGED = 6
    INVALID = 7

    @property
    def label(self) -> str:
        return self.name.replace("_", "-")

    @property
    def exit_code(self) -> int:
        return (0, 13, 10, 11, 12, 20, 30, 40)[self]


class Fault(Exception):
    """A failed check. It ends the current step and becomes a finding."""

    def __init__(self, what: str, verdict: Verdict = Verdict.INVALID) -> None:
        super().__init__(what)
        self.verdict = verdict


class Missing(Fault):
    """A file or roster is absent. Unlike other INCOMPLETE findings this also counts for logs outside the scope."""

    def __init__(self, what: str) -> None:
        super().__init__(what, Verdict.INCOMPLETE)


class UnknownMember(Fault):
    """A map has a key that its shape lacks: a later version may have written it."""


def require(condition: object, otherwise: str, verdict: Verdict = Verdict.INVALID) -> None:
    if not condition:
        raise Fault(otherwise, verdict)


@dataclass(frozen=True)
class Finding:
    verdict: Verdict
    where: str
    what: str
    only_if_in_scope: bytes | None
    """A log id, if the finding counts only while that log is in scope."""


@dataclass
class Findings:
    items: list[Finding] = field(default_factory=list)

    @contextmanager
    def step(self, where: str, log: bytes | None = None) -> Iterator[None]:
        """Records a failure of the enclosed checks and continues after them."""
        try:
            yield
        except Fault as fault:
            always = fault.verdict >= Verdict.DIVERGED or isinstance(fault, Missing)
            self.items.append(Finding(fault.verdict, where, str(fault), None if always else log))
