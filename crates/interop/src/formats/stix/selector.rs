//! Selectors of granular markings (STIX 2.1 section 7.2.3): `aliases.[1]`, `extensions.pdf-ext.version`.

use crate::values::json::{self, Kind, Value};

/// The path from an object to one of its properties. An empty path selects the object itself.
pub(super) type Selector = Vec<Step>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    Key(String),
    /// A member of a list, from 0.
    Index(usize),
}

impl From<json::Step<'_>> for Step {
    fn from(step: json::Step<'_>) -> Self {
        match step {
            json::Step::Key(key) => Self::Key(key.to_owned()),
            json::Step::Index(index) => Self::Index(index),
        }
    }
}

pub(super) fn parse(text: &str) -> Option<Selector> {
    let step = |part: &str| match part.strip_prefix('[') {
        Some(index) => index.strip_suffix(']')?.parse().ok().map(Step::Index),
        None => (!part.is_empty()).then(|| Step::Key(part.to_owned())),
    };
    text.split('.').take(STEPS_MAX + 1).map(step).collect::<Option<Selector>>().filter(|steps| steps.len() <= STEPS_MAX)
}

/// Maximum steps in a selector: the nesting limit of documents.
const STEPS_MAX: usize = cresset_protocol::limits::NESTING_DEPTH_MAX;

pub(super) fn to_text(selector: &[Step]) -> String {
    let step = |step: &Step| match step {
        Step::Key(key) => key.clone(),
        Step::Index(index) => format!("[{index}]"),
    };
    selector.iter().map(step).collect::<Vec<_>>().join(".")
}

pub(super) fn has_target_in(object: &Value<'_>, selector: &[Step]) -> bool {
    selector.iter().try_fold(object, follow_step).is_some()
}

fn follow_step<'v, 'a>(value: &'v Value<'a>, step: &Step) -> Option<&'v Value<'a>> {
    match (step, &value.kind) {
        (Step::Key(key), _) => value.get(key),
        (Step::Index(index), Kind::Array(members)) => members.get(*index),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_are_read_and_followed() {
        let object = crate::values::json::parse(br#"{"a":[{"b-c":1},[2]],"d":{}}"#).unwrap();
        for there in ["a", "a.[0]", "a.[0].b-c", "a.[1].[0]", "d"] {
            let selector = parse(there).unwrap();
            assert!(has_target_in(&object, &selector), "{there}");
            assert_eq!(to_text(&selector), there);
        }
        for absent in ["b", "a.[2]", "a.0", "d.[0]", "a.[0].b-c.x"] {
            assert!(!has_target_in(&object, &parse(absent).unwrap()), "{absent}");
        }
        for wrong in ["", "a.", ".a", "a.[", "a.[-1]", "a.[x]", "a.[99999999999999999999]", &"a.".repeat(100_000)] {
            assert_eq!(parse(wrong), None);
        }
    }
}
