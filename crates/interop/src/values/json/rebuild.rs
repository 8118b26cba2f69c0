//! Rebuilds a JSON document from paths and tokens: one that was [`cut`](super::cut), or members of one of its objects.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cresset_protocol::object::coarser::CoarserForm;
use cresset_protocol::object::cti::{Attribute, Path, PathStep, Unit};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::units::Units;

use super::parser::{Kind, is_unescaped, parse};
use super::units::is_derived;
use crate::values::error::{Loss, RebuildError};

/// Builds a document from fields in any order. Members keep the order in which they first appear.
#[derive(Default)]
pub struct DocumentBuilder {
    root: Option<JsonNode>,
}

enum JsonNode {
    Token(String),
    Container(JsonContainer),
}

struct JsonContainer {
    is_object: bool,
    members: Vec<(PathStep, JsonNode)>,
    /// The position of each member. Empty until there are more than `SCANNED_MAX`.
    index: BTreeMap<PathStep, usize>,
}

/// Maximum number of members searched linearly. Larger containers get an index.
const SCANNED_MAX: usize = 32;

impl DocumentBuilder {
    /// Puts one JSON token, such as `42` or `"text"`, at `path` in the document being rebuilt, and creates the objects
    /// and arrays on the way. Documents travel between hubs as such pairs of path and token.
    ///
    /// # Errors
    /// The value is not a scalar or empty container, or the path conflicts with an earlier one.
    pub fn insert(&mut self, path: &[PathStep], value: &str) -> Result<(), RebuildError> {
        // A generalised form, such as the network of an address, is an extra and not part of the document.
        if matches!(path.last(), Some(PathStep::Coarser(_))) {
            return Ok(());
        }

        // Accept only scalars, `{}` and `[]`. Otherwise another hub could smuggle in members with no path of their own.
        let token = parse(value.as_bytes())?;
        if !Self::is_leaf(&token.kind) {
            return Err(RebuildError::Container);
        }

        // With an empty path, the token is the whole document.
        let Some((first, rest)) = path.split_first() else {
            if self.root.is_some() {
                return Err(RebuildError::Conflict);
            }
            self.root = Some(JsonNode::Token(token.raw.to_owned()));
            return Ok(());
        };

        // The first step of the first path decides whether the root is an object or an array.
        match self.root.get_or_insert_with(|| JsonNode::Container(JsonContainer::for_step(first))) {
            JsonNode::Container(container) => container.insert(first, rest, token.raw),
            JsonNode::Token(_) => Err(RebuildError::Conflict),
        }
    }

    /// Whether a value is a scalar, an empty array or an empty object.
    fn is_leaf(kind: &Kind<'_>) -> bool {
        match kind {
            Kind::Scalar => true,
            Kind::Array(members) => members.is_empty(),
            Kind::Object(members) => members.is_empty(),
            Kind::Long(_) => false,
        }
    }

    /// Whether a value exists at `path`.
    pub fn contains(&self, path: &[PathStep]) -> bool {
        let mut node = self.root.as_ref();
        for step in path {
            let Some(JsonNode::Container(container)) = node else { return false };
            node = container.get(step);
        }
        node.is_some()
    }

    /// Serialises the document without whitespace; `None` if nothing was inserted.
    pub fn finish(&self) -> Option<Vec<u8>> {
        let mut out = String::new();
        write_node(self.root.as_ref()?, &mut out);
        Some(out.into_bytes())
    }

    /// Like [`Self::finish`], but `{}` if nothing was inserted.
    pub fn finish_or_empty(&self) -> Vec<u8> {
        self.finish().unwrap_or_else(|| b"{}".to_vec())
    }
}

impl JsonContainer {
    fn for_step(step: &PathStep) -> Self {
        Self { is_object: matches!(step, PathStep::Key(_)), members: Vec::new(), index: BTreeMap::new() }
    }

    fn get(&self, step: &PathStep) -> Option<&JsonNode> {
        self.members.get(self.find_member_index(step)?).map(|(_, node)| node)
    }

    fn find_member_index(&self, step: &PathStep) -> Option<usize> {
        match self.members.last() {
            // Fast path: fields usually arrive in document order.
            Some((last, _)) if last == step => Some(self.members.len() - 1),
            _ if self.index.is_empty() => self.members.iter().position(|(known, _)| known == step),
            _ => self.index.get(step).copied(),
        }
    }

    fn insert(&mut self, step: &PathStep, rest: &[PathStep], token: &str) -> Result<(), RebuildError> {
        if self.is_object != matches!(step, PathStep::Key(_)) {
            return Err(RebuildError::Conflict);
        }
        let known = self.find_member_index(step).and_then(|at| self.members.get_mut(at));
        let node = match (known, rest.split_first()) {
            (Some((_, JsonNode::Container(inner))), Some((next, rest))) => return inner.insert(next, rest, token),
            (Some(_), _) => return Err(RebuildError::Conflict),
            (None, None) => JsonNode::Token(token.to_owned()),
            (None, Some((next, rest))) => {
                let mut container = Self::for_step(next);
                container.insert(next, rest, token)?;
                JsonNode::Container(container)
            }
        };
        self.push(step, node);
        Ok(())
    }

    fn push(&mut self, step: &PathStep, node: JsonNode) {
        self.members.push((step.clone(), node));
        if self.members.len() > SCANNED_MAX {
            let first = self.index.len();
            let new = self.members.iter().enumerate().skip(first).map(|(at, (step, _))| (step.clone(), at));
            self.index.extend(new);
        }
    }
}

fn write_node(node: &JsonNode, out: &mut String) {
    let container = match node {
        JsonNode::Token(token) => return out.push_str(token),
        JsonNode::Container(container) => container,
    };
    let (open, close) = if container.is_object { ('{', '}') } else { ('[', ']') };
    out.push(open);
    for (i, (step, member)) in container.members.iter().enumerate() {
        if i > 0 {
            out.push(',');
        }
        if let PathStep::Key(key) = step {
            write_key(key, out);
            out.push(':');
        }
        write_node(member, out);
    }
    out.push(close);
}

pub fn write_key(key: &str, out: &mut String) {
    if key.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b' ')) {
        out.extend(["\"", key, "\""]);
    } else {
        out.push_str(&quote_json_string(key));
    }
}

pub fn quote_json_string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// The disclosed part of one array member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebuiltMember {
    /// The path step that identifies the member in the array.
    pub step: PathStep,
    /// Its text, without generalised values; `{}` if it has nothing else.
    pub json: String,
    /// The strictest marking of its units.
    pub marking: Marking,
    /// Values disclosed only in generalised form: the path inside the member, the most precise form, and its token.
    pub generalised: Vec<(Path, CoarserForm, String)>,
}

/// Inserts all fields except derived and generalised ones. The caller adds whatever a redacted document still needs.
///
/// # Errors
/// The fields do not form a JSON document.
pub fn rebuild(units: &Units) -> Result<DocumentBuilder, RebuildError> {
    let mut document = DocumentBuilder::default();
    for unit in units.iter() {
        original_fields(&unit).try_for_each(|field| document.insert(&field.path, &field.value))?;
    }
    Ok(document)
}

/// Rebuilds the members of the JSON array at the path `list`, such as the objects of a STIX bundle, and passes them
/// to `visit` one at a time, so that the whole document is never built. `units` are the separately shared pieces of
/// the document, and one member can consist of several. A complete copy yields the members in document order.
///
/// # Errors
/// As [`rebuild`]. Also fails if a unit spans several members, or if `visit` fails.
pub fn each_member(
    units: &Units,
    list: &[&str],
    mut visit: impl FnMut(RebuiltMember) -> Result<(), RebuildError>,
) -> Result<(), RebuildError> {
    let list: Path = list.iter().map(|key| PathStep::Key((*key).into())).collect();

    // A copy with withheld parts is sorted by handling rules, so the units of one member can be far apart. Find the
    // last of each first, to know when a member is complete.
    let mut last_units = HashMap::new();
    for (number, unit) in units.iter().enumerate() {
        if let Some(step) = find_member_step(&unit, &list)? {
            last_units.insert(step.clone(), number);
        }
    }

    let depth = list.len() + 1;
    let mut unfinished = HashMap::new();
    for (number, unit) in units.iter().enumerate() {
        // `step` identifies the member that this unit belongs to. Units outside the array are skipped.
        let Some(step) = find_member_step(&unit, &list)? else { continue };
        let is_last = last_units.get(step) == Some(&number);

        // Fast path: most members are one unit, which can be written without building a tree.
        let begun = unfinished.remove(step);
        if is_last
            && begun.is_none()
            && let Some(member) = serialise_unit(&unit, step, depth)
        {
            visit(member)?;
            continue;
        }

        let mut member = begun.unwrap_or_else(|| PartialMember::new(unit.marking.clone()));
        member.add_unit(&unit, depth)?;
        if is_last {
            visit(member.finish(step.clone()))?;
        } else {
            unfinished.insert(step.clone(), member);
        }
    }
    Ok(())
}

/// Writes a member straight from its only unit, if that has just original fields in document order. The output is
/// that of [`DocumentBuilder`].
fn serialise_unit(unit: &Unit, step: &PathStep, depth: usize) -> Option<RebuiltMember> {
    if unit.attributes.iter().any(is_derived) {
        return None;
    }
    let mut json = String::with_capacity(unit.attributes.iter().map(|field| field.value.len() + 16).sum());
    write_value(&unit.attributes, depth, &mut json)?;
    Some(RebuiltMember { step: step.clone(), json, marking: unit.marking.clone(), generalised: Vec::new() })
}

/// An array member whose units have not all been seen yet.
struct PartialMember {
    document: DocumentBuilder,
    marking: Marking,
    generalised: Vec<(Path, CoarserForm, String)>,
}

impl PartialMember {
    fn new(marking: Marking) -> Self {
        Self { document: DocumentBuilder::default(), marking, generalised: Vec::new() }
    }

    /// Adds the fields of a unit. The first `depth` steps of their paths lead to the member, and are dropped.
    fn add_unit(&mut self, unit: &Unit, depth: usize) -> Result<(), RebuildError> {
        for field in original_fields(unit) {
            self.document.insert(field.path.get(depth..).unwrap_or_default(), &field.value)?;
        }

        self.marking = self.marking.merge(&unit.marking);
        for (path, form, field) in find_generalised_values(unit) {
            self.generalised.push((path.get(depth..).unwrap_or_default().to_vec(), form, field.value.clone()));
        }
        Ok(())
    }

    fn finish(self, step: PathStep) -> RebuiltMember {
        let json = String::from_utf8_lossy_owned(self.document.finish_or_empty());
        RebuiltMember { step, json, marking: self.marking, generalised: self.generalised }
    }
}

/// The values that [`rebuild`] leaves out because only a generalised form is shown, once for each field, type and form.
pub fn generalised_losses(units: &Units) -> Vec<Loss> {
    let mut losses = BTreeSet::new();
    for unit in units.iter() {
        for (_, form, field) in find_generalised_values(&unit) {
            let key = super::keys(field).next_back().unwrap_or("value");
            losses.insert(format!("`{key}` of `{}`: only its {}", unit.type_name, form.name()));
        }
    }
    losses.into_iter().map(|what| Loss { what }).collect()
}

fn original_fields(unit: &Unit) -> impl Iterator<Item = &Attribute> {
    unit.attributes.iter().filter(|field| !is_derived(field))
}

/// The most precise generalised form of each withheld value. Forms directly follow their value, most precise first.
fn find_generalised_values(unit: &Unit) -> impl Iterator<Item = (&[PathStep], CoarserForm, &Attribute)> {
    let mut before: Option<&[PathStep]> = None;
    original_fields(unit).filter_map(move |field| {
        let Some((path, form)) = field.coarser_of() else {
            before = Some(&field.path);
            return None;
        };
        (before.replace(path) != Some(path)).then_some((path, form, field))
    })
}

fn find_member_step<'u>(unit: &'u Unit, list: &[PathStep]) -> Result<Option<&'u PathStep>, RebuildError> {
    let mut steps = original_fields(unit).map(|field| {
        let step = field.path.strip_prefix(list)?.first()?;
        matches!(step, PathStep::Uuid(_) | PathStep::Ordinal(_)).then_some(step)
    });
    let first = steps.next().flatten();
    if steps.all(|step| step == first) { Ok(first) } else { Err(RebuildError::Astride) }
}

/// Maximum number of members per container, because the duplicate check is quadratic.
const MEMBERS_MAX: usize = 64;

/// Writes `fields`, which are pairs of path and value, straight to JSON text without building a tree: `a/x = 1` and
/// `a/y = 2` give `{"a":{"x":1,"y":2}}`. Their paths agree in the first `depth` steps. Returns `None` for input
/// that this shortcut cannot handle, such as fields out of document order; `out` is then incomplete.
fn write_value(fields: &[Attribute], depth: usize, out: &mut String) -> Option<()> {
    let first = fields.first()?;

    // If the path ends here, the field is the value itself.
    let Some(first_step) = first.path.get(depth) else {
        return (fields.len() == 1 && is_single_json_scalar(&first.value)).then(|| out.push_str(&first.value));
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

        match step {
            PathStep::Key(key) if is_object => {
                write_key(key, out);
                out.push(':');
            }
            PathStep::Ordinal(_) if !is_object => {}
            _ => return None,
        }
        write_value(member, depth + 1, out)?;
    }

    out.push(if is_object { '}' } else { ']' });
    Some(())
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

    fn serialise_fields(fields: &[Attribute]) -> Option<String> {
        let mut text = String::new();
        write_value(fields, 0, &mut text).map(|()| text)
    }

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
        assert_eq!(serialise_fields(&fields).as_deref(), Some(r#"{"a":"x","b":["\n",{"a":1}]}"#));
        assert_eq!(serialise_fields(&[field((vec![0], 5))]), None);
    }

    proptest::proptest! {
        #[test]
        fn any_text_is_that_of_the_builder(shapes in vec((vec(0..5u32, 0..3), 0..TOKENS.len()), 1..4)) {
            let fields = Vec::from_iter(shapes.into_iter().map(field));
            if let Some(text) = serialise_fields(&fields) {
                let mut builder = DocumentBuilder::default();
                fields.iter().for_each(|field| builder.insert(&field.path, &field.value).unwrap());
                assert_eq!(builder.finish(), Some(text.into_bytes()));
            }
        }
    }
}
