//! Where one object went: decision, approvals, receipts, transfers, withdrawal and destruction, one row for each.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{ConsortiumId, HubId, ObjectUuid};
use cresset_protocol::log::public::EraseCause;
use cresset_protocol::log::slot::ReceiptOutcome;

use super::output::{AuditQueryError, QueryTable, Row, into_row_generator, to_time_cell};
use crate::facts::{LeafEvent, LeafEventKind, ReleaseFacts, ReleaseReasons};
use crate::formatting::{HubNameTable, format_count, format_list, format_rfc3339, withdrawal_class_name};
use crate::history::{AuditHistory, CopyState, LogHistory, RecipientCopy};
use crate::report::Report;
use crate::transfers::{ExportedItem, LogTransfers, LoggedExport, LoggedImport, TransferLedger};

const COLUMNS: &[&str] = &["time", "hub", "version", "step", "detail", "domain", "leaf", "format", "unverified_title"];
const MAIN_COLUMNS: &[&str] = &["time", "hub", "version", "step", "detail"];

cresset_protocol::states! {
    /// The kind of a step. Steps within the same second are listed in this order.
    #[derive(PartialOrd, Ord)]
    enum RowKind {
        Imported = "imported",
        Approved = "approved",
        Decided = "decided",
        Gave = "gave",
        Withheld = "withheld",
        Held = "held for review",
        Refused = "refused",
        Received = "received",
        Served = "served",
        Transferred = "transferred",
        Withdrew = "withdrew",
        Stopped = "stopped serving",
        WithdrawalTransferred = "transferred withdrawal",
        Kept = "kept on a legal ground",
        Destroyed = "destroyed",
    }
}

struct JourneyRow {
    time: u64,
    kind: RowKind,
    /// The hub that logged the step, at index `leaf`.
    hub: HubId,
    leaf: u64,
    version: u64,
    detail: String,
    /// The partner consortium, if the step is a transfer.
    partner: Option<ConsortiumId>,
}

/// The part of the object's journey that one consortium recorded.
struct ConsortiumJourney<'h> {
    history: &'h AuditHistory,
    /// The partner's name, or `None` for the audited consortium.
    partner: Option<&'h str>,
    releases: Vec<(&'h LogHistory, &'h ReleaseFacts)>,
    steps: Vec<JourneyRow>,
    states: BTreeMap<&'h str, CopyState>,
}

/// Lists every logged step of `object`, in this consortium and its partners, in order of time.
pub(super) fn build_table<'h>(
    history: &AuditHistory,
    object: &ObjectUuid,
    report: &Report,
) -> Result<QueryTable<'h>, AuditQueryError> {
    let journeys = collect_journeys(history, object);
    if journeys.is_empty() {
        return Err(unknown_object_error(history, object, report));
    }

    let releases: Vec<_> = journeys.iter().flat_map(|journey| journey.releases.iter().copied()).collect();
    let format = releases.iter().rev().find_map(|(_, release)| release.format.as_deref());
    let title = releases.iter().find_map(|(log, _)| report.titles.get(&log.id, object));

    let mut steps = Vec::new();
    for journey in &journeys {
        steps.extend(journey.steps.iter().map(|step| (journey, step)));
    }
    steps.sort_by_key(|(_, step)| (step.time, step.version));
    let rows =
        into_row_generator(steps.into_iter().map(|(journey, step)| journey.build_row(step, format, title)).collect());

    let mut paragraphs = vec![describe_object(object, &releases, format, title)];
    paragraphs.extend(journeys.iter().map(ConsortiumJourney::format_summary));
    Ok(QueryTable { summary: paragraphs.join("\n"), columns: COLUMNS, main_columns: MAIN_COLUMNS, rows })
}

/// Returns the journey of `object` in each consortium that logged anything about it.
fn collect_journeys<'h>(history: &'h AuditHistory, object: &ObjectUuid) -> Vec<ConsortiumJourney<'h>> {
    let mut journeys = vec![ConsortiumJourney::from_history(history, None, object)];
    for partner in &history.partners {
        let name = history.transfers.partner_name(&partner.transfers.consortium);
        journeys.push(ConsortiumJourney::from_history(partner, Some(name), object));
    }
    journeys.retain(|journey| !journey.releases.is_empty() || !journey.steps.is_empty());

    // List the sending consortium first, even if both sides' steps have the same time.
    journeys.sort_by_key(|journey| !journey.steps.iter().any(|step| step.kind == RowKind::Transferred));
    journeys
}

fn unknown_object_error(history: &AuditHistory, object: &ObjectUuid, report: &Report) -> AuditQueryError {
    let hubs = history.audited_hub_names();
    let records = if hubs.is_empty() { "any hub".to_owned() } else { format_list(hubs) };
    let uuid = object.hyphenated();
    let verdict = report.verdict;
    AuditQueryError::UnknownObject(format!("no release of {uuid} is shown in the records of {records} ({verdict})"))
}

impl<'h> ConsortiumJourney<'h> {
    /// Collects the steps that one consortium logged for `object`, and the last known state of each hub's copy.
    fn from_history(history: &'h AuditHistory, partner: Option<&'h str>, object: &ObjectUuid) -> Self {
        let names = &history.names;
        let mut releases = history.list_audited_releases();
        releases.retain(|(_, release)| release.object == *object);

        let mut steps = collect_transfer_steps(&history.transfers, object);
        let mut states: BTreeMap<&str, CopyState> = BTreeMap::new();
        for (log, release) in &releases {
            let copies = history.list_copies(log, release);
            steps.extend(collect_decision_steps(names, log, release, &copies));
            steps.extend(log.events_for_release(release).map(|event| JourneyRow::from_event(names, event, release)));

            // A hub may have copies of several versions. The order of `CopyState` decides which one is reported.
            for copy in copies {
                let state = states.entry(names.short_name(&copy.hub)).or_insert(copy.state);
                *state = copy.state.max(*state);
            }
        }

        steps.sort_by_key(|step| (step.time, step.version, step.kind, names.short_name(&step.hub), step.leaf));

        // Remove duplicates: each view has its own withdrawal and erasure leaf, and a hub may repeat statements after a restore.
        let mut seen = BTreeSet::new();
        steps.retain(|step| {
            let is_part_of_decision = step.kind <= RowKind::Withheld;
            is_part_of_decision || seen.insert((step.hub, step.version, step.kind, step.detail.clone()))
        });

        Self { history, partner, releases, steps, states }
    }

    /// Returns the cells for one step, in the order of [`COLUMNS`].
    fn build_row(&self, step: &JourneyRow, format: Option<&str>, title: Option<&str>) -> Row {
        let names = &self.history.names;
        let hub = names.short_name(&step.hub);
        let qualified_hub = self.partner.map_or(hub.to_owned(), |partner| format!("{partner}/{hub}"));

        vec![
            to_time_cell(step.time),
            qualified_hub.into(),
            step.version.into(),
            step.kind.name().into(),
            step.detail.as_str().into(),
            names.domain(&step.hub).into(),
            step.leaf.into(),
            format.into(),
            title.into(),
        ]
    }

    fn format_summary(&self) -> String {
        let names = &self.history.names;
        // Use the latest step for each hub and partner, because an object can be exported several times.
        let latest = |kind: RowKind, verb: &str| {
            let of_kind = self.steps.iter().filter(|step| step.kind == kind);
            let last = BTreeMap::from_iter(of_kind.map(|step| ((names.short_name(&step.hub), step.partner), step)));
            Vec::from_iter(last.into_iter().map(|((hub, _), step)| format!("{hub} {verb} {}.", step.detail)))
        };

        let mut lines = latest(RowKind::Imported, "imported it");
        if !self.releases.is_empty() {
            lines.push(summarise_releases(names, &self.releases, &self.steps, &self.states));
        }
        lines.extend(latest(RowKind::Transferred, "transferred it"));
        lines.extend(latest(RowKind::WithdrawalTransferred, "transferred its withdrawal"));

        let place = self.partner.map_or_default(|partner| format!("In `{partner}`: "));
        format!("{place}{}", lines.join("\n"))
    }
}

/// Returns the steps that exported or imported the object, or exported its withdrawal.
fn collect_transfer_steps(ledger: &TransferLedger, object: &ObjectUuid) -> Vec<JourneyRow> {
    let mut steps = Vec::new();
    for (_, LogTransfers { hub, records, .. }) in ledger.audited_logs() {
        for export in records.exports.iter().filter(|export| export.object == *object) {
            steps.push(build_export_step(ledger, *hub, export));
        }

        for ((uuid, version, _), import) in &records.imports {
            if uuid == object {
                steps.push(build_import_step(ledger, *hub, version.0, import));
            }
        }
    }
    steps
}

/// Builds the step in which `hub` sent an object, or its withdrawal, to a partner.
fn build_export_step(ledger: &TransferLedger, hub: HubId, export: &LoggedExport) -> JourneyRow {
    let destination = format!("to `{}` in file {}", ledger.partner_name(&export.receiver.consortium), export.file);
    let (kind, detail) = match export.item {
        ExportedItem::View { .. } => (RowKind::Transferred, destination),
        ExportedItem::Withdrawal(class) => {
            (RowKind::WithdrawalTransferred, format!("{destination}, as {}", withdrawal_class_name(class)))
        }
    };

    let partner = Some(export.receiver.consortium);
    JourneyRow { time: export.time, kind, hub, leaf: export.leaf, version: export.version.0, detail, partner }
}

/// Builds the step in which `hub` imported an object from a partner.
fn build_import_step(ledger: &TransferLedger, hub: HubId, version: u64, import: &LoggedImport) -> JourneyRow {
    let origin = ledger.origin_hub_name(import).map_or_default(|origin| format!("{origin} in "));
    let mut detail = format!("from {origin}`{}`; origin {}", ledger.partner_name(&import.partner), import.proof.name());

    // The file is known only if the import was matched with the sender's records.
    if let Some((sender, file)) = import.file {
        let sender = ledger.partner_hub_name(&import.partner, &sender).unwrap_or("the sender");
        detail += &format!("; in file {file} of {sender}");
    }

    let partner = Some(import.partner);
    JourneyRow { time: import.time, kind: RowKind::Imported, hub, leaf: import.leaf, version, detail, partner }
}

/// Describes the object with its verified details and its unverified title.
fn describe_object(
    object: &ObjectUuid,
    releases: &[(&LogHistory, &ReleaseFacts)],
    format: Option<&str>,
    title: Option<&str>,
) -> String {
    let mut facts = Vec::from_iter(format.map(|format| format!("format {format}")));
    facts.extend(
        releases.iter().filter_map(|(_, release)| release.strictest_tlp()).max().map(|tlp| format!("up to {tlp}")),
    );
    facts.extend(releases.first().map(|(_, release)| format!("first released at {}", format_rfc3339(release.time))));
    let title = title.map_or_default(|title| format!("\nUnverified title: {title}"));
    let facts = if facts.is_empty() { "its release is not shown".to_owned() } else { facts.join(", ") };
    format!("Object {}: {facts}.{title}", object.hyphenated())
}

/// Says who got the object, what its owner did with it later, and what became of the recipients' copies.
fn summarise_releases(
    names: &HubNameTable,
    releases: &[(&LogHistory, &ReleaseFacts)],
    steps: &[JourneyRow],
    states: &BTreeMap<&str, CopyState>,
) -> String {
    let owners = format_list(releases.iter().map(|(log, _)| names.short_name(&log.hub)).collect::<BTreeSet<_>>());
    let recipients = if states.is_empty() { "nobody".to_owned() } else { format_list(states.keys()) };
    let mut sentences = vec![format!("{owners} gave it to {recipients}.")];

    let mut served = BTreeSet::new();
    for (log, release) in releases {
        for event in log.events_for_release(release) {
            if let LeafEventKind::Served(hub) = &event.kind {
                served.insert(names.short_name(hub));
            }
        }
    }

    if !served.is_empty() {
        sentences.push(format!("It served the content to {}.", format_list(&served)));
    }

    sentences.extend(describe_owner_steps(RowKind::Withdrew, releases, steps));
    sentences.extend(describe_owner_steps(RowKind::Destroyed, releases, steps));

    format!("{} {}", sentences.join(" "), describe_copies(states))
}

/// Lists the recipients by the state of their copies, one line for each state.
fn describe_copies(states: &BTreeMap<&str, CopyState>) -> String {
    let mut hubs_by_state: BTreeMap<CopyState, Vec<&str>> = BTreeMap::new();
    for (hub, state) in states {
        hubs_by_state.entry(*state).or_default().push(hub);
    }

    // Destroyed copies come first, and get their line even if there are none.
    let destroyed = hubs_by_state.remove(&CopyState::Destroyed).map_or("none".to_owned(), format_list);
    let mut other_states = String::new();
    for (state, hubs) in hubs_by_state.into_iter().rev() {
        other_states += &format!("\n  {}: {}", state.name(), format_list(hubs));
    }
    format!("The recipients' copies:\n  destroyed: {destroyed}{other_states}")
}

/// Says for which versions the owner logged a step of this kind (`it` for all), and when it last did.
fn describe_owner_steps(
    kind: RowKind,
    releases: &[(&LogHistory, &ReleaseFacts)],
    steps: &[JourneyRow],
) -> Option<String> {
    let (owner_log, _) = releases.first()?;
    let owner_steps: Vec<_> = steps.iter().filter(|step| step.kind == kind && step.hub == owner_log.hub).collect();
    let last_step = owner_steps.last()?;

    let released: BTreeSet<u64> = releases.iter().map(|(_, release)| release.version.0).collect();
    let affected: BTreeSet<u64> = owner_steps.iter().map(|step| step.version).collect();
    let versions = if affected == released {
        "it".to_owned()
    } else {
        format!("{} of {}", affected.len(), format_count(released.len() as u64, "version"))
    };
    Some(format!("It {} {versions} at {}.", kind.name(), format_rfc3339(last_step.time)))
}

/// Turns one release, a hub's logged decision to share an object, into rows of the table that shows an auditor
/// where the object went: who approved, what was decided, and which hubs got what. `copies` has one entry for each
/// recipient.
fn collect_decision_steps(
    names: &HubNameTable,
    log: &LogHistory,
    release: &ReleaseFacts,
    copies: &[RecipientCopy<'_>],
) -> Vec<JourneyRow> {
    // All rows refer to the same log entry, and by default carry its time.
    let ReleaseFacts { time, leaf, version, .. } = *release;
    let new_step =
        |kind, detail| JourneyRow { time, kind, hub: log.hub, leaf, version: version.0, detail, partner: None };

    // The details are kept only for the object that the auditor asked about.
    let Some(reasons) = &release.reasons else { return Vec::new() };

    // Each person who approved gets a row, dated when they did so.
    let mut steps = Vec::new();
    for approver in release.approval.iter().flat_map(|approval| &approval.approvers) {
        let step = new_step(RowKind::Approved, format!("by user {}", approver.user));
        steps.push(JourneyRow { time: approver.at.0, ..step });
    }

    steps.push(new_step(RowKind::Decided, describe_decision(release, reasons)));

    // Hubs with the same outcome share one row, which reads "gave to ..." or "withheld from ...".
    for ((kind, outcome), mut hubs) in group_hubs_by_outcome(names, reasons, copies) {
        hubs.sort_unstable();
        let preposition = if kind == RowKind::Gave { "to" } else { "from" };
        steps.push(new_step(kind, format!("{preposition} {} {outcome}", format_list(hubs))));
    }
    steps
}

/// Describes the size of a release, who was involved in it, and whether the replay confirms it.
fn describe_decision(release: &ReleaseFacts, reasons: &ReleaseReasons) -> String {
    let mut parts = vec![format_count(release.units, "unit")];
    if let Some(history) = &release.history {
        parts.push(format!("history of leaf {}", history.parent.index.0));
        parts.extend(history.scope.approver.map(|approver| format!("approved by user {}", approver.user)));
    }
    if let Some(approval) = &release.approval {
        parts.push(format!("published by user {}", approval.publisher));
    }
    parts.extend(reasons.overrides.map(|overrides| overrides.to_string()));

    let result =
        if reasons.is_confirmed { "the replay confirms every decision" } else { "NOT confirmed by the replay" };
    parts.push(result.to_owned());
    parts.join("; ")
}

/// Groups the hubs that were considered as recipients of an object by their outcome, so that a report needs only
/// one row for all that fared alike. Each key is the kind of row (given or withheld) and its text: what the hubs
/// got, or which policy rules withheld everything. The values are the hubs' short names.
fn group_hubs_by_outcome<'n>(
    names: &'n HubNameTable,
    reasons: &ReleaseReasons,
    copies: &[RecipientCopy<'_>],
) -> BTreeMap<(RowKind, String), Vec<&'n str>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();

    // Hubs with a copy got all or part of the object.
    for copy in copies {
        let outcome = describe_delivery(copy, reasons);
        groups.entry((RowKind::Gave, outcome)).or_default().push(names.short_name(&copy.hub));
    }

    // `withheld` also lists hubs that were denied only a part. Those were handled above; the rest got nothing.
    for hub in reasons.withheld.keys() {
        if copies.iter().any(|copy| copy.hub == *hub) {
            continue;
        }
        let outcome = match format_withholding_rules(reasons, hub) {
            Some(rules) => format!("by {rules}"),
            None => "(nothing was published)".to_owned(),
        };
        groups.entry((RowKind::Withheld, outcome)).or_default().push(names.short_name(hub));
    }

    groups
}

/// Says how much of the object a recipient got, and under which label.
fn describe_delivery(copy: &RecipientCopy<'_>, reasons: &ReleaseReasons) -> String {
    let named = if copy.is_named { "named" } else { "not named" };
    let amount = match (copy.units, format_withholding_rules(reasons, &copy.hub)) {
        (None, _) => "WITHOUT a decision".to_owned(),
        (Some(units), None) => format_count(units, "unit"),
        (Some(units), Some(rules)) => format!("{}, the rest withheld by {rules}", format_count(units, "unit")),
    };
    format!("({named}): {}, {amount}", copy.tlp)
}

/// Lists the policy rules that withheld something from `hub`, if any did.
fn format_withholding_rules(reasons: &ReleaseReasons, hub: &HubId) -> Option<String> {
    reasons.withheld.get(hub).filter(|rules| !rules.is_empty()).map(format_list)
}

impl JourneyRow {
    fn from_event(names: &HubNameTable, event: &LeafEvent, release: &ReleaseFacts) -> Self {
        let text = |text: &Option<Box<str>>| text.as_deref().unwrap_or_default().to_owned();
        let (kind, detail) = match &event.kind {
            LeafEventKind::Received(ReceiptOutcome::Admitted, _) => (RowKind::Received, String::new()),
            LeafEventKind::Received(ReceiptOutcome::Held, reason) => (RowKind::Held, text(reason)),
            LeafEventKind::Received(ReceiptOutcome::RefusedByPolicy | ReceiptOutcome::RefusedInvalid, reason) => {
                (RowKind::Refused, text(reason))
            }
            LeafEventKind::Withdrawn(class, None) => (RowKind::Withdrew, withdrawal_class_name(*class).to_owned()),
            LeafEventKind::Withdrawn(class, Some(reason)) => {
                (RowKind::Withdrew, format!("{}: {reason}", withdrawal_class_name(*class)))
            }
            LeafEventKind::Served(hub) => (RowKind::Served, format!("the content to {}", names.short_name(hub))),
            LeafEventKind::StoppedServing => (RowKind::Stopped, String::new()),
            LeafEventKind::Kept(ground) => (RowKind::Kept, ground.to_string()),
            LeafEventKind::Destroyed(cause) => (RowKind::Destroyed, describe_erase_cause(*cause).to_owned()),
        };
        let LeafEvent { time, by: hub, leaf, .. } = *event;
        Self { time, kind, hub, leaf, version: release.version.0, detail, partner: None }
    }
}

const fn describe_erase_cause(cause: EraseCause) -> &'static str {
    match cause {
        EraseCause::Withdrawn => "after the withdrawal",
        EraseCause::Retention => "at the end of its retention",
        EraseCause::DataSubject => "for a data subject",
        EraseCause::LegalOrder => "on a legal order",
        EraseCause::Leaving => "on leaving the consortium",
    }
}
