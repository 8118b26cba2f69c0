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

pub(crate) const fn optional(name: &'static str, kind: ToolParameterType, description: &'static str) -> ToolParameter {
    ToolParameter { name, kind, is_required: false, description }
}

pub(crate) const fn required(name: &'static str, kind: ToolParameterType, description: &'static str) -> ToolParameter {
    ToolParameter { name, kind, is_required: true, description }
}

impl ToolParameter {
    fn schema(&self) -> Value {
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

    fn check(&self, value: Option<&Value>) -> Result<(), QueryError> {
        let Some(value) = value else {
            return if self.is_required { Err(QueryError::new(self.name, "it is missing")) } else { Ok(()) };
        };
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let expected = match (self.kind, value) {
            (Text, Value::String(_)) => return Ok(()),
            (Text, _) => "a string".to_owned(),
            (Texts(max), Value::Array(entries)) if entries.len() > max => {
                let reason = format!("it has {} entries; give at most {max} in a call", entries.len());
                return Err(QueryError::new(self.name, reason));
            }
            (Texts(_), Value::Array(entries)) => {
                let Some((number, entry)) = (1_usize..).zip(entries).find(|(_, entry)| !entry.is_string()) else {
                    return Ok(());
                };
                return Err(QueryError::expected(self.name, &text(entry), format!("a string as entry {number}")));
            }
            (Texts(_), _) => "an array of strings".to_owned(),
            (Choice(names), Value::String(name)) if names.contains(&name.as_str()) => return Ok(()),
            (Choice(names), _) => format!("one of {}", names.join(", ")),
            (Count(max), _) if value.as_u64().is_some_and(|count| (1..=max).contains(&count)) => return Ok(()),
            (Count(max), _) => format!("an integer from 1 to {max}"),
        };
        Err(QueryError::expected(self.name, &text(value), expected))
    }
}

pub(crate) fn schema(parameters: &[ToolParameter]) -> JsonObject {
    let properties = parameters.iter().map(|it| (it.name, it.schema())).collect();
    let required = parameters.iter().filter(|it| it.is_required).map(|it| it.name).collect();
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
    pub(crate) fn checked(parameters: &[ToolParameter], mut given: JsonObject) -> Result<Self, QueryError> {
        if let Some(unknown) = given.keys().find(|name| parameters.iter().all(|it| it.name != name.as_str())) {
            let names = Vec::from_iter(parameters.iter().map(|it| it.name)).join(", ");
            return Err(QueryError::expected("arguments", unknown, format!("argument names from: {names}")));
        }
        given.retain(|_, value| !value.is_null() && value.as_str() != Some(""));
        parameters.iter().try_for_each(|parameter| parameter.check(given.get(parameter.name)))?;
        Ok(Self(given))
    }

    pub(crate) fn text(&self, name: &str) -> Option<String> {
        self.0.get(name)?.as_str().map(str::to_owned)
    }

    pub(crate) fn texts(&self, name: &str) -> Vec<String> {
        let entries = self.0.get(name).and_then(Value::as_array).into_iter().flatten();
        entries.filter_map(Value::as_str).map(str::to_owned).collect()
    }

    pub(crate) fn count(&self, name: &str) -> Option<usize> {
        usize::try_from(self.0.get(name)?.as_u64()?).ok()
    }
}
