//! Completes the commands that the hub suggests for a file that it did not release.

use std::path::Path;

use super::arguments::PublishArguments;
use crate::documents::FileOptions;

/// Adds the file name and the user's options to a command that the hub suggests.
pub(super) fn complete_suggested_command(suggested: &str, arguments: &PublishArguments, path: &Path) -> String {
    let FileOptions { format, title, encoding, feed, pap, columns, seen, .. } = &arguments.options;
    let file_options =
        [("--format", format), ("--title", title), ("--encoding", encoding), ("--feed", feed), ("--pap", pap)];

    let mut parts = Vec::new();
    for (option, value) in file_options {
        if let Some(value) = value {
            parts.push(format!("{option} {}", quote_for_shell(value)));
        }
    }
    parts.extend(columns.iter().map(|column| format!("--column {}", quote_for_shell(column))));
    parts.extend(seen.iter().map(|date| format!("--seen {}", quote_for_shell(date))));

    if suggested.starts_with("cresset publish ") {
        parts.extend(format_publish_options(suggested, arguments));
    }

    parts.push(quote_for_shell(&path.to_string_lossy()));
    suggested.replacen("FILE", &parts.join(" "), 1)
}

/// Formats the user's options that a suggested `cresset publish` command must repeat.
fn format_publish_options(suggested: &str, arguments: &PublishArguments) -> Vec<String> {
    // The hub may suggest its own value for any of these.
    let replaceable = [
        ("--label", &arguments.label),
        ("--distribution", &arguments.distribution),
        ("--group", &arguments.group),
        ("--to", &arguments.to),
        ("--destroy-by", &arguments.destroy_by),
        ("--retention", &arguments.retention),
        ("--replaces", &arguments.replaces),
    ];

    let mut options = Vec::new();
    for (option, value) in replaceable {
        if let Some(value) = value
            && !suggested.contains(option)
        {
            options.push(format!("{option} {}", quote_for_shell(value)));
        }
    }

    for input in &arguments.derived_from {
        options.push(format!("--derived-from {}", quote_for_shell(input)));
    }
    let flags = [
        ("--only", arguments.only),
        ("--new", arguments.new),
        ("--matchable", arguments.matchable),
        ("--not-inspected", arguments.options.not_inspected),
    ];
    options.extend(flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag.to_owned()));
    options
}

fn quote_for_shell(word: &str) -> String {
    let is_plain = word.chars().all(|c| c.is_alphanumeric() || "-_./+,:=@".contains(c));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}
