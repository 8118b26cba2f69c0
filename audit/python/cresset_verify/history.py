"""Checks a release of history against the grant in the roster (22.3 and 22.5)."""

from collections.abc import Iterable

from . import cbor
from .cbor import ascending
from .replica import Entry, HistoryRelease, Replica
from .shapes import DecisionTable, HistoryGrant, HistoryRecord, HistoryScope, Id, Marking, Recipient, RosterBody
from .verdict import Fault, require

ENGINE_SUFFIX = "+history"
EXTENSION_KEY = 1002
TLP, GROUPS = 0, 5
GREEN, AMBER = 1, 2
HUBS_MAX, GROUPS_MAX = 256, 1024


def check(
    log: Replica, entry: Entry, roster: RosterBody, table: DecisionTable, extension: object, given: Iterable[set[int]]
) -> None:
    """`given` has the released classes of each recipient."""
    record = cbor.read(HistoryRecord, extension)
    parent, group = record.parent, record.scope.group
    log.check_target(entry, None if parent.log == log.id else parent.log, parent.index, parent.leaf)
    covered = _covered(table, record.scope)
    countries = []
    for hub, classes in zip(table.recipients, given, strict=True):
        if classes:
            within = not hub.named and _is_granted(log, roster, record, hub) and classes <= covered
            require(within, "a hub got history that no grant in the roster covers")
            countries.append(hub.country)
    release = HistoryRelease(entry.index, table.uuid.hex(), countries, group.hex() if group else None, parent.index)
    log.records.history.append(release)


def _is_granted(log: Replica, roster: RosterBody, record: HistoryRecord, hub: Recipient) -> bool:
    if (group := record.scope.group) is None:
        return any(grant.hub == hub.id and grant.since <= record.first_released for grant in _grants(roster))
    earlier = (known.body for known in log.chain.in_force if known.body.version <= roster.version)
    # The release's own roster counts even if a conflicting one appeared later, which the hub could not know.
    return group in hub.groups and any(group in _granted_groups(body) for body in (roster, *earlier))


def _grants(roster: RosterBody) -> list[HistoryGrant]:
    try:
        grants = cbor.read(list[HistoryGrant], roster.history)
    except Fault:
        return []
    return grants if len(grants) <= HUBS_MAX and ascending(grant.hub for grant in grants) else []


def _granted_groups(roster: RosterBody) -> list[bytes]:
    try:
        groups = cbor.read(list[Id], roster.history_groups)
    except Fault:
        return []
    return groups if len(groups) <= GROUPS_MAX and ascending(groups) else []


def _covered(table: DecisionTable, scope: HistoryScope) -> set[int]:
    addressed = scope.group in table.situation.groups

    def marked(marking: Marking) -> bool:
        return scope.group in cbor.read(list[Id], marking.get(GROUPS, []))

    def covers(marking: Marking) -> bool:
        ceiling = AMBER if scope.approver and (addressed or marked(marking)) else GREEN
        return cbor.read(int, marking.get(TLP)) <= ceiling and (GROUPS not in marking or marked(marking))

    in_scope = scope.group is None or any(map(marked, table.classes))
    if not addressed and (table.situation.only or not in_scope):
        return set()
    return {number for number, marking in enumerate(table.classes) if covers(marking)}
