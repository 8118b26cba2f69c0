//! Links and labels for values, topics and objects.

use cresset_hub::text::title_with_exercise_marker;
use cresset_interop::topic::TopicKind;
use cresset_ui::Page;
use cresset_ui::text::{self, defang, format_origin_via_hub};

use crate::row::{Mention, ObjectRow, TAG_KIND};

pub(super) struct PivotLink {
    pub(super) url: String,
    /// Defanged if it is a value.
    pub(super) text: String,
    pub(super) kind: String,
    pub(super) is_value: bool,
    pub(super) objects: usize,
}

impl PivotLink {
    pub(super) fn new(page: &Page, Mention { kind, name, objects }: &Mention) -> Self {
        let is_value = kind != TAG_KIND && TopicKind::named(kind).is_none();
        let (url, text) = match kind.as_str() {
            TAG_KIND => (page.tag_url(name), name.clone()),
            _ if is_value => (page.value_url(name), defang(name)),
            _ => (page.topic_url(kind, name), name.clone()),
        };
        Self { url, text, kind: kind.clone(), is_value, objects: *objects }
    }
}

pub(super) fn format_display_title(object: &ObjectRow) -> String {
    title_with_exercise_marker(if object.title.is_empty() { "Untitled" } else { &object.title }, object.exercise)
}

pub(super) fn format_display_source(object: &ObjectRow) -> String {
    format_origin_via_hub(object.imported_from.as_deref(), text::format_source_country(object.country.as_deref()))
}
