//! Presents an object according to its type: report, advisory, rule file or event batch.

use std::ops::Range;
use std::sync::Arc;

use cresset_analysis::exploited::{ExploitedListStore, VulnerabilityCatalogue};
use cresset_analysis::find_schema;
use cresset_analysis::pages::indicators::{IndicatorFilter, IndicatorTable, ROWS_PER_PAGE, find_citations};
use cresset_gateway::GatewayContext;
use cresset_hub::access::{AuthorisedView, Memo, Reader};
use cresset_interop::csaf::CSAF_MEDIA_TYPE;
use cresset_interop::files::FileKind;
use cresset_interop::indicator::indicators;
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::observable::CveId;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::object::cti::{Unit, UnitKind};
use cresset_protocol::object::marking::Tlp;
use cresset_ui::text::humanise_identifier;
use cresset_ui::{FormFields, PageError, Pager, Tab, Viewer};

use super::advisory::{Advisory, Vulnerability};
use super::indicators::ObjectSightingCounts;
use super::outline::{
    CollapsibleText, ObjectPageOutline, UNITS_PER_PAGE, UnitRow, read_field_text, shorten_to_line,
    truncate_and_escape_text,
};
use super::{indicators as rows, outline};

/// The overview shows this many indicators, and leaves the rest to their tab.
const INDICATORS_IN_OVERVIEW: usize = 10;
const REFERENCES_MAX: usize = 20;
const VULNERABILITIES_PER_PAGE: usize = 10;
const RULES_PER_PAGE: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ObjectPageKind {
    Report,
    Advisory,
    Rules,
    Events,
    File,
    /// Any other format, shown as a plain list of units.
    Other,
}

/// A summary of a whole object, cached for all viewers who may see the same units.
pub(super) struct ObjectOverview {
    pub(super) outline: ObjectPageOutline,
    pub(super) advisory: Option<Advisory>,
    /// The links to articles, which are not listed as indicators.
    pub(super) references: Vec<String>,
    /// Whether the object has indicators, and so can be converted to MISP and STIX.
    pub(super) has_indicators: bool,
}

/// One page of an object. At most one of the lists has items.
pub(super) struct PagedObjectContent {
    pub(super) kind: ObjectPageKind,
    pub(super) overview: Arc<ObjectOverview>,
    pub(super) pager: Pager,
    pub(super) indicators: Option<IndicatorTable>,
    pub(super) vulnerabilities: Vec<(Vulnerability, ExploitationNote)>,
    pub(super) rules: Vec<DetectionRuleView>,
    pub(super) parts: Vec<UnitRow>,
}

pub(super) struct ObjectRequest {
    pub(super) exploited: Arc<ExploitedListStore>,
    pub(super) fields: FormFields,
    pub(super) tab: Tab,
    /// Whether to list all units instead of using the type-specific layout.
    pub(super) as_parts: bool,
    pub(super) opens_red: bool,
}

/// Whether a vulnerability is known to be exploited, and according to which source.
pub(super) struct ExploitationNote {
    pub(super) is_known: bool,
    pub(super) words: String,
}

impl Memo for ObjectOverview {
    fn heap_bytes(&self) -> usize {
        let references: usize = self.references.iter().map(String::len).sum();
        references + self.outline.memory_bytes() + self.advisory.as_ref().map_or(0, Advisory::memory_bytes)
    }
}

impl ObjectPageKind {
    pub(super) fn from_media_type(media_type: &str) -> (Self, &'static str) {
        match media_type {
            MISP_MEDIA_TYPE => (Self::Report, "MISP event"),
            STIX_MEDIA_TYPE => (Self::Report, "STIX report"),
            CSAF_MEDIA_TYPE => (Self::Advisory, "Security advisory"),
            INTELMQ_MEDIA_TYPE => (Self::Events, "IntelMQ events"),
            other if other == FileKind::Yara.media_type() => (Self::Rules, "YARA rules"),
            other if other == FileKind::Sigma.media_type() => (Self::Rules, "Sigma rules"),
            other if other == FileKind::File.media_type() => (Self::File, "File"),
            _ => (Self::Other, "Object"),
        }
    }

    /// Whether this kind of object can match constituents' networks, domains or products.
    pub(super) fn may_concern_constituents(self) -> bool {
        matches!(self, Self::Report | Self::Advisory | Self::Events)
    }

    fn is_unit_listed(self, unit: &Unit) -> bool {
        match self {
            Self::Report => unit.kind == UnitKind::Attribute,
            Self::Events => unit.kind == UnitKind::Attribute && unit.uuid.is_some(),
            Self::Rules => unit.kind == UnitKind::Object,
            Self::Advisory | Self::File | Self::Other => false,
        }
    }
}

impl ObjectOverview {
    fn new(context: &GatewayContext, object: &AuthorisedView, kind: ObjectPageKind) -> Self {
        let schema = find_schema(context, object);
        let view = object.view();
        let document =
            if kind == ObjectPageKind::Advisory { context.access.formats().rebuild(view).ok() } else { None };
        let document = document.and_then(|bytes| serde_json::from_slice::<serde_json::Value>(&bytes).ok());
        let mut outline = ObjectPageOutline::new(schema, view.units(), |unit| kind.is_unit_listed(unit));

        let cited = find_citations(schema, view);
        let references: Vec<usize> = outline.listed.extract_if(.., |position| cited.contains(position)).collect();
        let references = references.get(..REFERENCES_MAX).unwrap_or(&references);
        let references = outline::build_unit_rows_at_positions(context, object, references);
        Self {
            outline,
            references: references.into_iter().filter_map(|row| row.value).collect(),
            advisory: document.as_ref().map(Advisory::new),
            has_indicators: indicators(schema, view).next().is_some(),
        }
    }

    pub(super) fn descriptions(&self) -> &[CollapsibleText] {
        self.advisory.as_ref().map_or(self.outline.descriptions.as_slice(), |advisory| &advisory.notes)
    }

    fn vulnerabilities(&self) -> &[Vulnerability] {
        match &self.advisory {
            Some(advisory) => &advisory.vulnerabilities,
            None => &[],
        }
    }

    /// Returns one page of the advisory's vulnerabilities. Exploited ones come first, regardless of severity.
    fn list_vulnerabilities(
        &self,
        catalogue: &VulnerabilityCatalogue,
        now: UnixSeconds,
        range: Range<usize>,
    ) -> Vec<(Vulnerability, ExploitationNote)> {
        let mut rated = Vec::new();
        for vulnerability in self.vulnerabilities() {
            rated.push((vulnerability, ExploitationNote::new(catalogue, vulnerability, now)));
        }
        rated.sort_by_key(|(_, exploitation)| !exploitation.is_known);

        let on_page = rated.into_iter().skip(range.start).take(range.len());
        on_page.map(|(vulnerability, exploitation)| (vulnerability.clone(), exploitation)).collect()
    }

    pub(super) fn has_summary(&self) -> bool {
        !self.descriptions().is_empty() || !self.outline.names.is_empty() || !self.references.is_empty()
    }
}

impl PagedObjectContent {
    /// Builds the requested page of an object's content, in the layout for its media type.
    pub(super) fn new(
        viewer: &Viewer,
        reader: &Reader<'_>,
        object: &AuthorisedView,
        request: &ObjectRequest,
        sightings: &ObjectSightingCounts,
    ) -> Result<Self, PageError> {
        let context = viewer.context();
        let (kind, _) = ObjectPageKind::from_media_type(&object.view().share().media_type);

        let overview = reader.memoise(object.grant(), || ObjectOverview::new(context, object, kind));

        // The plain list of units is shown on request, and for an advisory that cannot be parsed.
        let is_unreadable = kind == ObjectPageKind::Advisory && overview.advisory.is_none();
        let kind = if request.as_parts || is_unreadable { ObjectPageKind::Other } else { kind };

        let (total, per_page) = match kind {
            // The table of indicators has a pager of its own.
            ObjectPageKind::Report | ObjectPageKind::Events | ObjectPageKind::File => (0, 1),
            ObjectPageKind::Advisory => (overview.vulnerabilities().len(), VULNERABILITIES_PER_PAGE),
            ObjectPageKind::Rules => (overview.outline.listed.len(), RULES_PER_PAGE),
            ObjectPageKind::Other => (object.view().units().len(), UNITS_PER_PAGE),
        };
        let pager = Pager::new(&request.fields, total, per_page, request.opens_red);
        let mut content = Self {
            kind,
            overview,
            pager,
            indicators: None,
            vulnerabilities: Vec::new(),
            rules: Vec::new(),
            parts: Vec::new(),
        };
        let lists_indicators = match request.tab {
            Tab::Overview => content.count_indicators() > 0,
            Tab::Indicators => content.has_indicator_tab(),
            Tab::Related | Tab::Notes => return Ok(content),
        };

        if lists_indicators {
            content.indicators = Some(content.build_indicator_table(viewer, reader, object, request, sightings)?);
        }
        // Not every unit (part) of an object gets a row, so translate row numbers into positions in the object.
        let range = content.pager.range();
        let positions = content.overview.outline.listed.get(content.pager.range()).unwrap_or_default();

        match content.kind {
            ObjectPageKind::Advisory => {
                // The catalogue says which vulnerabilities are known to be exploited.
                let catalogue = request.exploited.load_catalogue()?;
                content.vulnerabilities = content.overview.list_vulnerabilities(&catalogue, context.hub.now(), range);
            }
            ObjectPageKind::Rules => {
                let rules = object.view().units().at(positions.iter().copied());
                content.rules = rules.map(|unit| DetectionRuleView::new(&unit)).collect();
            }

            ObjectPageKind::Report | ObjectPageKind::Events | ObjectPageKind::File => {}
            ObjectPageKind::Other => content.parts = outline::build_rows_in_range(context, object, range),
        }

        Ok(content)
    }

    /// Builds the requested page of the table of indicators, or for the overview its first rows.
    fn build_indicator_table(
        &self,
        viewer: &Viewer,
        reader: &Reader<'_>,
        object: &AuthorisedView,
        request: &ObjectRequest,
        sightings: &ObjectSightingCounts,
    ) -> Result<IndicatorTable, PageError> {
        let context = viewer.context();
        let is_preview = request.tab == Tab::Overview;
        let no_fields = FormFields::default();
        let (fields, per_page) =
            if is_preview { (&no_fields, INDICATORS_IN_OVERVIEW) } else { (&request.fields, ROWS_PER_PAGE) };

        let filter = IndicatorFilter::from_request(viewer, fields)?;
        let listed = &self.overview.outline.listed;
        let filtered = (!filter.is_empty()).then(|| rows::filter_positions(context, object, listed, &filter));
        let positions = filtered.as_ref().unwrap_or(listed);
        let pager = Pager::new(fields, positions.len(), per_page, request.opens_red);

        let mut scored =
            rows::build_scored_rows(context, reader, object, positions.get(pager.range()).unwrap_or_default())?;
        if self.kind == ObjectPageKind::Events {
            rows::add_intelmq_event_details(context, object, &mut scored);
        }
        let table_rows = scored.into_iter().map(|row| row.into_table_row(object.grant().strictest_tlp(), sightings));

        let id = object.handle().object.uuid;
        let path = format!("/objects/{}", id.hyphenated());
        let mut table =
            IndicatorTable::new(viewer, Tab::Indicators.path(&path), &[id], filter, pager, table_rows.collect());
        table.heading = if self.kind == ObjectPageKind::Events { "Events" } else { "Indicators" };
        table.is_preview = is_preview;
        table.text_tlp = Some(object.grant().strictest_tlp());
        table.object_path = Some(path);
        Ok(table)
    }

    pub(super) fn has_indicator_tab(&self) -> bool {
        matches!(self.kind, ObjectPageKind::Report | ObjectPageKind::Events)
    }

    pub(super) fn count_indicators(&self) -> usize {
        if self.has_indicator_tab() { self.overview.outline.listed.len() } else { 0 }
    }

    pub(super) fn is_plain_unit_list(&self) -> bool {
        self.kind == ObjectPageKind::Other
    }
}

impl ExploitationNote {
    fn new(catalogue: &VulnerabilityCatalogue, vulnerability: &Vulnerability, now: UnixSeconds) -> Self {
        let cve = vulnerability.cve.as_deref().and_then(CveId::read);
        let listed = cve.as_ref().and_then(|cve| catalogue.lookup(cve).vulnerability());
        let words = match (listed, catalogue.coverage_warning(now)) {
            (Some(listed), _) => {
                let lists = Vec::from_iter(listed.sources.iter().map(|source| source.label())).join(" and ");
                let ransomware = if listed.known_ransomware_use { " Ransomware uses it." } else { "" };
                format!("Yes: listed in {lists} since {}.{ransomware}", listed.added)
            }
            _ if vulnerability.is_stated_exploited => "Yes, according to this advisory.".to_owned(),
            _ if cve.is_none() => "Unknown: it has no CVE ID to look up.".to_owned(),
            (None, Some(warning)) => format!("Unknown. {warning}"),
            (None, None) => "Not in the lists of exploited vulnerabilities.".to_owned(),
        };
        Self { is_known: listed.is_some() || vulnerability.is_stated_exploited, words }
    }
}

/// Maximum number of metadata fields, and of values, per rule.
const ITEMS_MAX: usize = 16;
const FIELD_CHARS_MAX: usize = 600;
const SOURCE_CHARS_MAX: usize = 20_000;
/// The Sigma metadata keys, in display order.
const SIGMA_KEYS: [&str; 8] =
    ["description", "level", "status", "logsource", "falsepositives", "author", "date", "modified"];

/// A YARA or Sigma rule: its metadata, the values in it, and its source.
pub(super) struct DetectionRuleView {
    pub(super) name: String,
    pub(super) tlp: Tlp,
    pub(super) meta: Vec<(String, String)>,
    /// The addresses, names and hashes that the rule mentions.
    pub(super) values: Vec<String>,
    pub(super) source: String,
    pub(super) is_cut: bool,
}

impl DetectionRuleView {
    pub(super) fn new(unit: &Unit) -> Self {
        let [name, text, mentions] =
            ["name", "text", "mentions"].map(|key| read_field_text(unit, key).unwrap_or_default());
        let (source, is_cut) = truncate_and_escape_text(text.trim_matches(['\r', '\n']), SOURCE_CHARS_MAX);
        let meta = if unit.type_name == "sigma" { parse_sigma_meta(&source) } else { parse_yara_meta(&source) };
        let meta = meta.into_iter().filter(|(_, value)| !value.is_empty()).take(ITEMS_MAX);
        // Skip UUIDs: a rule's id is not an indicator.
        let values =
            mentions.split_whitespace().filter(|word| !word.contains('-') || uuid::Uuid::try_parse(word).is_err());
        Self {
            name: shorten_to_line(&name, FIELD_CHARS_MAX),
            tlp: unit.marking.tlp,
            meta: meta
                .map(|(key, value)| (humanise_identifier(key), shorten_to_line(&value, FIELD_CHARS_MAX)))
                .collect(),
            values: values.take(ITEMS_MAX).map(str::to_owned).collect(),
            source,
            is_cut,
        }
    }
}

/// Parses only the usual layout of one field per line. That is enough, because the page also shows the source.
fn parse_yara_meta(source: &str) -> Vec<(&str, String)> {
    let section = source.split_once("meta:").map_or("", |(_, rest)| rest).lines().map(str::trim);
    let section = section.take_while(|line| !line.starts_with("strings:") && !line.starts_with("condition:"));
    let fields = section.filter_map(|line| line.split_once('=')).map(|(key, value)| (key.trim(), value.trim()));
    let fields = fields.filter(|(key, _)| key.chars().all(|c| c.is_ascii_alphanumeric() || c == '_'));
    fields.map(|(key, value)| (key, strip_quotes(value).to_owned())).collect()
}

fn parse_sigma_meta(source: &str) -> Vec<(&str, String)> {
    let name = |key: &'static str| match key {
        "logsource" => "log source",
        "falsepositives" => "false positives",
        other => other,
    };
    SIGMA_KEYS.into_iter().filter_map(|key| Some((name(key), read_sigma_value(source, key)?))).collect()
}

/// Reads the value of a top-level YAML key as one line. The items of a list or map are joined with semicolons.
fn read_sigma_value(source: &str, key: &str) -> Option<String> {
    let mut lines = source.lines();
    let first = lines.find_map(|line| line.strip_prefix(key)?.strip_prefix(':'))?.trim();
    let separator = if first.is_empty() { "; " } else { " " };

    // `|` and `>` only announce a block of text.
    let mut parts = Vec::new();
    if !strip_quotes(first).starts_with(['|', '>']) {
        parts.push(strip_quotes(first));
    }
    for line in lines.take_while(|line| !line.starts_with(char::is_alphabetic)).map(str::trim) {
        if !line.starts_with('#') {
            parts.push(strip_quotes(line.trim_start_matches("- ")));
        }
    }

    parts.retain(|part| !part.is_empty());
    Some(parts.join(separator))
}

fn strip_quotes(text: &str) -> &str {
    ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote)).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_is_read_in_both_languages() {
        let yara = "rule a {\n meta:\n  author = \"A = B\"\n  // x = 1\n  score = 70\n strings:\n  $a = \"b\"\n condition: $a }";
        assert_eq!(parse_yara_meta(yara), [("author", "A = B".to_owned()), ("score", "70".to_owned())]);
        let sigma =
            "title: A\ndescription: |\n  One\n  two\nlogsource:\n  product: linux\n  service: sshd\nlevel: 'high'\n";
        let expected = [("description", "One two"), ("level", "high"), ("log source", "product: linux; service: sshd")];
        assert_eq!(parse_sigma_meta(sigma), expected.map(|(key, value)| (key, value.to_owned())));
    }
}
