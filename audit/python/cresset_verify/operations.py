"""How each audited hub was run: restores, key changes, clock jumps and administrative actions (10.11)."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import pairwise

from .events import Activity, ClockJump, LogRecovery, PeerOrder, Restore, TokenRecovery
from .leaf import Kind
from .replica import Replica
from .request import Request
from .rosters import Chain
from .shapes import Hub

EVENTS_MAX = 10_000
ACTIONS = "account_changes", "red_reads", "backups", "backup_checks", "exports", "starts", "other_changes"
ORDERS = "block", "unblock", "quarantine", "lift-quarantine"


@dataclass
class Operation:
    time: int
    kind: str
    members: dict[str, object] = field(default_factory=dict)


@dataclass
class HubOperations:
    hub: str
    events: list[Operation]
    actions: dict[str, int] = field(default_factory=dict)
    activity_digests: int = 0
    partial: bool = False

    def add_log(self, log: Replica, request: Request) -> None:
        hidden = (entry.leaf for entry in log.entries if entry.leaf.kind == Kind.PRIVATE and not entry.opening)
        self.partial |= any(request.includes(leaf.time) for leaf in hidden)

        sealed: dict[bytes, Activity] = {}
        has_block = False
        for slot in log.records.events.slots:
            if slot.index >= log.signed_size:
                break
            if request.includes(slot.time):
                self.partial |= not slot.has_block
                has_block |= slot.has_block
            for time, event in slot.events:
                if not request.includes(time) and not request.includes(slot.time):
                    continue
                if isinstance(event, Activity):
                    sealed.setdefault(event.digest, event)
                else:
                    self.events.append(_to_operation(time, event, log.chain))
                    # The actions between the last slot and the loss of the disk are in no leaf.
                    self.partial |= isinstance(event, Restore)

        self.activity_digests += len(sealed)
        if has_block or sealed:
            self.actions = dict.fromkeys(ACTIONS, 0) | self.actions
        for activity in sealed.values():
            for kind, times in activity.actions:
                self.actions[ACTIONS[kind]] = min(self.actions[ACTIONS[kind]] + times, 2**64 - 1)

    def to_json(self) -> dict[str, object]:
        events = [{"time": event.time, "kind": event.kind} | event.members for event in self.events[-EVENTS_MAX:]]
        return vars(self) | {"events": events, "events_omitted": len(self.events) - len(events)}


def of_logs(logs: list[Replica], chain: Chain, request: Request) -> list[HubOperations]:
    found = []
    for hub in sorted(chain.hubs, key=lambda hub: (hub.domain, hub.id)):
        own = [log for log in logs if any(listed.id == log.id for listed in hub.logs)]
        changes = [change for change in _key_changes(chain, hub.id) if request.includes(change.time)]
        operations = HubOperations(hub.domain, changes)
        for log in sorted(own, key=lambda log: log.id):
            operations.add_log(log, request)

        operations.events.sort(key=lambda event: event.time)
        if own and (operations.events or operations.actions):
            found.append(operations)
    return found


def _key_changes(chain: Chain, hub_id: bytes) -> Iterator[Operation]:
    entries = [(roster.body, hub) for roster in chain.in_force for hub in roster.body.hubs if hub.id == hub_id]
    for (_, old), (roster, new) in pairwise(entries):
        known = _keys(old)
        if kinds := [kind for kind, keys in _keys(new).items() if any(key not in known[kind] for key in keys)]:
            takeover = set(old.tls_keys).isdisjoint(new.tls_keys)
            members = {"roster": roster.version, "keys": kinds, "takeover": takeover}
            yield Operation(roster.issued, "key-change", members)


def _keys(hub: Hub) -> dict[str, list[object]]:
    return {
        "log": [period.keys for log in hub.logs for period in log.periods],
        "TLS": list(hub.tls_keys),
        "authentication": [hub.authentication_key],
        "encryption": list(hub.encryption_keys),
        "recovery": [hub.recovery_key],
    }


def _to_operation(time: int, event: object, chain: Chain) -> Operation:
    if isinstance(event, Restore):
        return Operation(time, "restore", {"backup": event.backup})
    if isinstance(event, LogRecovery):
        return Operation(time, "log-recovery", {"from": event.start, "to": event.end})
    if isinstance(event, ClockJump):
        return Operation(min(event.start, event.end), "clock-jump", {"from": event.start, "to": event.end})
    if isinstance(event, PeerOrder):
        peer = next((hub.domain for hub in chain.hubs if hub.id == event.hub), "unlisted hub")
        return Operation(time, ORDERS[event.order], {"peer": peer})
    return Operation(time, "token-recovery" if isinstance(event, TokenRecovery) else "unknown")
