//! Where one object went: decision, approvals, receipts, transfers, withdrawal and destruction, one row for each.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{ConsortiumId, HubId, ObjectUuid};
use cresset_protocol::log::public::EraseCause;
use cresset_protocol::log::slot::ReceiptOutcome;

use super::table::{AuditQueryError, QueryTable, listed, time};
use crate::facts::{LeafEvent, LeafEventKind, ReleaseFacts};
use crate::history::{AuditHistory, CopyState, LogHistory, RecipientCopy};
use crate::names::HubNameTable;
use crate::report::Report;
use crate::transfers::{ExportedItem, LogTransfers, TransferLedger};
use crate::words::{class_name, count, list, when};

const COLUMNS: &[&str] = &["time", "hub", "version", "step", "detail", "domain", "leaf", "format", "unverified_title"];
const MAIN_COLUMNS: &[&str] = &["time", "hub", "version", "step", "detail"];

/// The kind of a step. Steps within the same second are listed in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RowKind {
    Imported,
    Approved,
    Decided,
    Gave,
    Withheld,
    Held,
    Refused,
    Received,
    Served,
    Transferred,
    Withdrew,
    Stopped,
    WithdrawalTransferred,
    Kept,
    Destroyed,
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
    abroad: Option<ConsortiumId>,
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

pub(super) fn table<'h>(
    history: &AuditHistory,
    object: &ObjectUuid,
    report: &Report,
) -> Result<QueryTable<'h>, AuditQueryError> {
    let abroad = history.partners.iter().map(|it| (it, Some(history.transfers.name(&it.transfers.consortium))));
    let all = std::iter::once((history, None)).chain(abroad);
    let mut sides: Vec<ConsortiumJourney<'_>> =
        all.map(|(history, partner)| ConsortiumJourney::of(history, partner, object)).collect();
    sides.retain(|side| !side.releases.is_empty() || !side.steps.is_empty());
    if sides.is_empty() {
        let hubs: BTreeSet<&str> = history.senders().iter().map(|hub| history.names.short(hub)).collect();
        let records = if hubs.is_empty() { "any hub".to_owned() } else { list(hubs) };
        let uuid = object.hyphenated();
        let verdict = report.verdict();
        return Err(AuditQueryError::UnknownObject(format!(
            "no release of {uuid} is shown in the records of {records} ({verdict})"
        )));
    }
    // List the sending consortium first, even if both sides' steps have the same time.
    sides.sort_by_key(|side| !side.steps.iter().any(|step| step.kind == RowKind::Transferred));
    let releases: Vec<_> = sides.iter().flat_map(|side| side.releases.iter().copied()).collect();
    let format = releases.iter().rev().find_map(|(_, release)| release.format.as_deref());
    let title = releases.iter().find_map(|(log, _)| report.titles.get(&log.id, object));
    let mut steps: Vec<_> = sides.iter().flat_map(|side| side.steps.iter().map(move |step| (side, step))).collect();
    steps.sort_by_key(|(_, step)| (step.time, step.version));
    let row = |(side, step): (&ConsortiumJourney<'_>, &JourneyRow)| {
        let names = &side.history.names;
        let hub = names.short(&step.hub);
        vec![
            time(step.time),
            side.partner.map_or_else(|| hub.to_owned(), |partner| format!("{partner}/{hub}")).into(),
            step.version.into(),
            step.kind.name().into(),
            step.detail.as_str().into(),
            names.domain(&step.hub).into(),
            step.leaf.into(),
            format.into(),
            title.into(),
        ]
    };
    let mut paragraphs = vec![description(object, &releases, format, title)];
    paragraphs.extend(sides.iter().map(ConsortiumJourney::summary));
    let rows = listed(steps.into_iter().map(row).collect());
    Ok(QueryTable { summary: paragraphs.join("\n"), columns: COLUMNS, main_columns: MAIN_COLUMNS, rows })
}

impl<'h> ConsortiumJourney<'h> {
    fn of(history: &'h AuditHistory, partner: Option<&'h str>, object: &ObjectUuid) -> Self {
        let names = &history.names;
        let mut releases = history.all_releases();
        releases.retain(|(_, release)| release.object == *object);
        let mut steps = crossings(&history.transfers, object);
        let mut states: BTreeMap<&str, CopyState> = BTreeMap::new();
        for (log, release) in &releases {
            let holdings = history.holdings(log, release);
            steps.extend(decision(names, log, release, &holdings));
            steps.extend(log.events_of(release).map(|event| JourneyRow::of(names, event, release)));
            for holding in holdings {
                let state = states.entry(names.short(&holding.hub)).or_insert(holding.state);
                *state = holding.state.max(*state);
            }
        }
        steps.sort_by_key(|step| (step.time, step.version, step.kind, names.short(&step.hub), step.leaf));
        // Remove duplicates: each view has its own withdrawal and erasure leaf, and a hub may repeat statements after a restore.
        let mut seen = BTreeSet::new();
        steps.retain(|step| {
            step.kind <= RowKind::Withheld || seen.insert((step.hub, step.version, step.kind, step.detail.clone()))
        });
        Self { history, partner, releases, steps, states }
    }

    fn summary(&self) -> String {
        let names = &self.history.names;
        // Use the latest step for each hub and partner, because an object can be exported several times.
        let latest = |kind: RowKind, verb: &str| {
            let of_kind = self.steps.iter().filter(|step| step.kind == kind);
            let last = BTreeMap::from_iter(of_kind.map(|step| ((names.short(&step.hub), step.abroad), step)));
            Vec::from_iter(last.into_iter().map(|((hub, _), step)| format!("{hub} {verb} {}.", step.detail)))
        };
        let mut lines = latest(RowKind::Imported, "imported it");
        if !self.releases.is_empty() {
            lines.push(summary(names, &self.releases, &self.steps, &self.states));
        }
        lines.extend(latest(RowKind::Transferred, "transferred it"));
        lines.extend(latest(RowKind::WithdrawalTransferred, "transferred its withdrawal"));
        let place = self.partner.map(|partner| format!("In `{partner}`: ")).unwrap_or_default();
        format!("{place}{}", lines.join("\n"))
    }
}

/// Returns the steps that exported or imported the object, or exported its withdrawal.
fn crossings(ledger: &TransferLedger, object: &ObjectUuid) -> Vec<JourneyRow> {
    let mut steps = Vec::new();
    for (_, LogTransfers { hub, records, .. }) in ledger.audited() {
        for export in records.exports.iter().filter(|export| export.object == *object) {
            let to = format!("to `{}` in file {}", ledger.name(&export.receiver.consortium), export.file);
            let (kind, detail) = match export.item {
                ExportedItem::View { .. } => (RowKind::Transferred, to),
                ExportedItem::Withdrawal(class) => {
                    (RowKind::WithdrawalTransferred, format!("{to}, as {}", class_name(class)))
                }
            };
            let abroad = Some(export.receiver.consortium);
            let version = export.version.0;
            steps.push(JourneyRow { time: export.time, kind, hub: *hub, leaf: export.leaf, version, detail, abroad });
        }
        for ((_, version, _), import) in records.imports.iter().filter(|((uuid, ..), _)| uuid == object) {
            let origin = ledger.origin_of(import).map(|origin| format!("{origin} in ")).unwrap_or_default();
            let mut detail = format!("from {origin}`{}`; origin {}", ledger.name(&import.partner), import.proof.name());
            if let Some((sender, file)) = import.file {
                let sender = ledger.hub_abroad(&import.partner, &sender).unwrap_or("the sender");
                detail += &format!("; in file {file} of {sender}");
            }
            let time = import.time;
            let leaf = import.leaf;
            let abroad = Some(import.partner);
            steps.push(JourneyRow {
                time,
                kind: RowKind::Imported,
                hub: *hub,
                leaf,
                version: version.0,
                detail,
                abroad,
            });
        }
    }
    steps
}

/// Describes the object with its verified details and its unverified title.
fn description(
    object: &ObjectUuid,
    releases: &[(&LogHistory, &ReleaseFacts)],
    format: Option<&str>,
    title: Option<&str>,
) -> String {
    let mut facts = Vec::from_iter(format.map(|format| format!("format {format}")));
    facts.extend(releases.iter().filter_map(|(_, release)| release.tlp()).max().map(|tlp| format!("up to {tlp}")));
    facts.extend(releases.first().map(|(_, release)| format!("first released at {}", when(release.time))));
    let title = title.map(|title| format!("\nUnverified title: {title}")).unwrap_or_default();
    let facts = if facts.is_empty() { "its release is not shown".to_owned() } else { facts.join(", ") };
    format!("Object {}: {facts}.{title}", object.hyphenated())
}

fn summary(
    names: &HubNameTable,
    releases: &[(&LogHistory, &ReleaseFacts)],
    steps: &[JourneyRow],
    states: &BTreeMap<&str, CopyState>,
) -> String {
    let owners = list(releases.iter().map(|(log, _)| names.short(&log.hub)).collect::<BTreeSet<_>>());
    let recipients = if states.is_empty() { "nobody".to_owned() } else { list(states.keys()) };
    let mut sentences = vec![format!("{owners} gave it to {recipients}.")];
    let events = releases.iter().flat_map(|(log, release)| log.events_of(release));
    let served = events.filter_map(|event| match &event.kind {
        LeafEventKind::Served(hub) => Some(names.short(hub)),
        _ => None,
    });
    let served: BTreeSet<&str> = served.collect();
    sentences.extend((!served.is_empty()).then(|| format!("It served the content to {}.", list(&served))));
    let versions: BTreeSet<u64> = releases.iter().map(|(_, release)| release.version.0).collect();
    let owners_did = |kind| {
        let by_owner =
            |step: &&JourneyRow| step.kind == kind && releases.first().is_some_and(|(log, _)| log.hub == step.hub);
        let done: BTreeSet<u64> = steps.iter().filter(by_owner).map(|step| step.version).collect();
        let what = if done == versions {
            "it".to_owned()
        } else {
            format!("{} of {}", done.len(), count(versions.len() as u64, "version"))
        };
        steps.iter().rfind(by_owner).map(|last| (what, when(last.time)))
    };
    sentences.extend(owners_did(RowKind::Withdrew).map(|(what, time)| format!("It withdrew {what} at {time}.")));
    sentences.extend(owners_did(RowKind::Destroyed).map(|(what, time)| format!("It destroyed {what} at {time}.")));
    let mut by_state: BTreeMap<CopyState, Vec<&str>> = BTreeMap::new();
    states.iter().for_each(|(hub, state)| by_state.entry(*state).or_default().push(hub));
    let destroyed = by_state.remove(&CopyState::Destroyed).map_or("none".to_owned(), list);
    let lines = by_state.into_iter().rev().map(|(state, hubs)| format!("\n  {}: {}", state.name(), list(hubs)));
    format!("{} The recipients' copies:\n  destroyed: {destroyed}{}", sentences.join(" "), lines.collect::<String>())
}

/// Returns the rows derived from the RELEASE record: the decision, its approvals, and which hubs got what.
fn decision(
    names: &HubNameTable,
    log: &LogHistory,
    release: &ReleaseFacts,
    holdings: &[RecipientCopy<'_>],
) -> Vec<JourneyRow> {
    let ReleaseFacts { time, leaf, version, .. } = *release;
    let step = |kind, detail| JourneyRow { time, kind, hub: log.hub, leaf, version: version.0, detail, abroad: None };
    let Some(reasons) = &release.reasons else { return Vec::new() };
    let mut steps = Vec::new();
    let mut decided = vec![count(release.units, "unit")];
    if let Some(history) = &release.history {
        decided.push(format!("history of leaf {}", history.parent.index.0));
        decided.extend(history.scope.approver.map(|approver| format!("approved by user {}", approver.user)));
    }
    if let Some(approval) = &reasons.approval {
        decided.push(format!("published by user {}", approval.publisher));
        for by in &approval.approvers {
            steps.push(JourneyRow { time: by.at.0, ..step(RowKind::Approved, format!("by user {}", by.user)) });
        }
    }
    decided.extend(reasons.overrides.map(|overrides| overrides.to_string()));
    let result =
        if reasons.is_confirmed { "the replay confirms every decision" } else { "NOT confirmed by the replay" };
    decided.push(result.to_owned());
    steps.push(step(RowKind::Decided, decided.join("; ")));

    let rules = |hub: &HubId| reasons.withheld.get(hub).filter(|rules| !rules.is_empty()).map(list);
    let mut alike: BTreeMap<(RowKind, String), Vec<&str>> = BTreeMap::new();
    for holding in holdings {
        let named = if holding.is_named { "named" } else { "not named" };
        let what = match (holding.units, rules(&holding.hub)) {
            (None, _) => "WITHOUT a decision".to_owned(),
            (Some(units), None) => count(units, "unit"),
            (Some(units), Some(rules)) => format!("{}, the rest withheld by {rules}", count(units, "unit")),
        };
        let detail = format!("({named}): {}, {what}", holding.tlp);
        alike.entry((RowKind::Gave, detail)).or_default().push(names.short(&holding.hub));
    }
    for hub in reasons.withheld.keys().filter(|hub| holdings.iter().all(|holding| holding.hub != **hub)) {
        let why = rules(hub).map_or("(nothing was published)".to_owned(), |rules| format!("by {rules}"));
        alike.entry((RowKind::Withheld, why)).or_default().push(names.short(hub));
    }
    steps.extend(alike.into_iter().map(|((kind, what), mut hubs)| {
        hubs.sort_unstable();
        step(kind, format!("{} {} {what}", if kind == RowKind::Gave { "to" } else { "from" }, list(hubs)))
    }));
    steps
}

impl JourneyRow {
    fn of(names: &HubNameTable, event: &LeafEvent, release: &ReleaseFacts) -> Self {
        let text = |text: &Option<Box<str>>| text.as_deref().unwrap_or_default().to_owned();
        let (kind, detail) = match &event.kind {
            LeafEventKind::Received(ReceiptOutcome::Admitted, _) => (RowKind::Received, String::new()),
            LeafEventKind::Received(ReceiptOutcome::Held, reason) => (RowKind::Held, text(reason)),
            LeafEventKind::Received(ReceiptOutcome::RefusedByPolicy | ReceiptOutcome::RefusedInvalid, reason) => {
                (RowKind::Refused, text(reason))
            }
            LeafEventKind::Withdrawn(class, None) => (RowKind::Withdrew, class_name(*class).to_owned()),
            LeafEventKind::Withdrawn(class, Some(reason)) => {
                (RowKind::Withdrew, format!("{}: {reason}", class_name(*class)))
            }
            LeafEventKind::Served(hub) => (RowKind::Served, format!("the content to {}", names.short(hub))),
            LeafEventKind::StoppedServing => (RowKind::Stopped, String::new()),
            LeafEventKind::Kept(ground) => (RowKind::Kept, ground.to_string()),
            LeafEventKind::Destroyed(cause) => (RowKind::Destroyed, cause_in_words(*cause).to_owned()),
        };
        let LeafEvent { time, by: hub, leaf, .. } = *event;
        Self { time, kind, hub, leaf, version: release.version.0, detail, abroad: None }
    }
}

impl RowKind {
    const fn name(self) -> &'static str {
        match self {
            Self::Imported => "imported",
            Self::Transferred => "transferred",
            Self::WithdrawalTransferred => "transferred withdrawal",
            Self::Approved => "approved",
            Self::Decided => "decided",
            Self::Gave => "gave",
            Self::Withheld => "withheld",
            Self::Held => CopyState::Held.name(),
            Self::Refused => CopyState::Refused.name(),
            Self::Received => CopyState::Received.name(),
            Self::Served => "served",
            Self::Withdrew => "withdrew",
            Self::Stopped => CopyState::StoppedServing.name(),
            Self::Kept => CopyState::Kept.name(),
            Self::Destroyed => CopyState::Destroyed.name(),
        }
    }
}

const fn cause_in_words(cause: EraseCause) -> &'static str {
    match cause {
        EraseCause::Withdrawn => "after the withdrawal",
        EraseCause::Retention => "at the end of its retention",
        EraseCause::DataSubject => "for a data subject",
        EraseCause::LegalOrder => "on a legal order",
        EraseCause::Leaving => "on leaving the consortium",
    }
}
