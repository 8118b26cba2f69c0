//! The link to a value or a topic.

use cresset_interop::topic::TopicKind;
use cresset_ui::Page;
use cresset_ui::text::defang;

use crate::row::{Mention, TAG_KIND};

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
