//! Reads block lists that are written for a program: zones, hosts files, ad-block rules, and the configuration of
//! resolvers and firewalls.
//!
//! The syntax is recognised once for a text. Its lines are then statements or bare values, and no value is guessed from
//! the words of any other line. A text without a syntax can still quote unmistakable statements.
//!
//! DNS response policy zones are master files (RFC 1035 5.1) whose records say which names and addresses to block.

mod statement;

use std::collections::HashSet;
use std::net::IpAddr;

use ipnet::IpNet;

use self::statement::NameScope;
use super::attribute::ParsedRow;
use super::cell::{self, starts_with_scheme};
use super::entry::{ListValue, TypeAmbiguity};
use super::hint::TypeHint;
use super::line::{is_comment, parse_row, split_trailing_remark, strip_bullet};
use super::prose::remark_needs_review;
use super::table::Header;
use crate::formats::intake::IntakeError;
use crate::values::observable::DomainName;

pub(super) use self::statement::{Action, Statement};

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
        if self.0.first().is_some_and(|(line, _)| statement::is_header(line)) {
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
    for statement in lines.iter().filter_map(|line| statement::parse_hosts_line(line.trim())) {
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
            Syntax::Hosts => statement::parse_hosts_line(line),
            Syntax::Zone => self.zone.parse_line(line),
            Syntax::Dnsmasq => statement::parse_dnsmasq_line(line),
            Syntax::Unbound => parse_before_comment(line, statement::parse_unbound_line),
            Syntax::Bind => parse_before_comment(line, |code| statement::parse_bind_line(code, below)),
            Syntax::Proxy => parse_before_comment(line, statement::parse_proxy_line),
            Syntax::Firewall => parse_before_comment(line, statement::parse_firewall_line),
            Syntax::NamedRanges => statement::parse_named_range(line),
            Syntax::TorExits => statement::parse_tor_line(line),
            Syntax::AdBlock => statement::parse_adblock_line(line),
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

const RECORD_TYPES: [&str; 9] = ["CNAME", "A", "AAAA", "SOA", "NS", "TXT", "MX", "DNAME", "ZONEMD"];
/// Longest name (RFC 1035 2.3.4). It limits what an origin adds to every record.
const NAME_BYTES_MAX: usize = 255;
/// Owner, time to live, class, type and the first word of the data.
const FIELDS_MAX: usize = 5;

/// What the lines so far mean for the next record. Names are in lower case, without the final dot.
#[derive(Default)]
struct ZoneParser {
    origin: String,
    /// The zone's own name, which is no part of the names that it blocks. Empty while unknown.
    apex: String,
    /// The last owner, which a record without one repeats.
    owner: String,
    has_header: bool,
    is_in_brackets: bool,
}

impl ZoneParser {
    fn parse_line<'t>(&mut self, line: &'t str) -> Option<Statement<'t>> {
        let (code, comment) = line.split_once([';', '#']).unwrap_or((line, ""));
        if !self.is_in_brackets && !code.contains([' ', '\t']) {
            return None;
        }

        let fields: Vec<&str> = code.split_whitespace().take(FIELDS_MAX).collect();
        let statement = match self.parse_directive(&fields).or_else(|| self.parse_record(&fields)) {
            // A TXT record may say who can have the zone.
            Some(_) if code.split('"').nth(1).is_some_and(remark_needs_review) => Statement::unsupported(),
            Some(statement) => statement,
            None if self.is_in_brackets && fields.iter().all(|field| is_soa_field(field)) => Statement::directive(),
            None => return None,
        };

        let is_open = (self.is_in_brackets || code.contains('(')) && !code.contains(')');
        self.is_in_brackets = is_open && statement.action == Action::Nothing;
        Some(Statement { comment, ..statement })
    }

    fn parse_directive(&mut self, fields: &[&str]) -> Option<Statement<'static>> {
        let [keyword, argument, ..] = fields else { return None };
        match keyword.strip_prefix('$')?.to_ascii_uppercase().as_str() {
            "TTL" => {}
            "ORIGIN" => {
                self.origin = self.to_absolute_name(argument)?;
                if self.apex.is_empty() {
                    self.apex.clone_from(&self.origin);
                }
            }
            "INCLUDE" | "GENERATE" => return Some(Statement::unsupported()),
            _ => return None,
        }
        self.has_header = true;
        Some(Statement::directive().into_unmistakable())
    }

    fn parse_record(&mut self, fields: &[&str]) -> Option<Statement<'static>> {
        // Pasted zones lose their indentation, so the fields show whether the owner is left out.
        let (first, after_owner) = fields.split_first()?;
        let (record_type, data) = match split_type_and_data(after_owner) {
            Some(record) if !is_ttl_or_class(first) => {
                self.owner = self.to_absolute_name(first)?;
                record
            }
            _ if self.has_header => split_type_and_data(fields)?,
            _ => return None,
        };

        match record_type {
            "SOA" => {
                self.apex.clone_from(&self.owner);
                self.has_header = true;
                Some(Statement::directive())
            }
            "CNAME" | "A" | "AAAA" if self.owner != self.apex => self.parse_policy(record_type, data),
            _ => self.has_header.then(Statement::directive),
        }
    }

    /// Reads what a record does with its owner.
    fn parse_policy(&self, record_type: &str, data: &str) -> Option<Statement<'static>> {
        let data = data.to_ascii_lowercase();
        let is_policy = record_type == "CNAME" && (data == "." || data == "*." || data.starts_with("rpz-"));
        // Without a header, other records are rather the answers to a look-up.
        if !is_policy && !self.has_header {
            return None;
        }

        let statement = match (self.parse_trigger(), data.trim_end_matches('.')) {
            (None, _) | (_, "rpz-tcp-only") => Statement::unsupported(),
            // An alias for itself is the older way to allow a name.
            (Some(target), alias) if alias == "rpz-passthru" || alias == target => {
                Statement::new(Action::Allow, NameScope::Exact, [target])
            }
            (Some(target), _) => Statement::new(Action::Block, NameScope::Exact, [target]),
        };
        Some(Statement { is_unmistakable: is_policy, ..statement })
    }

    /// The name or network that the owner stands for. `None` outside the zone, and for clients and name servers.
    fn parse_trigger(&self) -> Option<String> {
        let name = match self.apex.as_str() {
            "" => self.owner.as_str(),
            apex => self.owner.strip_suffix(apex)?.strip_suffix('.')?,
        };
        match name.rsplit_once('.')? {
            (labels, "rpz-ip") => Some(parse_reversed_network(labels)?.to_string()),
            _ if name.contains(".rpz-") => None,
            _ => Some(name.to_owned()),
        }
    }

    fn to_absolute_name(&self, written: &str) -> Option<String> {
        let name = match written.strip_suffix('.') {
            Some(absolute) => absolute.to_owned(),
            None if written == "@" => self.origin.clone(),
            None if self.origin.is_empty() => written.to_owned(),
            None => format!("{written}.{}", self.origin),
        };
        (name.len() <= NAME_BYTES_MAX).then(|| name.to_ascii_lowercase())
    }
}

fn split_type_and_data<'t>(fields: &[&'t str]) -> Option<(&'static str, &'t str)> {
    let mut rest = fields.iter().skip_while(|field| is_ttl_or_class(field));
    let written = rest.next()?;
    let record_type = RECORD_TYPES.into_iter().find(|name| name.eq_ignore_ascii_case(written))?;
    let data = *rest.next()?;
    let is_valid = !matches!(record_type, "A" | "AAAA") || data.parse::<IpAddr>().is_ok();
    is_valid.then_some((record_type, data))
}

fn is_ttl_or_class(field: &str) -> bool {
    let is_ttl = field.starts_with(|c: char| c.is_ascii_digit())
        && field.chars().all(|c| c.is_ascii_digit() || "smhdwSMHDW".contains(c));
    is_ttl || field.eq_ignore_ascii_case("IN")
}

fn is_soa_field(field: &str) -> bool {
    let field = field.trim_end_matches(')');
    field.is_empty() || field.ends_with('.') || is_ttl_or_class(field)
}

/// Parses `24.0.113.0.203` and `48.zz.db8.2001`.
fn parse_reversed_network(labels: &str) -> Option<IpNet> {
    let (length, address) = labels.split_once('.')?;
    let parts: Vec<&str> = address.rsplit('.').collect();
    let groups = parts.join(":");
    let ipv6 = match groups.split_once("zz") {
        Some((head, tail)) => format!("{}::{}", head.trim_end_matches(':'), tail.trim_start_matches(':')),
        None => groups,
    };
    let address = parts.join(".").parse().or_else(|_| ipv6.parse()).ok()?;
    IpNet::new(address, length.parse().ok()?).ok()
}
