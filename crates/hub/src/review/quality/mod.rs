//! Quality checks before a release: likely false positives, and missing fields.
//!
//! The warning lists are a directory with a copy of misp-warninglists or custom files. The operator states the
//! requirements in `[publish.quality]`.

#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashSet};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use cresset_interop::benign::Guard;
use cresset_interop::fields;
use cresset_interop::observable::values_in;
use cresset_interop::warninglist::{LIST_BYTES_MAX, WarningList, WarningListError, WarningLists};
use cresset_policy::ReleasePlan;
use cresset_policy::render::kind_name;
use cresset_protocol::object::cti::{CtiObject, PathStep, Unit, UnitKind};
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::units::Units;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::config::{PublishConfig, QualityEnforcement, QualityRequirements, RequiredField};

pub(crate) const LISTED_MAX: usize = 1_000;

/// Maximum lists per directory; the published collection has about a hundred.
const LISTS_MAX: usize = 1_000;
const BYTES_MAX: usize = 512 << 20;

const CONFIDENCE: &str =
    "estimative-language:confidence-in-analytic-judgment|misp:confidence-level|admiralty-scale:information-credibility";

/// The checks, as `[publish]` sets them.
#[derive(Debug)]
pub struct QualityChecks {
    lists: WarningLists,
    /// The hold window of an ordinary publish, in seconds.
    hold_s: u64,
    hold_listed_s: u64,
    requirements: QualityRequirements,
}

impl QualityChecks {
    /// Reads the warning lists.
    pub fn load(settings: &PublishConfig) -> Result<Self, LoadWarningListsError> {
        let lists = match &settings.warninglists {
            Some(directory) => load_warning_lists(directory)?,
            None => WarningLists::default(),
        };
        let demands = settings.quality.clone();
        Ok(Self { lists, hold_s: settings.hold, hold_listed_s: settings.hold_listed, requirements: demands })
    }

    /// The warning lists named in the configuration, without those added by `cresset blocklist benign import`.
    pub fn lists(&self) -> &WarningLists {
        &self.lists
    }

    /// Checks an object's quality. Only released parts are compared with the benign values and warning lists.
    pub fn check_object(
        &self,
        guard: &Guard,
        schema: &dyn Schema,
        object: &CtiObject,
        plan: &ReleasePlan,
    ) -> QualityFindings {
        let mut released: Vec<u32> = plan.views.iter().flat_map(|view| view.units.iter().copied()).collect();
        released.sort_unstable();
        released.dedup();

        let mut findings = QualityFindings {
            lacks: self.requirements.find_unmet_requirements(schema, object),
            ..QualityFindings::default()
        };
        for (position, unit) in object.units.numbered(&released) {
            // Report a unit's values that are on a warning list or, failing that, a benign one.
            let position = position as usize;
            let listed = find_warning_list_matches(guard.warning_lists(), schema, position, &unit);
            if !listed.is_empty() {
                let room = LISTED_MAX - findings.listed.len();
                findings.listed.extend(listed.into_iter().take(room));
            } else if findings.guarded.len() < LISTED_MAX
                && let Some((value, reason)) = guard.check_unit(schema, &unit)
            {
                findings.guarded.push(GuardedValue { position, value: value.to_string(), reason: reason.to_string() });
            }
        }

        findings
    }

    /// The requirements as text, to detect that they changed.
    pub fn describe_requirements(&self) -> String {
        format!("{:?}", self.requirements)
    }

    /// What the object lacks, if that is a reason to refuse it.
    pub fn refusal_reason(&self, quality: &QualityFindings) -> Option<String> {
        let lacks = quality.lacks.iter().map(|lack| lack.what.as_str()).collect::<Vec<_>>();
        (self.requirements.is_enforced() && !lacks.is_empty()).then(|| lacks.join("; "))
    }

    /// The hold window in seconds. A warning list match extends it. Built-in benign values do not: every hub filters those.
    pub(crate) fn hold_window_s<'a>(&self, mut objects: impl Iterator<Item = &'a QualityFindings>) -> u64 {
        let is_listed = objects.any(|quality| !quality.listed.is_empty());
        if is_listed { self.hold_s.max(self.hold_listed_s) } else { self.hold_s }
    }
}

/// Checks only indicators meant for detection, because contextual data may legitimately contain harmless values.
fn find_warning_list_matches(
    lists: &WarningLists,
    schema: &dyn Schema,
    position: usize,
    unit: &Unit,
) -> Vec<ListedValue> {
    if lists.is_empty() || !schema.is_for_detection(unit) {
        return Vec::new();
    }

    let mut matches = Vec::new();
    for value in values_in(schema, unit) {
        for found in lists.find(&unit.type_name, &value) {
            let label = format!("{} {}", kind_name(unit.kind), unit.type_name);
            matches.push(ListedValue { position, label, list: found.list.name.clone(), entry: found.entry });
        }
    }
    matches
}

/// Findings for one object. They block a publish only if the operator requires it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QualityFindings {
    /// Values to be released that are on a warning list, and so are likely false positives.
    #[serde(default)]
    pub listed: Vec<ListedValue>,
    /// Other values to be released that this hub excludes from block lists and detection streams.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub guarded: Vec<GuardedValue>,
    /// Required fields that the object lacks.
    #[serde(default)]
    pub lacks: Vec<QualityGap>,
}

/// A value on a warning list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedValue {
    /// Position of its unit in the document, from 0.
    pub position: usize,
    /// For example `attribute ip-dst`.
    pub label: String,
    pub list: String,
    /// The matching list entry.
    pub entry: String,
}

/// A value that must not be blocked. It is still shared, as context.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuardedValue {
    /// Position of its unit in the document, from 0.
    pub position: usize,
    /// The value in canonical form.
    pub value: String,
    /// Why, as a phrase that can follow "is".
    pub reason: String,
}

/// A missing field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QualityGap {
    /// What is missing.
    pub what: String,
    /// How to add it.
    pub advice: String,
    /// Positions of the units that it is missing from; empty for the object itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub units: Vec<usize>,
}

impl QualityFindings {
    /// Whether there are no findings.
    pub fn is_empty(&self) -> bool {
        self.listed.is_empty() && self.guarded.is_empty() && self.lacks.is_empty()
    }
}

/// The warning list files in a directory: `lists/NAME/list.json`, `NAME/list.json` and `NAME.json`.
pub fn find_warning_list_files(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let inner = folder.join("lists");
    let entries = std::fs::read_dir(if inner.is_dir() { inner.as_path() } else { folder })?;
    let mut paths: Vec<PathBuf> = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?;
    paths.sort();
    Ok(paths.into_iter().filter_map(resolve_list_file).collect())
}

/// Loads all warning lists in a directory. Fails if there is none, or if any cannot be read.
fn load_warning_lists(folder: &Path) -> Result<WarningLists, LoadWarningListsError> {
    let folder = folder.to_owned();
    let paths = find_warning_list_files(&folder)
        .map_err(|source| LoadWarningListsError::Read { path: folder.clone(), source })?;

    let mut lists = Vec::new();
    let mut total_bytes = 0;
    for path in paths {
        let json = read_size_limited_file(&path)
            .map_err(|source| LoadWarningListsError::Read { path: path.clone(), source })?;
        total_bytes += json.len();
        if total_bytes > BYTES_MAX || lists.len() >= LISTS_MAX {
            return Err(LoadWarningListsError::TooMany { folder });
        }

        let list =
            WarningList::parse(&json).map_err(|source| LoadWarningListsError::List { path: path.clone(), source })?;
        if list.unusable > 0 {
            tracing::warn!(list = list.name, entries = list.unusable, "a warning list has entries that are not used");
        }
        lists.push(list);
    }

    if lists.is_empty() { Err(LoadWarningListsError::Empty { folder }) } else { Ok(WarningLists::new(lists)) }
}

fn resolve_list_file(path: PathBuf) -> Option<PathBuf> {
    let list = if path.is_dir() { path.join("list.json") } else { path };
    (list.extension().is_some_and(|extension| extension == "json") && list.is_file()).then_some(list)
}

/// Reads at most one byte more than the size limit, so that the parser rejects an oversized list.
fn read_size_limited_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let limit = u64::try_from(LIST_BYTES_MAX).unwrap_or(u64::MAX);
    File::open(path)?.take(limit.saturating_add(1)).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Why the warning lists cannot be loaded.
#[derive(Debug, Error)]
pub enum LoadWarningListsError {
    /// A file or the directory cannot be read.
    #[error("cannot read `{}`", path.display())]
    Read {
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// A file is not a warning list.
    #[error("`{}` is not a warning list", path.display())]
    List {
        /// The file.
        path: PathBuf,
        /// The parse error.
        source: WarningListError,
    },
    /// The directory contains no list.
    #[error("`{}` holds no list; hint: name a copy of misp-warninglists, or a directory with files NAME.json", folder.display())]
    Empty {
        /// The directory.
        folder: PathBuf,
    },
    #[error("`{}` holds more than {LISTS_MAX} lists or {BYTES_MAX} bytes", folder.display())]
    TooMany {
        /// The directory.
        folder: PathBuf,
    },
}

impl QualityRequirements {
    /// Whether an incomplete object is refused.
    fn is_enforced(&self) -> bool {
        self.gate == QualityEnforcement::Require
    }

    fn find_unmet_requirements(&self, schema: &dyn Schema, object: &CtiObject) -> Vec<QualityGap> {
        if self.gate == QualityEnforcement::Off {
            return Vec::new();
        }

        let labels = fields::labels(schema, &object.units, FieldRoles::OBJECT_LABEL);
        let labels = labels.iter().map(|label| label.to_lowercase()).collect();

        let needs = self.needs.iter().filter_map(|need| match need {
            RequiredField::Title => report_missing_title(schema, &object.units),
            RequiredField::Confidence => report_missing_label(CONFIDENCE, &labels)
                .map(|lack| QualityGap { what: "a statement of confidence".to_owned(), ..lack }),
            RequiredField::Seen => find_undated_indicators(schema, &object.units),
        });
        needs.chain(self.labels.iter().filter_map(|choice| report_missing_label(choice, &labels))).collect()
    }
}

fn report_missing_title(schema: &dyn Schema, units: &Units) -> Option<QualityGap> {
    let title = fields::of_object(schema, units, FieldRoles::TITLE).unwrap_or_default();
    let field = schema.field_name(FieldRoles::TITLE).map_or("its title".to_owned(), |name| format!("`{name}`"));
    let is_blank = title.chars().all(|c| c.is_whitespace() || c.is_control());
    let advice = format!("say in {field} what it is about");
    is_blank.then(|| QualityGap { what: "a title".to_owned(), advice, units: Vec::new() })
}

fn report_missing_label(choice: &str, labels: &BTreeSet<String>) -> Option<QualityGap> {
    let is_of = |taxonomy: &str, label: &str| {
        label.strip_prefix(&taxonomy.to_lowercase()).is_some_and(|rest| rest.is_empty() || rest.starts_with([':', '=']))
    };
    let mut taxonomies = choice.split('|').map(str::trim);
    if taxonomies.any(|taxonomy| labels.iter().any(|label| is_of(taxonomy, label))) {
        return None;
    }

    let names = choice.split('|').map(|taxonomy| format!("`{}`", taxonomy.trim())).collect::<Vec<_>>().join(" or ");
    let advice = format!("add a tag of {names} to the event");
    Some(QualityGap { what: format!("a label of {names}"), advice, units: Vec::new() })
}

/// Finds indicators that have no first-seen and last-seen times, either themselves or on their enclosing object.
fn find_undated_indicators(schema: &dyn Schema, units: &Units) -> Option<QualityGap> {
    let dated = units.iter().filter(|unit| unit.kind == UnitKind::Object && has_first_and_last_seen(schema, unit));
    let dated: HashSet<Vec<PathStep>> = dated.filter_map(|unit| unit_path(&unit).map(<[_]>::to_vec)).collect();

    let mut undated = Vec::new();
    for (position, unit) in units.iter().enumerate() {
        if schema.is_for_detection(&unit) && !has_first_and_last_seen(schema, &unit) && !is_in_object(&unit, &dated) {
            undated.push(position);
        }
    }

    if undated.is_empty() {
        return None;
    }

    let times = match (schema.field_name(FieldRoles::FIRST_SEEN), schema.field_name(FieldRoles::LAST_SEEN)) {
        (Some(first), Some(last)) => format!("`{first}` and `{last}`"),
        _ => "the times".to_owned(),
    };
    Some(QualityGap {
        what: format!("{times} of {} indicators", undated.len()),
        advice: "add the times to each indicator, or to the object that contains it".to_owned(),
        units: undated,
    })
}

/// Whether an attribute belongs to an object with one of these paths.
fn is_in_object(unit: &Unit, objects: &HashSet<Vec<PathStep>>) -> bool {
    match unit_path(unit) {
        Some([object @ .., _attribute_list, _attribute]) => objects.contains(object),
        _ => false,
    }
}

/// Whether a unit's top-level fields include first-seen and last-seen times. Nested fields are ignored.
fn has_first_and_last_seen(schema: &dyn Schema, unit: &Unit) -> bool {
    let depth = unit_path(unit).map_or(0, |place| place.len() + 1);
    [FieldRoles::FIRST_SEEN, FieldRoles::LAST_SEEN].into_iter().all(|role| {
        let field =
            unit.attributes.iter().find(|field| field.path.len() == depth && schema.roles(unit, field).has(role));
        field.is_some_and(|field| !matches!(field.value.as_str(), "null" | "\"\"" | "0" | "\"0\""))
    })
}

/// The path of a unit, which is the parent of its outermost fields.
fn unit_path(unit: &Unit) -> Option<&[PathStep]> {
    let field = unit.attributes.iter().min_by_key(|attribute| attribute.path.len())?;
    field.path.split_last().map(|(_, place)| place)
}
