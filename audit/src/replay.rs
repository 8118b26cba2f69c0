//! The whole replay: bundles, rosters, logs, confirmations, verdict.

use std::collections::BTreeSet;

use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::membership::chain::RosterChain;
use thiserror::Error;

use crate::alerts::AlertReport;
use crate::anchor::{Replicas, find_confirmed_time, tally_log_confirmations};
use crate::bundle::{Bundle, BundleReadError, FileCheck};
use crate::checkpoints::VerifiedNotes;
use crate::context::{
    AuditScope, ReplayAccumulator, ReplayContext, determine_consortium, load_policies, resolve_concerned_hubs,
    verify_and_select_longest_chain, verify_bundle_signatures,
};
use crate::demand::{ConfirmationRequirement, QuorumFraction};
use crate::formatting::format_error;
use crate::history::AuditHistory;
use crate::log::ReplaysByLog;
use crate::report::{BundleReport, LogReport, PartnerReport, PartnerResults, Report, RosterReport};
use crate::request::{ReplayStage, StageProgress};
use crate::source::BundleSource;
use crate::suspensions::Suspensions;
use crate::titles::ObjectTitles;
use crate::transfers::PartnerAgreements;
use crate::verdict::{Findings, Verdict};
use crate::{coverage, directory, operations, parallel, receipts, transfer_checks};

pub use crate::events::STALE_SECONDS;
pub use crate::facts::RetainedData;
pub use crate::request::{PartnerEvidence, ReplayOptions, ReplayRequest};

/// The error for a bundle that cannot be read at all. It does not imply any misbehaviour of the hub.
#[derive(Debug, Error)]
#[error("{fault}")]
pub struct UnreadableBundle {
    /// Its position in [`ReplayRequest::sources`].
    pub position: usize,
    /// The cause.
    pub fault: BundleReadError,
}

/// The report of a replay, with the data retained for queries.
pub struct ReplayOutput {
    /// The result.
    pub report: Report,
    /// `None` if nothing was kept, or the replay did not get as far as a verified roster.
    pub history: Option<AuditHistory>,
}

/// Replays bundles. Every error becomes a finding in the report; an unreadable bundle is INCOMPLETE.
pub fn replay(request: &ReplayRequest<'_>) -> Report {
    let options = ReplayOptions::default();
    examine(request, &options).map_or_else(
        |unreadable| {
            let mut accumulator = ReplayAccumulator::default();
            accumulator.findings.of_bundle(Verdict::Incomplete, format_error(unreadable));
            Report::default().conclude(request, &options, accumulator)
        },
        |examined| examined.report,
    )
}

/// Replays bundles with options, and returns the report with the data retained for queries.
///
/// # Errors
/// Returns [`UnreadableBundle`] for an I/O error, a link in place of a file, or the bundle layout of a newer version. In its
/// position, the partners' bundles are numbered after the request's.
pub fn examine(request: &ReplayRequest<'_>, options: &ReplayOptions<'_>) -> Result<ReplayOutput, UnreadableBundle> {
    // Bundles are nearly always intact, so a replay verifies each file when it needs it, and the rest afterwards.
    if let Ok(opened) = OpenedBundles::open(request, options, FileCheck::WhenRead)
        && opened.consortium.is_some()
    {
        let output = opened.replay(request, options);
        if opened.own.iter().chain(&opened.partners).all(Bundle::is_intact) {
            return Ok(output);
        }
    }

    // Nothing counts from a damaged bundle, and its fault must not depend on how far a replay came.
    Ok(OpenedBundles::open(request, options, FileCheck::First)?.replay(request, options))
}

struct OpenedBundles<'s> {
    own: Vec<Bundle<'s>>,
    /// Sorted by consortium.
    partners: Vec<Bundle<'s>>,
    /// `None` if any bundle is altered or belongs to another consortium, as `findings` say.
    consortium: Option<ConsortiumId>,
    findings: Findings,
}

impl<'s> OpenedBundles<'s> {
    fn open(
        request: &ReplayRequest<'s>,
        options: &ReplayOptions<'s>,
        check: FileCheck,
    ) -> Result<Self, UnreadableBundle> {
        let mut findings = Findings::default();
        if request.sources.is_empty() {
            findings.of_bundle(Verdict::Incomplete, "no bundle was provided");
        }

        let own = open_bundles(&request.sources, 0, check, options, &mut findings)?;
        let mut partners =
            open_bundles(&options.partners.sources, request.sources.len(), check, options, &mut findings)?;
        partners.sort_by_key(|bundle| bundle.manifest().consortium);

        let consortium = determine_consortium(request, &own, &mut findings);
        let consortium = consortium.filter(|_| findings.worst_of_bundles().is_none());

        // A hub whose archives were left out counts, unless the audit is only about named hubs.
        if let Some(verdict) = findings.worst_of_logs()
            && (request.hubs.is_empty() || !partners.is_empty())
        {
            findings.worsen_overall_verdict(verdict);
        }
        Ok(Self { own, partners, consortium, findings })
    }

    fn replay(&self, request: &ReplayRequest<'_>, options: &ReplayOptions<'_>) -> ReplayOutput {
        let accumulator = ReplayAccumulator { findings: self.findings.clone(), ..ReplayAccumulator::default() };
        let Some(consortium) = self.consortium else {
            return ReplayOutput { report: Report::default().conclude(request, options, accumulator), history: None };
        };

        // Each side needs the other's member lists to verify what it imported.
        let mut home = ConsortiumBundles::load_and_verify_rosters(consortium, &self.own, accumulator);
        let mut partner_sides = home.group_partner_bundles(&self.partners, &options.partners.consortia);
        home.distribute_roster_chains(&mut partner_sides, &options.partners.rosters);

        // Replay the partners first, because our transfers are checked against their records.
        let (histories, results) = home.replay_partners(partner_sides, request, options);
        replay_consortium(request, options, home, histories, &results)
    }
}

/// Describes the first finding that led to a report's verdict, or else the verdict itself.
fn describe_verdict_cause(report: &Report) -> String {
    match report.findings.iter().find(|finding| finding.verdict == report.verdict) {
        Some(finding) => report.format_finding(finding),
        None => report.verdict.words().to_owned(),
    }
}

/// The opened bundles of one consortium, with their rosters.
struct ConsortiumBundles<'s> {
    consortium: ConsortiumId,
    bundles: &'s [Bundle<'s>],
    chain: Option<RosterChain>,
    agreements: PartnerAgreements,
    accumulator: ReplayAccumulator,
}

impl<'s> ConsortiumBundles<'s> {
    fn load_and_verify_rosters(
        consortium: ConsortiumId,
        bundles: &'s [Bundle<'s>],
        mut accumulator: ReplayAccumulator,
    ) -> Self {
        let chain = verify_and_select_longest_chain(bundles, &consortium, &mut accumulator.findings);
        let mut agreements = PartnerAgreements::from_chain(chain.as_ref());
        agreements.load_partner_roster_chains(bundles, &mut accumulator.findings);
        Self { consortium, bundles, chain, agreements, accumulator }
    }

    /// Groups the partners' bundles by consortium. Each consortium must be listed in our rosters or in `named`.
    fn group_partner_bundles(&mut self, bundles: &'s [Bundle<'s>], named: &[ConsortiumId]) -> Vec<Self> {
        let id_of = |bundle: &Bundle<'_>| bundle.manifest().consortium;
        let mut sides = Vec::new();
        for bundles in bundles.chunk_by(|one, next| id_of(one) == id_of(next)) {
            let Some(id) = bundles.first().map(id_of) else { continue };
            let is_known = named.contains(&id) || self.agreements.entries().any(|partner| partner.consortium == id);
            if is_known && id != self.consortium {
                sides.push(Self::load_and_verify_rosters(id, bundles, ReplayAccumulator::default()));
            } else {
                let message = format!(
                    "a partner's bundle is of consortium {id}, which no roster lists as a partner: check the bundle, or name that \
                     id with `--partner-consortium`"
                );
                self.accumulator.findings.of_bundle(Verdict::Unanchored, message);
            }
        }
        sides
    }

    fn merge_partner_roster_chains(&mut self, chains: &[RosterChain]) {
        for chain in chains.iter().filter(|chain| chain.founding().consortium() != self.consortium) {
            self.agreements.merge_roster_chain(chain.clone(), &mut self.accumulator.findings);
        }
    }

    /// Replays a partner's bundles for the same period. The auditor's choice of hubs and witnesses does not apply to partners.
    fn replay_partner_bundles(self, request: &ReplayRequest<'_>, options: &ReplayOptions<'_>) -> ReplayOutput {
        let demand = match request.demand {
            ConfirmationRequirement::Fraction(fraction) => ConfirmationRequirement::Fraction(fraction),
            ConfirmationRequirement::Policy(_) => ConfirmationRequirement::Fraction(QuorumFraction::Majority),
        };
        let consortium = Some(self.consortium);
        let ReplayRequest { public_only, until, .. } = *request;
        let request = ReplayRequest { sources: Vec::new(), consortium, demand, public_only, until, hubs: Vec::new() };
        // Only the `journey` query needs a partner's releases. Transfers are always retained.
        let keep = if matches!(options.keep, RetainedData::Object(_)) { options.keep } else { RetainedData::Rosters };
        let ReplayOptions { since, observer, threads, .. } = *options;
        let options = ReplayOptions { since, keep, observer, threads, ..ReplayOptions::default() };
        replay_consortium(&request, &options, self, Vec::new(), &PartnerResults::new())
    }

    /// Gives every consortium all roster chains. A chain is verified by its consortium id, whoever supplied it.
    fn distribute_roster_chains(&mut self, partners: &mut [Self], supplied: &[RosterChain]) {
        let bundled = partners.iter().chain([&*self]).filter_map(|side| side.chain.clone());
        let chains: Vec<RosterChain> = bundled.chain(supplied.iter().cloned()).collect();
        for side in partners {
            side.merge_partner_roster_chains(&chains);
        }
        self.merge_partner_roster_chains(&chains);
    }

    /// Replays each partner's bundles by themselves, and reports those that are not fully verified.
    fn replay_partners(
        &mut self,
        partners: Vec<Self>,
        request: &ReplayRequest<'_>,
        options: &ReplayOptions<'_>,
    ) -> (Vec<AuditHistory>, PartnerResults) {
        let mut histories = Vec::new();
        let mut results = PartnerResults::new();
        for side in partners {
            let id = side.consortium;
            let ReplayOutput { report, history } = side.replay_partner_bundles(request, options);
            if report.verdict > Verdict::Witnessed {
                let name = self.agreements.partner_name(&id);
                let cause = describe_verdict_cause(&report);
                let message = format!("the bundles of partner `{name}`, replayed by themselves: {cause}");
                self.accumulator.findings.of_bundle(report.verdict, message);
            }

            results.insert(id, (report.verdict, report.digest()));
            histories.extend(history);
        }
        (histories, results)
    }
}

/// Audits one consortium, whose exports (bundles) and member lists are in `side`. Verifies each hub's log alone,
/// then checks the logs against each other and against `partners`, the other consortia that were already audited.
/// Every step adds its faults to one accumulator, from which the returned report is built.
fn replay_consortium(
    request: &ReplayRequest<'_>,
    options: &ReplayOptions<'_>,
    side: ConsortiumBundles<'_>,
    mut partners: Vec<AuditHistory>,
    partner_results: &PartnerResults,
) -> ReplayOutput {
    let ConsortiumBundles { consortium, bundles, chain, agreements, mut accumulator } = side;

    // Hubs mirror each other's logs, so the bundles may hold several copies (replicas) of each.
    let replicas = Replicas::from_bundles(bundles);

    // Load what the checks of all logs share: policies, scope and signatures.
    let cx = ReplayContext {
        consortium,
        policies: load_policies(bundles, &mut accumulator.findings),
        suspensions: Suspensions::read_and_verify(bundles, chain.as_ref(), &mut accumulator.findings),
        scope: AuditScope::select_logs(request, bundles, chain.as_ref(), &mut accumulator.findings),
        signatures: verify_bundle_signatures(bundles, chain.as_ref(), &mut accumulator.findings),
        concerning: resolve_concerned_hubs(options, chain.as_ref(), &mut accumulator.findings),
        chain,
        agreements,

        // The logs whose private records we have, because their owner exported them.
        opened: bundles.iter().flat_map(Bundle::list_proven_own_logs).map(|listed| listed.log).collect(),
        trees: replicas.open_longest_trees(),
        public_only: request.public_only,
        period: Period { since: options.since, until: request.until },
        keep: options.keep,
        progress: StageProgress::new(options.observer, ReplayStage::Leaves, count_leaves(bundles)),
        threads: parallel::count_threads(options.threads),
        verified_notes: VerifiedNotes::default(),
    };

    // Verify each log's Merkle tree, signatures and records.
    let mut replays = replicas.replay_all(&cx, &mut accumulator);

    // Statements about other logs' objects had to wait until all objects were known.
    std::mem::take(&mut accumulator.statements).move_into(&mut accumulator.journeys);

    // These checks need the results of all logs. First, the logs must be tied to something the auditor trusts.
    check_trust_anchors(request, &cx.scope, &replays, &mut accumulator.findings);

    // Whatever a hub received, downloaded or exchanged with a partner must match the sender's records.
    receipts::check_receipts(&cx, &mut replays, &mut accumulator.findings);
    receipts::check_and_record_fetches(&cx, &mut replays, &mut accumulator);
    let transfers =
        transfer_checks::collect_and_check_transfers(&cx, &mut replays, &mut partners, &mut accumulator.findings);

    // Nothing may be missing that signed data proves to exist.
    coverage::report_log_coverage_gaps(&cx, &replicas, &mut replays, &mut accumulator.findings);

    let report = Report {
        consortium: Some(consortium.to_string()),
        scope_chosen_by: Some(cx.scope.chosen_by),
        bundles: bundles
            .iter()
            .map(|bundle| BundleReport::from_bundle(bundle, cx.signatures.get(&bundle.digest())))
            .collect(),
        rosters: cx.chain.as_ref().map(|chain| RosterReport::from_chain(chain, &cx.suspensions)),
        logs: build_log_reports(&cx, request, &replicas, &replays, &accumulator.findings),
        alerts: build_alert_report(&cx, &replays),
        transfers: PartnerReport::from_ledger(&transfers, &cx.period, partner_results),
        operations: operations::collect_operations(&cx, &replays),
        notices: operations::collect_notices(&cx, &replays),
        titles: ObjectTitles::from_bundles(bundles),
        ..Report::default()
    };

    // The detailed history is kept only if a query needs it.
    let history = match cx.chain {
        Some(chain) if options.keep != RetainedData::Nothing => {
            Some(AuditHistory::from_replays(chain, cx.policies, &cx.opened, replays, transfers, partners))
        }
        _ => None,
    };
    ReplayOutput { report: report.conclude(request, options, accumulator), history }
}

/// Counts the leaves of all logs in all bundles.
fn count_leaves(bundles: &[Bundle<'_>]) -> u64 {
    let log_sizes = bundles.iter().flat_map(|bundle| &bundle.manifest().logs).map(|listed| listed.size.0);
    log_sizes.fold(0, u64::saturating_add)
}

/// Reports on each log, with how far other hubs have confirmed it.
fn build_log_reports(
    cx: &ReplayContext<'_>,
    request: &ReplayRequest<'_>,
    replicas: &Replicas<'_>,
    replays: &ReplaysByLog,
    findings: &Findings,
) -> Vec<LogReport> {
    let mut reports = Vec::new();
    for primary in replicas.primaries() {
        let log = &primary.listed.log;
        let in_scope = cx.scope.contains(log);
        let worst = findings.worst_of(log);
        let Some(replay) = replays.get(log) else {
            reports.push(LogReport::from_listing(primary.listed, in_scope, worst.unwrap_or(Verdict::Invalid)));
            continue;
        };

        let tally = tally_log_confirmations(replay, replays, cx.chain.as_ref(), &request.demand);
        let until = find_confirmed_time(primary, tally.confirmed_size);
        reports.push(LogReport::from_replay(replay, in_scope, tally, until, worst));
    }
    reports
}

fn build_alert_report(cx: &ReplayContext<'_>, replays: &ReplaysByLog) -> AlertReport {
    let Some(chain) = &cx.chain else { return AlertReport::default() };
    let records = replays.values().filter_map(|replay| Some((replay.owner.as_ref()?.hub, &replay.records.alerts)));
    AlertReport::from_logs(records, chain)
}

/// Opens the hubs' exports (bundles), and returns those without duplicates in which `check` finds no fault. A
/// damaged bundle is a result of the audit, and is reported in `findings`. One that cannot be read at all is an
/// error, which identifies it by its position in `sources`, counted from `first`.
pub(crate) fn open_bundles<'s>(
    sources: &[&'s dyn BundleSource],
    first: usize,
    check: FileCheck,
    options: &ReplayOptions<'_>,
    findings: &mut Findings,
) -> Result<Vec<Bundle<'s>>, UnreadableBundle> {
    let mut bundles = Vec::new();
    let mut faults = BTreeSet::new();
    let mut left_out = Vec::new();
    for (position, source) in (first..).zip(sources) {
        let opened = match source.archives() {
            [] => Bundle::open_with_progress(*source, check, options.observer).map(|bundle| vec![bundle]),
            archives => directory::join_archives(archives, check, options.observer, &mut left_out),
        };
        match opened {
            Ok(opened) => bundles.extend(opened),
            Err(fault) if fault.is_unreadable() => return Err(UnreadableBundle { position, fault }),
            Err(fault) => {
                faults.insert((fault.verdict(), format_error(&fault), fault.remedy()));
            }
        }
    }

    // The errors are sorted, so that the result does not depend on the order of the arguments.
    for (verdict, message, remedy) in faults {
        findings.of_bundle(verdict, format!("{message}; nothing was replayed: {remedy}"));
    }
    left_out.sort_by_key(|(log, fault)| (*log, format_error(fault)));
    for (log, fault) in left_out {
        let message = format!("{}; this hub's archives were left out: {}", format_error(&fault), fault.remedy());
        findings.of_log(fault.verdict(), &log, message);
    }

    // Keep one copy of each bundle: the signed one, which sorts first. A damaged copy stays, so that it is noticed.
    bundles.sort_by(|a, b| a.digest().cmp(&b.digest()).then_with(|| b.signature().cmp(&a.signature())));
    bundles.dedup_by(|copy, first| copy.digest() == first.digest() && copy.is_intact());

    Ok(bundles)
}

/// Reports logs without a trust anchor. Only a consortium id or policy file from the auditor counts, never the bundle itself.
fn check_trust_anchors(
    request: &ReplayRequest<'_>,
    scope: &AuditScope,
    replays: &ReplaysByLog,
    findings: &mut Findings,
) {
    for replay in replays.values() {
        // `None` if there is no policy file, or it lists no logs at all.
        let listed_by_policy = match &request.demand {
            ConfirmationRequirement::Policy(policy) => policy.names_log(replay.listed.origin.as_str(), &replay.keys),
            ConfirmationRequirement::Fraction(_) => None,
        };

        let log = &replay.listed.log;
        let is_audited = replay.listed.own || scope.contains(log);
        if listed_by_policy == Some(false) && is_audited {
            findings.of_log(Verdict::Unanchored, log, "the policy file does not list this log");
        } else if listed_by_policy != Some(true) && request.consortium.is_none() {
            let message = "the auditor named neither the consortium nor this log: hint: `--consortium ID`";
            findings.of_log(Verdict::Unanchored, log, message);
        }
    }
}
