//! A passage of text and its kind.

use std::borrow::Cow;

/// A searchable text of a unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Passage<'u> {
    pub place: PassageKind,
    pub text: Cow<'u, str>,
}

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

cresset_protocol::states! {
    /// The kind of a topic.
    #[derive(PartialOrd, Ord, Hash)]
    TopicKind {
        /// A threat actor or intrusion set.
        Actor = "actor",
        /// Malware or a tool.
        Malware = "malware",
        /// A campaign.
        Campaign = "campaign",
        /// A technique of ATT&CK.
        Technique = "technique",
        /// A vulnerability with a CVE id.
        Vulnerability = "vulnerability",
        /// Software or a device.
        Product = "product",
    }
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

    /// The heading of a list of such topics.
    pub const fn heading(self) -> &'static str {
        match self {
            Self::Actor => "Actors",
            Self::Malware => "Malware",
            Self::Campaign => "Campaigns",
            Self::Technique => "Techniques",
            Self::Vulnerability => "Vulnerabilities",
            Self::Product => "Products",
        }
    }

    /// Looks up a kind by name, ignoring case.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name().eq_ignore_ascii_case(name.trim()))
    }
}
