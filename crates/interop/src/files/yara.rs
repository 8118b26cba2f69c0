//! Lints a YARA file and cuts it into rules. `boreal-parser` checks the syntax; names are checked here, types are not.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use boreal_parser::file::YaraFileComponent;
use boreal_parser::rule::{MetadataValue, Rule, VariableDeclarationValue};

use super::part::{PARTS_MAX, Part, PartKind, REFERENCES_MAX, check_characters, fault, header_end, too_many};
use super::yara_tokens::{Kind, Token, tokens};
use crate::intake::IntakeError;

/// The modules that YARA-X has in every build.
pub(super) const MODULES: [&str; 10] =
    ["console", "dotnet", "elf", "hash", "lnk", "macho", "math", "pe", "string", "time"];
const KEYWORDS: &str = "all and any at contains defined endswith entrypoint false filesize for icontains iendswith iequals in \
                        int16 int16be int32 int32be int8 int8be istartswith matches none not of or startswith them true uint16 \
                        uint16be uint32 uint32be uint8 uint8be";
/// The parser nests a chain of arithmetic operators without limit, and its tree is dropped recursively.
const OPERATORS_MAX: usize = 4_000;
const CORRECT: &str = "correct the rule there; `yr check FILE` says more";

/// A part of a YARA file with the places that [`RuleSet`](super::RuleSet) rewrites.
#[derive(Default)]
pub(super) struct Item {
    pub(super) part: Part,
    pub(super) name: Range<usize>,
    /// The keyword `global`.
    pub(super) global: Option<Range<usize>>,
    /// From its first token to the end of its last.
    pub(super) condition: Range<usize>,
    /// Names and wildcards in the condition, with the positions of the rules that they stand for.
    pub(super) references: Vec<(Range<usize>, Vec<usize>)>,
}

/// Whether a text begins like a YARA file.
pub(super) fn is_yara(text: &str) -> bool {
    let mut code =
        tokens(text, 0).filter(Token::is_code).skip_while(|token| ["private", "global"].contains(&token.text));
    match (code.next().map(|token| token.text), code.next(), code.next()) {
        (Some("import" | "include"), Some(name), _) => name.text.starts_with('"'),
        (Some("rule"), Some(_), Some(next)) => ["{", ":"].contains(&next.text),
        _ => false,
    }
}

/// The parts of a file, or its first fault.
pub(super) fn read(text: &str) -> Result<Vec<Item>, IntakeError> {
    check_characters(text, |c| c == '\0')?;
    let comments = tokens(text, 0).take_while(|token| !token.is_code());
    let mut at = header_end(text, comments.filter(|token| token.kind == Kind::Space).map(|token| token.range()));
    let mut file = File { text, items: Vec::new(), rules: BTreeMap::new(), imports: BTreeMap::new(), references: 0 };
    file.items.extend((at > 0).then(|| Item { part: Part::header(0..at), ..Item::default() }));
    loop {
        let code = next_item(text, at);
        let (Some(first), Some(last)) = (code.first(), code.last()) else { break };
        // A comment on the line of the closing brace is about this rule.
        let line = tokens(text, last.range().end).take_while(|token| !token.is_code());
        let end =
            line.filter(|token| token.kind == Kind::Space).find_map(|gap| Some(gap.start + gap.text.find('\n')? + 1));
        let end = end.unwrap_or(last.range().end);
        file.add(Part { range: at..end, body: first.start..end, ..Part::default() }, &code)?;
        at = end;
    }
    if let Some(last) = file.items.last_mut() {
        last.part.range.end = text.len();
    }
    file.finish()
}

/// The code of the next rule, import or include.
fn next_item(text: &str, at: usize) -> Vec<Token<'_>> {
    let (mut code, mut depth) = (Vec::<Token<'_>>::new(), 0usize);
    for token in tokens(text, at).filter(Token::is_code) {
        let is_directive = matches!(code.as_slice(), [first] if ["import", "include"].contains(&first.text));
        code.push(token);
        match token.text {
            _ if is_directive => break,
            "{" => depth += 1,
            "}" if depth <= 1 => break,
            "}" => depth -= 1,
            _ => {}
        }
    }
    code
}

struct File<'t> {
    text: &'t str,
    items: Vec<Item>,
    /// Positions by name.
    rules: BTreeMap<String, usize>,
    imports: BTreeMap<String, usize>,
    references: usize,
}

impl File<'_> {
    fn add(&mut self, mut part: Part, code: &[Token<'_>]) -> Result<(), IntakeError> {
        if self.items.len() == PARTS_MAX {
            return Err(too_many("rules", PARTS_MAX));
        }
        let start = part.body.start;
        let keyword = code.windows(2).position(|pair| matches!(pair, [a, b] if a.text == "condition" && b.text == ":"));
        let condition = keyword.and_then(|keyword| code.get(keyword + 2..code.len() - 1)).unwrap_or_default();
        let is_operator = |token: &&Token<'_>| token.kind == Kind::Mark && "+-*\\%&|^<>~".contains(token.text);
        if condition.iter().filter(is_operator).count() > OPERATORS_MAX {
            let cause = format!("the condition has more than {OPERATORS_MAX} operators");
            return Err(fault(self.text, start, cause, "split the rule"));
        }
        let parsed = boreal_parser::parse(self.text.get(part.body.clone()).unwrap_or_default()).map_err(|error| {
            let diagnostic = error.to_diagnostic();
            let offset = diagnostic.labels.first().map_or(0, |label| label.range.start);
            fault(self.text, start + offset, format!("invalid YARA: {}", diagnostic.message), CORRECT)
        })?;
        let item = match parsed.components.as_slice() {
            [YaraFileComponent::Rule(rule)] => self.rule(part, rule, code, condition)?,
            [YaraFileComponent::Import(import)] => {
                self.imports.entry(import.name.clone()).or_insert(self.items.len());
                part.external = (!MODULES.contains(&import.name.as_str())).then(|| import.name.clone());
                Item { part: Part { kind: PartKind::Import, name: import.name.clone(), ..part }, ..Item::default() }
            }
            [YaraFileComponent::Include(_)] => {
                let hint = "publish the included files themselves, or paste their rules in";
                return Err(fault(self.text, start, "`include` names a file that other hubs do not have", hint));
            }
            _ => return Err(fault(self.text, start, "invalid YARA: syntax error", CORRECT)),
        };
        self.items.push(item);
        Ok(())
    }

    fn rule(
        &mut self,
        mut part: Part,
        rule: &Rule,
        code: &[Token<'_>],
        condition: &[Token<'_>],
    ) -> Result<Item, IntakeError> {
        let name = part.body.start + rule.name_span.start;
        if self.rules.contains_key(&rule.name) {
            return Err(fault(self.text, name, format!("there are two rules named `{}`", rule.name), "rename one"));
        }
        self.check_patterns(rule, part.body.start, condition)?;
        (part.name, part.identity) = (rule.name.clone(), rule.name.clone());
        (part.labels, part.values) = (labels(rule), values(rule));
        let mut item = Item {
            part,
            name: name..name + rule.name.len(),
            global: code
                .iter()
                .take_while(|token| token.start < name)
                .find(|token| token.text == "global")
                .map(Token::range),
            condition: condition.first().map_or(0, |first| first.start)
                ..condition.last().map_or(0, |last| last.range().end),
            references: Vec::new(),
        };
        self.resolve(&mut item, condition)?;
        self.rules.insert(rule.name.clone(), self.items.len());
        Ok(item)
    }

    /// Scanners refuse a rule with a string that is undefined, defined twice or never used.
    fn check_patterns(&self, rule: &Rule, start: usize, condition: &[Token<'_>]) -> Result<(), IntakeError> {
        let mut defined = BTreeMap::new();
        for variable in &rule.variables {
            let at = start + variable.span.start;
            if defined.insert(variable.name.as_str(), at).is_some() && !variable.name.is_empty() {
                return Err(fault(
                    self.text,
                    at,
                    format!("there are two strings named `${}`", variable.name),
                    "rename one",
                ));
            }
        }
        let (mut unused, mut seen) = (defined.clone(), BTreeSet::new());
        for token in condition.iter().filter(|token| token.kind == Kind::Pattern || token.text == "them") {
            let name = if token.kind == Kind::Pattern { token.text.get(1..).unwrap_or_default() } else { "*" };
            // `$` alone is the string of a loop.
            if name.is_empty() || !seen.insert(name) {
                continue;
            }
            let prefix = name.strip_suffix('*');
            let from = defined.range(prefix.unwrap_or(name)..).map(|(known, _)| *known);
            let mut matching =
                from.take_while(|known| prefix.map_or(*known == name, |it| known.starts_with(it))).peekable();
            if matching.peek().is_none() {
                return Err(fault(
                    self.text,
                    token.start,
                    format!("`{}` names no string of the rule", token.text),
                    CORRECT,
                ));
            }
            for known in matching {
                unused.remove(known);
            }
        }
        match unused.into_iter().find(|(name, _)| !name.starts_with('_')) {
            Some((name, at)) => {
                Err(fault(self.text, at, format!("the condition does not use `${name}`"), "use or remove it"))
            }
            None => Ok(()),
        }
    }

    /// Finds what each name in a condition stands for: a loop variable, a module, earlier rules, or else an external variable.
    fn resolve(&mut self, item: &mut Item, condition: &[Token<'_>]) -> Result<(), IntakeError> {
        let text_at = |at: usize| condition.get(at).map_or("", |token| token.text);
        let mut locals = BTreeSet::new();
        for (at, token) in condition.iter().enumerate() {
            let name = token.text;
            // The parser takes a keyword for a name where it expects one.
            if ["and", "or"].contains(&name) && ["", "(", "and", "or", "not"].contains(&text_at(at.wrapping_sub(1))) {
                return Err(fault(self.text, token.start, "invalid YARA: syntax error", CORRECT));
            }
            let is_name = token.kind == Kind::Word && !name.starts_with(|first: char| first.is_ascii_digit());
            if !is_name || text_at(at.wrapping_sub(1)) == "." || KEYWORDS.split(' ').any(|keyword| keyword == name) {
                continue;
            }
            if text_at(at + 1) == "in" || (text_at(at + 1) == "," && text_at(at + 3) == "in") {
                locals.insert(name);
            }
            if locals.contains(name) {
                continue;
            }
            let star = condition.get(at + 1).filter(|next| next.text == "*" && [",", ")"].contains(&text_at(at + 2)));
            let from = self.rules.range(name.to_owned()..);
            let rules = from.take_while(|(known, _)| *known == name || (star.is_some() && known.starts_with(name)));
            let rules: Vec<usize> = rules.map(|(_, position)| *position).collect();
            self.references += rules.len();
            if self.references > REFERENCES_MAX {
                return Err(too_many("references between rules", REFERENCES_MAX));
            }
            if let Some(import) = self.imports.get(name).filter(|_| star.is_none()) {
                item.part.needs.push(*import);
            } else if !rules.is_empty() {
                item.part.needs.extend(&rules);
                item.references.push((token.start..star.unwrap_or(token).range().end, rules));
            } else if text_at(at + 1) == "." {
                return Err(fault(
                    self.text,
                    token.start,
                    format!("module `{name}` is not imported"),
                    "import it above the rule",
                ));
            } else {
                item.part.external.get_or_insert_with(|| name.to_owned());
            }
        }
        Ok(())
    }

    /// A global rule is part of the condition of every other rule.
    fn finish(mut self) -> Result<Vec<Item>, IntakeError> {
        if self.rules.is_empty() {
            return Err(IntakeError::new("it holds no YARA rule", "publish a file that has one"));
        }
        let globals = self.items.iter().enumerate().filter(|(_, item)| item.global.is_some());
        let globals: Vec<usize> = globals.map(|(position, _)| position).collect();
        if globals.len().saturating_mul(self.rules.len()) > REFERENCES_MAX {
            return Err(too_many("references between rules", REFERENCES_MAX));
        }
        for item in &mut self.items {
            if item.part.kind == PartKind::Content && item.global.is_none() {
                item.part.needs.extend(&globals);
            }
            item.part.needs.sort_unstable();
            item.part.needs.dedup();
        }
        Ok(self.items)
    }
}

/// `tlp = "green"`, `sharing = "TLP:GREEN"` and the tag `TLP_GREEN`.
fn labels(rule: &Rule) -> Vec<String> {
    let begins_with_tlp = |text: &str| text.get(..3).is_some_and(|start| start.eq_ignore_ascii_case("tlp"));
    let fields = rule.metadatas.iter().filter_map(|field| {
        let value = match &field.value {
            MetadataValue::Bytes(bytes) => String::from_utf8_lossy(bytes).into_owned(),
            MetadataValue::Integer(_) | MetadataValue::Boolean(_) => String::new(),
        };
        let key = field.name.to_ascii_lowercase();
        let is_marking = ["sharing", "classification", "marking", "distribution"].contains(&key.as_str());
        (key == "tlp" || (is_marking && begins_with_tlp(&value))).then_some(value)
    });
    fields.chain(rule.tags.iter().map(|tag| tag.tag.clone()).filter(|tag| begins_with_tlp(tag))).collect()
}

fn values(rule: &Rule) -> Vec<String> {
    let texts = rule.variables.iter().filter_map(|variable| match &variable.value {
        VariableDeclarationValue::Bytes(bytes) => Some(bytes),
        _ => None,
    });
    let hashes = rule.metadatas.iter().filter_map(|field| match &field.value {
        MetadataValue::Bytes(bytes) if bytes.iter().all(u8::is_ascii_hexdigit) => Some(bytes),
        _ => None,
    });
    texts.chain(hashes).map(|bytes| String::from_utf8_lossy(bytes).into_owned()).collect()
}
