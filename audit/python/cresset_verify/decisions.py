"""A RELEASE and its decision table (6.7 to 6.9, and step 7 of 10.4). Cedar is not run: answers are taken as recorded."""

from collections import defaultdict
from dataclasses import dataclass
from itertools import pairwise

from . import cbor, history
from .cbor import ascending
from .crypto import label, sha256
from .leaf import URGENT, Kind
from .replica import Entry, Replica
from .roster_rules import ACTIVE
from .rosters import CLOCK_SKEW_SECONDS_MAX
from .shapes import Answer, DecisionTable, Label, Marking, PolicyBundle, Release, RosterBody
from .verdict import Fault, Verdict, require

ENGINES = {"cedar-policy/4.14 cresset-policy/3"}
TERMS_SUFFIX = "+terms"
CONSORTIUM_LAYER, SECOND_PERSON = 1, 1
EXERCISE = 9
ATTRIBUTES_MAX = 2**22
QUEUED_HEADS_MAX = 3


@dataclass
class View:
    label: Label
    relay: int
    hubs: frozenset[bytes]


def label_of(marking: Marking) -> Label:
    return cbor.read(Label, {key: marking.get(key) for key in (0, 1)})


def check_policy(log: Replica, entry: Entry, share: Release) -> None:
    policy = next((bundles for at, bundles in reversed(log.records.policies.items()) if at < entry.index), None)
    require(policy == share.bundles, "the bundles are not those of the last POLICY leaf")


def check_share(log: Replica, entry: Entry, share: Release) -> RosterBody:
    """Checks a RELEASE against the leaves before it, and returns its roster."""
    log.records.release_times.setdefault(share.roster_digest, []).append(entry.leaf.time)
    check_policy(log, entry, share)
    roster = log.name_roster(entry.index, share.roster_version, share.roster_digest)
    newer = (at for version, at in log.records.rosters.items() if at < entry.index and version > share.roster_version)
    if (at := min(newer, default=None)) is not None:
        heads = sum(later.leaf.kind == Kind.HEADS for later in log.entries[at + 1 : entry.index])
        queued = entry.leaf.time <= log.entries[at].leaf.time and heads <= QUEUED_HEADS_MAX
        require(queued, f"decided under an older roster than leaf {at} names")
    return roster


def permitted_views(
    log: Replica, entry: Entry, share: Release, roster: RosterBody, bundles: dict[bytes, PolicyBundle]
) -> list[View]:
    if entry.audit is None:
        raise Fault("the decision table is not shown", Verdict.INCOMPLETE)
    require(sha256(entry.audit) == share.table_digest, "the share names another decision table")
    item = cbor.decode(entry.audit)
    if not isinstance(item, dict):
        raise Fault("malformed decision table")
    engine = cbor.read(str, item.get(0)).removesuffix(history.ENGINE_SUFFIX)
    require(engine.removesuffix(TERMS_SUFFIX) in ENGINES, "the decisions are of an unknown engine", Verdict.INCOMPLETE)
    table = cbor.read(DecisionTable, item)
    check_form(table)
    about = table.uuid, table.version, table.bundles
    require(about == (share.uuid, share.version, share.bundles), "table and share are not about the same release")
    require(table.situation.now <= entry.leaf.time + CLOCK_SKEW_SECONDS_MAX, "the decision is dated after its leaf")
    require(table.situation.lane == bool(entry.leaf.flags & URGENT), "the decision is for another lane")
    exercise = table.classes[table.runs[0].marking_class].get(EXERCISE) is True
    require(table.situation.exercise == exercise, "the decision and the container differ on exercise data")
    _check_recipients(table, roster, log.manifest.hub)
    check_approval(table, item)
    is_known = not table.approval or table.approval.roster_digest in log.chain.digests
    require(is_known, "approved under a roster of another consortium")
    if table.engine != engine:
        given = (set(_permitted(table, hub)) for hub in range(len(table.recipients)))
        history.check(log, entry, roster, table, item.get(history.EXTENSION_KEY), given)
    # The first is a baseline, which is part of the specification and need not be in the bundle.
    require(all(digest in bundles for digest in table.bundles[1:]), "a policy bundle is absent", Verdict.INCOMPLETE)
    agreed = [digest for digest in table.bundles[1:] if bundles[digest].layer == CONSORTIUM_LAYER]
    require(agreed == ([roster.policy] if roster.policy else []), "the consortium's bundle is not the roster's")
    container, known = label_of(table.classes[table.runs[0].marking_class]).tlp, log.records.containers
    known[share.uuid, share.version] = min(container, known.get((share.uuid, share.version), container))
    return list_views(table)


def check_form(table: DecisionTable) -> None:
    classes, used = range(len(table.classes)), [run.marking_class for run in table.runs]
    answers = [(answer.permit, tuple(answer.rules), tuple(answer.obligations)) for answer in table.answers]
    source = table.situation.facts.source if table.situation.facts else None
    rules = (
        (TERMS_SUFFIX in table.engine) == (table.ceiling is not None or source is not None),
        ascending(map(cbor.encode, table.classes)) and ascending(hub.id for hub in table.recipients),
        all(hub.named == (hub.id in table.named) for hub in table.recipients),
        set(used) == set(classes) and all(a != b for a, b in pairwise(used)),
        sum(run.units for run in table.runs) <= ATTRIBUTES_MAX,
        len(table.decisions) == len(classes) * len(table.recipients) and len(table.relay) == len(classes),
        list(dict.fromkeys(table.decisions)) == list(range(len(answers))) and len(set(answers)) == len(answers),
    )
    require(all(rules), "the decision table is inconsistent")


def _check_recipients(table: DecisionTable, roster: RosterBody, own: bytes) -> None:
    require(any((hub.id, hub.country) == (own, table.situation.country) for hub in roster.hubs), "another own country")
    others = [hub for hub in roster.hubs if hub.id != own]
    require([hub.id for hub in others] == [hub.id for hub in table.recipients], "the recipients are not the roster's")
    for hub, recorded in zip(others, table.recipients, strict=True):
        same = all(
            getattr(hub, name) == getattr(recorded, name) for name in ("country", "jurisdiction", "roles", "custody")
        )
        require(same and hub.status in (ACTIVE, recorded.status), f"{hub.domain} is not recorded as the roster has it")


def check_approval(table: DecisionTable, item: dict[int, object]) -> None:
    approval = table.approval
    if approval:
        plan = {key: value for key, value in item.items() if key != 13 and key < cbor.EXTENSION_KEY_MIN}
        plan[5] = cbor.read(dict[int, object], item[5]) | {0: 0}
        digest = sha256(label("plan"), approval.roster_digest, approval.content, cbor.encode(plan))
        require(digest == approval.plan, "another plan was approved")
        require(ascending(approver.user for approver in approval.approvers), "the approvers do not ascend")
    released = (answer for hub in range(len(table.recipients)) for answer in _permitted(table, hub).values())
    if any(SECOND_PERSON in answer.obligations for answer in released):
        approved = approval and any(approver.user != approval.publisher for approver in approval.approvers)
        require(approved, "no second person has approved the release")


def _permitted(table: DecisionTable, hub: int) -> dict[int, Answer]:
    """The classes that a recipient gets. The first unit is the container, without which it gets none."""
    answers = (table.answers[number] for number in table.decisions[hub :: len(table.recipients)])
    permitted = {number: answer for number, answer in enumerate(answers) if answer.permit}
    return permitted if table.runs[0].marking_class in permitted else {}


def list_views(table: DecisionTable) -> list[View]:
    audiences: defaultdict[tuple[tuple[int, frozenset[int]], ...], set[bytes]] = defaultdict(set)
    for position, hub in enumerate(table.recipients):
        if permitted := _permitted(table, position):
            terms = tuple((n, frozenset(answer.obligations) - {SECOND_PERSON}) for n, answer in permitted.items())
            audiences[terms].add(hub.id)
    views = []
    for terms, hubs in audiences.items():
        labels = [label_of(table.classes[number]) for number, _ in terms]
        strictest = Label(max(label.tlp for label in labels), max(label.pap for label in labels))
        views.append(View(strictest, min(table.relay[number] for number, _ in terms), frozenset(hubs)))
    return views
