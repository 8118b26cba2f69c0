//! Applies the draft to the entries of a report, builds the first page from them, and tells the analyst what to look at.
//!
//! Every section offers its entries here, and
//! lists those that are admitted.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_gateway::accounts::Account;
use cresset_hub::error::ServiceError;
use cresset_hub::text::escape_untrusted;
use cresset_messages::Locale;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_protocol::object::marking::{Pap, Tlp};
use cresset_protocol::object::sector::Sectors;
use cresset_ui::text;

use crate::activity::DailyCount;
use crate::audience::{ReportAudience, ReportMarking};
use crate::draft::{Draft, DraftTexts, DraftView, EntryBasis, EntryState, ReportEntry};
use crate::inputs::{AudienceFilteredObject, ReportInputTracker, ReportObjectReader, ReportPart};
use crate::model::{Affected, AffectedSector, ConstituentCount, KeyPoint};
use crate::selection::ActivitySelection;

/// The objects that a decision about a count rests on.
const COUNTED_BASIS_MAX: usize = 10;

/// In the order in which entries become key points if the analyst has chosen none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EntryKind {
    SevereWarning,
    Warning,
    Vulnerability,
    Campaign,
    Burst,
    Report,
    #[default]
    Other,
}

/// An entry that a section offers.
#[derive(Default)]
pub(crate) struct NewEntry {
    pub(crate) id: String,
    pub(crate) kind: EntryKind,
    pub(crate) headline: String,
    pub(crate) detail: String,
    /// What the hub suggests doing.
    pub(crate) action: Option<String>,
    pub(crate) sectors: Sectors,
    /// The constituent organisations whose assets it names.
    pub(crate) concerned: BTreeSet<ObjectUuid>,
}

pub(crate) struct CollectedEntry {
    pub(crate) view: ReportEntry,
    pub(crate) kind: EntryKind,
    action: Option<String>,
    pub(crate) sectors: Sectors,
    pub(crate) basis: EntryBasis,
}

pub(crate) struct EntryCollector<'a> {
    pub(crate) opener: &'a ReportObjectReader<'a>,
    pub(crate) tracker: ReportInputTracker,
    /// Dropped entries too, which have no effect on the report.
    pub(crate) collected: Vec<CollectedEntry>,
    pub(crate) concerned: BTreeSet<ObjectUuid>,
    /// Comments that the reader may see, but the audience may not.
    withheld_comments: usize,
}

impl<'a> EntryCollector<'a> {
    pub(crate) fn new(opener: &'a ReportObjectReader<'a>) -> Self {
        let tracker = ReportInputTracker::new(opener.now);
        Self { opener, tracker, collected: Vec::new(), concerned: BTreeSet::new(), withheld_comments: 0 }
    }

    pub(crate) fn contains(&self, id: &str) -> bool {
        self.collected.iter().any(|entry| entry.view.id == id)
    }

    /// Sorts the entries: first the pinned ones in the analyst's order, last the dropped ones.
    pub(crate) fn sort_pinned_first(&mut self) {
        let draft = self.opener.draft;
        self.collected.sort_by_key(|entry| {
            let pin_index = draft.pins().position(|id| id == entry.view.id);
            (entry.view.state == EntryState::Dropped, pin_index.unwrap_or(usize::MAX))
        });
    }

    /// Collects an entry that is based on `objects`, and returns whether the report lists it. If so, the caller
    /// must record the objects as cited.
    pub(crate) fn add_entry_and_check_listed(
        &mut self,
        entry: NewEntry,
        objects: &[AudienceFilteredObject<'_>],
    ) -> Result<bool, ServiceError> {
        let NewEntry { id, kind, headline, detail, action, sectors, concerned } = entry;
        let state = self.opener.draft.entry_state(&id);
        let is_listed = state != EntryState::Dropped;
        if self.contains(&id) {
            return Ok(is_listed);
        }

        // A dropped entry is collected too, so that the analyst can restore it.
        let comment = if is_listed { self.include_comment_if_readable(&id)? } else { None };
        let view = ReportEntry { id, headline, detail, state, comment, constituents: concerned.len() };
        let basis = summarise_entry_source_objects(objects, self.opener.now);
        self.collected.push(CollectedEntry { view, kind, action, sectors, basis });

        if is_listed {
            self.concerned.extend(concerned);
        }
        Ok(is_listed)
    }

    /// Like [`Self::add_entry_and_check_listed`] for a count. Its newest objects are opened only if the analyst has decided something about it.
    pub(crate) fn add_statistic_and_check_listed(
        &mut self,
        entry: NewEntry,
        objects: &ActivitySelection,
    ) -> Result<bool, ServiceError> {
        let basis = match self.opener.draft.find_choice(&entry.id) {
            Some(_) => self.opener.open_newest_selected_objects(objects, COUNTED_BASIS_MAX)?,
            None => Vec::new(),
        };
        self.add_entry_and_check_listed(entry, &basis)
    }

    /// Whether the audience may read the analyst's texts with this label. If so, the report takes on the label.
    pub(crate) fn adopt_label_if_readable(&mut self, label: Tlp) -> bool {
        // TLP:AMBER+STRICT means the author's own organisation.
        let is_own = self.opener.reader.principal().client.kind.is_own();
        let is_admitted = label <= self.opener.audience.highest_tlp() && (is_own || label < Tlp::AmberStrict);
        if is_admitted {
            self.tracker.raise_labels(ReportPart::Draft, label, Pap::Clear);
        }
        is_admitted
    }

    /// Whether the reader may see what a decision rests on, whatever the report's audience.
    fn is_visible_to_reader(&self, basis: &EntryBasis) -> Result<bool, ServiceError> {
        Ok(open_basis_objects_if_visible(&self.opener.for_audience(ReportAudience::default()), basis)?.is_some())
    }

    /// Returns the comment on an entry, if the audience may read it and see all that it is based on.
    fn include_comment_if_readable(&mut self, id: &str) -> Result<Option<String>, ServiceError> {
        let draft = self.opener.draft;
        let Some(choice) = draft.find_choice(id).filter(|choice| !choice.comment.is_empty()) else { return Ok(None) };
        let label = choice.label.max(draft.texts.label);
        let objects = match open_basis_objects_if_visible(self.opener, &choice.basis)? {
            Some(objects) if self.adopt_label_if_readable(label) => objects,
            _ => {
                self.withheld_comments += usize::from(self.is_visible_to_reader(&choice.basis)?);
                return Ok(None);
            }
        };

        for object in &objects {
            self.tracker.record_citation(ReportPart::Commented, object);
        }
        Ok(Some(split_and_sanitise_lines(&choice.comment).join("\n")))
    }
}

/// Records which objects an entry is based on, and their strictest TLP at the time `at`.
fn summarise_entry_source_objects(objects: &[AudienceFilteredObject<'_>], at: u64) -> EntryBasis {
    EntryBasis {
        objects: objects.iter().filter_map(|object| object.input).collect(),
        tlp: strictest_tlp(objects, at),
        at,
        inherited: BTreeMap::new(),
    }
}

/// The lines of an analyst's text that are not empty, without control characters.
pub(crate) fn split_and_sanitise_lines(text: &str) -> Vec<String> {
    text.lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .map(|line| escape_untrusted(&line.replace('\t', " ")))
        .collect()
}

/// `None` unless all the objects are visible, with parts as strict as those that the analyst saw were then and are now.
fn open_basis_objects_if_visible<'a>(
    opener: &ReportObjectReader<'a>,
    basis: &EntryBasis,
) -> Result<Option<Vec<AudienceFilteredObject<'a>>>, ServiceError> {
    let mut objects = Vec::new();
    for input in &basis.objects.0 {
        let Some(object) = opener.open(&input.uuid)? else { return Ok(None) };
        let inherited = basis.inherited.get(&input.uuid.hyphenated());
        if !opener.reader.may_disclose_derived_text(input, basis.tlp, inherited, &object.view)? {
            return Ok(None);
        }
        objects.push(object);
    }

    Ok((strictest_tlp(&objects, basis.at) >= basis.tlp).then_some(objects))
}

fn strictest_tlp(objects: &[AudienceFilteredObject<'_>], at: u64) -> Tlp {
    let markings = objects.iter().flat_map(|object| object.view.units().markings());
    markings.map(|marking| ReportMarking::from_marking(marking).tlp_at(at)).max().unwrap_or(Tlp::Clear)
}

pub(crate) fn build_draft_view(
    entries: &EntryCollector<'_>,
    lacks_texts: bool,
    period_start: u64,
) -> Result<DraftView, ServiceError> {
    // The warnings say which of the analyst's edits are missing from this edition, and whether the draft is outdated.
    let draft = entries.opener.draft;
    let mut warnings = Vec::from_iter(describe_outdated_draft(draft, period_start));

    if lacks_texts {
        warnings.push(format!("Left out for this audience: your texts, which are {}.", draft.texts.label));
    }

    if entries.withheld_comments > 0 {
        let count = text::format_count_with_noun(entries.withheld_comments, "comment");
        warnings.push(format!(
            "Left out for this audience: {count}. A comment keeps the label that the texts and its entry had \
             when it was saved."
        ));
    }

    // A pin is an item that the analyst has chosen to feature.
    let absent_pins = count_absent_pins(entries)?;
    if absent_pins > 0 {
        warnings.push(format!(
            "Not in this period or not for this audience: {}.",
            text::format_count_with_noun(absent_pins, "pin")
        ));
    }

    let Draft { texts, revision, changed, .. } = draft;
    Ok(DraftView {
        revision: *revision,
        changed: *changed,
        key_points: texts.key_points.clone(),
        actions: texts.actions.clone(),
        assessment: texts.assessment.clone(),
        label: texts.label,
        entries: entries.collected.iter().map(|entry| entry.view.clone()).collect(),
        warnings,
    })
}

/// Warns if a draft has content, and was last changed before the period.
fn describe_outdated_draft(draft: &Draft, period_start: u64) -> Option<String> {
    let changed = draft.changed?;
    let is_empty = draft.texts.is_empty() && draft.choices.is_empty();
    if is_empty || changed >= period_start {
        return None;
    }
    Some(format!(
        "The draft was last changed on {}, before this period.",
        text::format_day_number(changed / SECONDS_PER_DAY)
    ))
}

/// Counts the pinned entries that this report does not have.
fn count_absent_pins(entries: &EntryCollector<'_>) -> Result<usize, ServiceError> {
    // A pin on something that is hidden from the reader is not counted, because that would reveal it.
    let mut absent_pins = 0_usize;
    for choice in &entries.opener.draft.choices {
        if choice.state == EntryState::Pinned
            && !entries.contains(&choice.entry)
            && entries.is_visible_to_reader(&choice.basis)?
        {
            absent_pins += 1;
        }
    }
    Ok(absent_pins)
}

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
