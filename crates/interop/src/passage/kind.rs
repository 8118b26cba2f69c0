//! A passage of text and its kind.

use std::borrow::Cow;

/// A searchable text of a unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Passage<'u> {
    /// The kind of passage.
    pub place: PassageKind,
    /// The text.
    pub text: Cow<'u, str>,
}

/// The kind of a passage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PassageKind {
    /// The title of the object.
    Title,
    /// A tag or a classification.
    Tag,
    /// The name of a topic.
    Topic(TopicKind),
    /// Another name, an alias or an id.
    Name,
    /// A description, comment or report, or a value that is text.
    Description,
}

/// The kind of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TopicKind {
    /// A threat actor or intrusion set.
    Actor,
    /// Malware or a tool.
    Malware,
    /// A campaign.
    Campaign,
    /// A technique of ATT&CK.
    Technique,
    /// A vulnerability with a CVE id.
    Vulnerability,
    /// Software or a device.
    Product,
}

impl PassageKind {
    /// Its name in responses.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Title => "title",
            Self::Tag => "tag",
            Self::Topic(kind) => kind.name(),
            Self::Name => "name",
            Self::Description => "description",
        }
    }
}

impl TopicKind {
    /// Every kind.
    pub const ALL: [Self; 6] =
        [Self::Actor, Self::Malware, Self::Campaign, Self::Technique, Self::Vulnerability, Self::Product];

    /// Its name in keys, requests and responses.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Actor => "actor",
            Self::Malware => "malware",
            Self::Campaign => "campaign",
            Self::Technique => "technique",
            Self::Vulnerability => "vulnerability",
            Self::Product => "product",
        }
    }

    /// Looks up a kind by name, ignoring case.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name().eq_ignore_ascii_case(name.trim()))
    }
}
