//! Joins the rule files of many objects into one that `yara-x` or pySigma loads.
//!
//! Each file keeps its comments and so its licence. No file may change what another one detects: a name that is taken gets a
//! suffix, and YARA's wildcards and global rules are confined to their own file.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::units::Units;

use super::document::{FileKind, derived_uuid, digest};
use super::part::{External, Part, PartKind, splice};
use super::{sigma, units, yara};
use crate::labels::printable;

/// A rule set that is written one object at a time.
pub struct RuleSet {
    kind: FileKind,
    with_externals: bool,
    /// Rule names and ids, and YARA's modules.
    taken: BTreeSet<String>,
    imported: BTreeSet<String>,
    /// Digests of the files so far.
    files: BTreeSet<[u8; 32]>,
}

impl RuleSet {
    /// An empty set. Without `with_externals` it leaves out YARA rules that need a variable or module which a plain scanner lacks.
    pub fn new(kind: FileKind, with_externals: bool) -> Self {
        let taken = yara::MODULES.map(str::to_owned).into();
        Self { kind, with_externals, taken, imported: BTreeSet::new(), files: BTreeSet::new() }
    }

    /// The text to append for the visible units of an object. It is empty for a file that the set has already.
    pub fn add(&mut self, uuid: ObjectUuid, origin: &str, units: &Units) -> String {
        let text = units::rebuild(self.kind, units).ok().and_then(|(document, _)| document.text).unwrap_or_default();
        let tlp = units.markings().map(|marking| marking.tlp).max().unwrap_or(Tlp::Red);
        if text.is_empty() || !self.files.insert(digest(&[text.as_bytes()])) {
            return String::new();
        }
        let source = format!("{tlp}, object {} from {}", uuid.hyphenated(), printable(origin));
        // Another hub's text is linted again: one fault would keep the whole set from loading.
        let written = match self.kind {
            FileKind::Sigma => sigma::read(&text).map(|items| self.sigma(uuid, &source, &text, &items)),
            FileKind::Yara => yara::read(&text).map(|items| self.yara(uuid, &source, &text, &items)),
            FileKind::File => Ok(String::new()),
        };
        let comment = if self.kind == FileKind::Sigma { "#" } else { "//" };
        written.unwrap_or_else(|_| format!("{comment} Left out: {source} has no rule that can be loaded.\n"))
    }

    /// Takes a name, or the first free one of its alternatives.
    fn take(&mut self, name: &str, alternative: impl Fn(u32) -> String) -> String {
        let mut candidates = std::iter::once(name.to_owned()).chain((0..).map(alternative));
        candidates.find(|candidate| self.taken.insert(candidate.clone())).unwrap_or_default()
    }

    fn sigma(&mut self, uuid: ObjectUuid, source: &str, text: &str, items: &[sigma::Item]) -> String {
        let mut renamed = BTreeMap::new();
        for name in items.iter().flat_map(|item| &item.names).map(|name| name.text.as_str()).collect::<BTreeSet<_>>() {
            let given = self.take(name, |attempt| match uuid::Uuid::try_parse(name) {
                Ok(_) => derived_uuid(&[&uuid.0, name.as_bytes(), &attempt.to_be_bytes()]).hyphenated(),
                Err(_) => with_suffix(name, uuid, attempt),
            });
            renamed.extend((given != name).then_some((name, given)));
        }
        let (mut out, mut header) = (String::new(), "");
        for item in items {
            if item.part.kind == PartKind::Header {
                header = text.get(item.part.range.clone()).unwrap_or_default();
                continue;
            }
            let external = item.part.external.as_ref().map(|external| match external {
                // No hub may filter the rules of another.
                External::Rules => "filters rules of other files",
                _ => "needs an aggregation of Sigma 1",
            });
            if let Some(reason) = fault(&item.part).or(external) {
                out.push_str(&format!("# Left out: {} {reason}.\n", printable(&item.part.name)));
                continue;
            }
            let names = item.names.iter().chain(&item.references);
            let edits = names.filter_map(|name| Some((name.range.clone(), renamed.get(name.text.as_str())?.clone())));
            let mut rule = String::new();
            splice(&mut rule, text, item.part.range.clone(), edits.collect());
            out.push_str(&format!("---\n# {source}\n{}", std::mem::take(&mut header)));
            // pySigma refuses empty documents, so each rule gets exactly one marker.
            for line in rule.split_inclusive('\n').filter(|line| !line.starts_with('%') && line.trim_end() != "...") {
                out.push_str(if sigma::is_separator(line) { line.trim_start_matches(['-', ' ']) } else { line });
            }
            out.extend((!out.ends_with('\n')).then_some('\n'));
        }
        if items.iter().any(|item| item.part.kind == PartKind::Template) {
            out.push_str("---\naction: reset\n");
        }
        out
    }

    fn yara(&mut self, uuid: ObjectUuid, source: &str, text: &str, items: &[yara::Item]) -> String {
        let is_rule = |item: &yara::Item| item.part.kind == PartKind::Content;
        let name_of = |item: &yara::Item| match is_rule(item) && item.part.fault.is_none() {
            true => self.take(&item.part.name, |attempt| with_suffix(&item.part.name, uuid, attempt)),
            false => String::new(),
        };
        let names: Vec<String> = items.iter().map(name_of).collect();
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
        let mut order: Vec<_> = items.iter().zip(&names).zip(is_early).enumerate().collect();
        order.sort_by_key(|(_, (_, is_early))| !is_early);
        let (mut out, mut lacking) = (format!("\n// {source}\n"), BTreeMap::<usize, &External>::new());
        for (position, ((item, name), is_early)) in order {
            let part = &item.part;
            if let Some(reason) = fault(part) {
                out.push_str(&format!("// Left out: {} {reason}.\n", printable(&part.name)));
                continue;
            }
            let external = part.external.as_ref().or_else(|| part.needs.iter().find_map(|at| lacking.get(at).copied()));
            if let Some(external @ External::Name(needed)) = external.filter(|_| !self.with_externals) {
                lacking.insert(position, external);
                out.extend(is_rule(item).then(|| format!("// Left out: {name} needs `{}`.\n", printable(needed))));
                continue;
            }
            let mut edits: Vec<_> =
                item.references.iter().map(|(range, rules)| (range.clone(), joined(rules, ", "))).collect();
            edits.extend(is_rule(item).then(|| (item.name.clone(), name.clone())));
            edits.extend(item.global.clone().map(|keyword| (keyword, String::new())));
            if !is_early && !globals.is_empty() {
                let (start, end) = (item.condition.start, item.condition.end);
                edits.push((start..start, format!("{} and (", joined(&globals, " and "))));
                edits.push((end..end, ")".to_owned()));
            }
            let is_repeated = part.kind == PartKind::Import && !self.imported.insert(part.name.clone());
            edits.extend(is_repeated.then(|| (part.body.clone(), String::new())));
            splice(&mut out, text, part.range.clone(), edits);
            out.extend((!out.ends_with('\n')).then_some('\n'));
        }
        out
    }
}

fn fault(part: &Part) -> Option<&'static str> {
    part.fault.as_ref().map(|_| "is invalid")
}

/// `name_1a2b3c4d`, after the object that it is in.
fn with_suffix(name: &str, uuid: ObjectUuid, attempt: u32) -> String {
    let [a, b, c, d, ..] = uuid.0;
    format!("{name}_{:08x}", u32::from_be_bytes([a, b, c, d]).wrapping_add(attempt))
}
