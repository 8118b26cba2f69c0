//! Local tags, which users of this hub attach to an event to organise their work. They are not part of the event.

use serde_json::{Value, json};

use super::element::complete_tag;
use super::{Fields, IndexEntry, ServedEvent};

impl ServedEvent {
    /// Adds tags marked as local, skipping any that the event already has.
    pub fn add_local_tags<'t>(&mut self, names: impl IntoIterator<Item = &'t str>) {
        append_local_tags(&mut self.fields, names);
    }
}

impl IndexEntry {
    /// A copy of this entry with local tags added.
    #[must_use]
    pub fn with_local_tags<'t>(&self, names: impl IntoIterator<Item = &'t str>) -> Self {
        let mut entry = self.clone();
        append_local_tags(&mut entry.event, names);
        entry
    }
}

fn append_local_tags<'t>(event: &mut Fields, names: impl IntoIterator<Item = &'t str>) {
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
