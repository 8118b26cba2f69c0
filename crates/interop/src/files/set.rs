//! Joins the rule files of many objects into one that YARA, YARA-X or pySigma loads.
//!
//! Each file keeps its comments and so its licence. No file may change what another one detects: a name that is taken gets a
//! suffix, and YARA's wildcards and global rules are confined to their own file.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::units::Units;

use super::checked::{CheckedFile, ParsedRules};
use super::document::{FileKind, derived_uuid};
use super::part::{FilePart, PartKind, UnmetRequirement, splice, users};
use super::{sigma, yara};
use crate::labelling::printable;

const SUFFIX_BYTES: usize = 9;
/// Upper bound on how much a name or a rule's comment can grow from one set to another.
const GROWTH_BYTES_MAX: usize = 16;

/// A rule set that is written one object at a time.
pub struct RuleSet {
    kind: FileKind,
    with_externals: bool,
    /// The external variables and modules that the reader's scanner has.
    defined: BTreeSet<String>,
    /// Names that no rule may have, because scanners or other rules use them.
    reserved: BTreeSet<String>,
    /// Rule names and ids.
    taken: BTreeSet<String>,
    /// The next attempt number, keyed by a name's first alternative. Restarting at zero would make many clashes quadratic.
    attempts: BTreeMap<String, u32>,
    imported: BTreeSet<String>,
    files: BTreeSet<[u8; 32]>,
}

impl RuleSet {
    /// An empty set. Without `with_externals` it leaves out YARA rules that need a variable or module which a plain scanner lacks.
    pub fn new(kind: FileKind, with_externals: bool) -> Self {
        let reserved = yara::reserved_names().filter(|_| kind == FileKind::Yara).map(str::to_owned).collect();
        let (defined, taken, attempts, imported, files) = Default::default();
        Self { kind, with_externals, defined, reserved, taken, attempts, imported, files }
    }

    /// Includes the YARA rules that need no external variables and modules but these.
    #[must_use]
    pub fn with_defined<'n>(mut self, names: impl IntoIterator<Item = &'n str>) -> Self {
        self.defined.extend(names.into_iter().map(str::to_owned));
        self.reserved.extend(self.defined.iter().cloned());
        self
    }

    /// The text to append for the visible units of an object. It is empty for a file that the set has already.
    pub fn add(&mut self, uuid: ObjectUuid, origin: &str, units: &Units) -> String {
        let file = CheckedFile::new(self.kind, units);
        self.add_checked(uuid, origin, &file)
    }

    /// Like [`Self::add`], for a file of the set's kind that was checked before.
    pub fn add_checked(&mut self, uuid: ObjectUuid, origin: &str, file: &CheckedFile) -> String {
        if file.text.is_empty() || !self.files.insert(file.digest) {
            return String::new();
        }
        let source = format!("{}, object {} from {}", file.tlp(), uuid.hyphenated(), printable(origin));
        match &file.rules {
            Ok(ParsedRules::Sigma(items)) => self.sigma(uuid, &source, &file.text, items),
            Ok(ParsedRules::Yara(items)) => self.yara(uuid, &source, &file.text, items),
            Ok(ParsedRules::None) => String::new(),
            Err(cause) => self.note(&source, &format!("has no rule that can be loaded: {cause}")),
        }
    }

    /// An upper bound on the bytes that a file adds to any set, regardless of name clashes and defined externals.
    pub fn bytes_max(kind: FileKind, origin: &str, file: &CheckedFile) -> usize {
        let mut set = Self::new(kind, false);
        let names: usize = match &file.rules {
            Ok(ParsedRules::Sigma(items)) => {
                items.iter().map(|item| 1 + item.names.len() + item.references.len()).sum()
            }
            Ok(ParsedRules::Yara(items)) => {
                set = set.with_defined(items.iter().flat_map(|item| &item.externals).map(String::as_str));
                let used: usize = items.iter().flat_map(|item| &item.references).map(|(_, rules)| rules.len()).sum();
                used + items.iter().map(|item| 1 + item.part.needs.len()).sum::<usize>()
            }
            Ok(ParsedRules::None) | Err(_) => 0,
        };
        set.add_checked(ObjectUuid([0; 16]), origin, file).len() + GROWTH_BYTES_MAX * names
    }

    /// The comment that replaces an omitted rule or file. `subject` must be printable; `reason` is sanitised.
    pub fn note(&self, subject: &str, reason: &str) -> String {
        let marker = if self.kind == FileKind::Sigma { "#" } else { "//" };
        format!("{marker} Left out: {subject} {}.\n", reason.replace(|c: char| !(' '..='~').contains(&c), "?"))
    }

    /// Claims `name` or, if it is taken, the first free alternative from attempt `first` on.
    fn take(&mut self, name: &str, first: u32, alternative: impl Fn(u32) -> String) -> String {
        let mut claim = |it: &str| !self.reserved.contains(it) && self.taken.insert(it.to_owned());
        if claim(name) {
            return name.to_owned();
        }
        let next = self.attempts.entry(alternative(0)).or_default();
        let mut candidates = (first.max(*next)..).map(|attempt| (attempt, alternative(attempt)));
        let (attempt, given) = candidates.find(|(_, it)| claim(it.as_str())).unwrap_or_default();
        *next = attempt + 1;
        given
    }

    fn sigma(&mut self, uuid: ObjectUuid, source: &str, text: &str, items: &[sigma::SigmaItem]) -> String {
        // Maps each original name to its first rule's name in the set, and to the number of rules that have it.
        let mut renamed = BTreeMap::<&str, (String, u32)>::new();
        let mut edits = Vec::new();
        for item in items {
            let mut own = Vec::new();
            for name in &item.names {
                let earlier = renamed.get(name.text.as_str()).map_or(0, |(_, count)| *count);
                let given = self.take(&name.text, earlier, |attempt| sigma_name(&name.text, uuid, attempt));
                own.extend((given != name.text).then(|| (name.range.clone(), given.clone())));
                renamed.entry(name.text.as_str()).or_insert((given, 0)).1 += 1;
            }
            edits.push(own);
        }
        let parts: Vec<&FilePart> = items.iter().map(|item| &item.part).collect();
        let reasons = with_dependents(&parts, parts.iter().map(|part| own_reason(part)).collect());
        let mut out = String::new();
        let mut header = "";
        for ((item, mut edits), reason) in items.iter().zip(edits).zip(reasons) {
            let part = &item.part;
            if part.kind == PartKind::Header {
                header = text.get(part.range.clone()).unwrap_or_default();
                continue;
            }
            if let Some(reason) = reason {
                out.push_str(&self.note(&printable(&part.name), &reason));
                continue;
            }
            for name in &item.references {
                let given = renamed.get(name.text.as_str()).filter(|(given, _)| *given != name.text);
                edits.extend(given.map(|(given, _)| (name.range.clone(), given.clone())));
            }
            // Keep only comments from around a rule, so that each rule is exactly one YAML document.
            let above = text.get(part.range.start..part.body.start).unwrap_or_default();
            let above = above.get(..above.rfind('\n').map_or(0, |end| end + 1)).unwrap_or_default();
            let mut rule = String::new();
            splice(&mut rule, text, part.range.start + above.len()..part.body.end, edits);
            out.push_str(&format!("---\n# {source}\n"));
            push_comments(&mut out, std::mem::take(&mut header));
            push_comments(&mut out, above);
            out.extend(rule.split_inclusive('\n').filter(|line| line.trim_end() != "...").map(without_separator));
            out.extend((!out.ends_with('\n')).then_some('\n'));
            push_comments(&mut out, text.get(part.body.end..part.range.end).unwrap_or_default());
        }
        if items.iter().any(|item| item.part.kind == PartKind::Template) {
            out.push_str("---\naction: reset\n");
        }
        out
    }

    /// Why the set must omit a YARA rule or import, ignoring its dependencies.
    fn yara_reason(&mut self, item: &yara::YaraItem) -> Option<String> {
        if let Some(reason) = own_reason(&item.part) {
            return Some(reason);
        }
        // An external variable must not resolve to a rule from another file.
        let is_lacking =
            |name: &&String| !(self.with_externals || self.defined.contains(*name)) || self.taken.contains(*name);
        if let Some(name) = item.externals.iter().find(is_lacking) {
            return Some(format!("needs `{}`", printable(name)));
        }
        self.reserved.extend(item.externals.iter().cloned());
        None
    }

    fn yara(&mut self, uuid: ObjectUuid, source: &str, text: &str, items: &[yara::YaraItem]) -> String {
        let is_rule = |item: &yara::YaraItem| item.part.kind == PartKind::Content;
        let name_of = |item: &yara::YaraItem| {
            let name = item.part.name.as_str();
            let stem = name.get(..yara::NAME_BYTES_MAX - SUFFIX_BYTES).unwrap_or(name);
            match is_rule(item) && item.part.fault.is_none() {
                true => self.take(name, 0, |attempt| with_suffix(stem, uuid, attempt)),
                false => String::new(),
            }
        };
        let names: Vec<String> = items.iter().map(name_of).collect();
        let parts: Vec<&FilePart> = items.iter().map(|item| &item.part).collect();
        let reasons = with_dependents(&parts, items.iter().map(|item| self.yara_reason(item)).collect());
        let joined = |positions: &[usize], separator: &str| {
            positions.iter().filter_map(|at| names.get(*at)).map(String::as_str).collect::<Vec<_>>().join(separator)
        };
        let globals: Vec<usize> =
            (0..).zip(items).filter(|(_, item)| item.global.is_some()).map(|(at, _)| at).collect();
        // A rule can only name earlier ones, so global rules come first, with all that they use.
        let mut is_early: Vec<bool> = items.iter().map(|item| !is_rule(item) || item.global.is_some()).collect();
        for (position, item) in items.iter().enumerate().rev() {
            if is_early.get(position) == Some(&true) {
                for used in item.references.iter().flat_map(|(_, rules)| rules) {
                    is_early.get_mut(*used).into_iter().for_each(|is_early| *is_early = true);
                }
            }
        }
        let mut order: Vec<_> = items.iter().zip(&names).zip(reasons).zip(is_early).collect();
        order.sort_by_key(|(_, is_early)| !is_early);
        let mut out = format!("\n// {source}\n");
        for (((item, name), reason), is_early) in order {
            let part = &item.part;
            if let Some(reason) = reason {
                out.extend(is_rule(item).then(|| self.note(&printable(&part.name), &reason)));
                continue;
            }
            let mut edits: Vec<_> =
                item.references.iter().map(|(range, rules)| (range.clone(), joined(rules, ", "))).collect();
            edits.extend(is_rule(item).then(|| (item.name.clone(), name.clone())));
            edits.extend(item.global.clone().map(|keyword| (keyword, String::new())));
            if !is_early && !globals.is_empty() {
                let start = item.condition.start;
                let end = item.condition.end;
                edits.push((start..start, format!("{} and (", joined(&globals, " and "))));
                edits.push((end..end, ")".to_owned()));
            }
            let is_repeated = part.kind == PartKind::Import && !self.imported.insert(part.name.clone());
            edits.extend(is_repeated.then(|| (item.name.clone(), String::new())));
            splice(&mut out, text, part.range.clone(), edits);
            out.extend((!out.ends_with('\n')).then_some('\n'));
        }
        out
    }
}

/// Why every set must omit this rule, whatever the reader's tools support.
fn own_reason(part: &FilePart) -> Option<String> {
    match (&part.fault, &part.external) {
        (Some(fault), _) => Some(format!("is invalid: {}", fault.cause)),
        (None, Some(UnmetRequirement::Unloadable(fault))) => Some(format!("does not load: {}", fault.cause)),
        // No hub may filter the rules of another.
        (None, Some(UnmetRequirement::Rules)) => Some("filters rules of other files".to_owned()),
        (None, Some(UnmetRequirement::Aggregation)) => Some("needs an aggregation of Sigma 1".to_owned()),
        (None, Some(UnmetRequirement::Name(_)) | None) => None,
    }
}

/// Extends `reasons` to all parts that transitively depend on an omitted part.
fn with_dependents(parts: &[&FilePart], mut reasons: Vec<Option<String>>) -> Vec<Option<String>> {
    let users = users(parts.iter().copied());
    let mut open: Vec<usize> = (0..).zip(&reasons).filter(|(_, it)| it.is_some()).map(|(at, _)| at).collect();
    while let Some(position) = open.pop() {
        let name = parts.get(position).map(|part| printable(&part.name)).unwrap_or_default();
        for user in users.get(position).into_iter().flatten() {
            let Some(reason) = reasons.get_mut(*user).filter(|reason| reason.is_none()) else { continue };
            *reason = Some(format!("needs `{name}`"));
            open.push(*user);
        }
    }
    reasons
}

fn without_separator(line: &str) -> &str {
    if sigma::is_separator(line) { line.trim_start_matches(['-', ' ']) } else { line }
}

/// Appends the comments and empty lines among some lines of YAML.
fn push_comments(out: &mut String, lines: &str) {
    for line in lines.lines().map(|line| without_separator(line).trim_start()) {
        if line.is_empty() || line.starts_with('#') {
            out.extend([line, "\n"]);
        }
    }
}

fn sigma_name(name: &str, uuid: ObjectUuid, attempt: u32) -> String {
    match uuid::Uuid::try_parse(name) {
        Ok(_) => derived_uuid(&[&uuid.0, name.as_bytes(), &attempt.to_be_bytes()]).hyphenated(),
        Err(_) if sigma::resembles_id(&with_suffix(name, uuid, 0)) => {
            with_suffix(&format!("{name}_rule"), uuid, attempt)
        }
        Err(_) => with_suffix(name, uuid, attempt),
    }
}

/// Appends a suffix derived from the object's UUID, as in `name_1a2b3c4d`.
fn with_suffix(name: &str, uuid: ObjectUuid, attempt: u32) -> String {
    let [a, b, c, d, ..] = uuid.0;
    format!("{name}_{:08x}", u32::from_be_bytes([a, b, c, d]).wrapping_add(attempt))
}
