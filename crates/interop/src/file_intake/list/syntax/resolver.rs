//! Hosts files, and the statements with which resolvers and proxies block names.

use std::net::IpAddr;

use super::statement::{Action, NameScope, Statement};
use crate::file_intake::list::entry::is_sink_address;
use crate::file_intake::list::hint::has_word;
use crate::values::observable::DomainName;

/// Unbound's types of zone that keep a query from being resolved.
const BLOCKING_ZONE_TYPES: &str = "always_deny always_nodata always_null always_nxdomain always_refuse deny inform_deny inform_redirect redirect refuse static";
/// How many lines of a BIND `zone` statement are searched for its type.
const ZONE_LINES_MAX: usize = 8;

/// `0.0.0.0 a.example b.example`.
pub(super) fn parse_hosts_line(line: &str) -> Option<Statement<'_>> {
    let (address, rest) = line.split_once(char::is_whitespace)?;
    // Some lists shorten `0.0.0.0` to `0`, and macOS adds an interface, as in `fe80::1%lo0`.
    let is_short = address == "0";
    let address: IpAddr = if is_short { [0, 0, 0, 0].into() } else { address.split('%').next()?.parse().ok()? };

    let mut names = Vec::new();
    let mut rest = rest.trim_start();
    let mut has_local_name = false;
    loop {
        let (word, after) =
            rest.split_at(rest.find(|c: char| c.is_whitespace() || "#,;".contains(c)).unwrap_or(rest.len()));
        if is_local_name(word) {
            has_local_name = true;
        } else if word.contains('.') {
            names.push(word);
        } else {
            break;
        }
        rest = after.trim_start_matches(|c: char| c.is_whitespace() || c == ',');
    }

    let is_sink = is_sink_address(address);
    let is_mapping =
        (rest.is_empty() || rest.starts_with('#')) && names.iter().all(|name| DomainName::read(name).is_some());
    let action = match names.is_empty() {
        true if has_local_name || is_sink => Action::Nothing,
        false if is_sink => Action::Block,
        false if is_mapping => Action::Map(address),
        _ => return None,
    };
    let comment = rest.trim_start_matches(['#', ';', '/', '-', ' ']);
    Some(Statement {
        comment,
        is_unmistakable: is_sink && !is_short,
        ..Statement::new(action, NameScope::Unstated, names)
    })
}

fn is_local_name(name: &str) -> bool {
    matches!(name, "localhost" | "local" | "broadcasthost" | "0.0.0.0")
        || name.contains(".localdomain")
        || name.starts_with("ip6-") && !name.contains('.')
}

/// `address=/a.example/b.example/0.0.0.0`, `local=/a.example/` and `server=/a.example/`. SmartDNS has a space for `=`.
pub(super) fn parse_dnsmasq_line(line: &str) -> Option<Statement<'_>> {
    let (key, value) = line.split_once('/')?;
    let option = key.strip_suffix(['=', ' '])?.trim_end_matches(['=', ' ']).to_ascii_lowercase();
    let (value, description) = value.split_once(char::is_whitespace).unwrap_or((value, ""));
    let (names, answer) = value.rsplit_once('/')?;

    let action = match option.as_str() {
        "address" if answer == "-" => Action::Allow,
        "address" => Action::Block,
        "server" | "local" if answer.is_empty() || answer.parse().is_ok_and(is_sink_address) => Action::Block,
        // The names are passed on to another server.
        "server" | "local" => Action::Allow,
        _ => return None,
    };
    let names = names.split('/').map(|name| name.trim_start_matches('.'));
    Some(Statement {
        description,
        is_unmistakable: key.contains('='),
        ..Statement::new(action, NameScope::WithSubdomains, names)
    })
}

/// `local-zone: "a.example" always_nxdomain` and `local-data: "a.example A 0.0.0.0"`.
pub(super) fn parse_unbound_line(line: &str) -> Option<Statement<'_>> {
    let (key, value) = line.split_once(':')?;
    let mut words = split_unquoted_words(value);
    let statement = match (key.to_ascii_lowercase().as_str(), words.next()) {
        ("server", None) => return Some(Statement::directive()),
        ("local-data", Some(name)) => Statement::new(Action::Block, NameScope::Exact, [name]),
        ("local-zone", Some(name)) => match words.next()?.to_ascii_lowercase().as_str() {
            "always_transparent" | "transparent" | "typetransparent" => {
                Statement::new(Action::Allow, NameScope::WithSubdomains, [name])
            }
            kind if has_word(BLOCKING_ZONE_TYPES, kind) => {
                Statement::new(Action::Block, NameScope::WithSubdomains, [name])
            }
            _ => Statement::unsupported(),
        },
        _ => return None,
    };
    Some(statement.into_unmistakable())
}

/// `zone "a.example" { type master; file "null.zone"; };`, which can go on in the lines `below`.
pub(super) fn parse_bind_line<'t>(line: &'t str, below: &[&'t str]) -> Option<Statement<'t>> {
    let mut words = split_unquoted_words(line);
    match words.next() {
        Some(keyword) if keyword.eq_ignore_ascii_case("zone") => {}
        // The boot file of BIND 4 and Windows: `PRIMARY a.example blocked.dns`.
        Some("PRIMARY" | "primary") => {
            let name = words.next()?;
            return (words.count() == 1).then(|| Statement::new(Action::Block, NameScope::WithSubdomains, [name]));
        }
        None | Some("type" | "file" | "notify" | "forward" | "forwarders" | "allow-query" | "allow-update") => {
            return line.ends_with([';', '{']).then(Statement::directive);
        }
        _ => return None,
    }

    let name = words.next()?;
    let words = words.chain(below.iter().take(ZONE_LINES_MAX).flat_map(|line| split_unquoted_words(line)));
    let kind = words.take_while(|word| *word != "zone").skip_while(|word| !word.eq_ignore_ascii_case("type")).nth(1)?;
    if !has_word("master primary", &kind.to_ascii_lowercase()) || name.trim_end_matches('.').ends_with(".arpa") {
        return Some(Statement::unsupported());
    }
    Some(Statement::new(Action::Block, NameScope::WithSubdomains, [name]))
}

/// `.a.example` of Squid and rbldnsd, `-d a.example` of tracking protection lists, and `DOMAIN-SUFFIX,a.example,REJECT` of
/// Clash and Surge.
pub(super) fn parse_proxy_line(line: &str) -> Option<Statement<'_>> {
    if matches!(line, "msFilterList" | "payload:") || line.starts_with(": Expires") || line.starts_with(":127.") {
        return Some(Statement::directive());
    }
    for (prefix, action) in
        [(".", Action::Block), ("+.", Action::Block), ("-d ", Action::Block), ("+d ", Action::AllowAll)]
    {
        if let Some(name) = line.strip_prefix(prefix) {
            let is_name = name.contains('.') && !name.contains([' ', '\t', '/', ',', ';']);
            return is_name.then(|| Statement::new(action, NameScope::WithSubdomains, [name]));
        }
    }

    let mut fields =
        line.trim_start_matches(['-', ' ']).split(',').map(str::trim).filter(|field| *field != "no-resolve");
    let scope = match fields.next()? {
        "DOMAIN-SUFFIX" | "HOST-SUFFIX" => NameScope::WithSubdomains,
        "DOMAIN" | "IP-CIDR" | "IP-CIDR6" => NameScope::Exact,
        "DOMAIN-KEYWORD" | "DOMAIN-REGEX" => return Some(Statement::unsupported()),
        _ => return None,
    };
    let target = fields.next()?;
    let action = match (fields.next(), fields.next()) {
        (None | Some("REJECT" | "REJECT-DROP" | "reject"), None) => Action::Block,
        (Some("DIRECT" | "PROXY"), None) => Action::Allow,
        _ => return None,
    };
    Some(Statement::new(action, scope, [target]))
}

fn split_unquoted_words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c.is_whitespace() || "\"'“”{};".contains(c)).filter(|word| !word.is_empty())
}
