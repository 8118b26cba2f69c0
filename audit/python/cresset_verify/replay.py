"""The steps of 10.4 in their order, the scope, and the verdict (10.5)."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from . import cbor, directory, notices, operations
from .bundle import Bundle
from .crypto import label, sha256
from .logs import Logs
from .notices import Notice
from .operations import HubOperations
from .partners import Agreements
from .private import PrivateRecords
from .public import PublicRecords
from .replica import HistoryRelease, Replica
from .request import Request, hubs_named
from .rosters import Chain
from .shapes import PolicyBundle, Suspension
from .sources import ArchiveDirectory, Source, Unreadable
from .verdict import Fault, Finding, Findings, Verdict, require


@dataclass
class LogSummary:
    id: str
    origin: str
    size: int
    root: str
    in_scope: bool
    size_in_scope: int
    confirmed_size: int
    verdict: Verdict
    """The verdict based on confirmations alone."""
    confirmed_until: int | None
    other_states: int
    states_needed: int | None
    history: list[HistoryRelease]


@dataclass
class Result:
    findings: list[Finding]
    logs: list[LogSummary] = field(default_factory=list)
    notices: list[Notice] = field(default_factory=list)
    suspensions: list[Notice] = field(default_factory=list)
    operations: list[HubOperations] = field(default_factory=list)

    @property
    def verdict(self) -> Verdict:
        verdicts = [finding.verdict for finding in self.findings] + [log.verdict for log in self.logs if log.in_scope]
        return max(verdicts, default=Verdict.INCOMPLETE)


def replay(sources: Sequence[Source], request: Request, partners: Sequence[Chain] = ()) -> Result:
    """Raises `Unreadable` if a source is not a bundle. `partners` are the roster chains that the auditor has."""
    findings = Findings()
    bundles = _open(sources, request, findings)
    if findings.items or not bundles:
        return Result(findings.items)
    with findings.step("consortium"):
        require(request.consortium, "the consortium was not named", Verdict.UNANCHORED)
    chain = _longest_chain(bundles, findings)
    if not chain.in_force:
        return Result(findings.items)
    for name in request.concerning:
        with findings.step("scope"):
            require(hubs_named(chain.hubs, name), f"no roster lists the hub {name!r}", Verdict.INCOMPLETE)
    policies = policy_bundles(bundles, findings)
    agreements = Agreements(chain)
    agreements.read_chains(bundles, partners, findings)
    replicas: list[Replica] = []
    suspensions: list[Suspension] = []
    for bundle in bundles:
        with findings.step("suspensions"):
            suspensions += chain.read_suspensions(bundle)
        statement = None
        with findings.step("signature.cbor"):
            statements = [chain.check_signature(part) for part in bundle.parts]
            statement = statements[-1] if all(statements) else None
        for listed in bundle.manifest.logs:
            with findings.step(listed.origin, listed.id):
                log = Replica(bundle, listed, chain, findings)
                PublicRecords(log).check()
                if listed.own:
                    log.selection = request.selection([entry.leaf.time for entry in log.entries], statement, chain.hubs)
                    PrivateRecords(log, policies, agreements, request.public_only).check()
                replicas.append(log)
    logs = Logs(replicas, chain, request, findings)
    logs.compare()
    scope = _scope(bundles, logs)
    for log_id in sorted(scope - logs.counted.keys()):
        with findings.step(f"log {log_id.hex()}"):
            raise Fault("it is in scope, but no bundle has a valid copy", Verdict.INCOMPLETE)
    summaries = [
        _judge(log, logs, log.id in scope) for log in sorted(logs.counted.values(), key=lambda log: log.origin)
    ]
    counted = [f for f in findings.items if f.only_if_in_scope is None or f.only_if_in_scope in scope]
    audited = [log for log in logs.counted.values() if log.id in scope]
    return Result(
        sorted(dict.fromkeys(counted), key=lambda finding: -finding.verdict),
        summaries,
        notices.of_logs(audited, chain, request),
        notices.of_suspensions(suspensions, chain),
        operations.of_logs(audited, chain, request),
    )


def _open(sources: Sequence[Source], request: Request, findings: Findings) -> list[Bundle]:
    bundles: dict[bytes, Bundle] = {}
    for number, source in enumerate(sources, 1):
        try:
            opened = directory.join(source) if isinstance(source, ArchiveDirectory) else [Bundle(source)]
            bundles |= {bundle.digest: bundle for bundle in opened}
        except Unreadable:
            raise
        except Fault as fault:
            findings.items.append(Finding(fault.verdict, f"bundle {number}", str(fault), None))
    with findings.step("consortium"):
        named = {bundle.manifest.consortium for bundle in bundles.values()} | {request.consortium}
        require(len(named - {None}) <= 1, "a bundle is of another consortium", Verdict.UNANCHORED)
    return [bundles[digest] for digest in sorted(bundles)]


def _longest_chain(bundles: list[Bundle], findings: Findings) -> Chain:
    chains = [Chain.of_bundle(bundle, findings) for bundle in bundles]
    longest = max(chains, key=lambda chain: (len(chain.versions), len(chain.digests), sorted(chain.digests)))
    with findings.step("rosters"):
        agree = all(chain.digests <= longest.digests for chain in chains)
        require(agree, "the bundles have different rosters of one version", Verdict.DIVERGED)
    return longest


def policy_bundles(bundles: list[Bundle], findings: Findings) -> dict[bytes, PolicyBundle]:
    policies = {}
    for bundle in bundles:
        for path in bundle.below("policy/"):
            with findings.step(path):
                data = bundle.need(path)
                digest = sha256(label("policy"), data)
                require(path == f"policy/{digest.hex()}.cbor", "it is another policy bundle")
                policies[digest] = cbor.parse(PolicyBundle, data)
    return policies


def _scope(bundles: list[Bundle], logs: Logs) -> set[bytes]:
    scope: set[bytes] = set()
    for name in logs.request.hubs:
        named = {log.id for hub in hubs_named(logs.chain.hubs, name) for log in hub.logs}
        named |= {log.id for log in logs.replicas if log.origin.startswith(f"{name.lower()}/")}
        scope |= named
        with logs.findings.step("scope"):
            require(named, f"no roster lists the hub {name!r}", Verdict.INCOMPLETE)
    if logs.request.hubs:
        return scope
    own = [log for bundle in bundles for log in bundle.manifest.logs if bundle.is_own(log)]
    for log in own:
        found = logs.chain.listing(log.id)
        generations = [listed.id for listed in found[0].logs] if found else [log.id]
        scope.update(generations[generations.index(log.id) :])
    if not all(any(map(bundle.is_own, bundle.manifest.logs)) for bundle in bundles):
        scope.update(listed.id for bundle in bundles for listed in bundle.manifest.logs)
        with logs.findings.step("scope"):
            require(logs.request.public_only, "a bundle has no private records of its hub", Verdict.INCOMPLETE)
    return scope


def _judge(log: Replica, logs: Logs, in_scope: bool) -> LogSummary:
    for check in (logs.check_coverage, logs.check_freshness):
        with logs.findings.step(log.origin, log.id):
            check(log)
    needed, confirmed = logs.size_in_scope(log), logs.confirmed_size(log)
    witnessed = Verdict.RECOVERED if log.manifest.prologue else Verdict.WITNESSED
    verdict = witnessed if confirmed >= needed else Verdict.SIGNED_ONLY
    summary = log.id.hex(), log.origin, log.size, log.tree.root().hex(), in_scope, needed, confirmed, verdict
    confirmation = logs.confirmed_until(log), len(logs.other_states(log)), logs.states_needed(log)
    return LogSummary(*summary, *confirmation, log.records.history)
