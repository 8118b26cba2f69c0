//! The subject of a profile: a value, tag, topic or name.

use cresset_hub::access::SearchTerm;
use cresset_interop::observable::{Observable, SearchValue};
use cresset_interop::topic::{Topic, TopicKind};
use cresset_interop::words::Phrase;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::QueryError;
use crate::pasted::read_value;
use crate::reference::{NAMED_KINDS, ReferenceCatalogue};

/// Maximum length of a value, tag or topic.
const TEXT_BYTES_MAX: usize = 8 << 10;

/// What to look up: exactly one of `value`, `tag`, `topic` and `name`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ProfileRequest {
    /// An address, network, domain, URL, hash, CVE id or other value, in any spelling, defanged or not.
    pub value: Option<String>,
    /// A whole tag.
    pub tag: Option<String>,
    /// `KIND:NAME`, such as `actor:APT28` or `technique:T1566`. Other kinds are `malware`, `campaign`, `vulnerability` and `product`.
    pub topic: Option<String>,
    /// A phrase in a title or text. Most reports name their campaign only there. If it is an entity's name, its reports count too.
    pub name: Option<String>,
    /// Number of objects to list: 20 by default, at most 200. Does not affect the profile's coverage.
    pub limit: Option<usize>,
}

#[derive(Clone, Debug)]
pub(super) enum ProfileSubject {
    Value {
        /// The display name: the canonical form of the value, or the input as typed if it is free text or a pattern.
        name: String,
        sought: SearchValue,
        itself: Observable,
    },
    Tag(String),
    Topic(Topic),
    Name(String, Phrase),
}

impl ProfileSubject {
    pub(super) fn from_request(request: &ProfileRequest) -> Result<Self, QueryError> {
        match (&request.value, &request.tag, &request.topic, &request.name) {
            (Some(value), None, None, None) => {
                Ok(Self::from_value(&read_value(trim_and_check_length("value", value)?)))
            }
            (None, Some(tag), None, None) => Ok(Self::Tag(trim_and_check_length("tag", tag)?.to_owned())),
            (None, None, Some(topic), None) => {
                Topic::parse(trim_and_check_length("topic", topic)?).map(Self::Topic).ok_or_else(|| {
                    let kinds = TopicKind::ALL.map(TopicKind::name).join(", ");
                    let ids = "a technique needs its ATT&CK id, and a vulnerability its CVE id";
                    QueryError::unexpected_value("topic", topic, format!("KIND:NAME (KIND is one of {kinds}; {ids})"))
                })
            }
            (None, None, None, Some(name)) => {
                let name = trim_and_check_length("name", name)?;
                let phrase = Phrase::of(name).ok_or_else(|| QueryError::unexpected_value("name", name, "a word"))?;
                Ok(Self::Name(name.to_owned(), phrase))
            }
            _ => Err(QueryError::new("value", "give exactly one of `value`, `tag`, `topic` and `name`")),
        }
    }

    /// Parses a value. CVE and ATT&CK ids become topics even when submitted as values.
    pub(super) fn from_value(text: &str) -> Self {
        let sought = SearchValue::read(text);
        let itself = Observable::read(text);
        let topic = match &itself {
            Observable::Vulnerability(id) => Topic::new(TopicKind::Vulnerability, &id.to_string()),
            Observable::Text(_) => {
                Topic::new(TopicKind::Technique, text).filter(|technique| technique.name.eq_ignore_ascii_case(text))
            }
            _ => None,
        };
        let is_canonical = !matches!(itself, Observable::Text(_)) && sought.kind() == itself.kind();
        let name = if is_canonical { itself.to_string() } else { text.to_owned() };
        topic.map_or(Self::Value { name, sought, itself }, Self::Topic)
    }

    pub(super) fn name(&self) -> &str {
        match self {
            Self::Value { name, .. } | Self::Tag(name) | Self::Name(name, _) => name,
            Self::Topic(topic) => &topic.name,
        }
    }

    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Value { sought, .. } => sought.kind(),
            Self::Tag(_) => "tag",
            Self::Name(..) => "name",
            Self::Topic(topic) => topic.kind.name(),
        }
    }

    pub(super) fn cve(&self) -> Option<&str> {
        matches!(self, Self::Topic(topic) if topic.kind == TopicKind::Vulnerability).then(|| self.name())
    }

    /// Returns the index terms, any of which matches the subject.
    pub(super) fn to_search_terms(&self, catalogue: &ReferenceCatalogue) -> Vec<SearchTerm> {
        let terms = match self {
            Self::Value { sought, .. } => vec![SearchTerm::Value(sought.clone())],
            Self::Tag(name) => vec![SearchTerm::Tag(name.clone())],
            Self::Topic(topic) => catalogue.build_search_terms(topic),
            Self::Name(name, phrase) => {
                let topics = NAMED_KINDS.into_iter().filter_map(|kind| Topic::new(kind, name)).map(SearchTerm::Topic);
                let known =
                    catalogue.find_entity_by_name(name).map(|entity| catalogue.build_search_terms(&entity.topic));
                topics.chain(known.unwrap_or_default()).chain([SearchTerm::Words(phrase.clone())]).collect()
            }
        };
        self.cve().map(|id| SearchTerm::Value(SearchValue::read(id))).into_iter().chain(terms).collect()
    }

    /// The topic that the subject is, or that a catalogue knows under its name.
    pub(super) fn resolve_topic(&self, catalogue: &ReferenceCatalogue) -> Option<Topic> {
        match self {
            Self::Topic(topic) => Some(topic.clone()),
            Self::Name(name, _) => Topic::new(catalogue.find_entities_by_name(name).first()?.topic.kind, name),
            Self::Value { .. } | Self::Tag(_) => None,
        }
    }

    pub(super) fn equals_value(&self, value: &Observable) -> bool {
        let Self::Value { name, itself, .. } = self else { return false };
        value == itself || matches!(value, Observable::FileName(file) if file.eq_ignore_ascii_case(name))
    }
}

fn trim_and_check_length<'t>(field: &'static str, text: &'t str) -> Result<&'t str, QueryError> {
    match text.trim() {
        "" => Err(QueryError::new(field, "it is empty")),
        text if text.len() > TEXT_BYTES_MAX => {
            Err(QueryError::new(field, format!("it has more than {TEXT_BYTES_MAX} bytes")))
        }
        text => Ok(text),
    }
}
