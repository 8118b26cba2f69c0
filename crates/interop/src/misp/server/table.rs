//! Attributes as rows of CSV, in MISP's columns.

use serde_json::Value;

use super::{CriteriaError, Fields, is_true, tag_names};
use crate::moment::date_of;
use crate::observable::plain_value;
use crate::spreadsheet::quote;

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
    pub fn new(asked: Option<&Value>, with_context: bool) -> Self {
        let mut columns: Vec<&'static str> = requested(asked).into_iter().filter_map(column).collect();
        if columns.is_empty() {
            columns.extend(COLUMNS);
        }
        let context: Vec<&str> = CONTEXT.into_iter().filter(|name| with_context && !columns.contains(name)).collect();
        columns.extend(context);
        Self(columns)
    }

    /// Like [`Self::new`], but validates the column names.
    ///
    /// # Errors
    /// A column that does not exist, or too many.
    pub fn read(asked: Option<&Value>, with_context: bool) -> Result<Self, CriteriaError> {
        const COLUMNS_MAX: usize = 64;
        let names = requested(asked);
        if names.len() > COLUMNS_MAX || !names.into_iter().all(|name| column(name).is_some()) {
            let expected = "names of columns, such as `value` or `event_info`";
            return Err(CriteriaError::Invalid("requested_attributes", expected));
        }
        Ok(Self::new(asked, with_context))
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

    /// The CSV row for an attribute.
    pub fn row(&self, event: &Fields, object: Option<&Fields>, attribute: &Fields) -> String {
        let cells: Vec<String> = self.0.iter().map(|column| quote(&cell(column, event, object, attribute))).collect();
        format!("{}\n", cells.join(","))
    }
}

fn requested(asked: Option<&Value>) -> Vec<&str> {
    match asked {
        Some(Value::Array(names)) => names.iter().map(|name| name.as_str().unwrap_or_default()).collect(),
        Some(Value::String(names)) => names.split([',', '|']).map(str::trim).filter(|name| !name.is_empty()).collect(),
        _ => Vec::new(),
    }
}

fn column(name: &str) -> Option<&'static str> {
    let name = name.replace('-', "_");
    COLUMNS.into_iter().chain(CONTEXT).chain(FURTHER).chain(DECAY).find(|column| *column == name)
}

fn cell(column: &str, event: &Fields, object: Option<&Fields>, attribute: &Fields) -> String {
    let text = |fields: &Fields, key: &str| fields.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
    let of_object = |key: &str| object.map(|object| text(object, key)).unwrap_or_default();
    let organisation =
        |key: &str| event.get(key).and_then(Value::as_object).map(|of| text(of, "name")).unwrap_or_default();
    let decay = |key: &str| attribute.get("decay_score").and_then(|scores| scores.get(0)?.get(key));
    match column {
        "decay_score_score" => decay("score").and_then(Value::as_f64).map(|it| format!("{it:.2}")).unwrap_or_default(),
        "decay_score_decayed" => decay("decayed").map(|it| u8::from(is_true(Some(it))).to_string()).unwrap_or_default(),
        "to_ids" | "deleted" | "disable_correlation" => u8::from(is_true(attribute.get(column))).to_string(),
        "value" => {
            let value = text(attribute, "value");
            plain_value(&text(attribute, "type"), &value).unwrap_or(value)
        }
        "date" => date_of(text(attribute, "timestamp").parse().unwrap_or(0)),
        "attribute_tag" => Vec::from_iter(tag_names(attribute)).join(","),
        "object_uuid" => of_object("uuid"),
        "object_name" => of_object("name"),
        "object_meta_category" => of_object("meta-category"),
        "event_member_org" => organisation("Org"),
        "event_source_org" => organisation("Orgc"),
        "event_tag" => Vec::from_iter(tag_names(event)).join(","),
        "event_id" => text(attribute, "event_id"),
        other => other.strip_prefix("event_").map_or_else(|| text(attribute, other), |key| text(event, key)),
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
