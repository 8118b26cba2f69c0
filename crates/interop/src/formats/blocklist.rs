//! Indicators of any format as block lists: plain text, response policy zones and Suricata rules.
//!
//! Values are parsed and serialised again, so that they cannot inject line breaks or syntax.

use std::net::IpAddr;

use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::schema::MispSchema;
use ipnet::IpNet;

use super::benign::Guard;
use super::indicator::{Indicator, extract_observables};
use super::misp::suricata::{RULE_VALUE_TYPES, build_rules_for_value, can_build_rules};
use crate::values::labelling::choose_tlp_to_write;
use crate::values::observable::{DomainName, Observable, plain_value};

/// Longest name in a zone. DNS allows 253 characters together with a wildcard and the zone's own name, and one longer name would keep
/// the whole zone from loading.
const ZONE_NAME_BYTES_MAX: usize = 190;

/// How a list is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum BlockListSyntax {
    /// One value per line.
    Text,
    /// A DNS response policy zone.
    Rpz,
    /// Suricata rules.
    Suricata,
}

/// The kinds of value by which a list can be filtered.
pub const KINDS: [&str; 7] = ["ip", "domain", "url", "email", "md5", "sha1", "sha256"];

/// A value of an indicator, from which its lines in every syntax can be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockListValue {
    /// In canonical form, without a port.
    pub text: String,
    /// What its Suricata rules look for, such as the address with its port; empty if that is `text`.
    pub pattern: String,
    /// How the value is written in each syntax.
    pub form: BlockListForm,
}

/// The kind of a [`BlockListValue`], and which lines it has in each syntax. It takes five bytes, so that millions can be cached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BlockListForm {
    /// Index into [`KINDS`]; out of range for `other`.
    kind: u8,
    in_text: bool,
    in_zone: bool,
    covers_subdomains: bool,
    /// Index into [`RULE_VALUE_TYPES`]; out of range if the value has no rules.
    rule_type: u8,
}

impl BlockListForm {
    const NONE: Self =
        Self { kind: u8::MAX, in_text: false, in_zone: false, covers_subdomains: false, rule_type: u8::MAX };

    /// One of [`KINDS`], or `other` for values that only Suricata rules can express.
    pub fn kind(self) -> &'static str {
        KINDS.get(usize::from(self.kind)).copied().unwrap_or("other")
    }

    /// Identifies how the value is written in `syntax`; `None` if it cannot be. In a zone, the highest variant covers the others.
    pub fn variant(self, syntax: BlockListSyntax) -> Option<u8> {
        match syntax {
            BlockListSyntax::Text => self.in_text.then_some(0),
            BlockListSyntax::Rpz => self.in_zone.then_some(u8::from(self.covers_subdomains)),
            BlockListSyntax::Suricata => self.rule_type().map(|_| self.rule_type),
        }
    }

    /// Whether the guard excludes the value with this form and text. Each half of a composite value is checked by itself, because a
    /// malicious domain often resolves to a benign shared address.
    pub fn is_benign(self, text: &str, guard: &Guard) -> bool {
        let reason = match self.rule_type() {
            Some(name) if self.kind() == "other" => guard.benign_reason_for_typed_value(
                name,
                text,
                &extract_observables(name, MispSchema::type_named(name), text),
            ),
            _ => {
                // The general parser tries names last, which costs more than the check itself. A wildcard counts as its domain.
                let domain =
                    if self.kind() == "domain" { DomainName::new(text.trim_start_matches("*.")) } else { None };
                guard.check(&domain.map_or_else(|| Observable::read(text), Observable::Domain))
            }
        };
        reason.is_some()
    }

    /// Encodes the form for a cache. The encoding may change between releases.
    pub fn to_bytes(self) -> [u8; 5] {
        [self.kind, self.in_text.into(), self.in_zone.into(), self.covers_subdomains.into(), self.rule_type]
    }

    /// The inverse of [`Self::to_bytes`].
    pub fn from_bytes([kind, in_text, in_zone, and_below, rule_type]: [u8; 5]) -> Self {
        Self { kind, in_text: in_text != 0, in_zone: in_zone != 0, covers_subdomains: and_below != 0, rule_type }
    }

    fn rule_type(self) -> Option<&'static str> {
        RULE_VALUE_TYPES.get(usize::from(self.rule_type)).copied()
    }
}

/// The values of an indicator that some syntax can express, whether or not it is fit for detection.
pub fn values(indicator: &Indicator) -> Vec<BlockListValue> {
    let type_name = indicator.type_name.as_str();
    let mut values: Vec<BlockListValue> =
        indicator.observables.iter().filter_map(|observable| to_list_value(observable, type_name)).collect();
    values.extend(indicator.wildcard_domain().as_ref().map(to_wildcard_value));

    if type_name == "domain|ip" {
        assign_suricata_rules_per_component(&mut values);
    } else if let Some(pattern) = plain_value(type_name, &indicator.value)
        && can_build_rules(type_name, &pattern)
    {
        attach_rules_to_first_value(&mut values, type_name, pattern);
    }
    values
}

/// Gives each half of a composite value its own Suricata rules, so that either can leave the list separately.
fn assign_suricata_rules_per_component(values: &mut [BlockListValue]) {
    for value in values {
        let half_type = if value.form.kind() == "ip" { "ip-dst" } else { "domain" };
        if can_build_rules(half_type, &value.text) {
            value.form.rule_type = find_name_index(&RULE_VALUE_TYPES, half_type);
        }
    }
}

/// Attaches an indicator's one set of Suricata rules to its first value.
fn attach_rules_to_first_value(values: &mut Vec<BlockListValue>, type_name: &str, pattern: String) {
    let rule_type = find_name_index(&RULE_VALUE_TYPES, type_name);
    if let Some(first) = values.first_mut() {
        first.form.rule_type = rule_type;
        first.pattern = if first.text == pattern { String::new() } else { pattern };
    } else {
        // Only Suricata rules can express this value.
        let form = BlockListForm { rule_type, ..BlockListForm::NONE };
        values.push(BlockListValue { text: pattern, pattern: String::new(), form });
    }
}

/// Converts an observable for text lists and zones, without Suricata rules. `None` if lists have no values of its kind.
fn to_list_value(observable: &Observable, type_name: &str) -> Option<BlockListValue> {
    let value = strip_port(observable);
    let kind = classify_list_value(&value)?;
    let text = value.to_string();

    let form = BlockListForm {
        kind: find_name_index(&KINDS, kind),
        in_text: is_safe_list_line(&text),
        in_zone: kind == "ip" || (kind == "domain" && is_safe_rpz_name(&text)),
        covers_subdomains: kind == "domain" && !type_name.starts_with("hostname"),
        ..BlockListForm::NONE
    };
    Some(BlockListValue { text, pattern: String::new(), form })
}

/// Converts a wildcard for zones. Text lists leave it out, because their readers do not agree on what `*` means.
fn to_wildcard_value(domain: &DomainName) -> BlockListValue {
    let kind = find_name_index(&KINDS, "domain");
    let form = BlockListForm { kind, in_zone: is_safe_rpz_name(domain.as_str()), ..BlockListForm::NONE };
    BlockListValue { text: format!("*.{domain}"), pattern: String::new(), form }
}

fn find_name_index(names: &[&str], name: &str) -> u8 {
    names.iter().position(|known| *known == name).and_then(|at| u8::try_from(at).ok()).unwrap_or(u8::MAX)
}

impl BlockListSyntax {
    /// A line that loaders skip. `text` must be one line.
    pub fn comment(self, text: &str) -> String {
        format!("{} {text}\n", if self == Self::Rpz { ';' } else { '#' })
    }

    /// Appends the lines of a [`BlockListValue`], given by its fields.
    pub fn write(self, form: BlockListForm, text: &str, pattern: &str, lines: &mut String) {
        match self {
            Self::Text if form.in_text => lines.extend([text, "\n"]),
            Self::Rpz if form.in_zone && form.kind() == "ip" => write_rpz_ip_record(text, lines),
            Self::Rpz if form.in_zone => {
                lines.extend([text, " CNAME .\n"]);
                if form.covers_subdomains {
                    lines.extend(["*.", text, " CNAME .\n"]);
                }
            }
            Self::Suricata => {
                let value = if pattern.is_empty() { text } else { pattern };
                lines.extend(form.rule_type().and_then(|type_name| build_rules_for_value(type_name, value)));
            }
            Self::Text | Self::Rpz => {}
        }
    }

    /// The list's header. `serial` must increase when the entries change.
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
}

/// The TLP of an indicator in a list, made stricter if it has other recipient limits, which a list cannot express.
pub fn listed_tlp(indicator: &Indicator) -> Tlp {
    choose_tlp_to_write(&indicator.marking, &[])
}

fn strip_port(value: &Observable) -> Observable {
    match value {
        Observable::Service(host, _) => host.clone().into(),
        value => value.clone(),
    }
}

fn classify_list_value(value: &Observable) -> Option<&'static str> {
    Some(match value {
        Observable::Address(_) | Observable::Network(_) => "ip",
        Observable::Domain(_) => "domain",
        Observable::Url(_) => "url",
        Observable::Mailbox(_) => "email",
        Observable::Digest(digest) => KINDS.into_iter().find(|kind| *kind == digest.misp_type())?,
        _ => return None,
    })
}

fn is_safe_list_line(text: &str) -> bool {
    // List loaders treat `#` and `;` as comments, and spreadsheets treat `=` and `+` as formulas.
    let starts_plainly = text.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '_');
    starts_plainly && text.bytes().all(|byte| byte.is_ascii_graphic())
}

fn is_safe_rpz_name(name: &str) -> bool {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_'));
    // Below `rpz-ip`, `rpz-client-ip` and the like, a name would block something else.
    let is_trigger = name.rsplit('.').next().is_some_and(|top| top.starts_with("rpz-"));
    is_plain && !is_trigger && name.len() <= ZONE_NAME_BYTES_MAX
}

/// The record that answers NXDOMAIN for every name that resolves into a network.
fn write_rpz_ip_record(text: &str, lines: &mut String) {
    // Most are single IPv4 addresses, whose text is canonical.
    if !text.bytes().any(|byte| matches!(byte, b'/' | b':')) {
        return write_rpz_ip_labels("32", text.rsplit('.'), lines);
    }

    let Ok(network) = text.parse::<IpAddr>().map(IpNet::from).or_else(|_| text.parse::<IpNet>()) else { return };
    let written = network.network().to_string().replace("::", ":zz:");
    let labels = written.rsplit(['.', ':']).filter(|label| !label.is_empty());
    write_rpz_ip_labels(&network.prefix_len().to_string(), labels, lines);
}

fn write_rpz_ip_labels<'a>(prefix_length: &str, labels: impl Iterator<Item = &'a str>, lines: &mut String) {
    lines.push_str(prefix_length);
    for label in labels {
        lines.push('.');
        lines.push_str(label);
    }
    lines.push_str(".rpz-ip CNAME .\n");
}

#[cfg(test)]
mod tests {
    use cresset_protocol::object::attribute_tree::AttributeSeed;
    use cresset_protocol::suite::Suite;
    use serde_json::json;

    use super::*;
    use crate::Format;
    use crate::formats::indicator::indicators;
    use crate::formats::misp::MispFormat;
    use cresset_protocol::object::view::VerifiedView;

    fn written(syntax: BlockListSyntax, type_name: &str, value: &str) -> String {
        let event = json!({ "Event": {
            "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1", "Tag": [{ "name": "tlp:green" }],
            "Attribute": [{ "type": type_name, "value": value, "to_ids": true }],
        }});
        let object = MispFormat.parse(event.to_string().as_bytes()).unwrap();
        let view = VerifiedView::of_own(object, Suite::Hybrid2026, AttributeSeed::new([3; 32])).unwrap();

        let mut lines = String::new();
        for value in indicators(&MispSchema, &view).flat_map(|indicator| values(&indicator)) {
            syntax.write(value.form, &value.text, &value.pattern, &mut lines);
        }
        lines
    }

    #[test]
    fn values_are_written_in_canonical_form() {
        assert_eq!(
            written(BlockListSyntax::Text, "domain|ip", "Evil[.]example|203.0.113.7"),
            "evil.example\n203.0.113.7\n"
        );
        assert_eq!(written(BlockListSyntax::Text, "url", "hxxp://evil.example/a b"), "http://evil.example/a%20b\n");
        assert_eq!(
            written(BlockListSyntax::Rpz, "domain", "Evil.example."),
            "evil.example CNAME .\n*.evil.example CNAME .\n"
        );
        assert_eq!(written(BlockListSyntax::Rpz, "hostname", "a.evil.example"), "a.evil.example CNAME .\n");
        assert_eq!(written(BlockListSyntax::Rpz, "ip-dst", "203.0.113.7/24"), "24.0.113.0.203.rpz-ip CNAME .\n");
        assert_eq!(written(BlockListSyntax::Rpz, "ip-dst", "2001:db8::1"), "128.1.zz.db8.2001.rpz-ip CNAME .\n");
        assert_eq!(written(BlockListSyntax::Rpz, "ip-dst", "2001:db8::/32"), "32.zz.db8.2001.rpz-ip CNAME .\n");
        assert_eq!(written(BlockListSyntax::Rpz, "url", "http://shared.example/a"), "");
        assert!(
            written(BlockListSyntax::Suricata, "ip-src", "203.0.113.7")
                .starts_with("alert ip 203.0.113.7 any -> $HOME_NET any (")
        );
    }

    #[test]
    fn a_wildcard_blocks_only_the_names_below_its_domain() {
        for type_name in ["domain", "hostname"] {
            assert_eq!(written(BlockListSyntax::Rpz, type_name, "*.Evil[.]example"), "*.evil.example CNAME .\n");
            assert_eq!(written(BlockListSyntax::Text, type_name, "*.evil.example"), "");
        }
        assert_eq!(written(BlockListSyntax::Rpz, "filename", "*.backup.zip"), "");
        assert_eq!(written(BlockListSyntax::Rpz, "domain", "*.0.rpz-client-ip"), "");
    }

    #[test]
    fn every_type_with_rules_gets_them() {
        for (type_name, value) in [
            ("ip-dst", "203.0.113.7"),
            ("ip-src", "203.0.113.7"),
            ("ip-dst|port", "203.0.113.7|443"),
            ("ip-src|port", "203.0.113.7|443"),
            ("domain", "evil.example"),
            ("hostname", "a.evil.example"),
            ("hostname|port", "a.evil.example|443"),
            ("url", "http://evil.example/a"),
            ("user-agent", "Evil/1.0"),
            ("ja3-fingerprint-md5", "e7d705a3286e19ea42f587b344ee6865"),
            ("filename", "invoice.exe"),
            ("email-attachment", "invoice.exe"),
        ] {
            assert_eq!(
                Some(written(BlockListSyntax::Suricata, type_name, value)),
                build_rules_for_value(type_name, value)
            );
        }
        assert_eq!(written(BlockListSyntax::Suricata, "domain|ip", "evil.example|203.0.113.7").lines().count(), 4);
    }

    #[test]
    fn names_of_files_and_apps_are_not_blocked_as_domains() {
        for (type_name, value) in [
            ("email-attachment", "invoice.zip"),
            ("attachment", "invoice.zip"),
            ("malware-sample", "invoice.zip"),
            ("mobile-application-id", "com.example.app"),
            ("mutex", "bank.example"),
            ("mutex", "bank.example:443"),
            ("email-subject", "bank.example"),
            ("regkey|value", "HKCU\\Run|update.sh"),
        ] {
            for syntax in [BlockListSyntax::Text, BlockListSyntax::Rpz] {
                assert_eq!(written(syntax, type_name, value), "", "{syntax:?} {type_name}");
            }
        }
        for type_name in ["domain", "hostname", "url", "text", "own-type"] {
            assert_eq!(written(BlockListSyntax::Text, type_name, "invoice.zip"), "invoice.zip\n", "{type_name}");
        }
    }

    #[test]
    fn nothing_blocks_local_addresses_wide_networks_or_public_resolvers() {
        for value in
            ["127.0.0.1", "10.1.2.3", "0.0.0.0/0", "128.0.0.0/1", "255.255.255.255", "::1", "fe80::1", "9.9.9.9"]
        {
            let listed = to_list_value(&Observable::read(value), "ip-dst").unwrap();
            assert!(listed.form.is_benign(&listed.text, &Guard::default()), "{value}");
        }
    }

    #[test]
    fn a_value_cannot_become_syntax() {
        let long = format!("{0}.{0}.{0}.example", "a".repeat(63));
        for value in
            ["a.example CNAME .\n*", "a.example\n$INCLUDE zone", "0.0.0.0.0.rpz-client-ip", "*.example", "@", &long]
        {
            assert_eq!(written(BlockListSyntax::Rpz, "domain", value), "", "{value}");
        }
        assert_eq!(written(BlockListSyntax::Text, "email-src", "=cmd@evil.example"), "");
        assert!(written(BlockListSyntax::Text, "url", "http://evil.example/a\ngood.example").lines().count() <= 1);
        let rule = written(BlockListSyntax::Suricata, "user-agent", "a\"; sid:1;)\npass ip any any -> any any (");
        assert!(rule.lines().count() == 1 && rule.matches("sid:").count() == 1, "{rule}");
    }
}
