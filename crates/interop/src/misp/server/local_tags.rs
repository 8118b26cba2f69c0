//! Tags that a server shows on an event and that are not the event's own: somebody here uses them to sort their work.

use serde_json::{Value, json};

use super::element::complete_tag;
use super::{Fields, IndexEntry, ServedEvent};

impl ServedEvent {
    /// Shows tags on the event that it does not have by itself, marked as local.
    pub fn add_local_tags<'t>(&mut self, names: impl IntoIterator<Item = &'t str>) {
        add(&mut self.fields, names);
    }
}

impl IndexEntry {
    /// The same line with local tags on it.
    #[must_use]
    pub fn with_local_tags<'t>(&self, names: impl IntoIterator<Item = &'t str>) -> Self {
        let mut entry = self.clone();
        add(&mut entry.event, names);
        entry
    }
}

fn add<'t>(event: &mut Fields, names: impl IntoIterator<Item = &'t str>) {
    let tags = event.entry("Tag").or_insert_with(|| Value::Array(Vec::new()));
    let Some(tags) = tags.as_array_mut() else { return };
    for name in names {
        if tags.iter().any(|tag| tag.get("name").and_then(Value::as_str) == Some(name)) {
            continue;
        }
        let mut tag = Fields::from_iter([("name".to_owned(), json!(name)), ("local".to_owned(), json!(true))]);
        complete_tag(&mut tag);
        tags.push(Value::Object(tag));
    }
}
