//! Log lines on stderr: text for people, JSON for collectors; never a payload, never a control character.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write};

use clap::ValueEnum;
use cresset_protocol::membership::roster::RosterBody;
use parking_lot::RwLock;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// Human-readable text.
    Human,
    /// One JSON object per line.
    Json,
}

/// Initialises logging. The default level is `info` for our crates and `warn` for libraries.
pub(crate) fn init_logging(format: Option<LogFormat>, verbose: u8) {
    // cryptoki logs an error for every token mechanism that it does not know, although we never use those. Targets match by prefix,
    // so `cresset` covers all our crates. Key and store operations are never traced. rmcp logs client input, even in warnings.
    let directives = match verbose {
        0 => "warn,cresset=info,cryptoki=off,rmcp=error",
        1 => "info,cresset=debug,cryptoki=off,rmcp=error",
        // At `debug`, clients log statement parameters, mail and signed URLs.
        _ => {
            "debug,cresset=trace,cresset_provenance=debug,cresset_token=debug,\
             tokio_postgres=info,postgres=info,lettre=info,rusty_s3=info,reqwest=info,hyper=info,h2=info,rmcp=error"
        }
    };

    let by_terminal = || if io::stderr().is_terminal() { LogFormat::Human } else { LogFormat::Json };
    install_subscriber(format.unwrap_or_else(by_terminal), directives);
}

/// Initialises logging for a command that runs the hub, but reports its own progress: only errors, as text.
pub(crate) fn init_error_logging() {
    install_subscriber(LogFormat::Human, "error,cryptoki=off");
}

fn install_subscriber(format: LogFormat, directives: &str) {
    let logs = tracing_subscriber::fmt().with_env_filter(EnvFilter::new(directives)).with_ansi(false);
    // This fails only if a subscriber is already installed, which is fine.
    let _ = match format {
        LogFormat::Human => logs.with_target(false).with_writer(EscapedStderr).try_init(),
        LogFormat::Json => logs.json().flatten_event(true).with_writer(EscapedStderr).try_init(),
    };
}

/// Writes whole lines to stderr, escaped so that text from peers cannot control a terminal or forge a line.
#[derive(Clone, Copy, Debug)]
struct EscapedStderr;

impl<'a> MakeWriter<'a> for EscapedStderr {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        Self
    }
}

impl Write for EscapedStderr {
    /// The subscriber writes each event with one call.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        io::stderr().lock().write_all(&annotate_and_escape_log_line(line))?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

fn annotate_and_escape_log_line(line: &[u8]) -> Vec<u8> {
    let (content, end): (_, &[u8]) = match line.strip_suffix(b"\n") {
        Some(content) => (content, b"\n"),
        None => (line, b""),
    };
    let mut out = cresset_hub::text::escape_untrusted(&add_hub_names(&String::from_utf8_lossy(content))).into_bytes();
    out.extend_from_slice(end);
    out
}

/// Hexadecimal hub and log ids, with the hub's domain.
type HubNamesById = BTreeMap<String, String>;

static NAMES: RwLock<HubNamesById> = RwLock::new(HubNamesById::new());

/// Registers the names of a roster's hubs. Names from earlier rosters are kept.
pub(crate) fn register_hub_names(roster: &RosterBody) {
    let mut names = NAMES.write();
    for hub in &roster.hubs {
        names.insert(hub.id.to_string(), hub.domain.clone());
        names.extend(hub.current_log().map(|log| (log.id.to_string(), hub.domain.clone())));
    }
}

/// Adds a field `FIELD_name` for each field whose value is a known id.
///
/// Code logs ids, which never change, but people need the domain.
fn add_hub_names(line: &str) -> String {
    append_hub_name_fields(&NAMES.read(), line)
}

fn append_hub_name_fields(names: &HubNamesById, line: &str) -> String {
    match line.strip_suffix('}') {
        Some(object) if line.starts_with('{') => add_names_to_json(names, object),
        _ => add_names_to_text(names, line),
    }
}

/// Adds the names to a JSON `object` that lacks its closing brace, and closes it.
fn add_names_to_json(names: &HubNamesById, object: &str) -> String {
    let mut added = String::new();
    // Quotes inside strings are escaped, so text from a peer cannot look like a field.
    for (field, value) in object.split(",\"").filter_map(|member| member.split_once("\":\"")) {
        if let Some(name) = value.strip_suffix('"').and_then(|id| names.get(id)) {
            let _ = write!(added, ",\"{field}_name\":{}", serde_json::Value::from(name.as_str()));
        }
    }
    format!("{object}{added}}}")
}

/// Adds the names to a line with fields of the form `field=value`.
fn add_names_to_text(names: &HubNamesById, line: &str) -> String {
    let mut added = String::new();
    for (field, value) in line.split(' ').filter_map(|word| word.split_once('=')) {
        if let Some(name) = names.get(value) {
            let _ = write!(added, " {field}_name={name}");
        }
    }
    format!("{line}{added}")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_peer_cannot_forge_a_line_or_drive_the_terminal() {
        assert_eq!(
            annotate_and_escape_log_line(b"reason=\x1b[2J\nERROR forged\n"),
            b"reason=\\u{1b}[2J\\u{a}ERROR forged\n"
        );
        assert_eq!(annotate_and_escape_log_line("grüße\n".as_bytes()), "grüße\n".as_bytes());
    }

    fn annotated(line: &str) -> String {
        append_hub_name_fields(&[("c8cb".to_owned(), "hub-ee.example".to_owned())].into(), line)
    }

    #[test]
    fn known_ids_get_a_name_in_both_formats() {
        assert_eq!(annotated("peer gone hub=c8cb to=ffff"), "peer gone hub=c8cb to=ffff hub_name=hub-ee.example");
        assert_eq!(
            annotated(r#"{"level":"INFO","hub":"c8cb","to":"ffff"}"#),
            r#"{"level":"INFO","hub":"c8cb","to":"ffff","hub_name":"hub-ee.example"}"#
        );
    }

    #[test]
    fn text_that_imitates_a_field_is_left_alone() {
        for text in [r#"x","hub":"c8cb","y":""#, r#","hub":"c8cb"#, "x,"] {
            let line = json!({ "a": 1, "reason": text, "z": "end" });
            assert_eq!(serde_json::from_str::<Value>(&annotated(&line.to_string())).unwrap(), line);
        }
    }
}
