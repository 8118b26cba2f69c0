//! Parses long JSON responses one member at a time. A whole tree would take many times the memory of its text.

use std::fmt;
use std::marker::PhantomData;

use serde::de::{Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::{ConnectorError, Result};

/// Maximum members per response, which exceeds the capacity of one server's sync state.
const MEMBERS_MAX: usize = 600_000;

/// Maps the members of a JSON array or object with `keep`. Array members have an empty name.
pub(super) fn filter_map_members<'b, T: Deserialize<'b>, K>(
    what: &'static str,
    body: &'b [u8],
    keep: impl FnMut(&str, T) -> Option<K>,
) -> Result<Vec<K>> {
    let mut json = serde_json::Deserializer::from_slice(body);
    let kept = json.deserialize_any(JsonMemberVisitor { keep, member: PhantomData });
    let kept = kept.and_then(|kept| json.end().map(|()| kept));
    kept.map_err(|_| ConnectorError::Unreadable(what))
}

struct JsonMemberVisitor<F, T> {
    keep: F,
    member: PhantomData<T>,
}

impl<'b, T: Deserialize<'b>, K, F: FnMut(&str, T) -> Option<K>> Visitor<'b> for JsonMemberVisitor<F, T> {
    type Value = Vec<K>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "at most {MEMBERS_MAX} members")
    }

    fn visit_seq<A: SeqAccess<'b>>(mut self, mut list: A) -> Result<Self::Value, A::Error> {
        collect_members(|| Ok(list.next_element::<T>()?.map(|member| (self.keep)("", member))))
    }

    fn visit_map<A: MapAccess<'b>>(mut self, mut object: A) -> Result<Self::Value, A::Error> {
        collect_members(|| Ok(object.next_entry::<String, T>()?.map(|(name, member)| (self.keep)(&name, member))))
    }
}

/// Collects the members that are kept. `next` returns `None` at the end, and `Some(None)` for a member to skip.
fn collect_members<K, E: Error>(mut next: impl FnMut() -> Result<Option<Option<K>>, E>) -> Result<Vec<K>, E> {
    let mut kept = Vec::new();
    for _ in 0..=MEMBERS_MAX {
        let Some(member) = next()? else { return Ok(kept) };
        kept.extend(member);
    }
    Err(E::custom("too many members"))
}

#[cfg(test)]
mod tests {
    use serde::de::IgnoredAny;

    use super::*;

    #[test]
    fn a_list_ends_at_its_limit() {
        let count =
            |text: &str| filter_map_members("x", text.as_bytes(), |_, _: IgnoredAny| Some(())).map(|kept| kept.len());
        assert_eq!(count(&format!("[{}{{}}]", "{},".repeat(MEMBERS_MAX - 1))).unwrap(), MEMBERS_MAX);
        assert!(count(&format!("[{}{{}}]", "{},".repeat(MEMBERS_MAX))).is_err());
        assert_eq!((count("[]").unwrap(), count(r#"{"a":1,"b":[2]}"#).unwrap()), (0, 2));
        assert!(["7", "[1", "[1]x", ""].iter().all(|text| count(text).is_err()));
    }
}
