//! Attributes as a file for Zeek's intelligence framework, with the columns of MISP's `bro` export.

use cresset_interop::misp::served::{Fields, is_true};
use cresset_interop::observable::{Observable, plain_value};

pub(super) const HEADING: &str =
    "#fields\tindicator\tindicator_type\tmeta.source\tmeta.desc\tmeta.url\tmeta.do_notice\tmeta.if_in\n";

/// The groups that MISP's download URL selects, each with its attribute types.
const GROUPS: [(&str, &[&str]); 8] = [
    ("ip", &["ip-src", "ip-dst", "ip-src|port", "ip-dst|port", "domain|ip"]),
    ("domain", &["domain", "hostname", "hostname|port", "domain|ip"]),
    ("url", &["url"]),
    ("email", &["email", "email-src", "email-dst"]),
    ("filename", &["filename", "email-attachment"]),
    ("filehash", &["md5", "sha1", "sha256", "filename|md5", "filename|sha1", "filename|sha256", "malware-sample"]),
    ("certhash", &["x509-fingerprint-sha1"]),
    ("software", &["user-agent"]),
];

/// The attribute types of a group such as `filehash`.
pub(super) fn find_group(name: &str) -> Option<&'static [&'static str]> {
    GROUPS.iter().find(|(group, _)| *group == name).map(|(_, types)| *types)
}

/// The lines of an attribute, or `None` if Zeek cannot match it.
pub(super) fn render_lines(event: &Fields, attribute: &Fields) -> Option<String> {
    if !is_true(attribute.get("to_ids")) || is_true(attribute.get("deleted")) {
        return None;
    }

    let type_name = attribute.get("type")?.as_str()?;
    let value = plain_value(type_name, attribute.get("value")?.as_str()?)?;
    let indicators = match (type_name, value.rsplit_once('|')) {
        ("domain|ip", Some((name, address))) => vec![classify_host(name)?, classify_host(address)?],
        ("ip-src|port" | "ip-dst|port" | "hostname|port", Some((host, _))) => vec![classify_host(host)?],
        // The name beside a hash is often that of a harmless program.
        ("filename|md5" | "filename|sha1" | "filename|sha256" | "malware-sample", Some((_, hash))) => {
            vec![(hash, "FILE_HASH")]
        }
        _ => vec![classify_value(type_name, &value)?],
    };

    // As in the rules for Suricata, a sensor gets references, but no title or comment.
    let event = event.get("uuid")?.as_str()?;
    let attribute = attribute.get("uuid")?.as_str()?;
    let mut lines = String::new();
    for (indicator, kind) in indicators {
        // Zeek would read these as further fields or lines, a comment, or an unset field.
        if indicator.contains(char::is_control) || indicator.starts_with('#') || ["", "-"].contains(&indicator) {
            return None;
        }

        let indicator = indicator.replace('\\', "\\x5c");
        lines += &format!("{indicator}\tIntel::{kind}\tMISP event {event}\tattribute {attribute}\t-\tT\t-\n");
    }
    Some(lines)
}

/// A single value as Zeek sees it, and its `Intel::Type`.
fn classify_value<'v>(type_name: &str, value: &'v str) -> Option<(&'v str, &'static str)> {
    match type_name {
        "ip-src" | "ip-dst" | "domain" | "hostname" => classify_host(value),
        "url" => {
            let without_scheme = ["http://", "https://"].iter().find_map(|scheme| value.strip_prefix(scheme));
            Some((without_scheme.unwrap_or(value), "URL"))
        }
        "email" | "email-src" | "email-dst" => Some((value, "EMAIL")),
        "filename" | "email-attachment" => Some((value, "FILE_NAME")),
        "md5" | "sha1" | "sha256" => Some((value, "FILE_HASH")),
        "x509-fingerprint-sha1" => Some((value, "CERT_HASH")),
        "user-agent" => Some((value, "SOFTWARE")),
        _ => None,
    }
}

fn classify_host(host: &str) -> Option<(&str, &'static str)> {
    match Observable::read(host) {
        Observable::Address(_) => Some((host, "ADDR")),
        Observable::Network(_) => Some((host, "SUBNET")),
        // Zeek compares whole names, so a wildcard would never match.
        Observable::Domain(_) if !host.contains('*') => Some((host, "DOMAIN")),
        _ => None,
    }
}
