//! Cuts a Sigma file into its YAML documents, and finds the rules that correlations and filters refer to.

mod condition;
mod detection;
mod lint;
mod regex;
mod require;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::part::{
    FilePart, PARTS_MAX, PartKind, REFERENCES_MAX, RuleError, UnmetRequirement, check_text, header_end,
    propagate_rule_errors, too_many, users,
};
use super::yaml::{self, CopyBudget, YamlNode, YamlValue};
use crate::intake::IntakeError;
use crate::labelling::printable;
use require::invalid;

/// Typical top-level keys, used to recognise a rule.
const KEYS: [&str; 6] = ["title", "logsource", "detection", "condition", "correlation", "falsepositives"];
/// Maximum filters per rule. Each adds a level of brackets, which pySigma parses recursively.
const FILTERS_MAX: usize = 8;

/// A part of a Sigma file with the places that [`RuleSet`](super::RuleSet) rewrites.
#[derive(Default)]
pub(super) struct SigmaItem {
    pub(super) part: FilePart,
    /// Its `id` and `name`.
    pub(super) names: Vec<SigmaRuleName>,
    /// The ids and names of the rules that it refers to.
    pub(super) references: Vec<SigmaRuleName>,
    /// Those of `names` that a template replaces.
    overridden: Vec<String>,
    /// Whether the first of `names` is its `id`.
    has_id: bool,
    is_filter: bool,
}

/// A normalised id or name, and its range in the file.
pub(super) struct SigmaRuleName {
    pub(super) text: String,
    pub(super) range: Range<usize>,
}

/// Whether a text has the top-level keys of a Sigma rule.
pub(super) fn is_sigma(text: &str) -> bool {
    let has = |key: &str| text.split(['\n', '\r']).any(|line| line.starts_with(key));
    has("logsource:") || (has("title:") && (has("detection:") || has("correlation:")))
}

/// Whether a text has some keys of a Sigma rule, however they are indented.
pub(super) fn has_rule(text: &str) -> bool {
    KEYS.iter().filter(|key| value_of(text, key).is_some()).count() > 1
}

/// What follows a key in the first line that has it, in a text that need not be valid YAML.
fn value_of<'t>(text: &'t str, key: &str) -> Option<&'t str> {
    let is_key = |name: &str| name.trim_matches([' ', '\t', '-', '"']).eq_ignore_ascii_case(key);
    text.lines().filter_map(|line| line.split_once(':')).find(|(name, _)| is_key(name)).map(|(_, it)| it.trim())
}

/// Splits a file into parts, including invalid rules.
pub(super) fn items(text: &str) -> Result<Vec<SigmaItem>, IntakeError> {
    check_text(text, |c| (c.is_control() && !"\t\r\n".contains(c)) || "\u{2028}\u{2029}\u{fffe}\u{ffff}".contains(c))?;
    if text.lines().filter(|line| is_separator(line)).count() > PARTS_MAX {
        return Err(too_many("rules", PARTS_MAX));
    }
    let mut start = header(text);
    let mut references = 0;
    let mut file =
        SigmaFileParser { text, items: Vec::new(), budget: CopyBudget::new(), template: None, previous: None };
    file.items.extend((start > 0).then(|| SigmaItem { part: FilePart::header(0..start), ..SigmaItem::default() }));
    for document in documents(text, start) {
        // A document of comments belongs to the next rule.
        let Some(root) = yaml::parse(text, document.clone(), &mut file.budget).transpose() else { continue };
        let code = lines(text, document.start).find(|(_, line)| !is_comment(line) && !is_separator(line));
        let body = root.as_ref().map_or_else(|_| code.map_or(start, |(at, _)| at.min(document.end)), |root| root.at);
        let part = FilePart { range: start..document.end, body: body..document.end, ..FilePart::default() };
        let item = file.item(part, root).map_err(|fault| fault.in_file(text))?;
        references += item.references.len();
        if references > REFERENCES_MAX {
            return Err(too_many("references between rules", REFERENCES_MAX));
        }
        file.items.push(item);
        start = document.end;
    }
    let mut items = file.items;
    items.last_mut().into_iter().for_each(|last| last.part.range.end = text.len());
    resolve(&mut items);
    mark_cycles(&mut items);
    propagate_rule_errors(items.iter_mut().map(|item| &mut item.part).collect(), "it holds no Sigma rule")?;
    Ok(items)
}

struct SigmaFileParser<'t> {
    text: &'t str,
    items: Vec<SigmaItem>,
    budget: CopyBudget,
    /// The last `action: global` or `reset` with its position, and what it adds to each rule.
    template: Option<(usize, Option<YamlNode>)>,
    /// The last rule with its position, for `action: repeat`.
    previous: Option<(usize, YamlNode)>,
}

impl SigmaFileParser<'_> {
    /// Records a rule's error in its item. An invalid template or non-rule fails the whole file, since it may affect other rules.
    fn item(&mut self, part: FilePart, root: Result<YamlNode, RuleError>) -> Result<SigmaItem, RuleError> {
        let mut item = SigmaItem { part, ..SigmaItem::default() };
        let source = self.text.get(item.part.range.clone()).unwrap_or_default();
        let is_template = source.lines().any(|line| line.starts_with("action:") && !line.contains("repeat"));
        let is_parsed = root.is_ok();
        match root.and_then(|root| self.document(&mut item, root)) {
            Err(fault) if is_template || item.part.kind == PartKind::Template || !has_rule(source) => {
                return Err(fault);
            }
            Err(fault) => {
                self.previous = None;
                item.part.fault = Some(fault);
            }
            Ok(()) => {}
        }
        if let Some((at, _)) = lines(source, 0).find(|(_, line)| line.starts_with('\u{feff}')) {
            let fault = RuleError::new(item.part.range.start + at, "a line begins with a byte order mark", "remove it");
            item.part.set_unloadable(fault);
        }
        if !is_parsed {
            item.part.name = value_of(source, "title").unwrap_or_default().to_owned();
            item.part.add_value(source.split_once("detection:").map_or(source, |(_, detection)| detection));
        }
        item.part.identity = item.names.first().map_or(&item.part.name, |name| &name.text).clone();
        Ok(item)
    }

    fn document(&mut self, item: &mut SigmaItem, mut root: YamlNode) -> Result<(), RuleError> {
        let position = self.items.len();
        let at = root.at;
        describe(&mut item.part, &root);
        lint::document(&root)?;
        let names = ["id", "name"].into_iter().filter_map(|key| root.get(key));
        item.names = names.map(|node| name(self.text, node)).collect::<Result<_, _>>()?;
        item.has_id = root.get("id").is_some();
        let action = root.get("action").map(|action| (action.at, action.text().unwrap_or_default().to_owned()));
        match action.as_ref().map(|(at, action)| (*at, action.as_str())) {
            Some((_, action @ ("global" | "reset"))) => {
                item.part.kind = PartKind::Template;
                (self.template, self.previous) = (Some((position, (action == "global").then_some(root))), None);
                return Ok(());
            }
            Some((at, "repeat")) => {
                let no_rule = || invalid(at, "`action: repeat` needs a valid rule before it");
                let (needed, previous) = self.previous.as_ref().ok_or_else(no_rule)?;
                item.part.needs.push(*needed);
                let repeated = self.items.get(*needed).and_then(|repeated| repeated.part.external.clone());
                item.part.external = repeated.filter(|external| matches!(external, UnmetRequirement::Aggregation));
                let changes = std::mem::replace(&mut root, self.budget.copy(previous, at)?);
                root.update(changes)?;
            }
            Some((at, _)) => return Err(invalid(at, "`action` must be one of global, reset, repeat")),
            None if root.get("correlation").or(root.get("filter")).is_some() => {
                check(&mut item.part, &root)?;
                return refer(self.text, item, &root);
            }
            None => {
                item.part.needs.extend(self.template.as_ref().map(|(needed, _)| *needed));
                if let Some((_, Some(template))) = &self.template {
                    let is_set = |key: &str| template.members().iter().any(|(it, _)| it.text() == Some(key));
                    let own = ["id", "name"].into_iter().filter(|key| root.get(key).is_some()).zip(&item.names);
                    item.overridden = own.filter(|(key, _)| is_set(key)).map(|(_, name)| name.text.clone()).collect();
                    root.update(self.budget.copy(template, at)?)?;
                }
            }
        }
        // pySigma always treats the merged document as a detection rule.
        let is_plain = root.get("correlation").or(root.get("filter")).is_none();
        require::ensure(is_plain, &root, "`correlation` and `filter` do not work with `action`")?;
        check(&mut item.part, &root)?;
        root.get("title").and_then(YamlNode::text).unwrap_or_default().clone_into(&mut item.part.name);
        if detection::has_aggregation(&root) {
            item.part.external = Some(UnmetRequirement::Aggregation);
        }
        self.previous = Some((position, root));
        Ok(())
    }
}

/// Lints a rule. A rule with only a minor error is shared, but omitted from rule sets.
fn check(part: &mut FilePart, root: &YamlNode) -> Result<(), RuleError> {
    match lint::rule(root) {
        Err(fault) if fault.is_minor => part.set_unloadable(fault),
        other => other?,
    }
    Ok(())
}

fn lines(text: &str, start: usize) -> impl Iterator<Item = (usize, &str)> {
    text.get(start..).unwrap_or_default().split_inclusive('\n').scan(start, |at, line| {
        *at += line.len();
        Some((*at - line.len(), line))
    })
}

pub(super) fn is_separator(line: &str) -> bool {
    line.strip_prefix("---").is_some_and(|rest| rest.chars().next().is_none_or(char::is_whitespace))
}

fn is_comment(line: &str) -> bool {
    line.starts_with('#') || line.trim().is_empty()
}

fn header(text: &str) -> usize {
    match lines(text, 0).find(|(_, line)| !is_comment(line)) {
        Some((at, line)) if is_separator(line) => at,
        first => {
            let comments = lines(text, 0).take_while(|(at, _)| first.is_some_and(|(end, _)| *at < end));
            let blank = comments.filter(|(_, line)| line.trim().is_empty());
            header_end(text, blank.map(|(at, line)| at.saturating_sub(1)..at + line.len()))
        }
    }
}

/// Splits the text into YAML documents. Comments directly above a `---` belong to the document that follows.
fn documents(text: &str, start: usize) -> Vec<Range<usize>> {
    let mut documents = Vec::new();
    let mut begin = start;
    let mut comments = None;
    for (at, line) in lines(text, start) {
        if is_separator(line) {
            let end = comments.take().unwrap_or(at);
            documents.push(begin..end);
            begin = end;
        } else if line.starts_with('#') {
            comments.get_or_insert(at);
        } else if !is_comment(line) {
            comments = None;
        }
    }
    documents.push(begin..text.len());
    documents
}

/// Reads the title, labels and values of a document.
fn describe(part: &mut FilePart, root: &YamlNode) {
    root.get("title").and_then(YamlNode::text).unwrap_or_default().clone_into(&mut part.name);
    for (key, value) in root.members() {
        let texts = value.items().iter().filter_map(YamlNode::text);
        match key.text().unwrap_or_default() {
            "tags" => texts.filter_map(|tag| tag.split_once('.')).for_each(|(name, tag)| part.add_field(name, tag)),
            "id" | "detection" => add_values(part, value),
            key => texts.for_each(|text| part.add_field(key, text)),
        }
    }
}

fn add_values(part: &mut FilePart, node: &YamlNode) {
    match &node.value {
        YamlValue::Null => {}
        YamlValue::Scalar(text, _) => part.add_value(text.trim_matches('*')),
        YamlValue::List(items) => items.iter().for_each(|item| add_values(part, item)),
        YamlValue::Map(members) => members.iter().for_each(|(_, value)| add_values(part, value)),
    }
}

/// Finds the rules that a correlation or filter names.
fn refer(text: &str, item: &mut SigmaItem, root: &YamlNode) -> Result<(), RuleError> {
    item.is_filter = root.get("correlation").is_none();
    let Some(section) = root.get("correlation").or(root.get("filter")) else { return Ok(()) };
    let rules = section.get("rules").map_or(&[][..], YamlNode::items);
    if item.is_filter && rules.iter().all(|rule| rule.text().is_some_and(|rule| rule.eq_ignore_ascii_case("any"))) {
        item.part.external = Some(UnmetRequirement::Rules);
        return Ok(());
    }
    let aliases = section.get("aliases").filter(|_| !item.is_filter).into_iter().flat_map(YamlNode::members);
    let aliased = aliases.flat_map(|(_, fields)| fields.members()).map(|(rule, _)| rule);
    let named: Vec<&YamlNode> = rules.iter().chain(aliased).collect();
    item.references = named.iter().map(|node| name(text, node)).collect::<Result<_, _>>()?;
    // pySigma treats a number as an index, and applies such a filter to the rules of every file.
    if let Some(node) = named.iter().find(|node| !node.is_string()) {
        item.part.set_unloadable(invalid(node.at, "the name of the rule needs quotes"));
    }
    // A condition such as `a and not b`.
    if let Some(node) = section.get("condition").filter(|node| !item.is_filter && node.is_string()) {
        let mut at = node.at;
        for word in condition::words(node.text().unwrap_or_default()) {
            let found = text.get(at..item.part.range.end).and_then(|rest| rest.find(word));
            let start = at + found.ok_or_else(|| not_plain(node))?;
            at = start + word.len();
            let name = || SigmaRuleName { text: word.to_owned(), range: start..at };
            item.references.extend(condition::is_operand(word).then(name));
        }
    }
    Ok(())
}

fn not_plain(node: &YamlNode) -> RuleError {
    RuleError::new(node.at, "invalid Sigma rule: expected a plain name", "write it on one line, without escapes")
}

fn name(text: &str, node: &YamlNode) -> Result<SigmaRuleName, RuleError> {
    let written = node.text().unwrap_or_default();
    let rest = text.get(node.at..).unwrap_or_default();
    let start = node.at + usize::from(rest.starts_with(['"', '\'']));
    if written.is_empty() || text.get(start..start + written.len()) != Some(written) {
        return Err(not_plain(node));
    }
    let compared = lint::uuid(written).map_or_else(|| written.to_owned(), |id| id.to_string());
    Ok(SigmaRuleName { text: compared, range: start..start + written.len() })
}

/// Whether Python may parse a name as a UUID, which pySigma then looks up among the ids of all files.
pub(super) fn resembles_id(name: &str) -> bool {
    let digits = name.replace("urn:", "").replace("uuid:", "").replace(['{', '}', '-'], "");
    let is_digit = |c: char| c.is_ascii_hexdigit() || c.is_numeric() || c.is_whitespace() || "+_xX".contains(c);
    digits.chars().count() == 32 && digits.chars().all(is_digit)
}

/// Resolves references. Unlike a filter, a correlation may refer only to its own file, since other hubs may lack other files.
fn resolve(items: &mut [SigmaItem]) {
    // `None` for a name that several rules have.
    let mut positions = BTreeMap::<String, Option<usize>>::new();
    let is_served =
        |item: &SigmaItem| !item.is_filter && !matches!(item.part.external, Some(UnmetRequirement::Aggregation));
    let is_served: Vec<bool> = items.iter().map(is_served).collect();
    for (position, item) in items.iter().enumerate().filter(|(_, item)| item.part.kind == PartKind::Content) {
        for name in &item.names {
            let known = positions.entry(name.text.clone()).or_insert(Some(position));
            *known = known.filter(|known| *known == position);
        }
    }
    let with_id = items.iter().filter(|item| item.has_id && item.part.kind == PartKind::Content);
    let ids: BTreeSet<String> = with_id.filter_map(|item| item.names.first()).map(|id| id.text.clone()).collect();
    // A template's id or name overrides that of its rules, and shadows any other rule in a set.
    let templates = items.iter().filter(|item| item.part.kind == PartKind::Template);
    let mut overridden: BTreeSet<String> = templates.flat_map(|item| &item.names).map(|it| it.text.clone()).collect();
    overridden.extend(items.iter().flat_map(|item| &item.overridden).cloned());
    let mut filters = BTreeMap::<usize, usize>::new();
    for (position, SigmaItem { part, references, is_filter, .. }) in items.iter_mut().enumerate() {
        for SigmaRuleName { text, range } in references.iter() {
            match positions.get(text) {
                Some(Some(needed)) if is_served.get(*needed) == Some(&false) => {
                    let cause = format!("`{}` is a filter or has `|` in its condition", printable(text));
                    part.fault.get_or_insert(invalid(range.start, &cause));
                }
                Some(Some(needed)) if *needed != position => {
                    part.needs.push(*needed);
                    if resembles_id(text) && !ids.contains(text) {
                        let cause = format!("pySigma treats the name `{}` as an id", printable(text));
                        part.set_unloadable(RuleError::new(range.start, cause, "rename that rule"));
                    }
                    if overridden.contains(text) {
                        let cause = format!("an `action: global` template overrides `{}`", printable(text));
                        let hint = "remove `id` and `name` from the template";
                        part.set_unloadable(RuleError::new(range.start, cause, hint));
                    }
                    let count = filters.entry(*needed).or_default();
                    *count += usize::from(*is_filter);
                    if *is_filter && *count > FILTERS_MAX {
                        let cause = format!("`{}` has more than {FILTERS_MAX} filters", printable(text));
                        part.set_unloadable(RuleError::new(range.start, cause, "combine them into fewer filters"));
                    }
                }
                Some(None) => {
                    let cause = format!("two rules are called `{}`", printable(text));
                    let hint = "give each rule its own id and name";
                    part.fault.get_or_insert(RuleError::new(range.start, cause, hint));
                }
                _ if *is_filter => part.external = Some(UnmetRequirement::Rules),
                _ => {
                    let cause = format!("the rule `{}` is not among the other rules of this file", printable(text));
                    let hint = "put both in one file, with `---` between them";
                    part.fault.get_or_insert(RuleError::new(range.start, cause, hint));
                }
            }
        }
    }
}

/// Marks correlations with circular references as unloadable: with them, pySigma would fail to convert the whole set.
fn mark_cycles(items: &mut [SigmaItem]) {
    let users = users(items.iter().map(|item| &item.part));
    // Topological sort: parts still waiting at the end are in a cycle or depend on one.
    let mut waiting: Vec<usize> = items.iter().map(|item| item.part.needs.len()).collect();
    let mut ready: Vec<usize> = (0..).zip(&waiting).filter(|(_, count)| **count == 0).map(|(at, _)| at).collect();
    while let Some(position) = ready.pop() {
        for user in users.get(position).into_iter().flatten() {
            let Some(count) = waiting.get_mut(*user) else { continue };
            *count -= 1;
            ready.extend((*count == 0).then_some(*user));
        }
    }
    for (item, _) in items.iter_mut().zip(waiting).filter(|(_, count)| *count > 0) {
        let fault = RuleError::new(item.part.body.start, "its references lead to a cycle", "break the cycle");
        item.part.set_unloadable(fault);
    }
}
