//! Reads block lists that are written for a program: zones, hosts files, ad-block rules, and the configuration of resolvers
//! and firewalls.
//!
//! The syntax is recognised once for a text. Its lines are then statements or bare values, and no value is guessed from the
//! words of any other line. A text without a syntax can still quote unmistakable statements.

mod adblock;
mod detect;
mod firewall;
mod parser;
mod resolver;
mod rules;
mod statement;
mod zone;

use std::net::IpAddr;

pub(super) use statement::{Action, Statement};

use super::parsed_row::ParsedRow;
use crate::formats::intake::IntakeError;
use detect::Sample;
use parser::{StatementParser, Syntax};
use rules::RuleIndex;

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
        let mut sinkholes = detect::find_sinkholes(lines);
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
