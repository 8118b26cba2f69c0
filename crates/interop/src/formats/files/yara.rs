//! Lints a YARA file and cuts it into rules. `boreal-parser` checks the syntax, and names are checked here.
//!
//! Rules are then checked against the compile errors of YARA and YARA-X. Each rejects some rules that the other accepts.

mod error;
mod strings;
mod tokens;
mod types;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use boreal_parser::Params;
use boreal_parser::file::YaraFileComponent;
use boreal_parser::rule::{MetadataValue, Rule, VariableDeclarationValue};

use self::tokens::{
    ItemExtent, NESTING_MAX, Token, YaraTokenKind, code_tokens, find_token_span, tokenise,
    tokens_after_condition_keyword,
};
use self::types::{MODULES, YaraType};
use super::document::{
    FilePart, PARTS_MAX, PartKind, REFERENCES_MAX, RuleError, UnmetRequirement, append_with_edits, check_rule_size,
    check_size_and_characters, find_header_comments_end, require_rules_and_propagate_errors,
};
use crate::formats::intake::IntakeError;
use crate::values::labelling::escape_for_display;
use error::CORRECT;

pub(super) use self::tokens::{has_rule, is_yara, replace_with_spaces, sanitise_for_concatenation};
pub(super) use tokens::NAME_BYTES_MAX;

/// The external variables of LOKI and THOR, which public rules use. All are strings.
const USUAL_VARIABLES: [&str; 5] = ["extension", "filename", "filepath", "filetype", "owner"];
/// Modules of some scanners, and functions of YARA-X.
const OTHER_NAMES: &str = "crx cuckoo dex lnk macho magic vt float32 float32be float64 float64be int64 int64be";
/// Maximum nesting of regular expression groups or hex string alternatives.
const PATTERN_NESTING_MAX: u8 = 30;

/// Names that a scanner may have given to something else than a rule.
pub(super) fn reserved_names() -> impl Iterator<Item = &'static str> {
    MODULES.into_iter().chain(USUAL_VARIABLES).chain(OTHER_NAMES.split(' '))
}

/// The text before and after the first rule of a text.
pub(super) fn extract_text_around_rule(text: &str) -> String {
    let code =
        tokens::find_next_item_extent(text, 0).filter(|extent| extent.is_closed).map_or(0..0, |extent| extent.code);
    [text.get(..code.start), text.get(code.end..)].map(Option::unwrap_or_default).join("\n")
}

/// Splits a YARA file into items that can be shared separately: its header comments, each import and each rule. An
/// item records its byte range in `text`, including the comments above it. Invalid rules are returned too, marked
/// with their fault.
pub(super) fn parse_items(text: &str) -> Result<Vec<YaraItem>, IntakeError> {
    // Refuse a file that is too large or contains a NUL character.
    check_size_and_characters(text, |c| c == '\0')?;

    // The comments at the top of the file become a part of their own.
    let mut start = measure_header(text);
    let mut file =
        YaraFileParser { text, items: Vec::new(), rules: BTreeMap::new(), imports: BTreeMap::new(), references: 0 };
    if start > 0 {
        file.items.push(YaraItem { part: FilePart::new_header(0..start), ..YaraItem::default() });
    }

    while let Some(extent) = tokens::find_next_item_extent(text, start) {
        // A comment on the line of the closing brace is about this rule.
        let end = find_line_end(text, extent.code.end).unwrap_or(extent.code.end);
        let part = FilePart { range: start..end, body: extent.code.start..end, ..FilePart::default() };
        file.add_item(part, &extent).map_err(|fault| fault.to_intake_error(text))?;
        file.check_limits()?;
        start = end;
    }

    // Comments at the end of the file belong to the last rule.
    if let Some(last) = file.items.last_mut() {
        last.part.range.end = text.len();
    }

    // Make each rule depend on the file's `global` rules, and mark those that depend on an invalid rule.
    file.link_globals_and_propagate_errors()
}

/// Returns the length of the comments that are about the whole file.
fn measure_header(text: &str) -> usize {
    let comments = tokenise(text, 0).take_while(|token| !token.is_code());
    find_header_comments_end(
        text,
        comments.filter(|token| token.kind == YaraTokenKind::Space).map(|token| token.range()),
    )
}

/// The offset after the next line break outside comments, unless code comes before it.
fn find_line_end(text: &str, start: usize) -> Option<usize> {
    let before_code = tokenise(text, start).take_while(|token| !token.is_code());
    let mut gaps = before_code.filter(|token| token.kind == YaraTokenKind::Space);
    gaps.find_map(|gap| Some(gap.start + gap.text.find('\n')? + 1))
}

fn syntax_error(at: usize) -> RuleError {
    RuleError::new(at, "invalid YARA: syntax error", CORRECT)
}

/// Reports a stray character that is hard to see in an editor, such as a typographic quote or a terminal escape code.
fn find_stray_character(text: &str, within: &Range<usize>) -> Option<RuleError> {
    code_tokens(text, within).filter(|token| token.kind == YaraTokenKind::Mark).find_map(|token| {
        let character = token.text.chars().find(|c| !c.is_ascii_graphic())?;
        let cause =
            format!("invalid YARA: the character U+{:04X} is outside strings and comments", u32::from(character));
        Some(RuleError::new(token.start, cause, "remove it, or replace it with its ASCII form"))
    })
}

struct YaraFileParser<'t> {
    text: &'t str,
    items: Vec<YaraItem>,
    /// Indices into `items`, by name.
    rules: BTreeMap<String, usize>,
    imports: BTreeMap<String, usize>,
    references: usize,
}

impl<'t> YaraFileParser<'t> {
    /// Adds the rule or import at `extent` to the file's items.
    ///
    /// A rule's error is recorded in its item. An error outside a rule fails the whole file, since it could affect
    /// any rule.
    fn add_item(&mut self, part: FilePart, extent: &ItemExtent<'t>) -> Result<(), RuleError> {
        let Some(name) = extent.name else {
            return if extent.is_directive {
                self.add_import_directive(part, extent)
            } else {
                self.extend_previous_invalid_rule(&part, extent)
            };
        };

        let part = FilePart { name: name.text.to_owned(), identity: name.text.to_owned(), ..part };
        let mut item = YaraItem { part, name: name.range(), global: extent.global.clone(), ..YaraItem::default() };
        if let Err(fault) = self.parse_and_lint_rule(&mut item, extent) {
            self.record_error_and_raw_values(&mut item.part, extent, fault);
        }

        self.rules.entry(name.text.to_owned()).or_insert(self.items.len());
        self.items.push(item);
        Ok(())
    }

    /// Records a rule's error, and takes its values from the raw text.
    fn record_error_and_raw_values(&self, part: &mut FilePart, extent: &ItemExtent<'t>, fault: RuleError) {
        part.fault = Some(find_stray_character(self.text, &extent.code).unwrap_or(fault));
        part.unmet_requirement = None;
        collect_string_literals(part, self.text, &extent.code);

        // An unclosed rule may contain labels meant for later rules, so treat all of it as a leading comment.
        if !extent.is_closed {
            part.body.start = part.body.end;
        }
    }

    /// Refuses a file with too many rules or references.
    fn check_limits(&self) -> Result<(), IntakeError> {
        if self.items.len() > PARTS_MAX {
            return Err(IntakeError::limit_error(PARTS_MAX, "rules"));
        }
        if self.references > REFERENCES_MAX {
            return Err(IntakeError::limit_error(REFERENCES_MAX, "references between rules"));
        }
        Ok(())
    }

    /// Adds code outside any rule to the invalid rule before it, which a stray `}` ended early. Fails if there is none.
    fn extend_previous_invalid_rule(&mut self, part: &FilePart, extent: &ItemExtent<'t>) -> Result<(), RuleError> {
        let Some(previous) = self.items.last_mut().filter(|last| last.part.fault.is_some()) else {
            return Err(find_stray_character(self.text, &extent.code).unwrap_or(syntax_error(extent.code.start)));
        };

        previous.part.range.end = part.range.end;
        previous.part.body = part.range.end..part.range.end;
        collect_string_literals(&mut previous.part, self.text, &extent.code);
        Ok(())
    }

    fn parse_single_component(
        &self,
        code: &Range<usize>,
        condition: &[Token<'_>],
    ) -> Result<YaraFileComponent, RuleError> {
        check_rule_size(code)?;
        // The parser counts each bracket twice.
        let limits = Params::default()
            .expression_recursion_limit(2 * NESTING_MAX + 2)
            .string_recursion_limit(PATTERN_NESTING_MAX);
        let source = mask_underscores(self.text, code, condition);
        let mut parsed = boreal_parser::parse_with_params(&source, limits).map_err(|error| {
            let diagnostic = error.to_diagnostic();
            let offset = diagnostic.labels.first().map_or(0, |label| label.range.start);
            RuleError::new(code.start + offset, format!("invalid YARA: {}", diagnostic.message), CORRECT)
        })?;

        match parsed.components.pop() {
            Some(component) if parsed.components.is_empty() => Ok(component),
            _ => Err(syntax_error(code.start)),
        }
    }

    fn add_import_directive(&mut self, part: FilePart, extent: &ItemExtent<'t>) -> Result<(), RuleError> {
        let YaraFileComponent::Import(import) = self.parse_single_component(&extent.code, &[])? else {
            let hint = "publish the included files themselves, or paste their rules in";
            let cause = "`include` names a file that other hubs do not have";
            return Err(RuleError::new(extent.code.start, cause, hint));
        };
        // YARA-X rejects escapes in an import.
        if code_tokens(self.text, &extent.code).any(|token| token.text.contains('\\')) {
            return Err(syntax_error(extent.code.start));
        }
        self.imports.entry(import.name.clone()).or_insert(self.items.len());

        let mut externals = BTreeSet::new();
        if !MODULES.contains(&import.name.as_str()) {
            externals.insert(import.name.clone());
        }
        let name = part.body.clone();
        let part = FilePart { kind: PartKind::Import, name: import.name, ..part };
        self.items.push(YaraItem { part, name, externals, ..YaraItem::default() });
        Ok(())
    }

    /// Parses and lints one YARA rule, and fills in its item.
    fn parse_and_lint_rule(&mut self, item: &mut YaraItem, extent: &ItemExtent<'t>) -> Result<(), RuleError> {
        check_rule_size(&extent.code)?;
        let code: Vec<Token<'_>> = code_tokens(self.text, &extent.code).collect();
        refuse_unclosed_strings(&code)?;

        // Bound the condition's complexity before the recursive parser sees it.
        let condition = tokens_after_condition_keyword(&code);
        tokens::check_condition_depth(condition)?;
        let YaraFileComponent::Rule(rule) = self.parse_single_component(&extent.code, condition)? else {
            return Err(syntax_error(extent.code.start));
        };
        record_labels_and_values(&mut item.part, &rule);
        self.check_rule_name(&rule, item.name.start)?;

        self.link_condition(item, &rule, extent.code.start, condition)?;

        // A rule that does not compile everywhere is still shared, but is left out of rule sets.
        if let Err(fault) = self.check_compiles(item, &rule, &code, &extent.code) {
            item.part.set_unloadable(fault.shift_offset(extent.code.start));
        }
        Ok(())
    }

    /// Links the names in a condition to the strings of its rule, to modules and to earlier rules.
    fn link_condition(
        &mut self,
        item: &mut YaraItem,
        rule: &Rule,
        rule_start: usize,
        tokens: &[Token<'_>],
    ) -> Result<(), RuleError> {
        let condition = tokens.split_last().map_or(&[][..], |(_closing_brace, condition)| condition);
        item.condition = find_token_span(condition);
        strings::check_references(&rule.variables, rule_start, condition)?;
        self.resolve_names(item, condition)
    }

    fn check_rule_name(&self, rule: &Rule, offset: usize) -> Result<(), RuleError> {
        if rule.name.len() > NAME_BYTES_MAX {
            let cause = format!("the rule's name has more than {NAME_BYTES_MAX} characters");
            return Err(RuleError::new(offset, cause, "shorten it"));
        }
        if self.rules.contains_key(&rule.name) {
            let cause = format!("there are two rules named `{}`", rule.name);
            return Err(RuleError::new(offset, cause, "rename one"));
        }
        Ok(())
    }

    /// Checks that both scanners, YARA and YARA-X, would compile a rule, without running either. `rule` is its
    /// syntax tree, `code` its tokens, and `within` its byte range in the file. `item` must already record what the
    /// names in the rule's condition refer to.
    fn check_compiles(
        &self,
        item: &YaraItem,
        rule: &Rule,
        code: &[Token<'_>],
        within: &Range<usize>,
    ) -> Result<(), RuleError> {
        let source = self.text.get(within.clone()).unwrap_or_default();
        tokens::check_names_and_literals(rule, code, within.start)?;
        strings::check_string_declarations(&rule.variables, source)?;

        // The type checker asks `resolve` for the type of each name in the condition. `at` is its offset in the rule.
        let needs: BTreeSet<usize> = item.part.needs.iter().copied().collect();
        let resolve = |at: usize, name: &str| self.find_type_of_name(item, &needs, within.start + at, name);
        types::type_check_condition(&rule.condition, source, &resolve)
    }

    /// Finds the type of the name at `offset` in the file. `needs` has the positions of the rule's dependencies.
    fn find_type_of_name(
        &self,
        item: &YaraItem,
        needs: &BTreeSet<usize>,
        offset: usize,
        name: &str,
    ) -> Option<YaraType> {
        if item.references.binary_search_by_key(&offset, |(range, _)| range.start).is_ok() {
            return Some(YaraType::Rule);
        }

        // Of the variables that a scanner supplies, only the customary ones are known to be text.
        if item.externals.contains(name) {
            return Some(if USUAL_VARIABLES.contains(&name) { YaraType::Text } else { YaraType::Unknown });
        }

        // Otherwise it must be a module, such as `pe`, whose import this rule depends on.
        let is_module = self.imports.get(name).is_some_and(|import| needs.contains(import));
        is_module.then(|| YaraType::Member(name.to_owned()))
    }

    /// Finds what each name in a YARA rule's condition stands for: a loop variable, a module such as `pe`, earlier
    /// rules, or else an external variable that the scanner supplies. The results are recorded in `item`. Rules are
    /// shared one by one, so the hub must know which imports and other rules each one needs.
    fn resolve_names(&mut self, item: &mut YaraItem, condition: &[Token<'_>]) -> Result<(), RuleError> {
        let mut loop_variables = BTreeSet::new();
        let mut modules = BTreeSet::new();

        for (index, token) in condition.iter().enumerate() {
            // Look at the token together with its neighbours, which decide what it means.
            let word = ConditionToken { condition, index, token };
            if word.is_misplaced_operator() {
                return Err(syntax_error(token.start));
            }

            // Only names that no loop has declared can refer to something outside the rule.
            if word.declares_loop_variable() {
                loop_variables.insert(token.text);
            }
            if !word.is_name() || loop_variables.contains(token.text) {
                continue;
            }

            // A wildcard can match many rules. Stop at the limit, beyond which the file is refused anyway.
            let rules = self.find_rules_matching_name(token.text, word.find_wildcard());
            self.references += rules.len();
            if self.references > REFERENCES_MAX {
                break;
            }

            // An imported name is a module, unless a wildcard (`pe*`) makes it a pattern for rule names.
            match self.imports.get(token.text) {
                Some(&import) if word.find_wildcard().is_none() => {
                    self.link_module(item, token.text, import, &mut modules)
                }
                _ => word.link_rules_or_variable(item, rules)?,
            }
        }
        Ok(())
    }

    /// Makes a rule depend on the import of a module, unless that is among the `linked` ones.
    fn link_module<'n>(&mut self, item: &mut YaraItem, name: &'n str, import: usize, linked: &mut BTreeSet<&'n str>) {
        if linked.insert(name) {
            item.part.needs.push(import);
            self.references += 1;
        }
        if !MODULES.contains(&name) {
            item.record_external_variable(name);
        }
    }

    /// The positions of the earlier rules with this name or, if a star follows it, with this prefix.
    fn find_rules_matching_name(&self, name: &str, star: Option<&Token<'_>>) -> Vec<usize> {
        let candidates = self.rules.range(name.to_owned()..);
        let matching =
            candidates.take_while(|(known, _)| *known == name || (star.is_some() && known.starts_with(name)));
        matching.map(|(_, position)| *position).collect()
    }

    /// Makes every other rule depend on the file's global rules, then marks the rules that depend on an invalid one.
    fn link_globals_and_propagate_errors(mut self) -> Result<Vec<YaraItem>, IntakeError> {
        let globals = self.items.iter().enumerate().filter(|(_, item)| item.global.is_some());
        let globals: Vec<usize> = globals.map(|(position, _)| position).collect();
        if globals.len().saturating_mul(self.items.len()) > REFERENCES_MAX {
            return Err(IntakeError::limit_error(REFERENCES_MAX, "references between rules"));
        }
        for item in &mut self.items {
            if item.part.kind == PartKind::Content && item.global.is_none() {
                item.part.needs.extend(&globals);
            }
        }
        require_rules_and_propagate_errors(
            self.items.iter_mut().map(|item| &mut item.part).collect(),
            "it holds no YARA rule",
        )?;
        Ok(self.items)
    }
}

/// The limits are only effective if the parser and our tokeniser agree on where strings end.
fn refuse_unclosed_strings(code: &[Token<'_>]) -> Result<(), RuleError> {
    match code.iter().find(|token| token.kind == YaraTokenKind::Literal && token.text.ends_with('\n')) {
        Some(open) => Err(RuleError::new(open.start, "invalid YARA: the string does not end in its line", CORRECT)),
        None => Ok(()),
    }
}

/// Replaces underscores in the condition's names with `X`, because the parser would read `not_packed` as `not _packed`.
fn mask_underscores(text: &str, code: &Range<usize>, condition: &[Token<'_>]) -> String {
    let follows_dot = std::iter::once(false).chain(condition.iter().map(|token| token.text == "."));
    let names =
        condition.iter().zip(follows_dot).filter(|(token, is_field)| token.kind == YaraTokenKind::Word && !is_field);
    let mut masked = String::with_capacity(code.len());
    let edits =
        names.filter(|(token, _)| token.text.contains('_')).map(|(it, _)| (it.range(), it.text.replace('_', "X")));
    append_with_edits(&mut masked, text, code.clone(), edits.collect());
    masked
}

/// Reads the labels and values of a rule.
fn record_labels_and_values(part: &mut FilePart, rule: &Rule) {
    for field in &rule.metadatas {
        let value = match &field.value {
            MetadataValue::Bytes(bytes) => String::from_utf8_lossy(bytes).into_owned(),
            MetadataValue::Integer(number) => number.to_string(),
            MetadataValue::Boolean(flag) => flag.to_string(),
        };
        part.record_handling_field(&field.name, &value);
        if matches!(field.value, MetadataValue::Bytes(_)) && value.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            part.add_value(&value);
        }
    }

    for tag in rule.tags.iter().filter(|tag| tag.tag.get(..3).is_some_and(|start| start.eq_ignore_ascii_case("tlp"))) {
        part.record_handling_field("tlp", &tag.tag);
    }

    for variable in &rule.variables {
        if let VariableDeclarationValue::Bytes(bytes) = &variable.value {
            part.add_value(&String::from_utf8_lossy(bytes));
        }
    }
}

/// Collects the string literals of an invalid rule. If it is restricted, less restricted rules may not repeat them.
fn collect_string_literals(part: &mut FilePart, text: &str, within: &Range<usize>) {
    let mut before = [YaraTokenKind::Space; 2];
    for token in code_tokens(text, within) {
        if token.kind == YaraTokenKind::Literal && before == [YaraTokenKind::Pattern, YaraTokenKind::Mark] {
            part.add_value(token.text.trim_matches('"'));
        }
        before = [before[1], token.kind];
    }
}

/// A token of a condition, with its neighbours.
struct ConditionToken<'c> {
    condition: &'c [Token<'c>],
    index: usize,
    token: &'c Token<'c>,
}

impl ConditionToken<'_> {
    /// The text of the token `offset` places further on, or nothing beyond either end.
    fn peek(&self, offset: isize) -> &str {
        self.condition.get(self.index.wrapping_add_signed(offset)).map_or("", |token| token.text)
    }

    /// The parser accepts a keyword where it expects a name.
    fn is_misplaced_operator(&self) -> bool {
        ["and", "or"].contains(&self.token.text) && ["", "(", "and", "or", "not"].contains(&self.peek(-1))
    }

    /// Whether it is a word other than a number, a field or an operator.
    fn is_name(&self) -> bool {
        let text = self.token.text;
        let is_word = self.token.kind == YaraTokenKind::Word && !text.starts_with(|first: char| first.is_ascii_digit());
        is_word && self.peek(-1) != "." && !tokens::OPERATORS.split(' ').any(|word| word == text)
    }

    /// `for x in` and `for key, value in` declare loop variables.
    fn declares_loop_variable(&self) -> bool {
        (self.peek(1) == "in" || (self.peek(1) == "," && self.peek(3) == "in")) && self.is_name()
    }

    /// A star at the end of a list item is a wildcard, as in `any of (apt_*)`, and not a multiplication.
    fn find_wildcard(&self) -> Option<&Token<'_>> {
        self.condition.get(self.index + 1).filter(|next| next.text == "*" && [",", ")"].contains(&self.peek(2)))
    }

    /// Records the name as a reference to `rules`, or as an external variable if there are none.
    fn link_rules_or_variable(&self, item: &mut YaraItem, rules: Vec<usize>) -> Result<(), RuleError> {
        let token = self.token;
        if !rules.is_empty() {
            item.part.needs.extend(&rules);
            item.references.push((token.start..self.find_wildcard().unwrap_or(token).range().end, rules));
        } else if self.peek(1) == "." {
            let cause = format!("module `{}` is not imported", escape_for_display(token.text));
            return Err(RuleError::new(token.start, cause, "import it above the rule"));
        } else {
            item.record_external_variable(token.text);
        }
        Ok(())
    }
}

/// A part of a YARA file with the places that [`RuleSet`](crate::files::RuleSet) rewrites.
#[derive(Default)]
pub(super) struct YaraItem {
    pub(super) part: FilePart,
    /// The name of a rule, or all of an import.
    pub(super) name: Range<usize>,
    /// The keyword `global`.
    pub(super) global: Option<Range<usize>>,
    pub(super) condition: Range<usize>,
    /// Names and wildcards in the condition, with the positions of the rules that they stand for.
    pub(super) references: Vec<(Range<usize>, Vec<usize>)>,
    /// The variables and modules that it needs and a plain scanner lacks.
    pub(super) externals: BTreeSet<String>,
}

impl YaraItem {
    fn record_external_variable(&mut self, name: &str) {
        self.part.unmet_requirement.get_or_insert_with(|| UnmetRequirement::Name(name.to_owned()));
        self.externals.insert(name.to_owned());
    }
}
