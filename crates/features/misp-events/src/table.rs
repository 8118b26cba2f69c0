//! Attributes as rows of CSV, in MISP's columns.

use cresset_interop::misp::served::{Fields, is_true, tag_names, text_field};
use cresset_interop::observable::plain_value;
use cresset_interop::spreadsheet::quote;
use cresset_interop::timestamps::format_utc_date;
use serde_json::Value;

use crate::terms::CriteriaError;

/// The columns of a table.
#[derive(Clone, Debug)]
pub struct CsvColumns(Vec<&'static str>);

const COLUMNS: [&str; 13] = [
    "uuid",
    "event_id",
    "category",
    "type",
    "value",
    "comment",
    "to_ids",
    "date",
    "object_relation",
    "attribute_tag",
    "object_uuid",
    "object_name",
    "object_meta_category",
];
const CONTEXT: [&str; 8] = [
    "event_info",
    "event_member_org",
    "event_source_org",
    "event_distribution",
    "event_threat_level_id",
    "event_analysis",
    "event_date",
    "event_tag",
];

/// Columns included only on request.
const FURTHER: [&str; 11] = [
    "timestamp",
    "id",
    "object_id",
    "distribution",
    "sharing_group_id",
    "deleted",
    "disable_correlation",
    "first_seen",
    "last_seen",
    "event_uuid",
    "event_timestamp",
];

/// Columns that a search for scores adds.
const DECAY: [&str; 2] = ["decay_score_score", "decay_score_decayed"];

impl CsvColumns {
    /// Selects the requested columns, or MISP's defaults, ignoring unknown names. `with_context` adds the event's columns.
    pub fn new(parameter: Option<&Value>, with_context: bool) -> Self {
        let mut columns: Vec<&'static str> = read_column_names(parameter).into_iter().filter_map(find_column).collect();
        if columns.is_empty() {
            columns.extend(COLUMNS);
        }
        if with_context {
            let missing: Vec<&str> = CONTEXT.into_iter().filter(|name| !columns.contains(name)).collect();
            columns.extend(missing);
        }
        Self(columns)
    }

    /// Like [`Self::new`], but validates the column names.
    ///
    /// # Errors
    /// A column that does not exist, or too many.
    pub fn read(parameter: Option<&Value>, with_context: bool) -> Result<Self, CriteriaError> {
        const COLUMNS_MAX: usize = 64;
        let names = read_column_names(parameter);
        if names.len() > COLUMNS_MAX || !names.into_iter().all(|name| find_column(name).is_some()) {
            let expected = "names of columns, such as `value` or `event_info`";
            return Err(CriteriaError::Invalid("requested_attributes", expected));
        }
        Ok(Self::new(parameter, with_context))
    }

    /// Adds the `decay_score` columns.
    #[must_use]
    pub fn with_decay_score(mut self) -> Self {
        let missing: Vec<&'static str> = DECAY.into_iter().filter(|name| !self.0.contains(name)).collect();
        self.0.extend(missing);
        self
    }

    /// The CSV header row.
    pub fn heading(&self) -> String {
        format!("{}\n", self.0.join(","))
    }

    pub fn row(&self, event: &Fields, object: Option<&Fields>, attribute: &Fields) -> String {
        let cells: Vec<String> =
            self.0.iter().map(|column| quote(&format_cell(column, event, object, attribute))).collect();
        format!("{}\n", cells.join(","))
    }
}

fn read_column_names(parameter: Option<&Value>) -> Vec<&str> {
    match parameter {
        Some(Value::Array(names)) => names.iter().map(|name| name.as_str().unwrap_or_default()).collect(),
        Some(Value::String(names)) => names.split([',', '|']).map(str::trim).filter(|name| !name.is_empty()).collect(),
        _ => Vec::new(),
    }
}

fn find_column(name: &str) -> Option<&'static str> {
    let name = name.replace('-', "_");
    COLUMNS.into_iter().chain(CONTEXT).chain(FURTHER).chain(DECAY).find(|column| *column == name)
}

/// The unquoted text of one CSV column for an attribute, which belongs to `event` and possibly to an `object`.
fn format_cell(column: &str, event: &Fields, object: Option<&Fields>, attribute: &Fields) -> String {
    let object_field = |key: &str| object.map_or_default(|object| text_field(object, key)).to_owned();

    match column {
        "object_uuid" => object_field("uuid"),
        "object_name" => object_field("name"),
        "object_meta_category" => object_field("meta-category"),

        "event_member_org" => read_organisation_name(event, "Org"),
        "event_source_org" => read_organisation_name(event, "Orgc"),
        "event_tag" => Vec::from_iter(tag_names(event)).join(","),
        "event_id" => text_field(attribute, "event_id").to_owned(),

        _ => match column.strip_prefix("event_") {
            Some(key) => text_field(event, key).to_owned(),
            None => format_attribute_cell(column, attribute),
        },
    }
}

/// The text of one of the attribute's own columns. Most are named after their field.
fn format_attribute_cell(column: &str, attribute: &Fields) -> String {
    match column {
        "value" => {
            let value = text_field(attribute, "value");
            plain_value(text_field(attribute, "type"), value).unwrap_or_else(|| value.to_owned())
        }
        "to_ids" | "deleted" | "disable_correlation" => u8::from(is_true(attribute.get(column))).to_string(),
        "date" => format_utc_date(text_field(attribute, "timestamp").parse().unwrap_or(0)),
        "attribute_tag" => Vec::from_iter(tag_names(attribute)).join(","),
        "decay_score_score" => match read_decay_field(attribute, "score").and_then(Value::as_f64) {
            Some(score) => format!("{score:.2}"),
            None => String::new(),
        },
        "decay_score_decayed" => match read_decay_field(attribute, "decayed") {
            Some(flag) => u8::from(is_true(Some(flag))).to_string(),
            None => String::new(),
        },
        _ => text_field(attribute, column).to_owned(),
    }
}

/// A field of the attribute's first decay score.
fn read_decay_field<'f>(attribute: &'f Fields, key: &str) -> Option<&'f Value> {
    attribute.get("decay_score")?.get(0)?.get(key)
}

fn read_organisation_name(event: &Fields, key: &str) -> String {
    match event.get(key) {
        Some(Value::Object(organisation)) => text_field(organisation, "name").to_owned(),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn rows_have_the_columns_that_are_asked_for_and_no_formulas() {
        let fields = |value: Value| value.as_object().cloned().unwrap();
        let event = fields(json!({"info": "a, \"b\"", "Orgc": {"name": "AT"}, "Tag": [{"name": "tlp:clear"}]}));
        let attribute = fields(json!({"value": "=cmd()", "to_ids": "1", "timestamp": "1795302750", "event_id": "7"}));
        let table =
            CsvColumns::new(Some(&json!("value,to_ids,date,event_info,event_source_org,event_tag,nonsense")), false);
        assert_eq!(table.heading(), "value,to_ids,date,event_info,event_source_org,event_tag\n");
        let row = table.row(&event, None, &attribute);
        assert_eq!(row, "\"'=cmd()\",1,2026-11-21,\"a, \"\"b\"\"\",AT,tlp:clear\n");
        assert!(CsvColumns::read(Some(&json!(["value", "nonsense"])), false).is_err());
        assert_eq!(CsvColumns::new(None, false).heading().split(',').count(), COLUMNS.len());
        assert_eq!(CsvColumns::new(None, true).heading().split(',').count(), COLUMNS.len() + CONTEXT.len());
    }
}
