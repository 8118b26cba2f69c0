//! The output format of a search, and the policy surface that follows from it.

use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE, HeaderName};
use axum::http::{HeaderMap, HeaderValue};
use cresset_gateway::RESULT_COUNT;
use cresset_hub::access::{Marks, Output};
use cresset_interop::misp::server::{Fields, RULES_HEADING, Scope, Table, is_true, refuse_unknown};
use cresset_interop::stix::BUNDLE_BEGINNING;
use cresset_policy::Surface;
use serde_json::Value;

use super::decay::{self, Decay};
use super::detail;
use super::detail::Detail;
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

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Format {
    #[default]
    Json,
    Csv,
    /// One value on each line, for block lists.
    Text,
    /// Rules for intrusion detection.
    Suricata,
    /// A bundle of STIX 2.1.
    Stix,
}

impl Format {
    fn of(params: &Fields) -> Result<Self> {
        let name = params.get("returnFormat").filter(|name| !name.is_null()).map_or(Some(""), Value::as_str);
        match name.unwrap_or("invalid") {
            "json" | "download" | "" => Ok(Self::Json),
            "csv" => Ok(Self::Csv),
            "text" => Ok(Self::Text),
            "suricata" => Ok(Self::Suricata),
            "stix2" => Ok(Self::Stix),
            _ => Err(ApiError::bad_request("Unsupported `returnFormat`: expected json, csv, text, suricata or stix2.")),
        }
    }

    /// Whether the format feeds automated detection, so that PAP and `to_ids` apply.
    pub(super) fn is_for_detection(self) -> bool {
        matches!(self, Self::Text | Self::Suricata)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Csv => "csv",
            Self::Text => "text",
            Self::Suricata => "suricata",
            Self::Stix => "stix2",
        }
    }
}

/// The output options of a search.
pub(super) struct Form {
    pub(super) scope: Scope,
    pub(super) format: Format,
    pub(super) table: Table,
    pub(super) detail: Detail,
    pub(super) decay: Decay,
    pub(super) with_sightings: bool,
    /// Fill `RelatedEvent` of whole events.
    pub(super) with_related: bool,
    /// Leave out values that are on a warning list.
    pub(super) without_listed: bool,
    headerless: bool,
}

impl Form {
    pub(super) fn of(params: &Fields, scope: Scope) -> Result<Self> {
        let known = [PARAMETERS.as_slice(), &ALWAYS, &detail::PARAMETERS, &decay::PARAMETERS].concat();
        refuse_unknown(params, &known)?;
        let decay = Decay::of(params)?;
        let table = Table::read(params.get("requested_attributes"), is_true(params.get("includeContext")))?;
        Ok(Self {
            scope,
            format: Format::of(params)?,
            table: if decay.is_shown { table.with_decay_score() } else { table },
            decay,
            detail: Detail::of(params),
            without_listed: is_true(params.get("enforceWarninglist")),
            with_sightings: is_true(params.get("includeSightings")),
            with_related: is_true(params.get("includeEventCorrelations")),
            headerless: is_true(params.get("headerless")),
        })
    }

    /// The output channel that policy evaluates. Only whole events can carry the exercise tag.
    pub(super) fn output(&self) -> Output {
        match self.format {
            Format::Json if self.scope == Scope::Events => Output::INTERACTIVE,
            Format::Json => Output::staff(Surface::Misp, Marks::None),
            Format::Csv => Output::staff(Surface::Csv, Marks::None),
            Format::Text => Output::machine(Surface::BlockList, Marks::None),
            Format::Suricata => Output::machine(Surface::IdsRules, Marks::None),
            // A bundle goes to the same tools as one that is fetched over TAXII.
            Format::Stix => Output::machine(Surface::Taxii, Marks::Exercise),
        }
    }

    /// The text before the results.
    pub(super) fn beginning(&self) -> String {
        match (self.format, self.scope) {
            (Format::Json, Scope::Attributes) => "{\"response\":{\"Attribute\":[".to_owned(),
            (Format::Json, _) => "{\"response\":[".to_owned(),
            (Format::Csv, _) if !self.headerless => self.table.heading(),
            (Format::Suricata, _) if !self.headerless => RULES_HEADING.to_owned(),
            (Format::Stix, _) => BUNDLE_BEGINNING.to_owned(),
            _ => String::new(),
        }
    }

    /// What follows the results. A STIX bundle is ended by its writer.
    pub(super) fn ending(&self, is_emptied_by_pap: bool) -> &'static str {
        match (self.format, self.scope) {
            (Format::Json, Scope::Attributes) => "]}}",
            (Format::Json, _) => "]}",
            _ if is_emptied_by_pap => EMPTIED_BY_PAP,
            _ => "",
        }
    }

    pub(super) fn headers(&self, count: usize, skipped: usize, is_emptied_by_pap: bool) -> HeaderMap {
        let (content_type, extension) = match self.format {
            Format::Json | Format::Stix => ("application/json; charset=UTF-8", "json"),
            Format::Csv => ("text/csv; charset=UTF-8", "csv"),
            Format::Text => ("text/plain; charset=UTF-8", "txt"),
            Format::Suricata => ("text/plain; charset=UTF-8", "rules"),
        };
        let scope = match self.scope {
            Scope::Events => "event",
            Scope::Attributes => "attribute",
            Scope::Objects => "object",
        };
        let headers = [
            (CONTENT_TYPE, content_type.to_owned()),
            (CONTENT_DISPOSITION, format!("attachment; filename=\"misp.{scope}.list.{extension}\"")),
            (RESULT_COUNT, count.to_string()),
            (SKIPPED_COUNT, skipped.to_string()),
            (MODULE, self.format.name().to_owned()),
            (FORMAT, extension.to_owned()),
        ];
        let headers = headers.into_iter().chain(is_emptied_by_pap.then(|| (WITHHELD, "PAP".to_owned())));
        headers.filter_map(|(name, value)| Some((name, HeaderValue::from_str(&value).ok()?))).collect()
    }
}
