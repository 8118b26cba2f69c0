//! Joins the rule files of many objects into one that YARA, YARA-X or pySigma loads.
//!
//! Each file keeps its comments and so its licence. No file may change what another one detects: a name that is taken gets a
//! suffix, and YARA's wildcards and global rules are confined to their own file.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::units::Units;

use super::document::{
    FileKind, FilePart, PartKind, UnmetRequirement, append_with_edits, derive_uuid, hash_length_prefixed_fields,
    spread_to_dependents,
};
use super::{sigma, units, yara};
use crate::values::labelling::escape_for_display;

const SUFFIX_BYTES: usize = 9;
/// Upper bound on how much a name or a rule's comment can grow from one set to another.
const GROWTH_BYTES_MAX: usize = 16;

/// A range of a file, and the text that replaces it.
type Edit = (Range<usize>, String);

/// The rules of one Sigma file that share a name or id.
struct SigmaNameUse {
    /// What the first of them is called in the set.
    name_in_set: String,
    rules: u32,
}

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
        let reserved =
            if kind == FileKind::Yara { yara::reserved_names().map(str::to_owned).collect() } else { BTreeSet::new() };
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
        let source = format!("{}, object {} from {}", file.tlp(), uuid.hyphenated(), escape_for_display(origin));
        match &file.rules {
            Ok(ParsedRules::Sigma(items)) => self.render_sigma_file(uuid, &source, &file.text, items),
            Ok(ParsedRules::Yara(items)) => self.render_yara_file(uuid, &source, &file.text, items),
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
    fn claim_name(&mut self, name: &str, first: u32, alternative: impl Fn(u32) -> String) -> String {
        let mut claim = |candidate: &str| !self.reserved.contains(candidate) && self.taken.insert(candidate.to_owned());
        if claim(name) {
            return name.to_owned();
        }
        let next = self.attempts.entry(alternative(0)).or_default();
        let mut candidates = (first.max(*next)..).map(|attempt| (attempt, alternative(attempt)));
        let (attempt, given) = candidates.find(|(_, candidate)| claim(candidate.as_str())).unwrap_or_default();
        *next = attempt + 1;
        given
    }

    /// Renders one Sigma file as a section of a combined rule set, which a detection tool loads as a whole. Rules
    /// from different publishers may have the same name, so they get names that are unique in the set. A rule that
    /// must be omitted becomes a comment with the reason. `items` are the parsed pieces of `text`, and `source`
    /// says where the file came from.
    fn render_sigma_file(&mut self, uuid: ObjectUuid, source: &str, text: &str, items: &[sigma::SigmaItem]) -> String {
        // Claim all names first, since a rule can refer to a later one.
        let mut names = BTreeMap::new();
        let renames: Vec<Vec<Edit>> = items.iter().map(|item| self.claim_sigma_names(uuid, item, &mut names)).collect();

        // Find the rules to omit, including those that depend on an omitted one.
        let parts: Vec<&FilePart> = items.iter().map(|item| &item.part).collect();
        let reasons =
            spread_to_dependents(&parts, parts.iter().map(|part| find_omission_reason(part)).collect(), "needs");

        let mut out = String::new();
        let mut header = "";
        for ((item, mut edits), reason) in items.iter().zip(renames).zip(reasons) {
            let part = &item.part;
            if part.kind == PartKind::Header {
                header = text.get(part.range.clone()).unwrap_or_default();
                continue;
            }
            if let Some(reason) = reason {
                out.push_str(&self.note(&escape_for_display(&part.name), &reason));
                continue;
            }

            // Make the rule's references to other rules use their new names.
            for reference in &item.references {
                let renamed = names.get(reference.text.as_str()).filter(|target| target.name_in_set != reference.text);
                edits.extend(renamed.map(|target| (reference.range.clone(), target.name_in_set.clone())));
            }

            // The file's header, with its licence, goes above the first rule that is included.
            out.push_str(&format!("---\n# {source}\n"));
            push_comments(&mut out, std::mem::take(&mut header));
            push_sigma_rule(&mut out, text, part, edits);
        }

        // A template (`action: global`) adds fields to all later rules. End it before those of the next file.
        if items.iter().any(|item| item.part.kind == PartKind::Template) {
            out.push_str("---\naction: reset\n");
        }
        out
    }

    /// Claims a rule's id and name, and returns the edits for those that had to change.
    fn claim_sigma_names<'i>(
        &mut self,
        uuid: ObjectUuid,
        item: &'i sigma::SigmaItem,
        names: &mut BTreeMap<&'i str, SigmaNameUse>,
    ) -> Vec<Edit> {
        let mut edits = Vec::new();
        for name in &item.names {
            let earlier_rules = names.get(name.text.as_str()).map_or(0, |name_use| name_use.rules);
            let name_in_set = self.claim_name(&name.text, earlier_rules, |attempt| {
                derive_alternative_sigma_name(&name.text, uuid, attempt)
            });
            if name_in_set != name.text {
                edits.push((name.range.clone(), name_in_set.clone()));
            }
            names.entry(name.text.as_str()).or_insert(SigmaNameUse { name_in_set, rules: 0 }).rules += 1;
        }
        edits
    }

    /// Why the set must omit a YARA rule or import, ignoring its dependencies.
    fn reserve_externals_or_explain_omission(&mut self, item: &yara::YaraItem) -> Option<String> {
        if let Some(reason) = find_omission_reason(&item.part) {
            return Some(reason);
        }
        // An external variable must not resolve to a rule from another file.
        let is_lacking =
            |name: &&String| !(self.with_externals || self.defined.contains(*name)) || self.taken.contains(*name);
        if let Some(name) = item.externals.iter().find(is_lacking) {
            return Some(format!("needs `{}`", escape_for_display(name)));
        }
        self.reserved.extend(item.externals.iter().cloned());
        None
    }

    /// Renders one YARA file as a section of a combined rule set, which a scanner compiles as a whole. Its rules
    /// get names that are unique in the set, and a rule that must be omitted becomes a comment with the reason.
    /// `items` are the parsed pieces of `text`, and `source` says where the file came from.
    fn render_yara_file(&mut self, uuid: ObjectUuid, source: &str, text: &str, items: &[yara::YaraItem]) -> String {
        let names: Vec<String> = items.iter().map(|item| self.claim_yara_name(uuid, item)).collect();

        // A `global` rule is a precondition for all others, and would affect other files' rules too. It is
        // therefore made an ordinary rule, which this file's rules name in their conditions.
        let globals = find_global_rules(items);

        let parts: Vec<&FilePart> = items.iter().map(|item| &item.part).collect();
        let reasons = items.iter().map(|item| self.reserve_externals_or_explain_omission(item)).collect();
        let reasons = spread_to_dependents(&parts, reasons, "needs");

        // A rule can only name earlier ones, so global rules come first, with all that they use.
        let mut plan = Vec::from_iter(items.iter().zip(&names).zip(reasons).zip(flag_items_to_emit_first(items)));
        plan.sort_by_key(|(_, is_early)| !is_early);

        let mut out = format!("\n// {source}\n");
        for (((item, name), reason), is_early) in plan {
            let part = &item.part;
            if let Some(reason) = reason {
                if part.kind == PartKind::Content {
                    out.push_str(&self.note(&escape_for_display(&part.name), &reason));
                }
                continue;
            }

            let required_globals = if is_early { &[] } else { globals.as_slice() };
            let mut edits = build_rule_namespacing_edits(item, name, &names, required_globals);
            if part.kind == PartKind::Import && !self.imported.insert(part.name.clone()) {
                edits.push((item.name.clone(), String::new()));
            }
            append_with_edits(&mut out, text, part.range.clone(), edits);
            ensure_trailing_newline(&mut out);
        }
        out
    }

    /// Claims a name for a valid rule. Any other item gets an empty name.
    fn claim_yara_name(&mut self, uuid: ObjectUuid, item: &yara::YaraItem) -> String {
        if item.part.kind != PartKind::Content || item.part.fault.is_some() {
            return String::new();
        }

        let name = item.part.name.as_str();
        let stem = name.get(..yara::NAME_BYTES_MAX - SUFFIX_BYTES).unwrap_or(name);
        self.claim_name(name, 0, |attempt| append_uuid_suffix(stem, uuid, attempt))
    }
}

fn find_global_rules(items: &[yara::YaraItem]) -> Vec<usize> {
    items.iter().enumerate().filter(|(_, item)| item.global.is_some()).map(|(position, _)| position).collect()
}

/// For each item, whether it is a header, an import, a global rule, or a rule that a global rule depends on.
fn flag_items_to_emit_first(items: &[yara::YaraItem]) -> Vec<bool> {
    let mut is_early: Vec<bool> =
        items.iter().map(|item| item.part.kind != PartKind::Content || item.global.is_some()).collect();

    // References only point backwards, so one pass from the end finds indirect dependencies too.
    for (position, item) in items.iter().enumerate().rev() {
        if is_early.get(position) != Some(&true) {
            continue;
        }
        for used in item.references.iter().flat_map(|(_, rules)| rules) {
            if let Some(flag) = is_early.get_mut(*used) {
                *flag = true;
            }
        }
    }
    is_early
}

/// Builds the edits that rename a YARA rule to `name`, and keep it apart from the rules of other files.
///
/// `names` has the new name of each item of the file, and `globals` the positions of the global rules that apply.
fn build_rule_namespacing_edits(item: &yara::YaraItem, name: &str, names: &[String], globals: &[usize]) -> Vec<Edit> {
    // Spell out wildcards, which would also match the rules of other files.
    let mut edits = Vec::new();
    for (range, rules) in &item.references {
        edits.push((range.clone(), join_names(names, rules, ", ")));
    }
    if item.part.kind == PartKind::Content {
        edits.push((item.name.clone(), name.to_owned()));
    }

    // A global rule would apply to the whole set. Make it an ordinary one, which this file's rules require.
    if let Some(keyword) = &item.global {
        edits.push((keyword.clone(), String::new()));
    }
    if !globals.is_empty() {
        let Range { start, end } = item.condition;
        edits.push((start..start, format!("{} and (", join_names(names, globals, " and "))));
        edits.push((end..end, ")".to_owned()));
    }
    edits
}

fn join_names(names: &[String], positions: &[usize], separator: &str) -> String {
    positions.iter().filter_map(|position| names.get(*position)).map(String::as_str).collect::<Vec<_>>().join(separator)
}

/// Appends a Sigma rule. Of the text around it only comments are kept, so that it is exactly one YAML document.
fn push_sigma_rule(out: &mut String, text: &str, part: &FilePart, edits: Vec<Edit>) {
    let before = text.get(part.range.start..part.body.start).unwrap_or_default();
    let lines_above = before.get(..before.rfind('\n').map_or(0, |end| end + 1)).unwrap_or_default();
    push_comments(out, lines_above);

    let mut rule = String::new();
    append_with_edits(&mut rule, text, part.range.start + lines_above.len()..part.body.end, edits);
    out.extend(rule.split_inclusive('\n').filter(|line| line.trim_end() != "...").map(strip_yaml_document_separator));
    ensure_trailing_newline(out);

    push_comments(out, text.get(part.body.end..part.range.end).unwrap_or_default());
}

fn ensure_trailing_newline(out: &mut String) {
    if !out.ends_with('\n') {
        out.push('\n');
    }
}

/// Why every set must omit this rule, whatever the reader's tools support.
fn find_omission_reason(part: &FilePart) -> Option<String> {
    match (&part.fault, &part.unmet_requirement) {
        (Some(fault), _) => Some(format!("is invalid: {}", fault.cause)),
        (None, Some(UnmetRequirement::Unloadable(fault))) => Some(format!("does not load: {}", fault.cause)),
        // No hub may filter the rules of another.
        (None, Some(UnmetRequirement::Rules)) => Some("filters rules of other files".to_owned()),
        (None, Some(UnmetRequirement::Aggregation)) => Some("needs an aggregation of Sigma 1".to_owned()),
        (None, Some(UnmetRequirement::Name(_)) | None) => None,
    }
}

fn strip_yaml_document_separator(line: &str) -> &str {
    if sigma::is_document_separator(line) { line.trim_start_matches(['-', ' ']) } else { line }
}

/// Appends the comments and empty lines among some lines of YAML.
fn push_comments(out: &mut String, lines: &str) {
    for line in lines.lines().map(|line| strip_yaml_document_separator(line).trim_start()) {
        if line.is_empty() || line.starts_with('#') {
            out.extend([line, "\n"]);
        }
    }
}

fn derive_alternative_sigma_name(name: &str, uuid: ObjectUuid, attempt: u32) -> String {
    match uuid::Uuid::try_parse(name) {
        Ok(_) => derive_uuid(&[&uuid.0, name.as_bytes(), &attempt.to_be_bytes()]).hyphenated(),
        Err(_) if sigma::resembles_uuid(&append_uuid_suffix(name, uuid, 0)) => {
            append_uuid_suffix(&format!("{name}_rule"), uuid, attempt)
        }
        Err(_) => append_uuid_suffix(name, uuid, attempt),
    }
}

/// Appends a suffix derived from the object's UUID, as in `name_1a2b3c4d`.
fn append_uuid_suffix(name: &str, uuid: ObjectUuid, attempt: u32) -> String {
    let [a, b, c, d, ..] = uuid.0;
    format!("{name}_{:08x}", u32::from_be_bytes([a, b, c, d]).wrapping_add(attempt))
}

/// Estimated memory of one name or reference beside its text.
const ENTRY_BYTES: usize = 96;

/// A parsed and linted rule file, ready to add to a [`RuleSet`]. Servers can cache it, as checking is costly.
///
/// Every hub checks each file itself: its origin may run a release that checks less.
pub struct CheckedFile {
    text: String,
    digest: [u8; 32],
    /// The parsed rules, or the parse error.
    rules: Result<ParsedRules, String>,
    tlp: Tlp,
}

enum ParsedRules {
    Sigma(Vec<sigma::SigmaItem>),
    Yara(Vec<yara::YaraItem>),
    None,
}

impl CheckedFile {
    /// Rebuilds a file from its units and checks it.
    pub fn new(kind: FileKind, units: &Units) -> Self {
        let text =
            units::rebuild_wrapped_file(kind, units).ok().and_then(|(document, _)| document.text).unwrap_or_default();
        let text = if kind == FileKind::Yara { yara::sanitise_for_concatenation(&text) } else { text };
        let rules = match kind {
            FileKind::Sigma => sigma::parse_items(&text).map(|mut items| {
                items.iter_mut().for_each(|item| item.part.values = String::new());
                ParsedRules::Sigma(items)
            }),
            FileKind::Yara => yara::parse_items(&text).map(|mut items| {
                items.iter_mut().for_each(|item| item.part.values = String::new());
                ParsedRules::Yara(items)
            }),
            FileKind::File => Ok(ParsedRules::None),
        };
        let tlp = units.markings().map(|marking| marking.tlp).max().unwrap_or(Tlp::Red);
        Self {
            digest: hash_length_prefixed_fields(&[text.as_bytes()]),
            text,
            rules: rules.map_err(|error| error.cause),
            tlp,
        }
    }

    /// The strictest label of its units.
    pub const fn tlp(&self) -> Tlp {
        self.tlp
    }

    /// A digest of the text, by which rule sets skip duplicate files.
    pub const fn digest(&self) -> [u8; 32] {
        self.digest
    }

    /// Approximate heap memory use.
    pub fn bytes(&self) -> usize {
        let of_part = |part: &FilePart, entries: usize| {
            let needs = 2 * size_of_val(part.needs.as_slice());
            size_of::<yara::YaraItem>() + 2 * part.name.len() + needs + ENTRY_BYTES * (entries + 1)
        };
        let parts: usize = match &self.rules {
            Ok(ParsedRules::Sigma(items)) => {
                items.iter().map(|item| of_part(&item.part, item.names.len() + item.references.len())).sum()
            }
            Ok(ParsedRules::Yara(items)) => {
                items.iter().map(|item| of_part(&item.part, item.externals.len() + item.references.len())).sum()
            }
            Ok(ParsedRules::None) | Err(_) => 0,
        };
        self.text.capacity() + parts
    }
}
