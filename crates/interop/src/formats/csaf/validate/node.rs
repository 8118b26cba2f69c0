//! A value of a document together with its JSON pointer.

use std::borrow::Cow;

use crate::values::json::Value;
use crate::values::labelling::escape_for_display;

#[derive(Clone)]
pub(super) struct LocatedValue<'a> {
    pub(super) value: &'a Value<'a>,
    pub(super) pointer: String,
}

impl<'a> LocatedValue<'a> {
    pub(super) const fn root(value: &'a Value<'a>) -> Self {
        Self { value, pointer: String::new() }
    }

    pub(super) fn members(&self) -> impl Iterator<Item = (&'a str, Self)> {
        self.value.fields().map(|(key, value)| {
            let step = escape_for_display(key).replace('~', "~0").replace('/', "~1");
            (key, Self { value, pointer: format!("{}/{step}", self.pointer) })
        })
    }

    pub(super) fn items(&self) -> impl Iterator<Item = Self> {
        let items = self.value.as_slice().unwrap_or_default();
        items.iter().enumerate().map(|(index, value)| Self { value, pointer: format!("{}/{index}", self.pointer) })
    }

    /// The value at a `/`-separated path.
    pub(super) fn get(&self, path: &str) -> Option<Self> {
        let value = path.split('/').try_fold(self.value, Value::get)?;
        Some(Self { value, pointer: format!("{}/{path}", self.pointer) })
    }

    /// The values at a `/`-separated path, where `*` matches every item or member.
    pub(super) fn find_all(&self, path: &str) -> Vec<Self> {
        path.split('/').fold(vec![self.clone()], |nodes, step| match step {
            "*" => nodes.iter().flat_map(|node| node.items().chain(node.members().map(|(_, it)| it))).collect(),
            key => nodes.iter().filter_map(|node| node.get(key)).collect(),
        })
    }

    pub(super) fn has_path(&self, path: &str) -> bool {
        path.split('/').try_fold(self.value, Value::get).is_some()
    }

    /// The string value; empty for other types, which the schema check reports.
    pub(super) fn text(&self) -> Cow<'a, str> {
        self.value.text().unwrap_or_default()
    }

    /// The text at a path; empty if there is none.
    pub(super) fn text_at(&self, path: &str) -> Cow<'a, str> {
        path.split('/').try_fold(self.value, Value::get).and_then(Value::text).unwrap_or_default()
    }

    pub(super) fn text_at_equals(&self, path: &str, text: &str) -> bool {
        self.text_at(path) == text
    }

    pub(super) fn parse_number(&self) -> Option<f64> {
        self.value.raw.parse().ok()
    }
}
