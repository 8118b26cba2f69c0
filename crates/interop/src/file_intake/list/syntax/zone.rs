//! DNS response policy zones: master files (RFC 1035 5.1) whose records say which names and addresses to block.

use std::net::IpAddr;

use ipnet::IpNet;

use super::statement::{Action, NameScope, Statement};
use crate::file_intake::list::prose::remark_needs_review;

const RECORD_TYPES: [&str; 9] = ["CNAME", "A", "AAAA", "SOA", "NS", "TXT", "MX", "DNAME", "ZONEMD"];
/// Longest name (RFC 1035 2.3.4). It limits what an origin adds to every record.
const NAME_BYTES_MAX: usize = 255;
/// Owner, time to live, class, type and the first word of the data.
const FIELDS_MAX: usize = 5;

/// What the lines so far mean for the next record. Names are in lower case, without the final dot.
#[derive(Default)]
pub(super) struct ZoneParser {
    origin: String,
    /// The zone's own name, which is no part of the names that it blocks. Empty while unknown.
    apex: String,
    /// The last owner, which a record without one repeats.
    owner: String,
    has_header: bool,
    is_in_brackets: bool,
}

impl ZoneParser {
    pub(super) fn parse_line<'t>(&mut self, line: &'t str) -> Option<Statement<'t>> {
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
