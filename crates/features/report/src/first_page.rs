//! Builds the first page from the entries and the analyst's texts.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_gateway::accounts::Account;
use cresset_hub::error::ServiceError;
use cresset_messages::Locale;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::sector::Sectors;

use crate::activity::DailyCount;
use crate::draft::{DraftTexts, EntryState};
use crate::entries::{CollectedEntry, EntryCollector, EntryKind, NewEntry, split_and_sanitise_lines};
use crate::model::{Affected, AffectedSector, ConstituentCount, KeyPoint};
use crate::selection::ActivitySelection;

const SUGGESTED_MAX: usize = 5;
/// So that one kind of entry does not fill the page.
const SUGGESTED_OF_KIND_MAX: usize = 3;

pub(crate) struct FirstPage {
    pub(crate) key_points: Vec<KeyPoint>,
    pub(crate) suggests_key_points: bool,
    pub(crate) actions: Vec<String>,
    pub(crate) suggests_actions: bool,
}

/// Builds the "who is affected" part of the situation report: the sectors that it names, and how many constituents
/// (the organisations that this hub serves) are concerned. Call it after the sections whose `entries` it sums up.
/// `counts` are those of `period`.
pub(crate) fn summarise_affected_sectors_and_constituents(
    entries: &mut EntryCollector<'_>,
    counts: &[DailyCount],
    period: &ActivitySelection,
) -> Result<Affected, ServiceError> {
    let opener = entries.opener;
    let accounts = opener.context.accounts.snapshot();
    let constituents =
        Vec::from_iter(accounts.all().filter(|account| account.is_constituent() && account.is_enabled()));

    // Make a row for each named sector, and collect the constituents in any of those sectors.
    let mut sectors = Vec::new();
    let mut in_sectors = BTreeSet::new();
    for SectorMentions { name, warnings, objects, .. } in rank_named_sectors(&entries.collected, counts) {
        let selection = period.with_sectors([name]);
        let members = find_organisations_in_sector(&constituents, name);
        let sector = AffectedSector {
            entry: format!("sector:{name}"),
            name: opener.locale.term("sector", name),
            warnings,
            objects: selection.to_linked_count(objects),
            constituents: opener.counts_constituents.then_some(members.len()),
        };

        // The analyst may have dropped this sector from the report.
        if entries.add_statistic_and_check_listed(build_sector_entry(&sector, opener.locale), &selection)? {
            in_sectors.extend(members);
            sectors.push(sector);
        }
    }

    let count = ConstituentCount {
        concerned: entries.concerned.len(),
        with_assets: count_organisations_with_assets(&constituents),
        in_sectors: in_sectors.len(),
        is_partial: false,
    };

    // Numbers of constituents appear only in editions for the hub's own staff.
    Ok(Affected { sectors, constituents: opener.counts_constituents.then_some(count) })
}

/// Builds the report's entry for a sector.
fn build_sector_entry(sector: &AffectedSector, locale: &Locale) -> NewEntry {
    NewEntry {
        id: sector.entry.clone(),
        headline: locale.message("report-sector").with("name", &sector.name).to_string(),
        detail: locale.message("report-named-in").with("mentions", sector.format_mentions(locale)).to_string(),
        ..NewEntry::default()
    }
}

/// Counts the organisations that have registered assets, each once however many accounts it has.
fn count_organisations_with_assets(constituents: &[&Arc<Account>]) -> usize {
    let with_assets =
        constituents.iter().filter(|account| account.assets.is_some()).map(|account| account.organisation.uuid);
    BTreeSet::from_iter(with_assets).len()
}

/// How often a sector is named.
struct SectorMentions {
    name: &'static str,
    warnings: usize,
    is_pinned: bool,
    objects: u64,
}

/// Returns the sectors that warnings, pinned entries or the period's objects name, in this order of precedence.
fn rank_named_sectors(entries: &[CollectedEntry], counts: &[DailyCount]) -> Vec<SectorMentions> {
    let mut ranking = Vec::new();
    for name in Sectors::named(|_| true).iter() {
        let has_sector = |sectors: Sectors| sectors.iter().any(|sector| sector == name);
        let mut listed =
            entries.iter().filter(|entry| entry.view.state != EntryState::Dropped && has_sector(entry.sectors));

        let warnings = listed.clone().filter(|entry| entry.kind <= EntryKind::Warning).count();
        let is_pinned = listed.any(|entry| entry.view.state == EntryState::Pinned);
        let objects = counts.iter().filter(|count| has_sector(count.sectors)).map(|count| count.objects).sum();
        if warnings > 0 || is_pinned || objects > 0 {
            ranking.push(SectorMentions { name, warnings, is_pinned, objects });
        }
    }

    ranking.sort_unstable_by_key(|sector| (Reverse((sector.warnings, sector.is_pinned, sector.objects)), sector.name));
    ranking
}

fn find_organisations_in_sector(accounts: &[&Arc<Account>], name: &str) -> BTreeSet<ObjectUuid> {
    let members =
        accounts.iter().filter(|account| account.organisation.sector.is_some_and(|sector| sector.name() == name));
    members.map(|account| account.organisation.uuid).collect()
}

impl FirstPage {
    /// Builds the key points and actions. The hub suggests each only if the analyst has none. `entries` must begin
    /// with the pinned ones.
    pub(crate) fn build(entries: &[CollectedEntry], texts: &DraftTexts, locale: &Locale) -> Self {
        let written = parse_list_items(&texts.key_points);
        let pinned = Vec::from_iter(entries.iter().filter(|entry| entry.view.state == EntryState::Pinned));
        let suggests_key_points = written.is_empty() && pinned.is_empty();
        let chosen = if suggests_key_points { suggest_key_points(entries) } else { pinned };

        let mut key_points = Vec::new();
        for text in written {
            key_points.push(KeyPoint { text, entry: None, detail: None, comment: None });
        }
        key_points.extend(chosen.iter().map(|entry| to_key_point(entry, locale)));

        let mut actions = parse_list_items(&texts.actions);
        let suggests_actions = actions.is_empty();
        if suggests_actions {
            actions = suggest_actions(&chosen, entries);
        }

        Self { key_points, suggests_key_points, actions, suggests_actions }
    }
}

/// Presents an entry as a key point that links to it.
fn to_key_point(entry: &CollectedEntry, locale: &Locale) -> KeyPoint {
    KeyPoint {
        text: entry.view.headline.clone(),
        entry: Some(entry.view.id.clone()),
        detail: Some(entry.view.format_detail(locale)),
        comment: entry.view.comment.clone(),
    }
}

/// Returns the actions of the key points, then those of other pressing entries, without repeats.
fn suggest_actions(key_points: &[&CollectedEntry], entries: &[CollectedEntry]) -> Vec<String> {
    let mut actions = Vec::new();
    let pressing = suggest_key_points(entries).into_iter().filter(|entry| is_severe_or_affects_constituents(entry));
    for action in key_points.iter().copied().chain(pressing).filter_map(|entry| entry.action.as_ref()) {
        if actions.len() < SUGGESTED_MAX && !actions.contains(action) {
            actions.push(action.clone());
        }
    }
    actions
}

fn suggest_key_points(entries: &[CollectedEntry]) -> Vec<&CollectedEntry> {
    let listed = entries.iter().filter(|entry| entry.view.state != EntryState::Dropped);
    let mut chosen = Vec::from_iter(
        listed.filter(|entry| entry.kind != EntryKind::Other || is_severe_or_affects_constituents(entry)),
    );
    chosen.sort_by_key(|entry| (!is_severe_or_affects_constituents(entry), entry.kind));
    let mut of_kind = BTreeMap::<EntryKind, usize>::new();
    chosen.retain(|entry| {
        let count = of_kind.entry(entry.kind).or_default();
        *count += 1;
        *count <= SUGGESTED_OF_KIND_MAX
    });
    chosen.truncate(SUGGESTED_MAX);
    chosen
}

fn is_severe_or_affects_constituents(entry: &CollectedEntry) -> bool {
    entry.kind == EntryKind::SevereWarning || entry.view.constituents > 0
}

/// The lines of a list, without the bullets that people type.
fn parse_list_items(text: &str) -> Vec<String> {
    let strip_bullet = |line: &String| {
        ["- ", "* ", "• "].iter().find_map(|bullet| line.strip_prefix(bullet)).unwrap_or(line).to_owned()
    };
    split_and_sanitise_lines(text).iter().map(strip_bullet).collect()
}
