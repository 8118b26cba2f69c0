//! Records in ArcSight's Common Event Format.

use std::net::IpAddr;

use cresset_interop::observable::{Host, Observable};

use crate::record::{DeliveryStamp, SiemIndicator, SiemRecord};

/// Keys that are dropped, in this order, from an overlong line. The value remains in `cs2`.
const DISPENSABLE: [&str; 4] = ["msg=", "request=", "fname=", "suser="];

/// Formats an indicator, or its withdrawal, for a security monitoring system (SIEM), as one line of Common Event
/// Format (CEF). The line has a header without untrusted text, and then the extension: `key=value` pairs. Returns
/// `None` if even the required pairs exceed `bytes_max`.
pub(crate) fn format_line(record: &SiemRecord, stamp: DeliveryStamp, bytes_max: usize) -> Option<String> {
    // A record without content is a withdrawal. CEF's severity runs from 0 to 10.
    let (name, severity) = match record.content {
        Some(_) => ("Threat indicator", 5),
        None => ("Indicator withdrawn", 1),
    };

    // `rt` is CEF's key for the receipt time, and `act` for the action.
    let mut extension = CefExtension::default();
    extension.append_escaped_field("rt", to_milliseconds(stamp.time));
    extension.append_escaped_field("act", record.action());
    // `cs1` and `cn1` are a custom string and number, which we label. The id is too long for the standard
    // `externalId`. Of two records with the same id, the higher revision wins.
    extension.add_labelled_field("cs1", "id", record.id());
    extension.add_labelled_field("cn1", "revision", stamp.revision);
    if let Some(content) = &record.content {
        extension.add_indicator_fields(content);
    }

    // Drop optional keys, one at a time, until the line fits.
    let version = env!("CARGO_PKG_VERSION");
    let action = record.action();
    let mut dispensable = DISPENSABLE.into_iter();
    loop {
        let line = format!("CEF:0|Cresset|Hub|{version}|{action}|{name}|{severity}|{}", extension.0.join(" "));
        if line.len() <= bytes_max {
            return Some(line);
        }
        let key = dispensable.next()?;
        extension.0.retain(|pair| !pair.starts_with(key));
    }
}

#[derive(Default)]
struct CefExtension(Vec<String>);

impl CefExtension {
    /// Adds the `key=value` pairs that describe an indicator, such as a malicious address, to a line of Common
    /// Event Format (CEF): its value, type, sharing label (TLP) and source, when it was seen, and its comment.
    fn add_indicator_fields(&mut self, content: &SiemIndicator) {
        // CEF has no keys for these, so use its custom strings `cs2` to `cs5`, each with a label that names it.
        self.add_labelled_field("cs2", "value", &content.value);
        self.add_labelled_field("cs3", "type", &content.type_name);
        self.add_labelled_field("cs4", "tlp", content.tlp);
        if let Some(provider) = &content.provider {
            self.add_labelled_field("cs5", "provider", provider);
        }
        self.add_standard_value_fields(content);

        // The rest is optional. CEF counts time in milliseconds.
        if let Some(time) = content.first_seen {
            self.append_escaped_field("start", to_milliseconds(time));
        }
        if let Some(time) = content.last_seen {
            self.append_escaped_field("end", to_milliseconds(time));
        }
        if let Some(comment) = &content.comment {
            self.append_escaped_field("msg", comment);
        }
    }

    /// Repeats the value in CEF's standard field for its type, if there is one: `dhost` and `dpt` are the destination
    /// host and port, `suser` is the source user, and `fname` the file name.
    fn add_standard_value_fields(&mut self, content: &SiemIndicator) {
        match &content.value {
            Observable::Address(address) => self.add_host(&Host::Address(*address)),
            Observable::Service(host, port) => {
                self.add_host(host);
                self.append_escaped_field("dpt", port);
            }
            Observable::Domain(name) => self.append_escaped_field("dhost", name),
            Observable::Url(url) => self.append_escaped_field("request", url),
            Observable::Mailbox(mailbox) => self.append_escaped_field("suser", mailbox),
            Observable::FileName(name) => self.append_escaped_field("fname", name),
            value if content.file_hash_algorithm().is_some() => self.append_escaped_field("fileHash", value),
            _ => {}
        }
    }

    fn add_host(&mut self, host: &Host) {
        match host {
            Host::Address(IpAddr::V4(address)) => self.append_escaped_field("dst", address),
            Host::Address(IpAddr::V6(address)) => self.add_labelled_field("c6a3", "Destination IPv6 Address", address),
            Host::Domain(name) => self.append_escaped_field("dhost", name),
        }
    }

    fn add_labelled_field(&mut self, key: &str, label: &str, value: impl ToString) {
        self.append_escaped_field(&format!("{key}Label"), label);
        self.append_escaped_field(key, value);
    }

    /// In an extension, `\`, `=` and line ends are escaped, and `|` is not. Other control characters have no escape.
    fn append_escaped_field(&mut self, key: &str, value: impl ToString) {
        let mut pair = format!("{key}=");
        for character in value.to_string().chars() {
            match character {
                '\\' | '=' => pair.extend(['\\', character]),
                '\n' => pair.push_str("\\n"),
                '\r' => pair.push_str("\\r"),
                _ if character.is_control() => pair.push(' '),
                _ => pair.push(character),
            }
        }
        self.0.push(pair);
    }
}

const fn to_milliseconds(seconds: u64) -> u64 {
    seconds.saturating_mul(1_000)
}
