//! The query parameters of TAXII's lists.

use std::collections::BTreeSet;

use cresset_gateway::HttpError;
use jiff::Timestamp;

use super::document::ServedStixObject;
use super::properties::{PropertyFilters, parse_timestamp};
use super::upgrade::upgrade_object;
use crate::time::UnixMicros;

/// Objects in a page, unless the client asks for another number.
const LIMIT_DEFAULT: usize = 1_000;
const LIMIT_MAX: usize = 10_000;
/// Maximum total number of values in `match` parameters.
const VALUES_MAX: usize = 1_000;

/// `match[version]`
#[derive(Clone, Debug, Default)]
pub(crate) struct VersionFilter {
    pub(crate) all: bool,
    pub(crate) first: bool,
    pub(crate) last: bool,
    pub(crate) exact: BTreeSet<Timestamp>,
}

impl VersionFilter {
    pub(crate) fn all() -> Self {
        Self { all: true, ..Self::default() }
    }

    pub(crate) fn last() -> Self {
        Self { last: true, ..Self::default() }
    }

    /// Whether a version is asked for, given what other versions there are.
    pub(crate) fn matches(&self, version: Timestamp, has_older: bool, has_newer: bool) -> bool {
        self.all || self.exact.contains(&version) || (self.first && !has_older) || (self.last && !has_newer)
    }

    fn parse(values: &BTreeSet<String>) -> Result<Self, HttpError> {
        let mut versions = Self::default();
        for value in values {
            match value.as_str() {
                "all" => versions.all = true,
                "first" => versions.first = true,
                "last" => versions.last = true,
                time => drop(versions.exact.insert(parse_timestamp("match[version]", time)?)),
            }
        }
        Ok(versions)
    }
}

/// The filters of a request. An empty set matches everything.
#[derive(Clone, Debug)]
pub(crate) struct TaxiiFilter {
    /// From `added_after` and `next`.
    pub(crate) after: UnixMicros,
    /// Whether the request has `next`.
    pub(crate) is_next_page: bool,
    /// The endings and returns after this time are served; `None` on the first page of a full read.
    pub(crate) notices_after: Option<UnixMicros>,
    /// Whether the account gets STIX 2.0 objects as 2.1. Filters then apply to that form.
    pub(crate) upgrades_to_2_1: bool,
    pub(crate) limit: usize,
    pub(crate) ids: BTreeSet<String>,
    pub(crate) types: BTreeSet<String>,
    pub(crate) spec_versions: BTreeSet<String>,
    pub(crate) versions: VersionFilter,
    pub(crate) properties: PropertyFilters,
}

impl TaxiiFilter {
    /// Reads a query string. `versions` applies unless it has `match[version]`.
    pub(crate) fn parse(query: Option<&str>, versions: VersionFilter) -> Result<Self, HttpError> {
        let mut filter = Self::with_versions(versions);
        let mut version_names = BTreeSet::new();
        for (name, value) in url::form_urlencoded::parse(query.unwrap_or_default().as_bytes()) {
            filter.apply_parameter(&name, &value, &mut version_names)?;
        }

        let Self { ids, types, spec_versions, properties, .. } = &filter;
        let value_count = ids.len() + types.len() + spec_versions.len() + version_names.len() + properties.values;
        if value_count > VALUES_MAX {
            return Err(HttpError::bad_request(format!("The filters have more than {VALUES_MAX} values.")));
        }

        if !version_names.is_empty() {
            filter.versions = VersionFilter::parse(&version_names)?;
        }

        // A client that polls the manifest then asks for the versions that it lists.
        if !filter.versions.exact.is_empty() {
            filter.notices_after.get_or_insert_default();
        }
        Ok(filter)
    }

    /// Returns the filter of a request without parameters.
    pub(super) fn with_versions(versions: VersionFilter) -> Self {
        Self {
            after: UnixMicros::default(),
            is_next_page: false,
            notices_after: None,
            upgrades_to_2_1: false,
            limit: LIMIT_DEFAULT,
            ids: BTreeSet::new(),
            types: BTreeSet::new(),
            spec_versions: BTreeSet::new(),
            versions,
            properties: PropertyFilters::default(),
        }
    }

    /// Applies one query parameter. The values of `match[version]` are only collected in `versions`.
    fn apply_parameter(&mut self, name: &str, value: &str, versions: &mut BTreeSet<String>) -> Result<(), HttpError> {
        let values = value.split(',').map(str::trim).filter(|value| !value.is_empty()).map(str::to_owned);
        match name {
            // Clients send empty parameters for what they do not use.
            _ if value.is_empty() => {}
            "added_after" => {
                self.after = self.after.max(parse_timestamp("added_after", value)?.into());
                self.notices_after.get_or_insert_default();
            }
            "next" => {
                self.is_next_page = true;
                let mut times = value.splitn(2, '-').map(parse_next_page_token);
                self.after = self.after.max(times.next().transpose()?.unwrap_or_default());
                self.notices_after = Some(times.next().transpose()?.unwrap_or_default());
            }
            "limit" => self.limit = parse_limit(value)?.min(LIMIT_MAX),
            "match[id]" => self.ids.extend(values),
            "match[type]" => self.types.extend(values),
            "match[spec_version]" => self.spec_versions.extend(values),
            "match[version]" => versions.extend(values),
            other => {
                if let Some(field) = other.strip_prefix("match[").and_then(|rest| rest.strip_suffix(']')) {
                    self.properties.parse_and_add_condition(field, value)?;
                }
            }
        }
        Ok(())
    }

    /// Checks the conditions that do not depend on other versions of the object.
    pub(crate) fn accepts(&self, object: &ServedStixObject) -> bool {
        if !self.accepts_identity(object) {
            return false;
        }

        let upgraded = if self.upgrades_to_2_1 && self.properties.values > 0 { upgrade_object(object) } else { None };
        self.properties.matches(upgraded.as_ref().unwrap_or(object))
    }

    /// Like [`Self::accepts`] for an ending, which lacks the properties by which the client has selected the object.
    pub(super) fn accepts_ending(&self, ending: &ServedStixObject) -> bool {
        self.accepts_identity(ending) && self.properties.matches_tlp(ending.marking.tlp)
    }

    fn accepts_identity(&self, object: &ServedStixObject) -> bool {
        let has = |values: &BTreeSet<String>, value: &str| values.is_empty() || values.contains(value);
        let spec_version = if self.upgrades_to_2_1 { "2.1" } else { object.spec_version };
        has(&self.ids, &object.id) && has(&self.types, object.type_name()) && has(&self.spec_versions, spec_version)
    }
}

fn parse_next_page_token(text: &str) -> Result<UnixMicros, HttpError> {
    UnixMicros::from_key(text)
        .ok_or_else(|| HttpError::bad_request("Invalid `next`: pass the value of the previous page."))
}

fn parse_limit(text: &str) -> Result<usize, HttpError> {
    match text.parse() {
        Ok(limit) if limit > 0 => Ok(limit),
        _ => Err(HttpError::bad_request("Invalid `limit`: expected a number above zero.")),
    }
}
