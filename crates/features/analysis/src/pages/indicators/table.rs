//! The indicator table, with its filter, selection and actions.

use askama::Template;
use askama::filters::HtmlSafe;
use cresset_hub::detection::DetectionDecision;
use cresset_interop::indicator::Indicator;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::{FormFields, Page, PageError, Pager, Pivot, Viewer};

use crate::pages::navigation::SEARCH;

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
    pub fn accepts_text(&self, text: &str) -> bool {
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
