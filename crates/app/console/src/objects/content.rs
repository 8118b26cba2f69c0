//! Presents an object according to its type: report, advisory, rule file or event batch.

use std::ops::Range;
use std::sync::Arc;

use cresset_analysis::exploited::{ExploitedListStore, VulnerabilityCatalogue};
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
use cresset_ui::{FormFields, PageError, Pager, Tab, Viewer};

use super::advisory::{Advisory, Vulnerability};
use super::indicators as rows;
use super::outline::{CollapsibleText, ObjectPageOutline};
use super::rules::DetectionRuleView;
use super::sightings::ObjectSightingCounts;
use super::units::{self, UnitRow};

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

impl ObjectRequest {
    /// A request for a tab, with TLP:RED closed.
    pub(super) fn new(exploited: Arc<ExploitedListStore>, fields: FormFields, tab: Tab) -> Self {
        Self { exploited, fields, tab, as_parts: false, opens_red: false }
    }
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
        let schema = units::find_schema(context, object);
        let view = object.view();
        let document =
            if kind == ObjectPageKind::Advisory { context.access.formats().rebuild(view).ok() } else { None };
        let document = document.and_then(|bytes| serde_json::from_slice::<serde_json::Value>(&bytes).ok());
        let mut outline = ObjectPageOutline::new(schema, view.units(), |unit| kind.is_unit_listed(unit));

        let cited = find_citations(schema, view);
        let references: Vec<usize> = outline.listed.extract_if(.., |position| cited.contains(position)).collect();
        let references = references.get(..REFERENCES_MAX).unwrap_or(&references);
        let references = units::build_unit_rows_at_positions(context, object, references);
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

    /// Creates the pager for the list that a page of this `kind` shows.
    fn create_pager(&self, kind: ObjectPageKind, unit_count: usize, request: &ObjectRequest) -> Pager {
        let listed_count = self.outline.listed.len();
        let (total, per_page) = match kind {
            // The table of indicators has a pager of its own.
            ObjectPageKind::Report | ObjectPageKind::Events | ObjectPageKind::File => (0, 1),
            ObjectPageKind::Advisory => (self.vulnerabilities().len(), VULNERABILITIES_PER_PAGE),
            ObjectPageKind::Rules => (listed_count, RULES_PER_PAGE),
            ObjectPageKind::Other => return Pager::new(&request.fields, unit_count, request.opens_red),
        };
        Pager::with_page_size(&request.fields, total, per_page, request.opens_red)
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
        let all_units = object.view().units();
        let overview = reader.memoise(object.grant(), || ObjectOverview::new(context, object, kind));

        // The plain list of units is shown on request, and for an advisory that cannot be parsed.
        let is_unreadable = kind == ObjectPageKind::Advisory && overview.advisory.is_none();
        let kind = if request.as_parts || is_unreadable { ObjectPageKind::Other } else { kind };

        let pager = overview.create_pager(kind, all_units.len(), request);
        let mut content = Self::new_empty(kind, overview, pager);
        let lists_indicators = match request.tab {
            Tab::Overview => content.count_indicators() > 0,
            Tab::Indicators => content.has_indicator_tab(),
            Tab::Related | Tab::Notes => return Ok(content),
        };

        if lists_indicators {
            content.indicators = Some(content.build_indicator_table(viewer, reader, object, request, sightings)?);
        }
        content.load_rows(context, object, request)?;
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
        let pager = Pager::with_page_size(fields, positions.len(), per_page, request.opens_red);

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

    /// Creates a page that has no rows yet.
    fn new_empty(kind: ObjectPageKind, overview: Arc<ObjectOverview>, pager: Pager) -> Self {
        Self {
            kind,
            overview,
            pager,
            indicators: None,
            vulnerabilities: Vec::new(),
            rules: Vec::new(),
            parts: Vec::new(),
        }
    }

    /// Fills in the current page of the vulnerabilities of an advisory, the rules of a file, or the units of any other object.
    fn load_rows(
        &mut self,
        context: &GatewayContext,
        object: &AuthorisedView,
        request: &ObjectRequest,
    ) -> Result<(), PageError> {
        // Not every unit (part) of an object gets a row, so translate row numbers into positions in the object.
        let range = self.pager.range();
        let positions = self.overview.outline.listed.get(self.pager.range()).unwrap_or_default();

        match self.kind {
            ObjectPageKind::Advisory => {
                // The catalogue says which vulnerabilities are known to be exploited.
                let catalogue = request.exploited.load_catalogue()?;
                self.vulnerabilities = self.overview.list_vulnerabilities(&catalogue, context.hub.now(), range);
            }
            ObjectPageKind::Rules => {
                let rules = object.view().units().at(positions.iter().copied());
                self.rules = rules.map(|unit| DetectionRuleView::new(&unit)).collect();
            }

            ObjectPageKind::Report | ObjectPageKind::Events | ObjectPageKind::File => {}
            ObjectPageKind::Other => self.parts = units::build_rows_in_range(context, object, range),
        }
        Ok(())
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
