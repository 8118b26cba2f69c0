//! The distinct indicators of some objects or of selected values, for the one table that objects, actors and cases show, or as CSV.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use askama::Template;
use askama::filters::HtmlSafe;
use cresset_gateway::GatewayContext;
use cresset_hub::access::{AuthorisedView, ObjectHandle, Reader, SearchTerm};
use cresset_hub::detection::{DetectionDecision, IndicatorAssessor};
use cresset_hub::inputs::DerivationInput;
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_interop::feature::citations;
use cresset_interop::indicator::{Indicator, located_indicators};
use cresset_interop::observable::{Observable, SearchValue};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::{IdentifierRole, Tlp};
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use cresset_ui::{CSV, FormFields, Page, PageError, PageResult, Pager, Pivot, Viewer, build_download_response};

use super::navigation::SEARCH;
use crate::export::{format_csv_row, yes_or_no};
use crate::pasted::strip_port;
use crate::row::{ObjectRow, find_schema};

const INDICATORS_MAX: usize = 50_000;
/// Longer values are rules or prose.
const VALUE_BYTES_MAX: usize = 2_000;
const COMMENT_CHARS_SHOWN: usize = 240;
const CSV_HEADER: &str = "value,type,detect,why_not,tlp,pap,exercise,comment,object,title,reported,score,stale\r\n";

/// An indicator, with the object that has it.
#[derive(Clone)]
pub struct ListedIndicator {
    pub indicator: Indicator,
    /// Whether it is an attribute. Nothing else takes sightings.
    pub takes_sightings: bool,
    source: Arc<(ObjectHandle, ObjectRow)>,
}

/// Indicators of several objects, each value once.
#[derive(Default)]
pub struct IndicatorList {
    entries: Vec<ListedIndicator>,
    objects: Vec<ObjectUuid>,
    filter: IndicatorFilter,
    is_cut: bool,
}

/// The positions of the links to articles. One that is marked for detection is left among the indicators, since it is blocked.
pub fn find_citations(schema: &dyn Schema, view: &VerifiedView) -> BTreeSet<usize> {
    let mut positions = citations(schema, view.units());
    if !positions.is_empty() {
        for (position, ..) in located_indicators(schema, view).filter(|(.., indicator)| indicator.to_detect) {
            positions.remove(&position);
        }
    }
    positions
}

impl ListedIndicator {
    /// The indicators of an object, without links to articles, prose, rules, and the identifiers of victims and bystanders.
    fn iter_in_object<'o>(context: &'o GatewayContext, object: &'o AuthorisedView) -> impl Iterator<Item = Self> + 'o {
        let view = object.view();
        let schema = find_schema(context, object);
        let cited = find_citations(schema, view);
        let attributes: HashSet<ObjectUuid> =
            view.units().of_kind(UnitKind::Attribute).filter_map(|unit| unit.uuid).collect();
        let source = Arc::new((object.handle().clone(), ObjectRow::from_view(context, object)));

        located_indicators(schema, view)
            .filter(move |(position, _, indicator)| !cited.contains(position) && is_listable(indicator))
            .map(move |(.., indicator)| Self {
                takes_sightings: attributes.contains(&indicator.uuid),
                indicator,
                source: source.clone(),
            })
    }

    pub fn object(&self) -> ObjectUuid {
        self.source.0.object.uuid
    }

    /// That object, as the input of a text that repeats the value.
    pub fn as_input(&self) -> DerivationInput {
        self.source.0.as_input()
    }

    fn reported_at(&self) -> u64 {
        self.source.1.reported_at
    }

    fn to_row(&self, decision: &DetectionDecision) -> IndicatorTableRow {
        let Indicator { type_name, value, marking, comment, .. } = &self.indicator;
        let object = &self.source.1;

        let shorten =
            |comment: &String| escape_untrusted(&String::from_iter(comment.chars().take(COMMENT_CHARS_SHOWN)));

        let mut row = IndicatorTableRow {
            kind: escape_untrusted(type_name),
            values: vec![value.clone()],
            remarks: comment.iter().map(shorten).collect(),
            marking: Some((marking.tlp, String::new())),
            is_confined: marking.tlp == Tlp::Red,
            source: Some((format!("/objects/{}", object.uuid), object.format_title())),
            ..IndicatorTableRow::default()
        };
        row.add_decision(decision);
        row
    }

    fn to_csv_row(&self, decision: &DetectionDecision) -> String {
        let Indicator { type_name, value, marking, comment, .. } = &self.indicator;
        let object = &self.source.1;

        let why_not = if decision.is_fit_for_detection() { String::new() } else { decision.to_string() };
        format_csv_row(&[
            value,
            type_name,
            yes_or_no(decision.is_fit_for_detection()),
            &why_not,
            marking.tlp.label(),
            marking.pap.label(),
            yes_or_no(marking.exercise),
            comment.as_deref().unwrap_or_default(),
            &object.uuid,
            &object.title,
            &format_utc_time(object.reported_at),
            &decision.score.to_string(),
            yes_or_no(decision.is_fit_for_detection() && decision.assessment.is_stale()),
        ])
    }
}

fn is_listable(indicator: &Indicator) -> bool {
    let is_harmed =
        matches!(indicator.marking.identifier_role, Some(IdentifierRole::Victim | IdentifierRole::Bystander));
    let is_line = indicator.value.len() <= VALUE_BYTES_MAX && !indicator.value.contains(['\n', '\r']);
    is_line && !is_harmed && (indicator.to_detect || !indicator.observables.is_empty())
}

impl IndicatorList {
    /// Reads the indicators that the filter accepts. A value in several of the objects is credited to the first that marks it for
    /// detection, or else to the first. Blocks.
    pub fn load(
        context: &GatewayContext,
        reader: &Reader<'_>,
        objects: Vec<ObjectUuid>,
        filter: IndicatorFilter,
    ) -> Result<Self, StoreError> {
        let mut entries = Vec::<ListedIndicator>::new();
        let mut positions = HashMap::new();
        for id in &objects {
            let Some(object) = reader.get(id)? else { continue };
            let listed = ListedIndicator::iter_in_object(context, &object);
            for entry in listed.filter(|entry| filter.accepts(&entry.indicator)) {
                let position = *positions.entry(entry.indicator.value.clone()).or_insert(entries.len());
                match entries.get_mut(position) {
                    Some(first) if entry.indicator.to_detect && !first.indicator.to_detect => *first = entry,
                    Some(_) => {}
                    None => entries.push(entry),
                }
            }
            if entries.len() > INDICATORS_MAX {
                break;
            }
        }

        let is_cut = entries.len() > INDICATORS_MAX;
        entries.truncate(INDICATORS_MAX);
        Ok(Self { entries, objects, filter, is_cut })
    }

    /// A list of indicators that were looked up, each once.
    pub fn from_entries(mut entries: Vec<ListedIndicator>) -> Self {
        let mut known = HashSet::new();
        entries.retain(|entry| known.insert((entry.object(), entry.indicator.uuid)));
        Self { entries, ..Self::default() }
    }

    /// Builds the page of the table that `request` asks for. `further` rows come first, unless the list has their value.
    pub fn into_table(
        self,
        viewer: &Viewer,
        reader: &Reader<'_>,
        path: String,
        request: &FormFields,
        is_opened: bool,
        mut further: Vec<IndicatorTableRow>,
    ) -> Result<IndicatorTable, StoreError> {
        let mut known: HashSet<String> = self.entries.iter().map(|entry| entry.indicator.value.clone()).collect();
        further.retain(|row| {
            row.values.iter().any(|value| self.filter.accepts_text(value) && known.insert(value.clone()))
        });
        let text_tlp =
            further.iter().filter(|row| !row.is_confined).filter_map(|row| Some(row.marking.as_ref()?.0)).max();

        let pager = Pager::new(request, further.len() + self.entries.len(), ROWS_PER_PAGE, is_opened);
        let range = pager.range();
        let listed = range.start.saturating_sub(further.len())..range.end.saturating_sub(further.len());
        let entries = self.entries.get(listed).unwrap_or_default();
        let assessor = IndicatorAssessor::new(reader, &viewer.context().sightings)?.with_scores();
        let decisions = decide(&assessor, entries)?;

        let mut rows = Vec::from_iter(further.into_iter().skip(range.start).take(range.len()));
        rows.extend(entries.iter().zip(&decisions).map(|(entry, decision)| entry.to_row(decision)));
        let mut table = IndicatorTable::new(viewer, path, &self.objects, self.filter, pager, rows);
        table.is_cut = self.is_cut;
        table.text_tlp = text_tlp;
        Ok(table)
    }

    /// The list as a file whose name has its strictest label. `reader` must be the one for CSV that has read it.
    pub fn download_as_csv(&self, context: &GatewayContext, reader: &Reader<'_>) -> PageResult {
        if self.is_cut {
            return Err(PageError::bad_request(format!("There are more than {INDICATORS_MAX} indicators."))
                .with_hint("Use the filter, or download the objects."));
        }
        let Some(tlp) = self.entries.iter().map(|entry| entry.indicator.marking.tlp).max() else {
            return Err(PageError::bad_request("None of these values is an indicator that may be exported as CSV."));
        };

        let decisions = decide(&IndicatorAssessor::new(reader, &context.sightings)?.with_scores(), &self.entries)?;
        let mut csv = CSV_HEADER.to_owned();
        csv.extend(self.entries.iter().zip(&decisions).map(|(entry, decision)| entry.to_csv_row(decision)));
        Ok(build_download_response(&format!("{}_indicators.csv", tlp.label().replace([':', '+'], "-")), CSV, csv))
    }

    /// Where a value is only context, takes the report that marks it for detection instead, if the reader sees one. Blocks.
    pub fn prefer_reports_for_detection(
        &mut self,
        context: &GatewayContext,
        reader: &Reader<'_>,
    ) -> Result<(), StoreError> {
        let entries = Vec::from_iter(self.entries.iter_mut().filter(|entry| !entry.indicator.to_detect));
        let values = Vec::from_iter(entries.iter().map(|entry| entry.indicator.value.clone()));

        for (entry, all) in entries.into_iter().zip(find_indicators_by_object(context, reader, &[], &values)?) {
            if let Some(mut detected) = all.into_iter().rfind(|other| other.indicator.to_detect) {
                // The row still tells that the value is among those of the first report.
                if detected.indicator.marking.tlp < entry.indicator.marking.tlp {
                    detected.indicator.marking = detected.indicator.marking.merge(&entry.indicator.marking);
                }
                *entry = detected;
            }
        }

        let mut known = HashSet::new();
        self.entries
            .retain(|entry| known.insert((entry.object(), entry.indicator.uuid, entry.indicator.value.clone())));
        Ok(())
    }
}

/// Whether each of the indicators is fit for detection.
fn decide(assessor: &IndicatorAssessor<'_>, entries: &[ListedIndicator]) -> Result<Vec<DetectionDecision>, StoreError> {
    let mut decisions = Vec::new();
    for run in entries.chunk_by(|one, other| one.object() == other.object()) {
        let indicators = Vec::from_iter(run.iter().map(|entry| entry.indicator.clone()));
        decisions.extend(assessor.assess_indicators(run.first().map(|entry| &entry.source.0), &indicators)?);
    }
    Ok(decisions)
}

/// In a selection of values, a line with this and a UUID names the report in which they were ticked.
pub const TICKED_REPORT_PREFIX: &str = "report#";
/// Objects that are compared for a value which the given objects lack.
const OBJECTS_PER_VALUE: usize = 20;

/// An indicator for a value, after what makes it a better one: the same spelling, being for detection, and a later report.
type Candidate = ((bool, bool, u64), ListedIndicator);

/// The positions of values, by their spelling and by what they denote.
#[derive(Default)]
struct ValueIndex<'v> {
    by_text: HashMap<&'v str, usize>,
    by_observable: BTreeMap<Observable, Vec<usize>>,
}

/// Like [`find_indicators_by_object`], but keeps only the best indicator for each value.
pub fn find_indicators(
    context: &GatewayContext,
    reader: &Reader<'_>,
    objects: &[ObjectUuid],
    values: &[String],
) -> Result<Vec<Option<ListedIndicator>>, StoreError> {
    Ok(find_indicators_by_object(context, reader, objects, values)?.into_iter().map(|mut all| all.pop()).collect())
}

/// Finds the indicators for each of the distinct `values`, in `objects` or else in any that the reader sees: one of each object,
/// the best last. Blocks.
///
/// Only the value itself matches, with or without a port. A network or a parent domain would credit a sighting to more than was seen.
pub fn find_indicators_by_object(
    context: &GatewayContext,
    reader: &Reader<'_>,
    objects: &[ObjectUuid],
    values: &[String],
) -> Result<Vec<Vec<ListedIndicator>>, StoreError> {
    let index = ValueIndex::new(values.iter().map(String::as_str));
    let mut found = BTreeMap::<usize, Vec<Candidate>>::new();
    for id in objects {
        let Some(object) = reader.get(id)? else { continue };
        for (position, candidate) in index.find_in_object(context, &object) {
            found.entry(position).or_default().push(candidate);
        }
    }

    let missing = Vec::from_iter(values.iter().enumerate().filter(|(position, _)| !found.contains_key(position)));
    if !missing.is_empty() {
        let index = ValueIndex::new(missing.iter().map(|(_, value)| value.as_str()));
        let terms = Vec::from_iter(missing.iter().map(|(_, value)| build_search_terms(value)));

        // Exercise data must not answer for a value from elsewhere.
        let matches = reader.for_unmarked_output().find_with_matcher(&terms, OBJECTS_PER_VALUE, |object, _| {
            let is_report = !object.handle().is_auxiliary();
            Ok(if is_report { Vec::from_iter(index.find_in_object(context, &object)) } else { Vec::new() })
        })?;
        for ((position, _), candidates) in missing.iter().zip(matches) {
            found.insert(*position, candidates.results);
        }
    }

    let take_sorted = |position| {
        let mut candidates = found.remove(&position).unwrap_or_default();
        candidates.reverse();
        candidates.sort_by_key(|(rank, _)| *rank);
        Vec::from_iter(candidates.into_iter().map(|(_, entry)| entry))
    };
    Ok((0..values.len()).map(take_sorted).collect())
}

impl<'v> ValueIndex<'v> {
    fn new(values: impl Iterator<Item = &'v str>) -> Self {
        let mut index = Self::default();
        for (position, value) in values.enumerate() {
            index.by_text.insert(value, position);
            index.by_observable.entry(strip_port(Observable::read(value))).or_default().push(position);
        }
        index
    }

    /// The best indicator of an object for each value that it has.
    fn find_in_object(&self, context: &GatewayContext, object: &AuthorisedView) -> BTreeMap<usize, Candidate> {
        let mut found = BTreeMap::<usize, Candidate>::new();
        for entry in ListedIndicator::iter_in_object(context, object) {
            let exact = self.by_text.get(entry.indicator.value.as_str());
            let observables = entry.indicator.observables.iter().cloned().map(strip_port);
            let denoted = observables.filter_map(|observable| self.by_observable.get(&observable)).flatten();

            for position in exact.into_iter().chain(denoted) {
                let rank = (exact == Some(position), entry.indicator.to_detect, entry.reported_at());
                if found.get(position).is_none_or(|(best, _)| *best < rank) {
                    found.insert(*position, (rank, entry.clone()));
                }
            }
        }
        found
    }
}

fn build_search_terms(value: &str) -> Vec<SearchTerm> {
    let mut terms = vec![SearchTerm::Value(SearchValue::read(value))];
    if let Observable::Service(host, _) = Observable::read(value) {
        terms.push(SearchTerm::Value(SearchValue::read(&Observable::from(host).to_string())));
    }
    terms
}

/// The length of a page of the table.
pub const ROWS_PER_PAGE: usize = 50;

/// One page of indicators. It is written into a template as `{{ table }}`.
#[derive(Template)]
#[template(path = "indicators.html")]
pub struct IndicatorTable {
    page: Page,
    /// The path of the tab that has the table.
    path: String,
    /// The objects that it lists, one a line. Actions look there first.
    objects: String,
    filter: IndicatorFilter,
    pager: Pager,
    rows: Vec<IndicatorTableRow>,
    /// What the rows are.
    pub heading: &'static str,
    /// Whether it shows only the first rows, with a link to the tab.
    pub is_preview: bool,
    /// Whether there are more indicators than can be listed.
    pub is_cut: bool,
    /// The path of the object, if the table lists one. Rows then have their sightings, and buttons to report them.
    pub object_path: Option<String>,
    /// The label for selected values that are no indicators, such as those that only a text names. No look-up would find theirs.
    pub text_tlp: Option<Tlp>,
}

#[derive(Default)]
pub struct IndicatorTableRow {
    /// The UUID of its unit, in the table of one object.
    pub id: Option<String>,
    /// Its type.
    pub kind: String,
    /// Its values, not defanged.
    pub values: Vec<String>,
    /// A title or prose, beside the values or in their place.
    pub text: String,
    /// The malware that an event names.
    pub malware: Option<String>,
    /// Comments and the like, each on a line.
    pub remarks: Vec<String>,
    /// Long texts, which are folded.
    pub folded: Vec<String>,
    /// Its label and other restrictions, unless they are those of the page.
    pub marking: Option<(Tlp, String)>,
    /// Whether no action may carry it elsewhere: it is TLP:RED, or identifies a victim or a bystander.
    pub is_confined: bool,
    /// `None` unless it is used for detection.
    pub score: Option<u8>,
    /// The number of its sightings.
    pub seen: u64,
    /// The number of reports that it is a false positive.
    pub false_positives: u64,
    /// Whether this hub counts it as a false positive.
    pub is_disputed: bool,
    /// The path and title of the newest object that has it, in a table of several.
    pub source: Option<(String, String)>,
}

impl HtmlSafe for IndicatorTable {}

impl IndicatorTable {
    /// The table at `path`, of which `rows` are the page that `pager` selects.
    pub fn new(
        viewer: &Viewer,
        path: String,
        objects: &[ObjectUuid],
        filter: IndicatorFilter,
        mut pager: Pager,
        rows: Vec<IndicatorTableRow>,
    ) -> Self {
        pager.filter.clone_from(&filter.token);
        Self {
            page: viewer.new_page(SEARCH, ""),
            path,
            objects: Vec::from_iter(objects.iter().map(|id| id.hyphenated())).join("\n"),
            filter,
            pager,
            rows,
            heading: "Indicators",
            is_preview: false,
            is_cut: false,
            object_path: None,
            text_tlp: None,
        }
    }

    /// The address to which an action returns.
    fn format_address(&self) -> String {
        if let Some(overview) = self.object_path.as_ref().filter(|_| self.is_preview) {
            return overview.clone();
        }

        let separator = if self.filter.is_empty() { '?' } else { '&' };
        format!("{}{separator}page={}", self.filter.to_address(&self.path), self.pager.page)
    }
}

impl IndicatorTableRow {
    /// Records the indicator's score, or why it is unfit for detection.
    pub fn add_decision(&mut self, decision: &DetectionDecision) {
        if !decision.is_fit_for_detection() {
            self.remarks.push(format!("Not for detection: {decision}"));
            return;
        }

        self.score = Some(decision.score);
        if decision.assessment.hubs > 1 {
            self.remarks.push(format!("Reported by {}", decision.assessment.describe_reporters()));
        }
    }

    /// Whether it gets a check box. A selection has one value a line, so a rule cannot be part of one.
    fn is_selectable(&self) -> bool {
        !self.is_confined && !self.values.is_empty() && !self.values.iter().any(|value| value.contains(['\n', '\r']))
    }

    fn join_values(&self) -> String {
        self.values.join("\n")
    }
}

const TEXT_BYTES_MAX: usize = 2_000;

/// A text that an indicator's value, type or comment must contain. The empty filter accepts all.
///
/// It is a search term, so addresses have it encrypted.
#[derive(Clone, Debug, Default)]
pub struct IndicatorFilter {
    /// The text as it was typed.
    pub text: String,
    /// The text for the parameter `filter`; empty if there is no filter.
    pub token: String,
    needle: String,
}

impl IndicatorFilter {
    /// Reads the typed field `find`, or else the encrypted field `filter`.
    pub fn from_request(viewer: &Viewer, fields: &FormFields) -> Result<Self, PageError> {
        let codec = viewer.pivot_link_codec();
        let text = match (fields.optional_text("find"), fields.optional_text("filter")) {
            (Some(text), _) => text,
            (None, None) => return Ok(Self::default()),
            (None, Some(token)) => match codec.decrypt_token(&token) {
                Some(Pivot::Name(text)) => text,
                _ => return Err(PageError::not_found().with_hint("The link is incomplete, or from another hub.")),
            },
        };
        if text.len() > TEXT_BYTES_MAX {
            return Err(PageError::bad_request(format!("The filter has more than {TEXT_BYTES_MAX} bytes.")));
        }

        let url = codec.encode_url(&Pivot::Name(text.clone()));
        let token = url.rsplit('/').next().unwrap_or_default().to_owned();
        Ok(Self { needle: normalise(&text), text, token })
    }

    /// Whether it accepts everything.
    pub fn is_empty(&self) -> bool {
        self.needle.is_empty()
    }

    pub fn accepts(&self, indicator: &Indicator) -> bool {
        let texts = [&indicator.value, &indicator.type_name].into_iter().chain(&indicator.comment);
        self.is_empty() || texts.map(String::as_str).any(|text| self.accepts_text(text))
    }

    /// Whether a text contains it, whatever the case, defanged or not.
    fn accepts_text(&self, text: &str) -> bool {
        normalise(text).contains(&self.needle)
    }

    /// The address of the table at `path` with this filter.
    pub fn to_address(&self, path: &str) -> String {
        if self.is_empty() { path.to_owned() } else { format!("{path}?filter={}", self.token) }
    }
}

fn normalise(text: &str) -> String {
    text.to_lowercase().replace("[.]", ".").replace("hxxp", "http")
}
