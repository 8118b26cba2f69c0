//! Cuts a Sigma file into its YAML documents, and finds the rules that correlations and filters refer to.

mod detection;
mod regex;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use self::detection::invalid_rule_error;
use super::document::{
    FilePart, PARTS_MAX, PartKind, REFERENCES_MAX, RuleError, UnmetRequirement, check_size_and_characters,
    find_header_comments_end, require_rules_and_propagate_errors,
};
use super::yaml::{self, CopyBudget, YamlNode, YamlValue};
use crate::formats::dependencies::find_cycles;
use crate::formats::intake::IntakeError;
use crate::values::labelling::escape_for_display;

/// Typical top-level keys, used to recognise a rule.
const KEYS: [&str; 6] = ["title", "logsource", "detection", "condition", "correlation", "falsepositives"];

/// Whether a text has the top-level keys of a Sigma rule.
pub(super) fn is_sigma(text: &str) -> bool {
    let has = |key: &str| text.contains(key) && text.split(['\n', '\r']).any(|line| line.starts_with(key));
    has("logsource:") || (has("title:") && (has("detection:") || has("correlation:")))
}

/// Whether a text has some keys of a Sigma rule, however they are indented.
pub(super) fn has_rule_keys(text: &str) -> bool {
    KEYS.iter().filter(|key| find_raw_value(text, key).is_some()).count() > 1
}

/// What follows a key in the first line that has it, in a text that need not be valid YAML.
fn find_raw_value<'t>(text: &'t str, key: &str) -> Option<&'t str> {
    let is_key = |name: &str| name.trim_matches([' ', '\t', '-', '"']).eq_ignore_ascii_case(key);
    text.lines().filter_map(|line| line.split_once(':')).find(|(name, _)| is_key(name)).map(|(_, it)| it.trim())
}

/// Splits a file into parts, including invalid rules.
pub(super) fn parse_items(text: &str) -> Result<Vec<SigmaItem>, IntakeError> {
    check_size_and_characters(text, is_forbidden_character)?;
    if text.lines().filter(|line| is_document_separator(line)).count() > PARTS_MAX {
        return Err(IntakeError::limit_error(PARTS_MAX, "rules"));
    }

    // Comments at the end of the file belong to the last rule.
    let mut items = parse_documents(text)?;
    if let Some(last) = items.last_mut() {
        last.part.range.end = text.len();
    }

    resolve_references(&mut items);
    mark_circular_correlations_unloadable(&mut items);
    require_rules_and_propagate_errors(
        items.iter_mut().map(|item| &mut item.part).collect(),
        "it holds no Sigma rule",
    )?;
    Ok(items)
}

/// Splits a file of Sigma detection rules into items that can be shared separately: one for the comments at the
/// top, and one for each YAML document (usually a rule) below them. Each item records its byte range in `text`.
fn parse_documents(text: &str) -> Result<Vec<SigmaItem>, IntakeError> {
    // `start` is always the first byte that belongs to no item yet.
    let mut start = header_length(text);
    let mut references = 0;
    let mut file =
        SigmaFileParser { text, items: Vec::new(), budget: CopyBudget::new(), template: None, previous: None };
    if start > 0 {
        file.items.push(SigmaItem { part: FilePart::new_header(0..start), ..SigmaItem::default() });
    }

    for document in split_documents(text, start) {
        // Skip a document that has only comments. `start` stays, so they become part of the next rule.
        // A syntax error is kept in `root`, for `build_item` to handle.
        let Some(root) = yaml::parse(text, document.clone(), &mut file.budget).transpose() else { continue };

        // The item includes the comments above the document. Its body begins at the first line of code.
        let body_start = match &root {
            Ok(root) => root.at,
            Err(_) => find_code_start(text, &document).unwrap_or(start),
        };
        let part = FilePart { range: start..document.end, body: body_start..document.end, ..FilePart::default() };
        let item = file.build_item(part, root).map_err(|fault| fault.to_intake_error(text))?;

        // Bound the work of resolving references later.
        references += item.references.len();
        if references > REFERENCES_MAX {
            return Err(IntakeError::limit_error(REFERENCES_MAX, "references between rules"));
        }
        file.items.push(item);
        start = document.end;
    }
    Ok(file.items)
}

fn is_forbidden_character(c: char) -> bool {
    (c.is_control() && !"\t\r\n".contains(c)) || "\u{2028}\u{2029}\u{fffe}\u{ffff}".contains(c)
}

/// Where a document's leading comments and separator end. The document need not be valid YAML.
fn find_code_start(text: &str, document: &Range<usize>) -> Option<usize> {
    let (offset, _) = lines_with_offsets(text, document.start)
        .find(|(_, line)| !is_comment_or_blank(line) && !is_document_separator(line))?;
    Some(offset.min(document.end))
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
    /// Builds the item for one YAML document of the file.
    ///
    /// A rule's error is recorded in its item. An invalid template or non-rule fails the whole file, since it may
    /// affect other rules.
    fn build_item(&mut self, part: FilePart, root: Result<YamlNode, RuleError>) -> Result<SigmaItem, RuleError> {
        let mut item = SigmaItem { part, ..SigmaItem::default() };
        let source = self.text.get(item.part.range.clone()).unwrap_or_default();
        let is_parsed = root.is_ok();

        if let Err(fault) = root.and_then(|root| self.lint_document_into_item(&mut item, root)) {
            if may_affect_other_rules(&item.part, source) {
                return Err(fault);
            }
            self.previous = None;
            item.part.fault = Some(fault);
        }
        mark_unloadable_if_bom(&mut item.part, source);

        // Without a parse tree, take the title and the values from the raw text.
        if !is_parsed {
            item.part.name = find_raw_value(source, "title").unwrap_or_default().to_owned();
            item.part.add_value(source.split_once("detection:").map_or(source, |(_, detection)| detection));
        }

        item.part.identity = item.names.first().map_or(&item.part.name, |name| &name.text).clone();
        Ok(item)
    }

    /// Lints a YAML document and fills in its item. It is a template, a correlation, a filter or a detection rule.
    fn lint_document_into_item(&mut self, item: &mut SigmaItem, mut root: YamlNode) -> Result<(), RuleError> {
        record_title_labels_and_values(&mut item.part, &root);
        detection::check_document_structure(&root)?;

        let names = ["id", "name"].into_iter().filter_map(|key| root.get_non_null(key));
        item.names = names.map(|node| read_rule_name(self.text, node)).collect::<Result<_, _>>()?;
        item.has_id = root.get_non_null("id").is_some();

        if root.get_non_null("action").is_some() {
            return self.apply_action(item, root);
        }
        if is_correlation_or_filter(&root) {
            lint_rule(&mut item.part, &root)?;
            return collect_references(self.text, item, &root);
        }

        self.apply_template(item, &mut root)?;
        self.lint_and_remember_rule(item, root)
    }

    /// Reads a document with an `action`, which sets or clears the template, or repeats the previous rule.
    fn apply_action(&mut self, item: &mut SigmaItem, root: YamlNode) -> Result<(), RuleError> {
        let Some(action) = root.get_non_null("action") else { return Ok(()) };
        let offset = action.at;

        // `global` adds its keys to each rule that follows, until a `reset`.
        let shared_keys = match action.text().unwrap_or_default() {
            "global" => Some(root),
            "reset" => None,
            "repeat" => {
                let rule = self.repeat_previous_rule(item, root, offset)?;
                return self.lint_and_remember_rule(item, rule);
            }
            _ => return Err(invalid_rule_error(offset, "`action` must be one of global, reset, repeat")),
        };

        item.part.kind = PartKind::Template;
        self.template = Some((self.items.len(), shared_keys));
        self.previous = None;
        Ok(())
    }

    /// Lints a rule whose inherited keys are merged in, and keeps it for a later `repeat`.
    fn lint_and_remember_rule(&mut self, item: &mut SigmaItem, root: YamlNode) -> Result<(), RuleError> {
        // pySigma always treats the merged document as a detection rule.
        let is_plain = !is_correlation_or_filter(&root);
        detection::ensure(is_plain, &root, "`correlation` and `filter` do not work with `action`")?;
        lint_rule(&mut item.part, &root)?;

        root.get_non_null("title").and_then(YamlNode::text).unwrap_or_default().clone_into(&mut item.part.name);
        if detection::has_aggregation(&root) {
            item.part.unmet_requirement = Some(UnmetRequirement::Aggregation);
        }
        self.previous = Some((self.items.len(), root));
        Ok(())
    }

    /// Returns a copy of the previous rule with `changes` merged into it.
    fn repeat_previous_rule(
        &mut self,
        item: &mut SigmaItem,
        changes: YamlNode,
        action_offset: usize,
    ) -> Result<YamlNode, RuleError> {
        let Some((position, previous)) = &self.previous else {
            return Err(invalid_rule_error(action_offset, "`action: repeat` needs a valid rule before it"));
        };

        item.part.needs.push(*position);
        let inherited = self.items.get(*position).and_then(|repeated| repeated.part.unmet_requirement.clone());
        item.part.unmet_requirement =
            inherited.filter(|requirement| matches!(requirement, UnmetRequirement::Aggregation));

        let mut rule = self.budget.clone_node_within_budget(previous, action_offset)?;
        rule.merge(changes)?;
        Ok(rule)
    }

    /// Merges the current template into a rule, and records which of the rule's names it overrides.
    fn apply_template(&mut self, item: &mut SigmaItem, root: &mut YamlNode) -> Result<(), RuleError> {
        let Some((position, template)) = &self.template else { return Ok(()) };
        item.part.needs.push(*position);
        let Some(template) = template else { return Ok(()) };

        let is_set = |key: &str| template.members().iter().any(|(member, _)| member.text() == Some(key));
        let own_names = ["id", "name"].into_iter().filter(|key| root.get_non_null(key).is_some()).zip(&item.names);
        item.overridden = own_names.filter(|(key, _)| is_set(key)).map(|(_, name)| name.text.clone()).collect();
        root.merge(self.budget.clone_node_within_budget(template, root.at)?)
    }
}

/// Whether an invalid document is a template, or not a rule at all.
fn may_affect_other_rules(part: &FilePart, source: &str) -> bool {
    let is_template = source.lines().any(|line| line.starts_with("action:") && !line.contains("repeat"));
    is_template || part.kind == PartKind::Template || !has_rule_keys(source)
}

/// Marks a rule as unloadable if one of its lines begins with a byte order mark.
fn mark_unloadable_if_bom(part: &mut FilePart, source: &str) {
    if let Some((at, _)) = lines_with_offsets(source, 0).find(|(_, line)| line.starts_with('\u{feff}')) {
        let fault = RuleError::new(part.range.start + at, "a line begins with a byte order mark", "remove it");
        part.set_unloadable(fault);
    }
}

fn is_correlation_or_filter(root: &YamlNode) -> bool {
    root.get_non_null("correlation").is_some() || root.get_non_null("filter").is_some()
}

/// Lints a rule. A rule with only a minor error is shared, but omitted from rule sets.
fn lint_rule(part: &mut FilePart, root: &YamlNode) -> Result<(), RuleError> {
    match detection::check_rule(root) {
        Err(fault) if fault.is_minor => part.set_unloadable(fault),
        other => other?,
    }
    Ok(())
}

fn lines_with_offsets(text: &str, start: usize) -> impl Iterator<Item = (usize, &str)> {
    text.get(start..).unwrap_or_default().split_inclusive('\n').scan(start, |at, line| {
        *at += line.len();
        Some((*at - line.len(), line))
    })
}

pub(super) fn is_document_separator(line: &str) -> bool {
    line.strip_prefix("---").is_some_and(|rest| rest.chars().next().is_none_or(char::is_whitespace))
}

fn is_comment_or_blank(line: &str) -> bool {
    line.starts_with('#') || line.trim().is_empty()
}

fn header_length(text: &str) -> usize {
    match lines_with_offsets(text, 0).find(|(_, line)| !is_comment_or_blank(line)) {
        Some((at, line)) if is_document_separator(line) => at,
        first => {
            let comments = lines_with_offsets(text, 0).take_while(|(at, _)| first.is_some_and(|(end, _)| *at < end));
            let blank = comments.filter(|(_, line)| line.trim().is_empty());
            find_header_comments_end(text, blank.map(|(at, line)| at.saturating_sub(1)..at + line.len()))
        }
    }
}

/// Splits the text into YAML documents. Comments directly above a `---` belong to the document that follows.
fn split_documents(text: &str, start: usize) -> Vec<Range<usize>> {
    let mut documents = Vec::new();
    let mut begin = start;
    let mut comments = None;
    for (at, line) in lines_with_offsets(text, start) {
        if is_document_separator(line) {
            let end = comments.take().unwrap_or(at);
            documents.push(begin..end);
            begin = end;
        } else if line.starts_with('#') {
            comments.get_or_insert(at);
        } else if !is_comment_or_blank(line) {
            comments = None;
        }
    }
    documents.push(begin..text.len());
    documents
}

/// Reads the title, labels and values of a document.
fn record_title_labels_and_values(part: &mut FilePart, root: &YamlNode) {
    root.get_non_null("title").and_then(YamlNode::text).unwrap_or_default().clone_into(&mut part.name);
    for (key, value) in root.members() {
        let texts = value.list_items_or_self().iter().filter_map(YamlNode::text);
        match key.text().unwrap_or_default() {
            "tags" => texts
                .filter_map(|tag| tag.split_once('.'))
                .for_each(|(name, tag)| part.record_handling_field(name, tag)),
            "id" | "detection" => collect_scalar_values(part, value),
            key => texts.for_each(|text| part.record_handling_field(key, text)),
        }
    }
}

fn collect_scalar_values(part: &mut FilePart, node: &YamlNode) {
    match &node.value {
        YamlValue::Null => {}
        YamlValue::Scalar(text, _) => part.add_value(text.trim_matches('*')),
        YamlValue::List(items) => items.iter().for_each(|item| collect_scalar_values(part, item)),
        YamlValue::Map(members) => members.iter().for_each(|(_, value)| collect_scalar_values(part, value)),
    }
}

/// Finds the rules that a correlation or filter names.
fn collect_references(text: &str, item: &mut SigmaItem, root: &YamlNode) -> Result<(), RuleError> {
    item.is_filter = root.get_non_null("correlation").is_none();
    let Some(section) = root.get_non_null("correlation").or(root.get_non_null("filter")) else { return Ok(()) };
    let rules = section.get_non_null("rules").map_or(&[][..], YamlNode::list_items_or_self);

    // A filter for `any` rule would also apply to the rules of other files.
    if item.is_filter && rules.iter().all(|rule| rule.text().is_some_and(|rule| rule.eq_ignore_ascii_case("any"))) {
        item.part.unmet_requirement = Some(UnmetRequirement::Rules);
        return Ok(());
    }

    // A correlation also names rules in the aliases of its fields.
    let aliases = section.get_non_null("aliases").filter(|_| !item.is_filter).map_or_default(YamlNode::members);
    let aliased = aliases.iter().flat_map(|(_, fields)| fields.members()).map(|(rule, _)| rule);
    let named: Vec<&YamlNode> = rules.iter().chain(aliased).collect();
    item.references = named.iter().map(|node| read_rule_name(text, node)).collect::<Result<_, _>>()?;

    // pySigma treats a number as an index, and applies such a filter to the rules of every file.
    if let Some(node) = named.iter().find(|node| !node.is_string()) {
        item.part.set_unloadable(invalid_rule_error(node.at, "the name of the rule needs quotes"));
    }

    // A correlation's condition can be an expression of rule names.
    match section.get_non_null("condition") {
        Some(node) if !item.is_filter && node.is_string() => collect_condition_references(text, item, node),
        _ => Ok(()),
    }
}

/// Finds the rules in a condition such as `a and not b`, with their ranges in the file.
fn collect_condition_references(text: &str, item: &mut SigmaItem, node: &YamlNode) -> Result<(), RuleError> {
    let mut offset = node.at;
    for word in detection::split_words(node.text().unwrap_or_default()) {
        let distance = text.get(offset..item.part.range.end).and_then(|rest| rest.find(word));
        let start = offset + distance.ok_or_else(|| not_plain_name_error(node))?;
        offset = start + word.len();
        if detection::is_operand(word) {
            item.references.push(SigmaRuleName { text: word.to_owned(), range: start..offset });
        }
    }
    Ok(())
}

fn not_plain_name_error(node: &YamlNode) -> RuleError {
    RuleError::new(node.at, "invalid Sigma rule: expected a plain name", "write it on one line, without escapes")
}

fn read_rule_name(text: &str, node: &YamlNode) -> Result<SigmaRuleName, RuleError> {
    let written = node.text().unwrap_or_default();
    let rest = text.get(node.at..).unwrap_or_default();
    let start = node.at + usize::from(rest.starts_with(['"', '\'']));
    if written.is_empty() || text.get(start..start + written.len()) != Some(written) {
        return Err(not_plain_name_error(node));
    }
    let compared = detection::parse_uuid(written).map_or_else(|| written.to_owned(), |id| id.to_string());
    Ok(SigmaRuleName { text: compared, range: start..start + written.len() })
}

/// A part of a Sigma file with the places that [`RuleSet`](crate::files::RuleSet) rewrites.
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

/// Maximum filters per rule. Each adds a level of brackets, which pySigma parses recursively.
const FILTERS_MAX: usize = 8;

/// Whether Python may parse a name as a UUID, which pySigma then looks up among the ids of all files.
pub(super) fn resembles_uuid(name: &str) -> bool {
    let digits = name.replace("urn:", "").replace("uuid:", "").replace(['{', '}', '-'], "");
    let is_digit = |c: char| c.is_ascii_hexdigit() || c.is_numeric() || c.is_whitespace() || "+_xX".contains(c);
    digits.chars().count() == 32 && digits.chars().all(is_digit)
}

/// Resolves references. Unlike a filter, a correlation may refer only to its own file, since other hubs may lack other files.
fn resolve_references(items: &mut [SigmaItem]) {
    let mut index = RuleIndex::new(items);

    for (position, SigmaItem { part, references, is_filter, .. }) in items.iter_mut().enumerate() {
        for reference in references.iter() {
            match index.find_target(reference, position) {
                Ok(Some(target)) => {
                    part.needs.push(target);
                    index.mark_unloadable_if_name_misresolves(part, reference);
                    if *is_filter {
                        index.count_filter_and_enforce_limit(part, reference, target);
                    }
                }
                Ok(None) if *is_filter => part.unmet_requirement = Some(UnmetRequirement::Rules),
                Ok(None) => keep_first_error(part, missing_rule_error(reference)),
                Err(error) => keep_first_error(part, error),
            }
        }
    }
}

fn keep_first_error(part: &mut FilePart, error: RuleError) {
    part.fault.get_or_insert(error);
}

fn missing_rule_error(reference: &SigmaRuleName) -> RuleError {
    let cause = format!("the rule `{}` is not among the other rules of this file", escape_for_display(&reference.text));
    RuleError::new(reference.range.start, cause, "put both in one file, with `---` between them")
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum NameTarget {
    /// The position of the only rule with the name.
    Rule(usize),
    Ambiguous,
}

/// The rules of a file, by id and by name.
#[derive(Default)]
struct RuleIndex {
    targets: BTreeMap<String, NameTarget>,
    /// The positions of filters and of rules with an aggregation, to which nothing may refer.
    unusable: BTreeSet<usize>,
    ids: BTreeSet<String>,
    overridden: BTreeSet<String>,
    /// The number of filters so far, by the position of their rule.
    filters: BTreeMap<usize, usize>,
}

impl RuleIndex {
    /// Indexes the names of all rules and templates of a file.
    fn new(items: &[SigmaItem]) -> Self {
        let mut index = Self::default();
        for (position, item) in items.iter().enumerate() {
            if item.is_filter || matches!(item.part.unmet_requirement, Some(UnmetRequirement::Aggregation)) {
                index.unusable.insert(position);
            }

            index.overridden.extend(item.overridden.iter().cloned());
            match item.part.kind {
                PartKind::Content => index.add_rule(position, item),
                // A template's id or name overrides that of its rules, and shadows any other rule in a set.
                PartKind::Template => index.overridden.extend(item.names.iter().map(|name| name.text.clone())),
                PartKind::Header | PartKind::Import => {}
            }
        }
        index
    }

    fn add_rule(&mut self, position: usize, rule: &SigmaItem) {
        for name in &rule.names {
            let target = self.targets.entry(name.text.clone()).or_insert(NameTarget::Rule(position));
            if *target != NameTarget::Rule(position) {
                *target = NameTarget::Ambiguous;
            }
        }
        if rule.has_id
            && let Some(id) = rule.names.first()
        {
            self.ids.insert(id.text.clone());
        }
    }

    /// Marks `part` as unloadable if pySigma would not find the intended rule by this name.
    fn mark_unloadable_if_name_misresolves(&self, part: &mut FilePart, reference: &SigmaRuleName) {
        let SigmaRuleName { text, range } = reference;
        if resembles_uuid(text) && !self.ids.contains(text) {
            let cause = format!("pySigma treats the name `{}` as an id", escape_for_display(text));
            part.set_unloadable(RuleError::new(range.start, cause, "rename that rule"));
        }
        if self.overridden.contains(text) {
            let cause = format!("an `action: global` template overrides `{}`", escape_for_display(text));
            let hint = "remove `id` and `name` from the template";
            part.set_unloadable(RuleError::new(range.start, cause, hint));
        }
    }

    /// Counts a filter of the rule at `target`, and marks it as unloadable if that rule has too many.
    fn count_filter_and_enforce_limit(&mut self, filter: &mut FilePart, reference: &SigmaRuleName, target: usize) {
        let count = self.filters.entry(target).or_default();
        *count += 1;
        if *count > FILTERS_MAX {
            let cause = format!("`{}` has more than {FILTERS_MAX} filters", escape_for_display(&reference.text));
            filter.set_unloadable(RuleError::new(reference.range.start, cause, "combine them into fewer filters"));
        }
    }

    /// Finds the rule that the item at `position` refers to. `None` if no other rule of the file has the name.
    fn find_target(&self, reference: &SigmaRuleName, position: usize) -> Result<Option<usize>, RuleError> {
        let SigmaRuleName { text, range } = reference;
        match self.targets.get(text).copied() {
            Some(NameTarget::Rule(target)) if self.unusable.contains(&target) => {
                let cause = format!("`{}` is a filter or has `|` in its condition", escape_for_display(text));
                Err(invalid_rule_error(range.start, &cause))
            }
            Some(NameTarget::Rule(target)) if target != position => Ok(Some(target)),
            Some(NameTarget::Ambiguous) => {
                let cause = format!("two rules are called `{}`", escape_for_display(text));
                Err(RuleError::new(range.start, cause, "give each rule its own id and name"))
            }
            _ => Ok(None),
        }
    }
}

/// Marks correlations with circular references as unloadable: with them, pySigma would fail to convert the whole set.
fn mark_circular_correlations_unloadable(items: &mut [SigmaItem]) {
    let cycles = find_cycles(items, |item| &item.part.needs);
    for (item, _) in items.iter_mut().zip(cycles).filter(|(_, is_circular)| *is_circular) {
        let fault = RuleError::new(item.part.body.start, "its references lead to a cycle", "break the cycle");
        item.part.set_unloadable(fault);
    }
}
