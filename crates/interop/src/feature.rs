//! Features: the values and ATT&CK techniques by which objects of any format are related to each other.

use std::fmt::{self, Display, Formatter};

use cresset_protocol::object::cti::{PathStep, Unit};
use cresset_protocol::object::schema::Schema;

use crate::json::keys;
use crate::observable::{Observable, mentioned_in, of_typed_value, values_in};
use crate::topic::{Topic, TopicKind, topics};

pub use self::{CorrelationEffect as Bearing, CorrelationFeature as Feature}; // former names

/// A value or technique that objects can have in common.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CorrelationFeature {
    /// A value other than free text.
    Value(Observable),
    /// A technique of ATT&CK.
    Technique(Topic),
}

/// Whether an occurrence of a feature relates its object to others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CorrelationEffect {
    /// The occurrence links its object to others.
    Relates,
    /// The occurrence only counts towards frequency: it is deleted, exempt from correlation, or a name in prose (usually a source).
    Counts,
}

/// The features of a unit, under which its object is indexed.
pub fn features(schema: &dyn Schema, unit: &Unit) -> Vec<(CorrelationFeature, CorrelationEffect)> {
    let is_muted = schema.is_deleted(unit) || is_exempt(unit);
    let bearing =
        |relates: bool| if relates && !is_muted { CorrelationEffect::Relates } else { CorrelationEffect::Counts };
    let stated = stated_values(schema, unit).map(|value| (CorrelationFeature::Value(value), bearing(true)));
    let mentioned = mentioned_in(schema, unit).into_iter().map(|value| {
        let relates = matches!(value, Observable::Address(_) | Observable::Digest(_) | Observable::Vulnerability(_));
        (CorrelationFeature::Value(value), bearing(relates))
    });
    let techniques = topics(schema, unit).into_iter().filter(|topic| topic.kind == TopicKind::Technique);
    stated
        .chain(mentioned)
        .chain(techniques.map(|topic| (CorrelationFeature::Technique(topic), bearing(true))))
        .collect()
}

/// An indicator's value and its parts, such as the host of a URL. Omits free text and generalised values.
pub fn stated_values(schema: &dyn Schema, unit: &Unit) -> impl Iterator<Item = Observable> + use<> {
    let values = values_in(schema, unit).next().map(|value| of_typed_value(schema.value_type(unit), &value));
    values.into_iter().flatten().filter(|value| !matches!(value, Observable::Text(_)))
}

/// Whether the unit has MISP's `disable_correlation` flag. On the container, the flag applies to the whole object.
pub fn is_exempt(unit: &Unit) -> bool {
    let mut flags = unit.attributes.iter().filter(|field| matches!(field.value.as_str(), "true" | "1" | "\"1\""));
    flags.any(|field| keys(field).next_back() == Some("disable_correlation"))
}

/// The event that contains the unit, in a batch of unrelated events such as IntelMQ sends.
pub fn event_in_batch(unit: &Unit) -> Option<&PathStep> {
    let is_list = |step: &PathStep| matches!(step, PathStep::Key(key) if key.as_str() == "events");
    unit.attributes.first()?.path.iter().skip_while(|step| !is_list(step)).nth(1)
}

impl CorrelationFeature {
    /// A human-readable name for the kind of feature.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Value(value) => value.kind(),
            Self::Technique(topic) => topic.kind.name(),
        }
    }
}

impl Display for CorrelationFeature {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Value(value) => value.fmt(out),
            Self::Technique(topic) => out.write_str(&topic.name),
        }
    }
}
