//! Converts attributes to Suricata rules.
//!
//! No attribute text is copied into a rule verbatim. Addresses, ports and digests are parsed, names are validated, and everything
//! else is escaped byte by byte, so that a value cannot inject rule options.

use std::fmt::Write;
use std::net::IpAddr;
use std::num::NonZeroU16;

use cresset_protocol::ids::ObjectUuid;
use percent_encoding::percent_decode_str;

use super::served::{Fields, derive_v8_uuid, is_true, text_field, uuid_of};
use crate::values::observable::{Host, HttpRequest, plain_value};

/// The comment at the top of a rule file.
pub const RULES_HEADING: &str = "# Rules for Suricata 6 and later. $HOME_NET and $EXTERNAL_NET come from its configuration.\n\
     # `metadata` names event and attribute, so that an alert can become a sighting.\n";

/// The rules for an attribute, one per line; `None` if it is not for detection or not observable on a network.
pub fn suricata_rules(event: &Fields, attribute: &Fields) -> Option<String> {
    if !is_true(attribute.get("to_ids")) || is_true(attribute.get("deleted")) {
        return None;
    }

    let type_name = text_field(attribute, "type");
    let value = plain_value(type_name, text_field(attribute, "value"))?;
    let signatures = build_signatures(type_name, &value)?;
    let uuid = uuid_of(attribute)?;

    let level = text_field(event, "threat_level_id").parse::<u8>().ok();
    let priority = level.filter(|level| (1..=4).contains(level)).unwrap_or(4);
    let number: u64 = text_field(event, "id").parse().unwrap_or_default();
    let event = uuid_of(event)?.hyphenated();
    let attribute = uuid.hyphenated();
    let details = format!("priority:{priority}; metadata:misp_event {event}, misp_attribute {attribute}; ");
    Some(format_rules(signatures, &format!("MISP e{number}"), &value, &details, &uuid))
}

/// The MISP types of single values that have rules.
pub(crate) const RULE_VALUE_TYPES: [&str; 12] = [
    "ip-dst",
    "ip-src",
    "ip-dst|port",
    "ip-src|port",
    "domain",
    "hostname",
    "hostname|port",
    "url",
    "user-agent",
    "ja3-fingerprint-md5",
    "filename",
    "email-attachment",
];

pub(crate) fn can_build_rules(type_name: &str, value: &str) -> bool {
    // Most values are host names, and every valid one has rules, so there is no need to format them.
    if matches!(type_name, "domain" | "hostname") {
        return normalise_host_name(value.strip_prefix("*.").unwrap_or(value)).is_some();
    }
    build_signatures(type_name, value).is_some()
}

/// The rules for a plain value of a MISP type. They are the same whoever reports it.
pub(crate) fn build_rules_for_value(type_name: &str, value: &str) -> Option<String> {
    let signatures = build_signatures(type_name, value)?;
    let id = derive_v8_uuid(&[type_name.as_bytes(), value.as_bytes()]);
    Some(format_rules(signatures, "Cresset", value, "", &id))
}

fn format_rules(signatures: Vec<RuleSignature>, source: &str, value: &str, details: &str, id: &ObjectUuid) -> String {
    let message_value = sanitise_for_message(value);
    let (group, first) = derive_rule_ids(id);
    let mut rules = String::new();
    for (sid, RuleSignature { traffic, description: what, options }) in (first..).zip(signatures) {
        // Writing to a string cannot fail.
        let _ = writeln!(
            rules,
            "alert {traffic} (msg:\"{source} {what} {message_value}\"; {options}classtype:trojan-activity; {details}gid:{group}; sid:{sid}; rev:1;)"
        );
    }
    rules
}

struct RuleSignature {
    /// Protocol, addresses and ports.
    traffic: String,
    /// The description in the rule's message.
    description: &'static str,
    /// Rule options, each followed by a semicolon and a space.
    options: String,
}

impl RuleSignature {
    fn new(traffic: impl Into<String>, what: &'static str, options: impl Into<String>) -> Self {
        Self { traffic: traffic.into(), description: what, options: options.into() }
    }

    fn new_outgoing(protocol: &str, what: &'static str, options: impl Into<String>) -> Self {
        Self::new(format!("{protocol} $HOME_NET any -> $EXTERNAL_NET any"), what, options)
    }
}

/// Returns the traffic patterns with which the network sensor Suricata can detect a MISP attribute's `value`. One
/// value can need several, since a domain, for example, shows up in more than one protocol. Returns `None` if the
/// type has no pattern, or the value is invalid.
fn build_signatures(type_name: &str, value: &str) -> Option<Vec<RuleSignature>> {
    match type_name {
        "ip-dst" | "ip-src" | "ip-dst|port" | "ip-src|port" => Some(vec![build_address_signature(type_name, value)?]),

        // Names. A domain includes its subdomains, and a host name does so only with a wildcard.
        "domain" | "hostname" if value.starts_with("*.") => {
            build_host_name_signatures(value.get(2..)?, SubdomainMatch::AndBelow)
        }
        "domain" => build_host_name_signatures(value, SubdomainMatch::AndBelow),
        "hostname" => build_host_name_signatures(value, SubdomainMatch::Alone),
        "hostname|port" => {
            let (host, _) = value.split_once('|')?;
            build_host_name_signatures(host, SubdomainMatch::Alone)
        }
        // An invalid address is left out.
        "domain|ip" => {
            let (domain, address) = value.split_once('|')?;
            let mut all = build_host_name_signatures(domain, SubdomainMatch::AndBelow)?;
            all.extend(build_address_signature("ip-dst", address));
            Some(all)
        }

        // Content of HTTP, TLS and SMTP.
        "url" => build_url_signatures(value),
        "user-agent" => {
            let options = format!("http.user_agent; {}", format_anchored_match(value, CaseMatch::Exact)?);
            Some(vec![RuleSignature::new_outgoing("http", "user agent", options)])
        }
        "ja3-fingerprint-md5" if value.len() == 32 && value.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
            let pattern = format_content_option(value.to_ascii_lowercase().as_bytes())?;
            Some(vec![RuleSignature::new_outgoing("tls", "JA3", format!("ja3.hash; {pattern}"))])
        }
        "filename" | "email-attachment" => build_file_signatures(type_name, value),

        _ => None,
    }
}

/// Detects a file by its name in mail, and also in HTTP unless its type says that it is an attachment.
fn build_file_signatures(type_name: &str, value: &str) -> Option<Vec<RuleSignature>> {
    let options = format!("file.name; {}", format_anchored_match(value, CaseMatch::Any)?);
    let mail = RuleSignature::new("smtp any any -> any any", "attachment", options.clone());
    let web = RuleSignature::new("http any any -> any any", "file", options);
    Some(if type_name == "filename" { vec![web, mail] } else { vec![mail] })
}

/// Detects traffic to or from an address, on any port unless the value has the form `address|port`.
fn build_address_signature(type_name: &str, value: &str) -> Option<RuleSignature> {
    let peer = match value.split_once('|') {
        Some((address, port)) => format!("{} {}", normalise_network(address)?, port.parse::<NonZeroU16>().ok()?),
        None => normalise_network(value)? + " any",
    };

    if type_name.starts_with("ip-src") {
        return Some(RuleSignature::new(format!("ip {peer} -> $HOME_NET any"), "incoming from", ""));
    }
    Some(RuleSignature::new(format!("ip $HOME_NET any -> {peer}"), "outgoing to", ""))
}

/// The shortest IPv4 and IPv6 prefixes that get rules. Wider networks would match too many unrelated hosts.
const RULES_PREFIX_MIN: (u8, u8) = (8, 16);

fn normalise_network(value: &str) -> Option<String> {
    let (address, prefix) = value.split_once('/').map_or((value, None), |(address, prefix)| (address, Some(prefix)));
    let address: IpAddr = address.parse().ok()?;
    let (narrowest, widest) = if address.is_ipv4() { (32, RULES_PREFIX_MIN.0) } else { (128, RULES_PREFIX_MIN.1) };
    let Some(prefix) = prefix else { return Some(address.to_string()) };
    let prefix: u8 = prefix.parse().ok()?;
    (widest..=narrowest).contains(&prefix).then(|| format!("{address}/{prefix}"))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum SubdomainMatch {
    Alone,
    AndBelow,
}

/// Signatures for a name in DNS queries, TLS SNI and the HTTP `Host` header.
fn build_host_name_signatures(value: &str, names: SubdomainMatch) -> Option<Vec<RuleSignature>> {
    let name = normalise_host_name(value)?;
    let match_options = |buffer: &str, case: CaseMatch| {
        Some(match names {
            SubdomainMatch::Alone => format!("{buffer}; {}", format_anchored_match(&name, case)?),
            SubdomainMatch::AndBelow => {
                let suffix = format_content_option(format!(".{name}").as_bytes())?;
                format!("{buffer}; dotprefix; {suffix}{}endswith; ", case.to_rule_option())
            }
        })
    };

    Some(vec![
        RuleSignature::new("dns any any -> any any", "question for", match_options("dns.query", CaseMatch::Any)?),
        RuleSignature::new_outgoing("tls", "TLS to", match_options("tls.sni", CaseMatch::Any)?),
        // Suricata lower-cases `http.host` itself, and rejects `nocase` for it.
        RuleSignature::new_outgoing("http", "HTTP to", match_options("http.host", CaseMatch::Exact)?),
    ])
}

/// Validates a DNS name and converts it to lower case.
fn normalise_host_name(value: &str) -> Option<String> {
    let name = value.strip_suffix('.').unwrap_or(value).to_ascii_lowercase();
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
    };
    let is_name = name.len() <= 253 && name.contains('.') && name.split('.').all(is_label);
    (is_name && name.parse::<IpAddr>().is_err()).then_some(name)
}

/// The traffic patterns that detect requests for an HTTP or HTTPS URL. `None` for other schemes and invalid hosts.
fn build_url_signatures(value: &str) -> Option<Vec<RuleSignature>> {
    let HttpRequest { host, target, .. } = HttpRequest::from_url(value)?;

    // Without a path, the URL stands for its whole host.
    match Host::read(&host)? {
        Host::Domain(_) if target == "/" => build_host_name_signatures(&host, SubdomainMatch::Alone),
        Host::Address(address) if target == "/" => build_signatures("ip-dst", &address.to_string()),
        _ => {
            // The host may be shared, so the path must match too. That rules out TLS, which hides the path.
            let host_options = format_anchored_match(&host, CaseMatch::Exact)?;
            let options = format!("http.host; {host_options}{}", format_target_match(&target)?);
            Some(vec![RuleSignature::new_outgoing("http", "URL", options)])
        }
    }
}

/// Options that match a request for this path and query, to which the request may only add a query.
fn format_target_match(target: &str) -> Option<String> {
    let end = if target.len() <= CONTENT_BYTES_MAX { r#"pcre:"/^(\?|\z)/R"; "# } else { "" };

    // `http.uri` is decoded, so it matches however the client spells the path.
    let decoded = percent_decode_str(target).decode_utf8_lossy();
    if decoded.is_ascii() && !REWRITTEN_IN_PATHS.iter().any(|text| target.contains(text)) {
        return Some(format!("http.uri; {}startswith; {end}", format_content_option(decoded.as_bytes())?));
    }

    // There, Suricata also turns each character outside ASCII into one byte, mostly `?`. So match the bytes as they are
    // sent: a request to a proxy begins with the server, and escapes come in either case.
    let content = format_content_option(target.as_bytes())?;
    Some(format!(r#"http.uri.raw; pcre:"/^(\w+:\/\/[^\/]+)?/"; {content}nocase; within:{}; {end}"#, target.len()))
}

/// What Suricata does not simply decode in `http.uri`: it merges separators of any spelling, and reads `%uXXXX`.
const REWRITTEN_IN_PATHS: [&str; 4] = ["//", "%2F", "%5C", "%u"];

#[derive(Clone, Copy)]
enum CaseMatch {
    Exact,
    Any,
}

impl CaseMatch {
    fn to_rule_option(self) -> &'static str {
        match self {
            Self::Exact => "",
            Self::Any => "nocase; ",
        }
    }
}

/// Options that match the whole buffer, or only its start if `text` is too long.
fn format_anchored_match(text: &str, case: CaseMatch) -> Option<String> {
    let end = if text.len() <= CONTENT_BYTES_MAX { "endswith; " } else { "" };
    Some(format!("{}{}startswith; {end}", format_content_option(text.as_bytes())?, case.to_rule_option()))
}

/// Maximum pattern length in Suricata.
const CONTENT_BYTES_MAX: usize = 255;

/// Builds the `content:"...";` option of a Suricata rule, which searches traffic for `bytes`. All bytes except
/// letters, digits and safe punctuation are written in hex, so a value with `"` or `;` cannot break out of the
/// rule. Overlong input is cut off, and empty input gives `None`.
fn format_content_option(bytes: &[u8]) -> Option<String> {
    if bytes.is_empty() {
        return None;
    }

    // A run of hex bytes stands between bars, with spaces between the bytes: `a; b` becomes `a|3B 20|b`.
    let mut text = "content:\"".to_owned();
    let mut in_hex_run = false;
    for byte in bytes.iter().take(CONTENT_BYTES_MAX) {
        let is_plain = byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_' | b'/');
        if is_plain {
            if in_hex_run {
                text.push('|');
            }
            text.push(char::from(*byte));
        } else {
            text.push(if in_hex_run { ' ' } else { '|' });
            let _ = write!(text, "{byte:02X}");
        }
        in_hex_run = !is_plain;
    }

    // Close an open run of hex bytes, and then the option.
    text.push_str(if in_hex_run { "|\"; " } else { "\"; " });
    Some(text)
}

const SHOWN_CHARS_MAX: usize = 120;

/// Sanitises a value for the rule's message, replacing characters that are special in a rule.
fn sanitise_for_message(value: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || " ./-_@=&?%+,[]".contains(c);
    value.chars().take(SHOWN_CHARS_MAX).map(|c| if is_plain(c) { c } else { '_' }).collect()
}

/// The lowest `sid`, above the ranges of well-known rule sets.
const SID_FIRST: u32 = 1_000_000_000;
/// The number of `sid` values reserved per attribute.
const SIDS: u32 = 10;

/// The `gid` and first `sid` of an attribute's rules. Deriving both avoids collisions between result pages and hubs.
fn derive_rule_ids(attribute: &ObjectUuid) -> (u32, u32) {
    let [a, b, c, d, .., e, f, g, h] = derive_v8_uuid(&[b"suricata", attribute.as_bytes()]).0;
    let group = u32::from_be_bytes([a, b, c, d]);
    let number = u32::from_be_bytes([e, f, g, h]);
    (1 << 30 | group >> 2, SID_FIRST + (number >> 6) * SIDS)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const ATTRIBUTE: &str = "212a103c-2cbf-48bb-a820-e38f161ffca9";

    fn rules(type_name: &str, value: &str) -> Vec<String> {
        let fields = |value: Value| value.as_object().cloned().unwrap();
        let event = fields(json!({ "uuid": "4075a79b-df77-4627-9e48-3a807c357204", "threat_level_id": "2" }));
        let attribute = json!({ "uuid": ATTRIBUTE, "type": type_name, "value": value, "to_ids": true });
        let rules = suricata_rules(&event, &fields(attribute)).unwrap_or_default();
        rules.lines().map(str::to_owned).collect()
    }

    /// Checks the addresses, ports and options of each rule, ignoring the common suffix.
    fn check(type_name: &str, value: &str, expected: &[&str]) {
        let found: Vec<String> = rules(type_name, value)
            .iter()
            .map(|rule| {
                let (traffic, options) = rule.strip_prefix("alert ").unwrap().split_once(" (msg:\"").unwrap();
                let (_, options) = options.split_once("\"; ").unwrap();
                format!("{traffic} {}", options.split_once("classtype:").unwrap().0).trim_end().to_owned()
            })
            .collect();
        assert_eq!(found, expected, "{type_name} {value}");
    }

    #[test]
    fn each_type_is_looked_for_where_a_network_shows_it() {
        check("ip-dst", "198.51.100.7", &["ip $HOME_NET any -> 198.51.100.7 any"]);
        check("ip-src", "2001:DB8::/32", &["ip 2001:db8::/32 any -> $HOME_NET any"]);
        check("ip-dst|port", "198.51.100.7|443", &["ip $HOME_NET any -> 198.51.100.7 443"]);
        check("ip-src|port", "198.51.100.7|25", &["ip 198.51.100.7 25 -> $HOME_NET any"]);
        let name = |options: &str, host: &str| {
            [
                format!("dns any any -> any any dns.query; {options}"),
                format!("tls $HOME_NET any -> $EXTERNAL_NET any tls.sni; {options}"),
                format!("http $HOME_NET any -> $EXTERNAL_NET any http.host; {host}"),
            ]
        };
        let domain = name(
            "dotprefix; content:\".evil.example\"; nocase; endswith;",
            "dotprefix; content:\".evil.example\"; endswith;",
        );
        check("domain", "Evil.example.", &domain.each_ref().map(String::as_str));
        let host = name(
            "content:\"a.evil.example\"; nocase; startswith; endswith;",
            "content:\"a.evil.example\"; startswith; endswith;",
        );
        check("hostname", "a.evil.example", &host.each_ref().map(String::as_str));
        check("url", "https://a.evil.example:8443/", &host.each_ref().map(String::as_str));
        check(
            "url",
            "http://Evil.example/a?b=c#d",
            &["http $HOME_NET any -> $EXTERNAL_NET any http.host; content:\"evil.example\"; startswith; endswith; \
               http.uri; content:\"/a|3F|b|3D|c\"; startswith; pcre:\"/^(\\?|\\z)/R\";"],
        );
        check(
            "ja3-fingerprint-md5",
            "E7D705A3286E19EA42F587B344EE6865",
            &["tls $HOME_NET any -> $EXTERNAL_NET any ja3.hash; content:\"e7d705a3286e19ea42f587b344ee6865\";"],
        );
        check("domain", " evil[.]example ", &domain.each_ref().map(String::as_str));
        check("url", "hxxps://a[.]evil[.]example", &host.each_ref().map(String::as_str));
        check("url", "http://bank.example@a.evil.example/", &host.each_ref().map(String::as_str));
        check("url", "a.evil.example", &host.each_ref().map(String::as_str));
        check("url", "http://[2001:DB8:0::7]:8080/", &["ip $HOME_NET any -> 2001:db8::7 any"]);
        check("ip-dst|port", "198.51.100[.]7 | 443", &["ip $HOME_NET any -> 198.51.100.7 443"]);
        assert_eq!((rules("domain|ip", "evil.example|192.0.2.1").len(), rules("filename", "a.exe").len()), (4, 2));
    }

    /// `testnet/clients/sensor_urls.py` has Suricata apply such rules to a capture.
    #[test]
    fn a_path_is_matched_from_its_start_to_its_end() {
        let decoded = |content: &str| format!(r#"http.uri; content:"{content}"; startswith; pcre:"/^(\?|\z)/R";"#);
        let raw = |content: &str, bytes: usize| {
            let start = r#"http.uri.raw; pcre:"/^(\w+:\/\/[^\/]+)?/";"#;
            format!(r#"{start} content:"{content}"; nocase; within:{bytes}; pcre:"/^(\?|\z)/R";"#)
        };
        let host =
            r#"http $HOME_NET any -> $EXTERNAL_NET any http.host; content:"files.example"; startswith; endswith;"#;
        for (path, expected) in [
            ("/a".to_owned(), decoded("/a")),
            (":80/b/../a#top".to_owned(), decoded("/a")),
            ("?a".to_owned(), decoded("/|3F|a")),
            ("/my bill.exe".to_owned(), decoded("/my|20|bill.exe")),
            ("/my%20bill.exe".to_owned(), decoded("/my|20|bill.exe")),
            ("/my bill/ü.exe".to_owned(), raw("/my|25|20bill/|25|C3|25|BC.exe", 21)),
            ("/%fc".to_owned(), raw("/|25|FC", 4)),
            ("//bins/x".to_owned(), raw("//bins/x", 8)),
            ("/a%2fb".to_owned(), raw("/a|25|2Fb", 6)),
            ("/a".repeat(200), format!(r#"http.uri; content:"{}/"; startswith;"#, "/a".repeat(127))),
        ] {
            check("url", &format!("http://files.example{path}"), &[&format!("{host} {expected}")]);
        }
    }

    #[test]
    fn what_no_network_shows_has_no_rule() {
        for (type_name, value) in [
            ("sha256", "aa"),
            ("snort", "alert ip any any -> any any (sid:1;)"),
            ("ip-dst", "0.0.0.0/0"),
            ("ip-dst", "198.51.100.7 any (msg:\"x\";)"),
            ("ip-dst|port", "198.51.100.7|any"),
            ("ip-dst|port", "198.51.100.7|0"),
            ("domain", "localhost"),
            ("domain", "198.51.100.7"),
            ("domain", "evil.example\"; sid:1;"),
            ("url", "javascript://evil.example/%0a"),
            ("url", "http://localhost/a"),
            ("url", "http://evil.example\"; sid:1;/a"),
            ("ja3-fingerprint-md5", "x"),
            ("user-agent", ""),
        ] {
            check(type_name, value, &[]);
        }
    }

    /// No value can add a line or an option to its rule.
    #[test]
    fn no_value_breaks_out_of_its_rule() {
        let hostile = "a\"; sid:1;) \r\nalert ip any any -> any any (msg:\"|41|\\\"; \u{202e}é";
        for type_name in ["user-agent", "filename", "email-attachment"] {
            for rule in rules(type_name, hostile) {
                assert_eq!((rule.matches("sid:").count(), rule.matches('"').count()), (1, 4), "{rule}");
                assert!(rule.is_ascii() && !rule.contains('\\') && rule.ends_with("rev:1;)"), "{rule}");
            }
        }
        let [rule] = rules("url", "http://evil.example/\"; sid:1;").try_into().unwrap();
        assert_eq!(rule.matches("sid:").count(), 1, "{rule}");
    }

    #[test]
    fn an_attribute_that_is_not_for_detection_has_no_rule() {
        let fields = |value: Value| value.as_object().cloned().unwrap();
        let event = fields(json!({ "uuid": ATTRIBUTE }));
        for (to_ids, deleted) in [(false, false), (true, true)] {
            let attribute = json!({ "uuid": ATTRIBUTE, "type": "ip-dst", "value": "192.0.2.1", "to_ids": to_ids, "deleted": deleted });
            assert_eq!(suricata_rules(&event, &fields(attribute)), None);
        }
    }

    #[test]
    fn numbers_are_stable_and_in_a_range_of_their_own() {
        let (group, first) = derive_rule_ids(&ObjectUuid::parse_hyphenated(ATTRIBUTE).unwrap());
        assert!((SID_FIRST..1_700_000_000).contains(&first) && (1 << 30..1 << 31).contains(&group));
        assert!(rules("ip-dst", "192.0.2.1")[0].contains(&format!("gid:{group}; sid:{first};")));
    }
}
