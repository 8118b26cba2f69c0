//! How a search returns its results: their format, detail and decaying scores, and the export channel that policy
//! evaluates. The file for Zeek's intelligence framework is written here too.

use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE, HeaderName};
use axum::http::{HeaderMap, HeaderValue};
use cresset_gateway::RESULT_COUNT;
use cresset_hub::access::{CarriedMarkings, Exit, OutputTarget};
use cresset_hub::detection::{DecayModel, DetectionDecision, RECOMMENDED_MIN_SCORE, SCORE_MAX};
use cresset_interop::misp::served::{Fields, is_local, is_true, number_of_name, text_field};
use cresset_interop::misp::suricata::RULES_HEADING;
use cresset_interop::misp::warninglist::WarningLists;
use cresset_interop::observable::{HttpRequest, Observable, plain_value};
use cresset_interop::stix::BUNDLE_BEGINNING;
use cresset_misp_events::{CriteriaError, CsvColumns, RestSearchScope, refuse_unknown};
use cresset_policy::ExportSurface;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};
use serde_json::{Value, json};

use crate::api::error::{ApiError, Result};
use crate::api::params::{as_value_list, list_items, pick_fields};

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
        let known = [PARAMETERS.as_slice(), &ALWAYS, &ABSENT_DETAIL, &DETAIL_PARAMETERS, &DECAY_PARAMETERS].concat();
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
            ReturnFormat::Cache => {
                OutputTarget::for_third_party(Exit::MispServers, ExportSurface::Feed, CarriedMarkings::None)
            }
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
            (ReturnFormat::Zeek, _) if !self.headerless => HEADING.to_owned(),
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

const DETAIL_PARAMETERS: [&str; 13] = [
    "excludeGalaxy",
    "excludeLocalTags",
    "includeAttachments",
    "includeAttributeUuid",
    "includeContext",
    "includeEventTags",
    "includeEventUuid",
    "includeGalaxy",
    "includeProposals",
    "includeWarninglistHits",
    "noEventReports",
    "noShadowAttributes",
    "withAttachments",
];

/// Fields of the event that each attribute has, and those that `includeContext` adds.
const EVENT_FIELDS: [&str; 7] = ["org_id", "distribution", "publish_timestamp", "id", "info", "orgc_id", "uuid"];
const CONTEXT_FIELDS: [&str; 9] = [
    "date",
    "threat_level_id",
    "published",
    "analysis",
    "timestamp",
    "sharing_group_id",
    "extends_uuid",
    "Tag",
    "Orgc",
];

pub(super) struct ResultDetailOptions {
    with_context: bool,
    with_event_tags: bool,
    with_event_uuid: bool,
    with_galaxies: bool,
    with_proposals: bool,
    with_warnings: bool,
    without_attachments: bool,
    without_local_tags: bool,
    /// Lists that are emptied at every level.
    emptied: Vec<&'static str>,
}

impl ResultDetailOptions {
    fn from_params(params: &Fields) -> Self {
        let is_on = |name: &str| is_true(params.get(name));
        let attachments = ["withAttachments", "includeAttachments"];
        let lists =
            [("excludeGalaxy", "Galaxy"), ("noEventReports", "EventReport"), ("noShadowAttributes", "ShadowAttribute")];
        Self {
            with_context: is_on("includeContext"),
            with_event_tags: is_on("includeEventTags"),
            with_event_uuid: is_on("includeEventUuid") || is_on("includeAttributeUuid"),
            with_galaxies: is_on("includeGalaxy"),
            with_proposals: is_on("includeProposals"),
            with_warnings: is_on("includeWarninglistHits"),
            // A search that does not mention attachments gets them.
            without_attachments: attachments.iter().any(|name| params.contains_key(*name))
                && !attachments.into_iter().any(is_on),
            without_local_tags: is_on("excludeLocalTags"),
            emptied: lists.into_iter().filter(|(name, _)| is_on(name)).map(|(_, list)| list).collect(),
        }
    }

    pub(super) fn render_object(&self, event: &Fields, mut object: Fields, lists: &WarningLists) -> Value {
        self.add_event_context(&mut object, event);
        self.apply_detail_options_recursively(&mut object, lists);
        json!({ "Object": object })
    }

    /// Renders one MISP attribute, such as an IP address, as a JSON search result. The client gets it without the
    /// `event` and `object` that contain it, so the requested context is copied in from them. `lists` has the known
    /// false positives, about which the result may warn.
    pub(super) fn render_attribute(
        &self,
        event: &Fields,
        object: Option<&Fields>,
        attribute: &Fields,
        lists: &WarningLists,
    ) -> Value {
        // Keep galaxies (such as threat actors) and proposed changes only if the client asked for them.
        let mut attribute = attribute.clone();
        attribute.retain(|key, _| match key.as_str() {
            "Galaxy" => self.with_galaxies,
            "ShadowAttribute" => self.with_proposals,
            // These are matches on the publisher's own server, not at this hub.
            "RelatedAttribute" => false,
            _ => true,
        });

        // The attribute inherits its event's galaxies, and names the object that it belongs to.
        if self.with_galaxies {
            append_to_list(&mut attribute, "Galaxy", list_items(event, "Galaxy").cloned());
        }
        if let Some(object) = object {
            attribute.insert("Object".into(), pick_fields(object, &["id", "distribution", "sharing_group_id"]).into());
        }

        // Add a summary of the event, then apply the general options, such as leaving out attachments.
        self.add_event_context(&mut attribute, event);
        self.apply_detail_options_recursively(&mut attribute, lists);
        attribute.into()
    }

    fn add_event_context(&self, result: &mut Fields, event: &Fields) {
        let mut context = pick_fields(event, &EVENT_FIELDS);
        if self.with_context {
            context.extend(pick_fields(event, &CONTEXT_FIELDS));
        }
        result.insert("Event".into(), context.into());

        if self.with_event_uuid {
            result.insert("event_uuid".into(), event.get("uuid").cloned().unwrap_or_default());
        }
        if self.with_event_tags {
            let inherited = list_items(event, "Tag").filter_map(Value::as_object).map(|tag| {
                let mut tag = tag.clone();
                tag.insert("inherited".into(), 1.into());
                Value::Object(tag)
            });
            append_to_list(result, "Tag", inherited);
        }
    }

    /// Applies the options to an event, object or attribute, and to everything inside it.
    pub(super) fn apply_detail_options_recursively(&self, element: &mut Fields, lists: &WarningLists) {
        if self.without_attachments {
            element.remove("data");
        }
        if self.with_warnings {
            let warnings = find_warning_list_matches(element, lists);
            append_to_list(element, "warnings", warnings.into_iter());
        }

        for (key, value) in element.iter_mut() {
            match (key.as_str(), value) {
                (list, Value::Array(members)) if self.emptied.contains(&list) => members.clear(),
                ("Tag", Value::Array(tags)) if self.without_local_tags => tags.retain(|tag| !is_local(tag)),
                ("Attribute" | "Object", Value::Array(members)) => {
                    members
                        .iter_mut()
                        .filter_map(Value::as_object_mut)
                        .for_each(|member| self.apply_detail_options_recursively(member, lists));
                }
                ("Event", Value::Object(event)) => self.apply_detail_options_recursively(event, lists),
                _ => {}
            }
        }
    }
}

/// The warning lists that an attribute is on, in MISP's form.
pub(super) fn find_warning_list_matches(attribute: &Fields, lists: &WarningLists) -> Vec<Value> {
    let text = |key: &str| attribute.get(key).and_then(Value::as_str);
    let Some((type_name, value)) = text("type").zip(text("value")) else { return Vec::new() };
    let warnings = lists.find(type_name, value).into_iter().map(|hit| {
        json!({
            "match": hit.entry, "value": value, "warninglist_id": number_of_name(&hit.list.name).to_string(),
            "warninglist_name": hit.list.name, "warninglist_category": hit.list.category,
        })
    });
    warnings.collect()
}

fn append_to_list(element: &mut Fields, list: &str, members: impl Iterator<Item = Value>) {
    for member in members {
        match element.get_mut(list) {
            Some(Value::Array(known)) => known.push(member),
            _ => drop(element.insert(list.to_owned(), json!([member]))),
        }
    }
}

const DECAY_PARAMETERS: [&str; 7] = [
    "includeDecayScore",
    "excludeDecayed",
    "decayingModel",
    "modelOverrides",
    "score",
    "includeFullModel",
    "min_score",
];

/// The id of this server's only decay model.
const MODEL_ID: u64 = 1;

const MODEL_NAME: &str = "Cresset detection score";

pub(super) struct DecayOptions {
    /// Whether attributes get a `decay_score`.
    pub(super) is_shown: bool,
    pub(super) excludes_decayed: bool,
    /// Replaces the rule that a text export leaves out stale values.
    pub(super) min_score: Option<u8>,
    with_full_model: bool,
    model: DecayModel,
    threshold: f64,
}

impl DecayOptions {
    /// Parses the decay parameters of a search. They adjust the default model, which is the only one.
    fn from_params(params: &Fields) -> Result<Self, CriteriaError> {
        check_model_ids(params)?;
        let excludes_decayed = is_true(params.get("excludeDecayed"));
        let mut options = Self {
            is_shown: excludes_decayed || is_true(params.get("includeDecayScore")),
            excludes_decayed,
            // Such a request brings its own model and threshold.
            min_score: excludes_decayed.then_some(0),
            with_full_model: is_true(params.get("includeFullModel")),
            model: DecayModel::DEFAULT,
            threshold: f64::from(RECOMMENDED_MIN_SCORE),
        };

        if let Some(overrides) = get_non_empty_parameter(params, "modelOverrides") {
            options.apply_overrides(overrides).ok_or_else(invalid_override_error)?;
        }

        // `score` takes precedence over a threshold in the overrides.
        if let Some(value) = get_non_empty_parameter(params, "score") {
            options.threshold = parse_score(value).ok_or(CriteriaError::Invalid("score", "a number from 0 to 100"))?;
        }
        if let Some(value) = get_non_empty_parameter(params, "min_score") {
            let score = parse_score(value).ok_or(CriteriaError::Invalid("min_score", "a number from 0 to 100"))?;
            options.min_score = Some(score.ceil() as u8);
        }
        Ok(options)
    }

    /// Applies `modelOverrides`. Returns `None` if one is unknown or invalid.
    fn apply_overrides(&mut self, overrides: &Value) -> Option<()> {
        let parse_positive = |value: &Value| parse_number(value).filter(|number| *number > 0.0);
        for (name, value) in overrides.as_object()?.iter().filter(|(_, value)| !value.is_null()) {
            match name.as_str() {
                "lifetime" => self.model.lifetime_days = parse_positive(value)?,
                "decay_speed" => self.model.decay_speed = parse_positive(value)?,
                "default_base_score" => self.model.base_score = parse_score(value)?,
                "threshold" => self.threshold = parse_score(value)?,
                // MISP accepts it as an override and ignores it, too.
                "base_score_config" => {}
                _ => return None,
            }
        }
        Some(())
    }

    pub(super) fn has_decayed(&self, decision: &DetectionDecision) -> bool {
        decision.assessment.exclusion_reason(0).is_some()
            || decision.assessment.score_with_model(&self.model) < self.threshold
    }

    /// The `decay_score` of an attribute: a list with one entry for each model.
    pub(super) fn score_to_json(&self, decision: &DetectionDecision) -> Value {
        let DecayModel { base_score, lifetime_days, decay_speed } = self.model;
        let id = MODEL_ID.to_string();
        let model = match self.with_full_model {
            true => json!({
                "id": id, "name": MODEL_NAME, "formula": "Polynomial", "enabled": true,
                "parameters": {
                    "lifetime": lifetime_days, "decay_speed": decay_speed, "threshold": self.threshold,
                    "default_base_score": base_score, "base_score_config": [],
                },
            }),
            false => json!({ "id": id, "name": MODEL_NAME }),
        };
        json!([{
            "score": decision.assessment.score_with_model(&self.model), "base_score": self.model.base_score_for_sources(decision.assessment.sources),
            "decayed": self.has_decayed(decision), "DecayingModel": model,
        }])
    }
}

/// Refuses a search that names a model other than the only one.
fn check_model_ids(params: &Fields) -> Result<(), CriteriaError> {
    let models = get_non_empty_parameter(params, "decayingModel").map_or_default(as_value_list);
    if models.iter().all(|model| parse_number(model).is_some_and(|id| id == 0.0 || id == MODEL_ID as f64)) {
        return Ok(());
    }
    Err(CriteriaError::Invalid("decayingModel", "1, the only model here; change it with `modelOverrides`"))
}

/// A parameter, unless it has one of the values that clients send for "none".
fn get_non_empty_parameter<'f>(params: &'f Fields, name: &str) -> Option<&'f Value> {
    params.get(name).filter(|value| match value {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(list) => !list.is_empty(),
        _ => true,
    })
}

fn parse_number(value: &Value) -> Option<f64> {
    value.as_f64().or_else(|| value.as_str()?.trim().parse::<f64>().ok()).filter(|number| number.is_finite())
}

fn parse_score(value: &Value) -> Option<f64> {
    parse_number(value).filter(|score| (0.0..=f64::from(SCORE_MAX)).contains(score))
}

fn invalid_override_error() -> CriteriaError {
    let expected = "an object with `lifetime` in days and `decay_speed` above 0, `threshold` and `default_base_score` from 0 to 100";
    CriteriaError::Invalid("modelOverrides", expected)
}

const HEADING: &str =
    "#fields\tindicator\tindicator_type\tmeta.source\tmeta.desc\tmeta.url\tmeta.do_notice\tmeta.if_in\n";

/// The groups that MISP's download URL selects, each with its attribute types.
const GROUPS: [(&str, &[&str]); 8] = [
    ("ip", &["ip-src", "ip-dst", "ip-src|port", "ip-dst|port", "domain|ip"]),
    ("domain", &["domain", "hostname", "hostname|port", "domain|ip"]),
    ("url", &["url"]),
    ("email", &["email", "email-src", "email-dst"]),
    ("filename", &["filename", "email-attachment"]),
    ("filehash", &["md5", "sha1", "sha256", "filename|md5", "filename|sha1", "filename|sha256", "malware-sample"]),
    ("certhash", &["x509-fingerprint-sha1"]),
    ("software", &["user-agent"]),
];

/// The attribute types of a group such as `filehash`.
pub(super) fn find_group(name: &str) -> Option<&'static [&'static str]> {
    GROUPS.iter().find(|(group, _)| *group == name).map(|(_, types)| *types)
}

/// The lines of an attribute, or `None` if Zeek cannot match it.
pub(super) fn render_lines(event: &Fields, attribute: &Fields) -> Option<String> {
    if !is_true(attribute.get("to_ids")) || is_true(attribute.get("deleted")) {
        return None;
    }

    let type_name = text_field(attribute, "type");
    let value = plain_value(type_name, text_field(attribute, "value"))?;
    let indicators = match (type_name, value.rsplit_once('|')) {
        ("domain|ip", Some((name, address))) => vec![classify_host(name)?, classify_host(address)?],
        ("ip-src|port" | "ip-dst|port" | "hostname|port", Some((host, _))) => vec![classify_host(host)?],
        // The name beside a hash is often that of a harmless program.
        ("filename|md5" | "filename|sha1" | "filename|sha256" | "malware-sample", Some((_, hash))) => {
            vec![(hash, "FILE_HASH")]
        }
        _ => vec![classify_value(type_name, &value)?],
    };

    // As in the rules for Suricata, a sensor gets references, but no title or comment.
    let event = event.get("uuid")?.as_str()?;
    let attribute = attribute.get("uuid")?.as_str()?;
    let mut lines = String::new();
    for (indicator, kind) in indicators {
        // Zeek would read these as further fields or lines, a comment, or an unset field.
        if indicator.contains(char::is_control) || indicator.starts_with('#') || ["", "-"].contains(&indicator) {
            return None;
        }

        let indicator = if kind == "URL" { format_url(indicator)? } else { indicator.replace('\\', "\\x5c") };
        lines += &format!("{indicator}\tIntel::{kind}\tMISP event {event}\tattribute {attribute}\t-\tT\t-\n");
    }
    Some(lines)
}

/// A single value as Zeek sees it, and its `Intel::Type`.
fn classify_value<'v>(type_name: &str, value: &'v str) -> Option<(&'v str, &'static str)> {
    match type_name {
        "ip-src" | "ip-dst" | "domain" | "hostname" => classify_host(value),
        "url" => Some((value, "URL")),
        "email" | "email-src" | "email-dst" => Some((value, "EMAIL")),
        "filename" | "email-attachment" => Some((value, "FILE_NAME")),
        "md5" | "sha1" | "sha256" => Some((value, "FILE_HASH")),
        "x509-fingerprint-sha1" => Some((value, "CERT_HASH")),
        "user-agent" => Some((value, "SOFTWARE")),
        _ => None,
    }
}

/// A URL as Zeek's `HTTP::build_url` has it: the host, a port other than 80, and the decoded path and query.
fn format_url(url: &str) -> Option<String> {
    /// Decoding can give any byte. These, and those outside ASCII, are written as `\xNN`.
    const ESCAPED: &AsciiSet = &CONTROLS.add(b'\\').add(b'%');

    let HttpRequest { host, port, target } = HttpRequest::from_url(url)?;
    let port = port.filter(|port| *port != 80).map_or_default(|port| format!(":{port}"));
    let decoded = Vec::from_iter(percent_decode_str(&target));
    Some(format!("{host}{port}{}", percent_encode(&decoded, ESCAPED)).replace('%', "\\x"))
}

fn classify_host(host: &str) -> Option<(&str, &'static str)> {
    match Observable::read(host) {
        Observable::Address(_) => Some((host, "ADDR")),
        Observable::Network(_) => Some((host, "SUBNET")),
        // Zeek compares whole names, so a wildcard would never match.
        Observable::Domain(_) if !host.contains('*') => Some((host, "DOMAIN")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zeek_gets_a_url_as_it_sees_the_request() {
        let fields = |value: Value| value.as_object().cloned().unwrap();
        for (url, expected) in [
            ("http://bare.example", Some("bare.example/")),
            ("bare.example", Some("bare.example/")),
            ("http://a.example:80/pay#top", Some("a.example/pay")),
            ("http://a.example/my%20bill.exe", Some("a.example/my bill.exe")),
            ("hxxps://bank.example@A[.]example:443?id=1", Some("a.example/?id=1")),
            ("http://[2001:DB8::7]:8080/a/../b", Some("[2001:db8::7]:8080/b")),
            ("http://bücher.example/ü%fc", Some(r"xn--bcher-kva.example/\xC3\xBC\xFC")),
            ("http://a.example/%09%0a%5c%25", Some(r"a.example/\x09\x0A\x5C\x25")),
            ("ftp://a.example/a", None),
        ] {
            let attribute = fields(json!({ "uuid": "2", "type": "url", "value": url, "to_ids": true }));
            let line = render_lines(&fields(json!({ "uuid": "1" })), &attribute);
            let expected = expected.map(|url| format!("{url}\tIntel::URL\tMISP event 1\tattribute 2\t-\tT\t-\n"));
            assert_eq!(line, expected, "{url}");
        }
    }
}
