//! Writes fields that are in document order straight to text, without building a tree.

use cresset_protocol::object::cti::{Attribute, PathStep};

use crate::values::json::document::write_key;
use crate::values::json::parser::{Kind, is_unescaped, parse};

/// Maximum number of members per container, because the duplicate check is quadratic.
const MEMBERS_MAX: usize = 64;

/// Serialises `fields`, skipping the first `depth` steps of their paths. This is a fast path with the same output as
/// [`DocumentBuilder`](super::DocumentBuilder), and returns `None` for unusual input.
pub(super) fn serialise_fields(fields: &[Attribute], depth: usize) -> Option<String> {
    let mut out = String::with_capacity(fields.iter().map(|field| field.value.len() + 16).sum());
    write_value(fields, depth, &mut out).map(|()| out)
}

/// Writes `fields`, which are pairs of path and value, straight to JSON text without building a tree: `a/x = 1` and
/// `a/y = 2` give `{"a":{"x":1,"y":2}}`. Their paths agree in the first `depth` steps. Returns `None` for input
/// that this shortcut cannot handle, such as fields out of document order; `out` is then incomplete.
fn write_value(fields: &[Attribute], depth: usize, out: &mut String) -> Option<()> {
    let first = fields.first()?;

    // If the path ends here, the field is the value itself.
    let Some(first_step) = first.path.get(depth) else {
        return write_scalar(fields, out);
    };

    // Otherwise the next step says whether this is an object or an array. Fields that share it form a member.
    let is_object = matches!(first_step, PathStep::Key(_));
    let mut seen = Vec::new();
    out.push(if is_object { '{' } else { '[' });

    for member in fields.chunk_by(|one, other| one.path.get(depth) == other.path.get(depth)) {
        // A step that comes back means that the fields are not in document order.
        let step = member.first()?.path.get(depth)?;
        if seen.len() >= MEMBERS_MAX || seen.contains(&step) {
            return None;
        }

        if !seen.is_empty() {
            out.push(',');
        }
        seen.push(step);

        // Write the key, if this is an object, and then the member's value one level down.
        begin_member(step, is_object, out)?;
        write_value(member, depth + 1, out)?;
    }

    out.push(if is_object { '}' } else { ']' });
    Some(())
}

/// Writes the key of an object's member, or nothing for an array's. `None` if `step` does not fit the container.
fn begin_member(step: &PathStep, is_object: bool, out: &mut String) -> Option<()> {
    match step {
        PathStep::Key(key) if is_object => {
            write_key(key, out);
            out.push(':');
            Some(())
        }
        PathStep::Ordinal(_) if !is_object => Some(()),
        _ => None,
    }
}

/// Writes the value at the end of a path, which must be exactly one scalar.
fn write_scalar(fields: &[Attribute], out: &mut String) -> Option<()> {
    let [field] = fields else { return None };
    is_single_json_scalar(&field.value).then(|| out.push_str(&field.value))
}

/// Whether a text is exactly one scalar. Without this check, a peer could inject members that appear in no unit.
fn is_single_json_scalar(text: &str) -> bool {
    text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).is_some_and(is_unescaped)
        || parse(text.as_bytes()).is_ok_and(|value| value.kind == Kind::Scalar && value.raw.len() == text.len())
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;

    use super::*;
    use crate::values::json::DocumentBuilder;

    const TOKENS: [&str; 7] = [r#""x""#, r#""\n""#, "1", " 1", "{}", r#""x","c":"y""#, "\""];

    fn field((steps, token): (Vec<u32>, usize)) -> Attribute {
        let step = |number| match number {
            0 => PathStep::Key("a".into()),
            1 => PathStep::Key("b".into()),
            2 => PathStep::Tag("t".into()),
            _ => PathStep::Ordinal(number),
        };
        Attribute { path: steps.into_iter().map(step).collect(), value: TOKENS[token].to_owned() }
    }

    #[test]
    fn nested_fields_are_written_and_a_token_with_further_members_is_not() {
        let fields = [(vec![0], 0), (vec![1, 3], 1), (vec![1, 4, 0], 2)].map(field);
        assert_eq!(serialise_fields(&fields, 0).as_deref(), Some(r#"{"a":"x","b":["\n",{"a":1}]}"#));
        assert_eq!(serialise_fields(&[field((vec![0], 5))], 0), None);
    }

    proptest::proptest! {
        #[test]
        fn any_text_is_that_of_the_builder(shapes in vec((vec(0..5u32, 0..3), 0..TOKENS.len()), 1..4)) {
            let fields = Vec::from_iter(shapes.into_iter().map(field));
            if let Some(text) = serialise_fields(&fields, 0) {
                let mut builder = DocumentBuilder::default();
                fields.iter().for_each(|field| builder.insert(&field.path, &field.value).unwrap());
                assert_eq!(builder.finish(), Some(text.into_bytes()));
            }
        }
    }
}
