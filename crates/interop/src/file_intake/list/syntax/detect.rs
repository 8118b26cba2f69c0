//! Recognises the syntax of a whole text.

use std::net::IpAddr;

use super::parser::{StatementParser, Syntax};
use super::statement::Action;
use super::{adblock, resolver};
use crate::file_intake::list::entry::ListValue;
use crate::file_intake::list::hint::TypeHint;
use crate::file_intake::list::line::{is_comment, parse_row, split_trailing_remark};
use crate::file_intake::list::table::Header;
use crate::file_intake::list::url::starts_with_scheme;

/// This many lines are sampled from the top, and about as many from the rest.
const SAMPLED_LINES: usize = 100;
/// A text has a syntax only with more than this many statements for each line that has values in another form.
const STATEMENTS_PER_OTHER_ROW: usize = 3;
/// A shorter list of names may be an analyst's, who puts a file among the hosts.
const NAME_LIST_LINES_MIN: usize = 50;

/// Lines other than comments, each with those below it.
pub(super) struct Sample<'t>(Vec<(&'t str, &'t [&'t str])>);

impl<'t> Sample<'t> {
    pub(super) fn from_lines(lines: &'t [&'t str]) -> Self {
        let all = lines.iter().enumerate().filter_map(|(index, line)| Some((line.trim(), lines.get(index..)?)));
        let mut content = all.filter(|(line, _)| !line.is_empty() && !is_comment(line) && !line.starts_with(';'));
        let mut sample: Vec<_> = content.by_ref().take(SAMPLED_LINES).collect();
        sample.extend(content.step_by(lines.len() / SAMPLED_LINES + 1));
        Self(sample)
    }

    /// `None` for free text and tables. `has_sinkhole` says that all names are mapped to one address.
    pub(super) fn detect_syntax(&self, has_sinkhole: bool) -> Option<Syntax> {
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
    pub(super) fn is_name_list(&self) -> bool {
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
    pub(super) fn is_url_list(&self) -> bool {
        let lines = || self.0.iter().map(|(line, _)| *line).filter(|line| line.contains('.'));
        let bare = lines().filter(|line| !line.contains(char::is_whitespace)).count();
        lines().all(starts_with_scheme) && 2 * bare >= lines().count()
    }
}

/// The address of a warning page: the one of each family to which a hosts file maps its names. Empty if they differ.
pub(super) fn find_sinkholes(lines: &[&str]) -> Vec<IpAddr> {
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
