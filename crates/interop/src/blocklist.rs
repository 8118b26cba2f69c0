//! Indicators of any format as block lists: plain text, response policy zones and Suricata rules.
//!
//! Values are parsed and written anew, so that none can end its line or mean something else in a syntax.

use std::net::IpAddr;

use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::view::VerifiedView;
use ipnet::IpNet;

use crate::indicator::{Indicator, indicators};
use crate::labels::narrowest_tlp;
use crate::misp::server::{RULES_PREFIX_MIN, rules_for_value};
use crate::observable::{Observable, plain_value};
use crate::warninglist::WarningLists;

/// Longest name in a zone. DNS allows 253 characters together with a wildcard and the zone's own name, and one longer name would keep
/// the whole zone from loading.
const ZONE_NAME_BYTES_MAX: usize = 190;

/// How a list is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    /// One value per line.
    Text,
    /// A DNS response policy zone.
    Rpz,
    /// Suricata rules.
    Suricata,
}

/// The kinds of value by which a list can be filtered.
pub const KINDS: [&str; 7] = ["ip", "domain", "url", "email", "md5", "sha1", "sha256"];

/// What one value adds to a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// One of [`KINDS`], or `other` for what only rules cover.
    pub kind: &'static str,
    /// Its TLP; stricter if it has other limits on recipients, which no list can state.
    pub tlp: Tlp,
    /// When it expires, in POSIX seconds.
    pub valid_until: Option<u64>,
    /// Whole lines; `None` if it is on a warning list or must not be blocked.
    pub lines: Option<Box<str>>,
}

impl Syntax {
    /// What stands above the entries. `serial` must grow when they change.
    pub fn heading(self, tlp: Tlp, serial: u32) -> String {
        match self {
            Self::Text => String::new(),
            Self::Rpz => {
                format!(
                    "; {tlp}\n$TTL 300\n@ SOA localhost. root.localhost. {serial} 3600 600 604800 300\n@ NS localhost.\n"
                )
            }
            Self::Suricata => format!("# {tlp}\n"),
        }
    }

    /// The entries for the detection indicators of a view, as far as this syntax can express them.
    pub fn entries(self, schema: &dyn Schema, view: &VerifiedView, warnings: &WarningLists) -> Vec<Entry> {
        let mut entries = Vec::new();
        for indicator in indicators(schema, view).filter(|indicator| indicator.to_detect) {
            let is_harmless = is_false_positive(&indicator, warnings);
            let (tlp, valid_until) = (listed_tlp(&indicator), indicator.valid_until);
            let entry = |(kind, lines): (_, String)| Entry {
                kind,
                tlp,
                valid_until,
                lines: (!is_harmless).then(|| lines.into()),
            };
            entries.extend(self.lines(&indicator).into_iter().map(entry));
        }
        entries
    }

    fn lines(self, indicator: &Indicator) -> Vec<(&'static str, String)> {
        let values = indicator.observables.iter().map(without_port);
        let values = values.filter_map(|value| Some((kind_of(&value)?, value)));
        match self {
            Self::Text => values.filter_map(|(kind, value)| Some((kind, text_line(&value)?))).collect(),
            Self::Rpz => {
                let and_below = !indicator.type_name.starts_with("hostname");
                values.filter_map(|(kind, value)| Some((kind, zone_lines(&value, and_below)?))).collect()
            }
            Self::Suricata => {
                let kind = values.map(|(kind, _)| kind).next().unwrap_or("other");
                let value = plain_value(&indicator.type_name, &indicator.value);
                Vec::from_iter(value.and_then(|value| Some((kind, rules_for_value(&indicator.type_name, &value)?))))
            }
        }
    }
}

/// Whether machines must not act on an indicator: it is a local address, a very wide network, or on a warning list.
pub fn is_false_positive(indicator: &Indicator, warnings: &WarningLists) -> bool {
    indicator.observables.iter().any(is_harmless) || !warnings.find(&indicator.type_name, &indicator.value).is_empty()
}

/// The TLP of an indicator in a list: stricter than its own if it has other limits on recipients, which no list can state.
pub fn listed_tlp(indicator: &Indicator) -> Tlp {
    narrowest_tlp(&indicator.marking, &[])
}

fn without_port(value: &Observable) -> Observable {
    match value {
        Observable::Service(host, _) => host.clone().into(),
        value => value.clone(),
    }
}

fn kind_of(value: &Observable) -> Option<&'static str> {
    Some(match value {
        Observable::Address(_) | Observable::Network(_) => "ip",
        Observable::Domain(_) => "domain",
        Observable::Url(_) => "url",
        Observable::Mailbox(_) => "email",
        Observable::Digest(digest) => match digest.to_string().len() {
            32 => "md5",
            40 => "sha1",
            64 => "sha256",
            _ => return None,
        },
        _ => return None,
    })
}

fn network_of(value: &Observable) -> Option<IpNet> {
    match without_port(value) {
        Observable::Address(address) => Some(address.into()),
        Observable::Network(network) => Some(network.trunc()),
        _ => None,
    }
}

/// Addresses that every network uses itself, and networks that are nobody's alone.
fn is_harmless(value: &Observable) -> bool {
    network_of(value).is_some_and(|network| match network.network() {
        IpAddr::V4(first) => {
            let is_local =
                first.is_private() || first.is_link_local() || matches!(first.octets(), [0 | 127 | 224.., ..]);
            is_local || network.prefix_len() < RULES_PREFIX_MIN.0
        }
        // Only 2000::/3 is public.
        IpAddr::V6(first) => {
            !matches!(first.segments(), [0x2000..0x4000, ..]) || network.prefix_len() < RULES_PREFIX_MIN.1
        }
    })
}

fn text_line(value: &Observable) -> Option<String> {
    let text = value.to_string();
    // Readers take `#` and `;` for comments, and spreadsheets `=` and `+` for formulas.
    let starts_plainly = text.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '_');
    (starts_plainly && text.bytes().all(|byte| byte.is_ascii_graphic())).then(|| text + "\n")
}

/// Records that answer NXDOMAIN for a name, or for every name that resolves into a network.
fn zone_lines(value: &Observable, and_below: bool) -> Option<String> {
    if let Some(network) = network_of(value) {
        let written = network.network().to_string().replace("::", ":zz:");
        let labels: Vec<&str> = written.rsplit(['.', ':']).filter(|label| !label.is_empty()).collect();
        return Some(format!("{}.{}.rpz-ip CNAME .\n", network.prefix_len(), labels.join(".")));
    }
    let Observable::Domain(name) = value else { return None };
    let name = name.as_str();
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_'));
    // Below `rpz-ip`, `rpz-client-ip` and the like, a name would block something else.
    let is_trigger = name.rsplit('.').next().is_some_and(|top| top.starts_with("rpz-"));
    let below = if and_below { format!("*.{name} CNAME .\n") } else { String::new() };
    (is_plain && !is_trigger && name.len() <= ZONE_NAME_BYTES_MAX).then(|| format!("{name} CNAME .\n{below}"))
}

#[cfg(test)]
mod tests {
    use cresset_protocol::object::attribute_tree::AttributeSeed;
    use cresset_protocol::object::schema::MispSchema;
    use cresset_protocol::suite::Suite;
    use serde_json::json;

    use super::*;
    use crate::Format;
    use crate::misp::MispFormat;
    use crate::warninglist::WarningList;

    fn written(syntax: Syntax, type_name: &str, value: &str) -> String {
        let event = json!({ "Event": {
            "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1", "Tag": [{ "name": "tlp:green" }],
            "Attribute": [{ "type": type_name, "value": value, "to_ids": true }],
        }});
        let object = MispFormat.parse(event.to_string().as_bytes()).unwrap();
        let view = VerifiedView::of_own(object, Suite::Hybrid2026, AttributeSeed::new([3; 32])).unwrap();
        let resolvers =
            json!({ "name": "resolvers", "version": 1, "description": "", "type": "cidr", "list": ["9.9.9.9"] });
        let warnings = WarningLists::new(vec![WarningList::parse(resolvers.to_string().as_bytes()).unwrap()]);
        syntax.entries(&MispSchema, &view, &warnings).into_iter().filter_map(|entry| entry.lines).collect()
    }

    #[test]
    fn values_are_written_in_canonical_form() {
        assert_eq!(written(Syntax::Text, "domain|ip", "Evil[.]example|203.0.113.7"), "evil.example\n203.0.113.7\n");
        assert_eq!(written(Syntax::Text, "url", "hxxp://evil.example/a b"), "http://evil.example/a%20b\n");
        assert_eq!(written(Syntax::Rpz, "domain", "Evil.example."), "evil.example CNAME .\n*.evil.example CNAME .\n");
        assert_eq!(written(Syntax::Rpz, "hostname", "a.evil.example"), "a.evil.example CNAME .\n");
        assert_eq!(written(Syntax::Rpz, "ip-dst", "203.0.113.7/24"), "24.0.113.0.203.rpz-ip CNAME .\n");
        assert_eq!(written(Syntax::Rpz, "ip-dst", "2001:db8::1"), "128.1.zz.db8.2001.rpz-ip CNAME .\n");
        assert_eq!(written(Syntax::Rpz, "ip-dst", "2001:db8::/32"), "32.zz.db8.2001.rpz-ip CNAME .\n");
        assert_eq!(written(Syntax::Rpz, "url", "http://shared.example/a"), "");
        assert!(
            written(Syntax::Suricata, "ip-src", "203.0.113.7")
                .starts_with("alert ip 203.0.113.7 any -> $HOME_NET any (")
        );
    }

    #[test]
    fn nothing_blocks_local_addresses_wide_networks_or_warned_values() {
        for value in
            ["127.0.0.1", "10.1.2.3", "0.0.0.0/0", "128.0.0.0/1", "255.255.255.255", "::1", "fe80::1", "9.9.9.9"]
        {
            for syntax in [Syntax::Text, Syntax::Rpz, Syntax::Suricata] {
                assert_eq!(written(syntax, "ip-dst", value), "", "{syntax:?} {value}");
            }
        }
    }

    #[test]
    fn a_value_cannot_become_syntax() {
        let long = format!("{0}.{0}.{0}.example", "a".repeat(63));
        for value in
            ["a.example CNAME .\n*", "a.example\n$INCLUDE zone", "0.0.0.0.0.rpz-client-ip", "*.example", "@", &long]
        {
            assert_eq!(written(Syntax::Rpz, "domain", value), "", "{value}");
        }
        assert_eq!(written(Syntax::Text, "email-src", "=cmd@evil.example"), "");
        assert!(written(Syntax::Text, "url", "http://evil.example/a\ngood.example").lines().count() <= 1);
        let rule = written(Syntax::Suricata, "user-agent", "a\"; sid:1;)\npass ip any any -> any any (");
        assert!(rule.lines().count() == 1 && rule.matches("sid:").count() == 1, "{rule}");
    }
}
