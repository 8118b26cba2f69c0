//! Reads block lists that are written for a program: zones, hosts files, ad-block rules, and the configuration of resolvers
//! and firewalls.
//!
//! The syntax is recognised once for a text. Its lines are then statements or bare values, and no value is guessed from the
//! words of any other line. A text without a syntax can still quote unmistakable statements.

mod adblock;
mod firewall;
mod resolver;
mod statement;
mod zone;

use std::collections::HashSet;
use std::net::IpAddr;

use self::statement::NameScope;
use self::zone::ZoneParser;
use super::attribute::ParsedRow;
use super::cell::{self, starts_with_scheme};
use super::entry::{ListValue, TypeAmbiguity};
use super::hint::TypeHint;
use super::line::{is_comment, parse_row, split_trailing_remark, strip_bullet};
use super::table::Header;
use crate::formats::intake::IntakeError;
use crate::values::observable::DomainName;

pub(super) use statement::{Action, Statement};

/// Whether the lines are a long list of plain hosts.
pub(super) fn is_name_list(lines: &[&str]) -> bool {
    Sample::from_lines(lines).is_name_list()
}

/// The syntax of one text, and the state of its parser.
#[derive(Default)]
pub(super) struct TextSyntax {
    syntax: Option<Syntax>,
    /// The addresses to which a hosts file maps all names.
    pub(super) sinkholes: Vec<IpAddr>,
    pub(super) is_url_list: bool,
    pub(super) is_name_list: bool,
    has_statements: bool,
    parser: StatementParser,
    rules: RuleIndex,
}

impl TextSyntax {
    /// Recognises the syntax, and indexes the rules, because an exception can follow the rule that it limits.
    pub(super) fn detect(lines: &[&str]) -> Result<Self, IntakeError> {
        let sample = Sample::from_lines(lines);
        let mut sinkholes = find_sinkholes(lines);
        let syntax = sample.detect_syntax(!sinkholes.is_empty());
        if syntax != Some(Syntax::Hosts) {
            sinkholes.clear();
        }

        let mut text = Self {
            syntax,
            sinkholes,
            is_url_list: sample.is_url_list(),
            is_name_list: sample.is_name_list(),
            ..Self::default()
        };
        let mut parser = StatementParser::default();
        for rest in (0..lines.len()).filter_map(|index| lines.get(index..)) {
            if let Some(statement) = parser.parse_line(syntax, rest) {
                text.has_statements = true;
                text.rules.add(&statement)?;
            }
        }
        Ok(text)
    }

    pub(super) const fn is_free_text(&self) -> bool {
        self.syntax.is_none()
    }

    /// Parses the first of `lines`, if it is a statement.
    pub(super) fn parse_line<'t>(&mut self, lines: &[&'t str]) -> Option<Statement<'t>> {
        if !self.has_statements {
            return None;
        }
        let statement = self.parser.parse_line(self.syntax, lines)?;
        match statement.action {
            Action::Map(address) if !self.sinkholes.contains(&address) => Some(Statement::unsupported()),
            _ => Some(statement),
        }
    }

    /// The values of a statement. Targets that are none become unread text.
    pub(super) fn to_row(&self, statement: &Statement<'_>) -> ParsedRow {
        let mut row = ParsedRow {
            is_benign: matches!(statement.action, Action::Allow | Action::AllowAll),
            to_ids: (statement.action == Action::Cancel).then_some(false),
            ..ParsedRow::default()
        };
        for target in &statement.targets {
            let values = self.rules.parse_target(statement, target);
            if values.is_empty() {
                row.unread.push(target.to_string());
            }
            row.entries.extend(values);
        }
        row
    }
}

/// This many lines are sampled from the top, and about as many from the rest.
const SAMPLED_LINES: usize = 100;
/// A text has a syntax only with more than this many statements for each line that has values in another form.
const STATEMENTS_PER_OTHER_ROW: usize = 3;
/// A shorter list of names may be an analyst's, who puts a file among the hosts.
const NAME_LIST_LINES_MIN: usize = 50;

/// Lines other than comments, each with those below it.
struct Sample<'t>(Vec<(&'t str, &'t [&'t str])>);

impl<'t> Sample<'t> {
    fn from_lines(lines: &'t [&'t str]) -> Self {
        let all = lines.iter().enumerate().filter_map(|(index, line)| Some((line.trim(), lines.get(index..)?)));
        let mut content = all.filter(|(line, _)| !line.is_empty() && !is_comment(line) && !line.starts_with(';'));
        let mut sample: Vec<_> = content.by_ref().take(SAMPLED_LINES).collect();
        sample.extend(content.step_by(lines.len() / SAMPLED_LINES + 1));
        Self(sample)
    }

    /// `None` for free text and tables. `has_sinkhole` says that all names are mapped to one address.
    fn detect_syntax(&self, has_sinkhole: bool) -> Option<Syntax> {
        if self.0.first().is_some_and(|(line, _)| adblock::is_header(line)) {
            return Some(Syntax::AdBlock);
        }
        Syntax::ALL.into_iter().find(|syntax| self.has_syntax(*syntax, has_sinkhole))
    }

    fn has_syntax(&self, syntax: Syntax, has_sinkhole: bool) -> bool {
        let mut parser = StatementParser::default();
        let mut has_rule = false;
        let mut others = Vec::new();
        for (line, lines) in &self.0 {
            match parser.parse_in_syntax(syntax, line, lines.get(1..).unwrap_or_default()) {
                Some(statement) if has_sinkhole || !matches!(statement.action, Action::Map(_)) => {
                    // Nearly any word is a valid ad-block rule.
                    has_rule |=
                        !statement.targets.is_empty() && (syntax != Syntax::AdBlock || statement.is_unmistakable);
                }
                _ => others.push((*line, *lines)),
            }
        }

        let statements = self.0.len() - others.len();
        if !has_rule || statements < others.len() {
            return false;
        }
        let rows = others.iter().filter(|(line, _)| parse_row(line, TypeHint::Any).is_some()).count();
        let has_table = others.iter().any(|(_, lines)| Header::detect(lines).is_some_and(|header| header.known > 0));
        statements > STATEMENTS_PER_OTHER_ROW * rows && !has_table
    }

    /// Whether the text is a long list of plain hosts, in which `login.zip` is one too.
    fn is_name_list(&self) -> bool {
        let mut hosts = 0;
        let mut others = 0;
        for (line, _) in &self.0 {
            match ListValue::from_word(split_trailing_remark(line).0, TypeHint::Any) {
                Some(value) if value.is_hash_or_defanged() => return false,
                Some(value) if value.is_host() || value.is_address() => hosts += 1,
                Some(value) if value.type_name == "filename" && value.ambiguity.is_none() => return false,
                // A single word such as an account's id says nothing about the names.
                None if !line.contains(['.', ' ', '\t', ',', ';']) => {}
                _ => others += 1,
            }
        }
        hosts >= NAME_LIST_LINES_MIN && hosts >= 9 * others
    }

    /// Whether every line with a value begins with a URL, and at least half have nothing else.
    fn is_url_list(&self) -> bool {
        let lines = || self.0.iter().map(|(line, _)| *line).filter(|line| line.contains('.'));
        let bare = lines().filter(|line| !line.contains(char::is_whitespace)).count();
        lines().all(starts_with_scheme) && 2 * bare >= lines().count()
    }
}

/// The address of a warning page: the one of each family to which a hosts file maps its names. Empty if they differ.
fn find_sinkholes(lines: &[&str]) -> Vec<IpAddr> {
    let mut sinkholes: Vec<IpAddr> = Vec::new();
    let mut mapped = 0;
    let mut blocked = 0;
    for statement in lines.iter().filter_map(|line| resolver::parse_hosts_line(line.trim())) {
        let Action::Map(address) = statement.action else {
            blocked += statement.targets.len();
            continue;
        };
        mapped += 1;
        match sinkholes.iter().find(|known| known.is_ipv4() == address.is_ipv4()) {
            Some(known) if *known != address => return Vec::new(),
            Some(_) => {}
            None => sinkholes.push(address),
        }
    }

    // A single line is rather a server with its name.
    if mapped > sinkholes.len() && mapped >= blocked { sinkholes } else { Vec::new() }
}

/// A longer line is not a statement. This limits the values that are held before they are counted.
const STATEMENT_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Syntax {
    Hosts,
    Zone,
    Dnsmasq,
    Unbound,
    Bind,
    Proxy,
    Firewall,
    NamedRanges,
    TorExits,
    AdBlock,
}

impl Syntax {
    const ALL: [Self; 10] = [
        Self::Hosts,
        Self::Zone,
        Self::Dnsmasq,
        Self::Unbound,
        Self::Bind,
        Self::Proxy,
        Self::Firewall,
        Self::NamedRanges,
        Self::TorExits,
        Self::AdBlock,
    ];

    /// Those that have unmistakable statements.
    const QUOTABLE: [Self; 7] =
        [Self::Hosts, Self::Zone, Self::Dnsmasq, Self::Unbound, Self::Firewall, Self::TorExits, Self::AdBlock];
}

/// Parses the lines of one text, which it must be given in their order.
#[derive(Default)]
struct StatementParser {
    zone: ZoneParser,
}

impl StatementParser {
    /// Parses the first of `lines` in the text's own syntax, or else as an unmistakable statement of another.
    fn parse_line<'t>(&mut self, own: Option<Syntax>, lines: &[&'t str]) -> Option<Statement<'t>> {
        let (line, below) = lines.split_first()?;
        let line = line.trim();
        if let Some(statement) = own.and_then(|syntax| self.parse_in_syntax(syntax, line, below)) {
            return Some(statement);
        }

        // Most lines of large lists are a bare value.
        if !line.bytes().any(|byte| matches!(byte, b' ' | b'\t' | b'|' | b'=' | b'#' | 0x80..)) {
            return None;
        }
        let line = strip_bullet(line);

        // Firewall statements cost most to parse, and only their sets in braces are unmistakable.
        let syntaxes = Syntax::QUOTABLE.into_iter().filter(|syntax| *syntax != Syntax::Firewall || line.contains('{'));
        let statements = syntaxes.map(|syntax| self.parse_in_syntax(syntax, line, below));
        statements.flatten().find(|statement| statement.is_unmistakable)
    }

    fn parse_in_syntax<'t>(&mut self, syntax: Syntax, line: &'t str, below: &[&'t str]) -> Option<Statement<'t>> {
        // `##.banner` is an ad-block rule.
        let is_comment =
            line.starts_with(';') || is_comment(line) && !(syntax == Syntax::AdBlock && line.starts_with('#'));
        if line.is_empty() || is_comment || line.len() > STATEMENT_BYTES_MAX {
            return None;
        }

        match syntax {
            Syntax::Hosts => resolver::parse_hosts_line(line),
            Syntax::Zone => self.zone.parse_line(line),
            Syntax::Dnsmasq => resolver::parse_dnsmasq_line(line),
            Syntax::Unbound => parse_before_comment(line, resolver::parse_unbound_line),
            Syntax::Bind => parse_before_comment(line, |code| resolver::parse_bind_line(code, below)),
            Syntax::Proxy => parse_before_comment(line, resolver::parse_proxy_line),
            Syntax::Firewall => parse_before_comment(line, firewall::parse_line),
            Syntax::NamedRanges => firewall::parse_named_range(line),
            Syntax::TorExits => firewall::parse_tor_line(line),
            Syntax::AdBlock => adblock::parse_line(line),
        }
    }
}

fn parse_before_comment<'t>(
    line: &'t str,
    parse: impl FnOnce(&'t str) -> Option<Statement<'t>>,
) -> Option<Statement<'t>> {
    let (code, comment) = split_trailing_remark(line);
    let statement = parse(code)?;
    Some(if statement.comment.is_empty() { Statement { comment, ..statement } } else { statement })
}

/// Maximum names in all sets together.
const NAMES_MAX: usize = 2_000_000;

/// The names that the rules of one text block and allow.
#[derive(Default)]
struct RuleIndex {
    /// Names with a rule for exactly that name.
    blocked: HashSet<String>,
    /// Names whose subdomains are blocked.
    blocked_below: HashSet<String>,
    /// Names whose exception overrides all rules below them.
    allowed_below: HashSet<String>,
    /// Names with an exception somewhere below them.
    above_exception: HashSet<String>,
}

impl RuleIndex {
    fn add(&mut self, statement: &Statement<'_>) -> Result<(), IntakeError> {
        if statement.scope == NameScope::Unstated {
            return Ok(());
        }

        for target in &statement.targets {
            let parent = target.strip_prefix("*.");
            let Some(name) = DomainName::read(parent.unwrap_or(target)) else { continue };
            let is_exact = parent.is_none() && statement.scope == NameScope::Exact;
            match statement.action {
                Action::Block if is_exact => self.blocked.extend([name.to_string()]),
                Action::Block => self.blocked_below.extend([name.to_string()]),
                Action::Allow | Action::AllowAll => {
                    let above = list_name_and_parents(name.as_str()).skip(usize::from(parent.is_none()));
                    self.above_exception.extend(above.map(str::to_owned));
                }
                _ => {}
            }
            if statement.action == Action::AllowAll && parent.is_none() {
                self.allowed_below.insert(name.to_string());
            }
        }

        let count =
            self.blocked.len() + self.blocked_below.len() + self.allowed_below.len() + self.above_exception.len();
        if count > NAMES_MAX { Err(IntakeError::limit_error(NAMES_MAX, "names in rules")) } else { Ok(()) }
    }

    /// The values for one target of a rule. Empty if it is no name, address or URL.
    fn parse_target(&self, statement: &Statement<'_>, target: &str) -> Vec<ListValue> {
        let mut values = match cell::parse_leading_range(&[target], TypeHint::Any) {
            Some((networks, _)) => networks,
            None => match ListValue::from_word(target, TypeHint::Url) {
                Some(host) if host.is_host() => self.apply_scope_and_exceptions(statement, host),
                other => other.into_iter().filter(|it| it.is_for_detection() && it.type_name != "email-src").collect(),
            },
        };

        for value in &mut values {
            value.is_announced = true;
            if statement.action == Action::BlockSometimes {
                value.ambiguity = Some(TypeAmbiguity::ConditionalRule);
            }
        }
        values
    }

    /// A `domain` blocks the names below it, and a `hostname` does not.
    fn apply_scope_and_exceptions(&self, statement: &Statement<'_>, host: ListValue) -> Vec<ListValue> {
        let name = host.value.trim_start_matches("*.");
        let is_wildcard = name.len() < host.value.len();

        // A zone needs two records for what is one value here.
        let is_pair = self.blocked.contains(name) && self.blocked_below.contains(name);
        let is_domain = is_pair || statement.scope == NameScope::WithSubdomains && !is_wildcard;
        let value = match statement.scope {
            NameScope::Unstated => host.clone(),
            _ if is_domain => ListValue::new("domain", name.to_owned()),
            _ => ListValue::new("hostname", host.value.clone()),
        };
        if statement.action != Action::Block {
            return vec![value];
        }

        let overridden = |value| ListValue { ambiguity: Some(TypeAmbiguity::HasException), ..value };
        if list_name_and_parents(name).any(|parent| self.allowed_below.contains(parent)) {
            return vec![overridden(value)];
        }
        if !self.above_exception.contains(name) || !(is_wildcard || value.type_name == "domain") {
            return vec![value];
        }

        // Block lists have no exceptions, so only the name itself is blocked.
        let itself = (value.type_name == "domain").then(|| ListValue::new("hostname", name.to_owned()));
        itself.into_iter().chain([overridden(ListValue::new("hostname", format!("*.{name}")))]).collect()
    }
}

fn list_name_and_parents(name: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(name), |name| Some(name.split_once('.')?.1))
}
