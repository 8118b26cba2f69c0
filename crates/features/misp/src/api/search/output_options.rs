//! The output format of a search, and the export channel that policy evaluates for that format.

use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE, HeaderName};
use axum::http::{HeaderMap, HeaderValue};
use cresset_gateway::RESULT_COUNT;
use cresset_hub::access::{CarriedMarkings, OutputTarget};
use cresset_interop::misp::server::{CsvColumns, Fields, RULES_HEADING, RestSearchScope, is_true, refuse_unknown};
use cresset_interop::stix::BUNDLE_BEGINNING;
use cresset_policy::ExportSurface;
use serde_json::Value;

use super::decay::{self, DecayOptions};
use super::detail::ResultDetailOptions;
use super::{detail, zeek};
use crate::api::error::{ApiError, Result};

const SKIPPED_COUNT: HeaderName = HeaderName::from_static("x-skipped-elements-count");
const MODULE: HeaderName = HeaderName::from_static("x-export-module-used");
const FORMAT: HeaderName = HeaderName::from_static("x-response-format");

const WITHHELD: HeaderName = HeaderName::from_static("x-withheld-by");

/// Appended to a block list or rule set that is empty because of PAP. Firewalls and sensors treat it as a comment.
const EMPTIED_BY_PAP: &str = "# Empty because of PAP: the matching attributes are PAP:AMBER or PAP:RED, or have no PAP label and count as PAP:AMBER.\n\
    # The hub's operator can set a default for unlabelled events by source, in [national.default_pap].\n";

const PARAMETERS: [&str; 6] = [
    "returnFormat",
    "requested_attributes",
    "headerless",
    "includeEventCorrelations",
    "includeSightings",
    "enforceWarninglist",
];
/// MISP parameters that are accepted and ignored, because this server always behaves that way.
const ALWAYS: [&str; 4] = ["includeAllTags", "includeAnalystData", "sgReferenceOnly", "disableSiteAdmin"];
/// MISP parameters that ask for detail which this server does not have. They filter nothing, so they are ignored.
const ABSENT_DETAIL: [&str; 7] = [
    "includeCorrelations",
    "includeFeedCorrelations",
    "includeGranularCorrelations",
    "includeRelatedTags",
    "includeScoresOnEvent",
    "includeServerCorrelations",
    "includeSightingdb",
];

cresset_hub::states! {
    #[derive(Default)]
    pub(super) enum ReturnFormat {
        #[default]
        Json = "json",
        Csv = "csv",
        /// One value on each line, for block lists.
        Text = "text",
        /// Rules for intrusion detection.
        Suricata = "suricata",
        /// A bundle of STIX 2.1.
        Stix = "stix2",
        /// A file for Zeek's intelligence framework. MISP uses Zeek's former name.
        Zeek = "bro",
        /// The MD5 of each value, with which another server finds overlaps.
        Cache = "cache",
    }
}

impl ReturnFormat {
    fn from_params(params: &Fields) -> Result<Self> {
        let name = params.get("returnFormat").filter(|name| !name.is_null()).map_or(Some(""), Value::as_str);
        match name.unwrap_or("invalid") {
            "json" | "download" | "" => Ok(Self::Json),
            "csv" => Ok(Self::Csv),
            "text" => Ok(Self::Text),
            "suricata" => Ok(Self::Suricata),
            "stix2" => Ok(Self::Stix),
            "bro" | "zeek" => Ok(Self::Zeek),
            "cache" => Ok(Self::Cache),
            _ => Err(ApiError::bad_request(
                "Unsupported `returnFormat`: expected json, csv, text, suricata, bro, cache or stix2.",
            )),
        }
    }

    /// Whether the format feeds automated detection, so that PAP and `to_ids` apply.
    pub(super) fn is_for_detection(self) -> bool {
        matches!(self, Self::Text | Self::Suricata | Self::Zeek)
    }
}

pub(super) struct SearchOutputOptions {
    pub(super) scope: RestSearchScope,
    pub(super) format: ReturnFormat,
    pub(super) table: CsvColumns,
    pub(super) detail: ResultDetailOptions,
    pub(super) decay: DecayOptions,
    pub(super) with_sightings: bool,
    /// Fill `RelatedEvent` of whole events.
    pub(super) with_related: bool,
    /// Leave out values that are on a warning list.
    pub(super) without_listed: bool,
    /// Name the event beside each hash of a cache.
    pub(super) with_event_uuid: bool,
    headerless: bool,
}

impl SearchOutputOptions {
    pub(super) fn from_params(params: &Fields, scope: RestSearchScope) -> Result<Self> {
        let known = [PARAMETERS.as_slice(), &ALWAYS, &ABSENT_DETAIL, &detail::PARAMETERS, &decay::PARAMETERS].concat();
        refuse_unknown(params, &known)?;
        let decay = DecayOptions::from_params(params)?;
        let table = CsvColumns::read(params.get("requested_attributes"), is_true(params.get("includeContext")))?;
        Ok(Self {
            scope,
            format: ReturnFormat::from_params(params)?,
            table: if decay.is_shown { table.with_decay_score() } else { table },
            decay,
            detail: ResultDetailOptions::from_params(params),
            without_listed: is_true(params.get("enforceWarninglist")),
            with_sightings: is_true(params.get("includeSightings")),
            with_related: is_true(params.get("includeEventCorrelations")),
            with_event_uuid: is_true(params.get("includeEventUuid")),
            headerless: is_true(params.get("headerless")),
        })
    }

    /// The output channel that policy evaluates. Only whole events can carry the exercise tag.
    pub(super) fn output_target(&self) -> OutputTarget {
        match self.format {
            ReturnFormat::Json if self.scope == RestSearchScope::Events => OutputTarget::INTERACTIVE,
            ReturnFormat::Json => OutputTarget::for_staff(ExportSurface::Misp, CarriedMarkings::None),
            ReturnFormat::Csv => OutputTarget::for_staff(ExportSurface::Csv, CarriedMarkings::None),
            ReturnFormat::Text => OutputTarget::for_machine(ExportSurface::BlockList, CarriedMarkings::None),
            ReturnFormat::Suricata | ReturnFormat::Zeek => {
                OutputTarget::for_machine(ExportSurface::IdsRules, CarriedMarkings::None)
            }
            // A hash hides no value that can be guessed, and the other server shows it to all its users.
            ReturnFormat::Cache => OutputTarget::for_third_party(ExportSurface::Feed, CarriedMarkings::None),
            // A STIX bundle goes to the same tools as TAXII output, so the same policy applies.
            ReturnFormat::Stix => OutputTarget::for_machine(ExportSurface::Taxii, CarriedMarkings::Exercise),
        }
    }

    /// Whether a result shows nothing of its event's other elements, such as its galaxies.
    pub(super) fn omits_other_event_elements(&self) -> bool {
        self.scope != RestSearchScope::Events && self.renders_elements_alone()
    }

    /// Whether an attribute or object that is known to match can be rendered without the others.
    pub(super) fn renders_elements_alone(&self) -> bool {
        self.format != ReturnFormat::Stix && !self.detail.with_galaxies
    }

    /// Whether each result is a whole event. The other formats list its attributes.
    pub(super) fn returns_events(&self) -> bool {
        self.scope == RestSearchScope::Events && matches!(self.format, ReturnFormat::Json | ReturnFormat::Stix)
    }

    pub(super) fn body_prefix(&self) -> String {
        match (self.format, self.scope) {
            (ReturnFormat::Json, RestSearchScope::Attributes) => "{\"response\":{\"Attribute\":[".to_owned(),
            (ReturnFormat::Json, _) => "{\"response\":[".to_owned(),
            (ReturnFormat::Csv, _) if !self.headerless => self.table.heading(),
            (ReturnFormat::Suricata, _) if !self.headerless => RULES_HEADING.to_owned(),
            (ReturnFormat::Zeek, _) if !self.headerless => zeek::HEADING.to_owned(),
            (ReturnFormat::Stix, _) => BUNDLE_BEGINNING.to_owned(),
            _ => String::new(),
        }
    }

    /// What follows the results. A STIX bundle is ended by its writer.
    pub(super) fn body_suffix(&self, is_emptied_by_pap: bool) -> &'static str {
        match (self.format, self.scope) {
            (ReturnFormat::Json, RestSearchScope::Attributes) => "]}}",
            (ReturnFormat::Json, _) => "]}",
            _ if is_emptied_by_pap => EMPTIED_BY_PAP,
            _ => "",
        }
    }

    /// Builds the HTTP headers that MISP sends with search results. `count` is the number of results, and `skipped`
    /// that of matches which the format cannot express. `is_emptied_by_pap` tells the client that there were
    /// matches, but that their usage restrictions (PAP labels) forbid blocking them.
    pub(super) fn build_response_headers(&self, count: usize, skipped: usize, is_emptied_by_pap: bool) -> HeaderMap {
        let (content_type, extension) = match self.format {
            ReturnFormat::Json | ReturnFormat::Stix => ("application/json; charset=UTF-8", "json"),
            ReturnFormat::Csv => ("text/csv; charset=UTF-8", "csv"),
            ReturnFormat::Zeek => ("text/plain; charset=UTF-8", "intel"),
            ReturnFormat::Text | ReturnFormat::Cache => ("text/plain; charset=UTF-8", "txt"),
            ReturnFormat::Suricata => ("text/plain; charset=UTF-8", "rules"),
        };
        let scope = match self.scope {
            RestSearchScope::Events => "event",
            RestSearchScope::Attributes => "attribute",
            RestSearchScope::Objects => "object",
        };

        // Offer the result as a download, with a name such as `misp.attribute.list.csv`.
        let mut headers = vec![
            (CONTENT_TYPE, content_type.to_owned()),
            (CONTENT_DISPOSITION, format!("attachment; filename=\"misp.{scope}.list.{extension}\"")),
            (RESULT_COUNT, count.to_string()),
            (SKIPPED_COUNT, skipped.to_string()),
            (MODULE, self.format.name().to_owned()),
            (FORMAT, extension.to_owned()),
        ];
        if is_emptied_by_pap {
            headers.push((WITHHELD, "PAP".to_owned()));
        }

        headers.into_iter().filter_map(|(name, value)| Some((name, HeaderValue::from_str(&value).ok()?))).collect()
    }
}
