//! The one list of all that left a hub by its own records, from which `check` and `releases` answer.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_protocol::limits::CLOCK_SKEW_SECONDS_MAX;
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::object::marking::Tlp;

use crate::facts::{LeafEventKind, ReleaseFacts, TlpSet, VersionKey};
use crate::formatting::{format_count, format_list};
use crate::history::{AuditHistory, LogHistory, RecipientCopy};
use crate::membership::find_log_entry;
use crate::transfers::{ExportedItem, LoggedExport};

cresset_protocol::states! {
    #[derive(PartialOrd, Ord)]
    pub(crate) enum ExitKind {
        /// A view for another hub, also as history.
        Delivery = "delivery",
        /// The content of an attachment, which another hub fetched.
        Attachment = "attachment",
        /// An early warning for an address outside the consortium.
        Warning = "early warning",
        /// An object in a file for another consortium.
        Transfer = "transfer",
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Recipient<'h> {
    Hub(HubId),
    /// The name that the sender gave to a webhook or mail address.
    Channel(&'h str),
    Partner(&'h LoggedExport),
}

/// One version of an object, leaving one hub for one recipient.
#[derive(Clone, Copy)]
pub(crate) struct Exit<'h> {
    pub(crate) kind: ExitKind,
    pub(crate) time: u64,
    pub(crate) from: HubId,
    pub(crate) leaf: u64,
    pub(crate) to: Recipient<'h>,
    /// The hub that published the object. It differs from the sender only in a transfer.
    pub(crate) owner: HubId,
    /// `None` if the record cannot be read.
    pub(crate) version: Option<VersionKey>,
    /// `None` if no bundle shows the owner's RELEASE.
    pub(crate) content: Option<ExitContent<'h>>,
}

/// What the owner's RELEASE says about the content of an exit.
#[derive(Clone, Copy)]
pub(crate) struct ExitContent<'h> {
    pub(crate) release: &'h ReleaseFacts,
    /// The strictest label that has certainly left.
    pub(crate) tlp: Tlp,
    /// All labels that may have left. Only the record of a delivery says which parts did.
    pub(crate) labels: TlpSet,
}

impl<'h> ExitContent<'h> {
    /// The top-level unit always leaves, and any other may if its label is not above the `ceiling`.
    fn of_whole_object(release: &'h ReleaseFacts, ceiling: Tlp) -> Self {
        let tlp = release.inputs.container;
        let passing = Tlp::ALL.into_iter().filter(|label| *label <= ceiling && release.inputs.labels.contains(*label));
        Self { release, tlp, labels: passing.chain([tlp]).collect() }
    }
}

/// The exits of some hubs in one period.
pub(crate) struct ExitList<'h> {
    history: &'h AuditHistory,
    /// Oldest first. Each stands for its deliveries, which are too many to be held in memory.
    pub(crate) releases: Vec<(&'h LogHistory, &'h ReleaseFacts)>,
    /// Every exit that is not a delivery, oldest first.
    pub(crate) others: Vec<Exit<'h>>,
    /// The messages of private matching. They hold no value and are no exits.
    pub(crate) messages: u64,
}

impl<'h> ExitList<'h> {
    /// Collects the exits in the audited logs of the `senders`, or of all hubs if there are none.
    pub(crate) fn collect(history: &'h AuditHistory, senders: &[HubId], period: &Period) -> Self {
        let is_selected =
            |hub: &HubId, time| (senders.is_empty() || senders.contains(hub)) && period.contains(UnixSeconds(time));

        // An attachment can be served long after its release, so the period applies only afterwards.
        let mut releases = history.list_audited_releases();
        let mut others = list_served_attachments(&releases);
        others.extend(list_outside_exits(history));
        others.retain(|exit| is_selected(&exit.from, exit.time));
        others.sort_by_key(|exit| exit.time);

        releases.retain(|(log, release)| is_selected(&log.hub, release.time));
        let messages = releases.extract_if(.., |(_, release)| release.is_private_matching_message()).count() as u64;
        Self { history, releases, others, messages }
    }

    /// Each delivery with the state of the recipient's copy.
    pub(crate) fn deliveries(&self) -> impl Iterator<Item = (&'h LogHistory, &'h ReleaseFacts, RecipientCopy<'h>)> {
        self.releases.iter().flat_map(|&(log, release)| {
            self.history.list_copies(log, release).into_iter().map(move |copy| (log, release, copy))
        })
    }

    /// The deliveries, followed by the other exits.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Exit<'h>> {
        let deliveries = self.deliveries().map(|(log, release, copy)| Exit {
            content: Some(ExitContent { release, tlp: copy.tlp, labels: copy.labels }),
            ..build_delivery(log, release, copy.hub)
        });
        deliveries.chain(self.others.iter().copied())
    }
}

/// Counts exits like `2 deliveries and 1 transfer`.
pub(crate) fn format_exit_counts<'h>(exits: impl Iterator<Item = Exit<'h>>) -> String {
    let mut counts = BTreeMap::<ExitKind, u64>::new();
    exits.for_each(|exit| *counts.entry(exit.kind).or_default() += 1);
    if counts.is_empty() {
        return "no exit".to_owned();
    }
    format_list(counts.into_iter().map(|(kind, count)| format_count(count, kind.name())))
}

fn build_delivery<'h>(log: &LogHistory, release: &'h ReleaseFacts, to: HubId) -> Exit<'h> {
    Exit {
        kind: ExitKind::Delivery,
        time: release.time,
        from: log.hub,
        leaf: release.leaf,
        to: Recipient::Hub(to),
        owner: log.hub,
        version: Some((release.object, release.version)),
        content: Some(ExitContent::of_whole_object(release, Tlp::Red)),
    }
}

fn list_served_attachments<'h>(releases: &[(&'h LogHistory, &'h ReleaseFacts)]) -> Vec<Exit<'h>> {
    let mut exits = Vec::new();
    for &(log, release) in releases {
        for event in log.events_for_release(release) {
            if let LeafEventKind::Served(hub) = event.kind {
                let delivery = build_delivery(log, release, hub);
                exits.push(Exit { kind: ExitKind::Attachment, time: event.time, leaf: event.leaf, ..delivery });
            }
        }
    }
    exits
}

/// Lists early warnings and transfers. Their records have no labels, so each gets those of its owner's RELEASE.
fn list_outside_exits(history: &AuditHistory) -> Vec<Exit<'_>> {
    let releases = LazyCell::new(|| index_releases(history));
    let find_content = |owner, version: Option<VersionKey>, time, ceiling| {
        let release = choose_release(releases.get(&(owner, version?))?, time)?;
        Some(ExitContent::of_whole_object(release, ceiling))
    };

    let mut exits = Vec::new();
    for log in history.logs.values().filter(|log| log.is_audited) {
        for warning in &log.warnings {
            exits.push(Exit {
                kind: ExitKind::Warning,
                time: warning.time,
                from: log.hub,
                leaf: warning.leaf,
                to: Recipient::Channel(&warning.channel),
                owner: log.hub,
                version: warning.version,
                content: find_content(log.hub, warning.version, warning.time, Tlp::Red),
            });
        }
    }

    for (_, log) in history.transfers.audited_logs() {
        for export in &log.records.exports {
            let ExportedItem::View { origin, ceiling, .. } = export.item else { continue };
            let owner = find_log_entry(&history.chain, &origin).map_or(log.hub, |(hub, _)| hub.id);
            let version = Some((export.object, export.version));
            exits.push(Exit {
                kind: ExitKind::Transfer,
                time: export.time,
                from: log.hub,
                leaf: export.leaf,
                to: Recipient::Partner(export),
                owner,
                version,
                content: find_content(owner, version, export.time, ceiling),
            });
        }
    }
    exits
}

fn index_releases(history: &AuditHistory) -> BTreeMap<(HubId, VersionKey), Vec<&ReleaseFacts>> {
    let mut index = BTreeMap::<_, Vec<_>>::new();
    for log in history.logs.values() {
        for release in &log.releases {
            index.entry((log.hub, (release.object, release.version))).or_default().push(release);
        }
    }
    index
}

/// A kept version is released again, perhaps with an approval. That covers only the exits that follow it.
fn choose_release<'h>(releases: &[&'h ReleaseFacts], exit_time: u64) -> Option<&'h ReleaseFacts> {
    let approved = releases.iter().rfind(|release| release.time <= exit_time && release.has_second_person());
    let earliest = releases.iter().min_by_key(|release| release.time);

    // An exit that precedes every RELEASE rests on one that is not shown. In a transfer, two hubs' clocks may differ.
    let latest_time = exit_time.saturating_add(CLOCK_SKEW_SECONDS_MAX);
    approved.or(earliest.filter(|release| release.time <= latest_time || !release.has_second_person())).copied()
}
