//! Reduces responses to facts: one-line statements that remain true across backward-compatible changes.

use serde_json::{Value, json};

use super::transcript::Facts;

/// The path and type of every field. Fields at or below a `pinned` path give their value instead, with array positions. A pinned
/// `PATH#` gives the length of that array, which shows that something is absent.
pub(super) fn from_json(value: &Value, pinned: &[&str]) -> Facts {
    let mut facts = Facts::new();
    collect_json_facts(value, "", false, pinned, &mut facts);
    facts
}

/// Like [`from_json`] for unparsed text. Empty if the text is not JSON.
pub(super) fn from_json_text(text: &[u8], pinned: &[&str]) -> Facts {
    serde_json::from_slice(text).map(|value| from_json(&value, pinned)).unwrap_or_default()
}

/// The lines of a text as the array `.lines`, each as JSON if it is an object, and whether the text has each pinned `~WORD`.
pub(super) fn from_text(text: &str, pinned: &[&str]) -> Facts {
    let parse = |line| serde_json::from_str(line).ok().filter(Value::is_object).unwrap_or_else(|| json!(line));
    let mut facts = from_json(&json!({ "lines": Vec::from_iter(text.lines().map(parse)) }), pinned);
    let words = pinned.iter().filter_map(|pin| pin.strip_prefix('~'));
    facts.extend(words.map(|word| format!("{} {word}", if text.contains(word) { "has" } else { "lacks" })));
    facts
}

/// Adds the facts about `value`, which is at `path`, and about everything in it. At and below a pinned path they
/// are `exact`: they give values and array positions, and not only types.
fn collect_json_facts(value: &Value, path: &str, exact: bool, pinned: &[&str], facts: &mut Facts) {
    let exact = exact || pinned.contains(&path);

    let fact = match value {
        Value::Object(fields) => {
            for (name, field) in fields {
                collect_json_facts(field, &format!("{path}.{name}"), exact, pinned, facts);
            }
            return;
        }
        Value::Array(items) => {
            collect_array_facts(items, path, exact, pinned, facts);
            format!("{path} array")
        }
        scalar if exact => format!("{path} = {scalar}"),
        Value::Null => format!("{path} null"),
        Value::Bool(_) => format!("{path} bool"),
        Value::Number(_) => format!("{path} number"),
        Value::String(_) => format!("{path} string"),
    };

    facts.insert(fact.trim_start().to_owned());
}

/// Adds the facts about an array's items, and its length if `PATH#` is pinned.
fn collect_array_facts(items: &[Value], path: &str, exact: bool, pinned: &[&str], facts: &mut Facts) {
    for (position, item) in items.iter().enumerate() {
        let path = if exact { format!("{path}[{position}]") } else { format!("{path}[]") };
        collect_json_facts(item, &path, exact, pinned, facts);
    }
    if pinned.iter().any(|pin| pin.strip_suffix('#') == Some(path)) {
        facts.insert(format!("{path}# = {}", items.len()));
    }
}

/// The subcommands that a `--help` text lists.
pub(crate) fn parse_subcommands(help: &str) -> Vec<&str> {
    // Commands are grouped under any heading but these.
    let is_other = |heading: &str| ["Arguments:", "Example:", "Examples:"].contains(&heading);
    let headings = help.lines().filter(|line| line.ends_with(':') && !line.starts_with(' ') && !is_other(line));
    let names = headings
        .flat_map(|heading| list_section_entries(help, heading))
        .filter_map(|entry| entry.split_whitespace().next());
    names.filter(|name| *name != "help" && !name.starts_with('-')).collect()
}

/// The options, their short forms and allowed values, and the positional arguments in the `--help` text of `command`.
pub(super) fn from_help(command: &str, help: &str) -> Facts {
    let mut facts = Facts::from([command.to_owned()]);
    facts.extend(
        (1..=list_section_entries(help, "Arguments:").count()).map(|position| format!("{command} argument {position}")),
    );

    // Allowed values belong to the option that was named last.
    let mut option = "";
    for line in help.lines() {
        for (flag, operand) in parse_flags(line) {
            facts.insert(format!("{command} {flag}{operand}"));
            option = flag;
        }
        for value in parse_allowed_values(line.trim_start()) {
            facts.insert(format!("{command} {option}={value}"));
        }
    }
    facts
}

/// The flags that a line of help introduces, each with ` VALUE` if it takes one.
fn parse_flags(line: &str) -> Vec<(&str, &'static str)> {
    let text = line.trim_start();
    if !is_help_entry_line(line) || !text.starts_with('-') {
        return Vec::new();
    }

    let usage = text.split("  ").next().unwrap_or_default();
    let operand = if usage.contains('<') { " VALUE" } else { "" };
    usage.split([' ', ',', '.']).filter(|word| word.starts_with('-')).map(|flag| (flag, operand)).collect()
}

/// The allowed values in a line of help. They are listed in one line, or one a line with their descriptions.
fn parse_allowed_values(text: &str) -> impl Iterator<Item = &str> {
    let inline = text.split_once("[possible values: ").and_then(|(_, rest)| rest.split(']').next());
    let listed = text.strip_prefix("- ").and_then(|rest| rest.split(':').next());
    inline.into_iter().flat_map(|values| values.split(", ")).chain(listed)
}

/// Descriptions are indented further than what they describe.
fn is_help_entry_line(line: &str) -> bool {
    const ENTRY_INDENT_MAX: usize = 6;
    !line.trim().is_empty() && line.len() - line.trim_start().len() <= ENTRY_INDENT_MAX
}

fn list_section_entries<'h>(help: &'h str, heading: &'h str) -> impl Iterator<Item = &'h str> {
    let section = help.lines().skip_while(move |line| *line != heading).skip(1);
    section.take_while(|line| line.is_empty() || line.starts_with(' ')).filter(|line| is_help_entry_line(line))
}

/// Names, types and label names on an OpenMetrics page.
pub(super) fn from_metrics(page: &str) -> Facts {
    let mut facts = Facts::new();
    for line in page.lines() {
        if let Some(declared) = line.strip_prefix("# TYPE ") {
            facts.insert(declared.to_owned());
        } else if !line.starts_with('#')
            && let Some((name, labels)) = line.split_once('{')
        {
            let labels = labels.split(',').filter_map(|label| label.split_once('='));
            facts.extend(labels.map(|(label, _)| format!("{name} label {label}")));
        }
    }
    facts
}

/// Method and path of every route of an OpenAPI document. Clients do not see the names of path parameters.
pub(super) fn from_openapi(document: &Value) -> Facts {
    let mut facts = Facts::new();
    for (path, methods) in document["paths"].as_object().into_iter().flatten() {
        let path: Vec<&str> = path.split('/').map(|part| if part.starts_with('{') { "*" } else { part }).collect();
        let methods = methods.as_object().into_iter().flatten();
        facts.extend(methods.map(|(method, _)| format!("{} {}", method.to_uppercase(), path.join("/"))));
    }
    facts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_give_types_and_pinned_fields_values() {
        let facts = from_json_text(br#"{"size": 3, "peers": [{"up": true}], "event": {"tags": ["a"]}}"#, &[".event"]);
        let expected =
            [".event.tags array", ".event.tags[0] = \"a\"", ".peers array", ".peers[].up bool", ".size number"];
        assert_eq!(Vec::from_iter(facts), expected);
    }

    #[test]
    fn a_text_gives_its_lines_their_number_and_the_words_asked_for() {
        let facts = from_text("{\"ip\": \"192.0.2.1\"}\n# end\n", &[".lines#", ".lines[].ip", "~end", "~red"]);
        let expected =
            [".lines array", ".lines# = 2", ".lines[] string", ".lines[].ip = \"192.0.2.1\"", "has end", "lacks red"];
        assert_eq!(Vec::from_iter(facts), expected);
    }

    #[test]
    fn help_gives_commands_flags_and_values() {
        let help = "Usage: x\n\nCommands:\n  undo  Undo\n  help  Help\n\nArguments:\n  <FILE>  A file\n\nOptions:\n  \
                    -o, --out <FILE>  Not --this\n      --lane <LANE>\n          Possible values:\n          - urgent: Now\n";
        assert_eq!(parse_subcommands(help), ["undo"]);
        assert_eq!(
            parse_subcommands("Edit:\n  undo  Undo\n\nOther:\n  quit  Quit\n\nExample:\n  x undo\n"),
            ["undo", "quit"]
        );
        let expected = ["x", "x --lane VALUE", "x --lane=urgent", "x --out VALUE", "x -o VALUE", "x argument 1"];
        assert_eq!(Vec::from_iter(from_help("x", help)), expected);
    }
}
