//! The table of syntaxes, and the parser that applies one of them to a line.

use super::statement::Statement;
use super::zone::ZoneParser;
use super::{adblock, firewall, resolver};
use crate::file_intake::list::line::{is_comment, split_trailing_remark, strip_bullet};

/// A longer line is not a statement. This limits the values that are held before they are counted.
const STATEMENT_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Syntax {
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
    pub(super) const ALL: [Self; 10] = [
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
pub(super) struct StatementParser {
    zone: ZoneParser,
}

impl StatementParser {
    /// Parses the first of `lines` in the text's own syntax, or else as an unmistakable statement of another.
    pub(super) fn parse_line<'t>(&mut self, own: Option<Syntax>, lines: &[&'t str]) -> Option<Statement<'t>> {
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

    pub(super) fn parse_in_syntax<'t>(
        &mut self,
        syntax: Syntax,
        line: &'t str,
        below: &[&'t str],
    ) -> Option<Statement<'t>> {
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
