//! The parameters of tools. One declaration gives both the schema that a model reads and the checks of its arguments.

use cresset_analysis::QueryError;
use rmcp::model::JsonObject;
use serde_json::{Value, json};

use self::ToolParameterType::{Choice, Count, Text, Texts};

pub(crate) struct ToolParameter {
    name: &'static str,
    kind: ToolParameterType,
    is_required: bool,
    description: &'static str,
}

#[derive(Clone, Copy)]
pub(crate) enum ToolParameterType {
    Text,
    /// An array of at most this many strings.
    Texts(usize),
    Choice(&'static [&'static str]),
    /// An integer from 1 to this maximum.
    Count(u64),
}

pub(crate) struct ToolArguments(JsonObject);

pub(crate) const fn optional_parameter(
    name: &'static str,
    kind: ToolParameterType,
    description: &'static str,
) -> ToolParameter {
    ToolParameter { name, kind, is_required: false, description }
}

pub(crate) const fn required_parameter(
    name: &'static str,
    kind: ToolParameterType,
    description: &'static str,
) -> ToolParameter {
    ToolParameter { name, kind, is_required: true, description }
}

impl ToolParameter {
    fn to_json_schema(&self) -> Value {
        let about = self.description;
        match self.kind {
            Text => json!({ "type": "string", "description": about }),
            Texts(max) => {
                json!({ "type": "array", "items": { "type": "string" }, "maxItems": max, "description": about })
            }
            Choice(names) => json!({ "type": "string", "enum": names, "description": about }),
            Count(max) => json!({ "type": "integer", "minimum": 1, "maximum": max, "description": about }),
        }
    }

    /// Checks an argument against this parameter's type. The error says what is expected, so that a model can
    /// correct its call.
    fn validate_argument(&self, value: Option<&Value>) -> Result<(), QueryError> {
        let Some(value) = value else {
            return if self.is_required { Err(QueryError::new(self.name, "it is missing")) } else { Ok(()) };
        };

        let expected = match (self.kind, value) {
            (Text, Value::String(_)) => return Ok(()),
            (Text, _) => "a string".to_owned(),
            (Texts(max), Value::Array(entries)) => return self.validate_strings(entries, max),
            (Texts(_), _) => "an array of strings".to_owned(),
            (Choice(names), Value::String(name)) if names.contains(&name.as_str()) => return Ok(()),
            (Choice(names), _) => format!("one of {}", names.join(", ")),
            (Count(max), _) if value.as_u64().is_some_and(|count| (1..=max).contains(&count)) => return Ok(()),
            (Count(max), _) => format!("an integer from 1 to {max}"),
        };
        Err(QueryError::unexpected_value(self.name, &to_plain_text(value), expected))
    }

    fn validate_strings(&self, entries: &[Value], max: usize) -> Result<(), QueryError> {
        if entries.len() > max {
            let reason = format!("it has {} entries; give at most {max} in a call", entries.len());
            return Err(QueryError::new(self.name, reason));
        }

        for (number, entry) in (1_usize..).zip(entries) {
            if !entry.is_string() {
                return Err(QueryError::unexpected_value(
                    self.name,
                    &to_plain_text(entry),
                    format!("a string as entry {number}"),
                ));
            }
        }
        Ok(())
    }
}

/// Returns a string without its quotation marks, and any other value as JSON.
fn to_plain_text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

pub(crate) fn build_input_schema(parameters: &[ToolParameter]) -> JsonObject {
    let properties = parameters.iter().map(|parameter| (parameter.name, parameter.to_json_schema())).collect();
    let required =
        parameters.iter().filter(|parameter| parameter.is_required).map(|parameter| parameter.name).collect();
    let fields: [(&str, Value); 4] = [
        ("type", "object".into()),
        ("properties", properties),
        ("required", required),
        ("additionalProperties", false.into()),
    ];
    fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

impl ToolArguments {
    /// Validates the arguments. Treats `null` and empty strings as absent, because models send them for unused parameters.
    pub(crate) fn validate(parameters: &[ToolParameter], mut arguments: JsonObject) -> Result<Self, QueryError> {
        if let Some(unknown) = arguments.keys().find(|name| parameters.iter().all(|known| known.name != name.as_str()))
        {
            let names = Vec::from_iter(parameters.iter().map(|known| known.name)).join(", ");
            return Err(QueryError::unexpected_value("arguments", unknown, format!("argument names from: {names}")));
        }
        arguments.retain(|_, value| !value.is_null() && value.as_str() != Some(""));
        parameters.iter().try_for_each(|parameter| parameter.validate_argument(arguments.get(parameter.name)))?;
        Ok(Self(arguments))
    }

    pub(crate) fn get_text(&self, name: &str) -> Option<String> {
        self.0.get(name)?.as_str().map(str::to_owned)
    }

    pub(crate) fn get_texts(&self, name: &str) -> Vec<String> {
        let entries = self.0.get(name).and_then(Value::as_array).into_iter().flatten();
        entries.filter_map(Value::as_str).map(str::to_owned).collect()
    }

    pub(crate) fn get_count(&self, name: &str) -> Option<usize> {
        usize::try_from(self.0.get(name)?.as_u64()?).ok()
    }
}
