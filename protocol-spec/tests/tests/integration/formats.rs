//! Checks that the format-independent crates look fields up by their role, and never use MISP's key names.

use std::process::Command;

use cresset_spec_tests::{text, workspace};

const NEUTRAL_CRATES: [&str; 3] = ["crates/policy/src", "crates/hub/src", "crates/platform/gateway/src"];

/// Identifiers and strings that are specific to MISP.
const MISP_ITEMS: [&str; 6] = ["misp::", "MispFormat", "MispSchema", "MISP_MEDIA_TYPE", "vnd.misp", "Formats::default"];

/// Words that are MISP keys, but have another meaning in these files.
const HOMONYMS: [(&str, &[&str]); 4] = [
    // A column of the table of accounts, named after the option `--organisation-uuid`.
    ("crates/platform/gateway/src/accounts/listing.rs", &["organisation_uuid"]),
    ("crates/policy/src/cedar.rs", &["content", "sector"]),
    ("crates/policy/src/detectors/role_detector.rs", &["authors", "info", "email", "name"]),
    ("crates/policy/src/detectors/values.rs", &["default", "deleted"]),
];

/// The keys of MISP's event format: the string literals in the parser's table of fields and in the table of roles.
fn misp_keys() -> Vec<String> {
    let parser = text("crates/interop/src/formats/misp/schema.rs");
    // Skip `Model::name`, whose strings are for messages and are not keys.
    let (lists, rest) = parser.split_once("/// The name in warnings.").unwrap();
    let (_, fields) = rest.split_once("fn field_kind").unwrap();
    let roles = text("crates/protocol/src/object/schema/misp.rs");
    let (_, roles) = roles.split_once("fn roles_of_subtree").unwrap();
    let (roles, _) = roles.split_once("fn classify_attribute_type").unwrap();
    [lists, fields, roles].into_iter().flat_map(code).flat_map(literals).map(str::to_owned).collect()
}

/// The lines of a file without comments, up to its inline test module.
fn code(source: &str) -> impl Iterator<Item = &str> {
    let (product, _) = source.split_once("#[cfg(test)]\nmod tests {").unwrap_or((source, ""));
    product.lines().filter(|line| !line.trim_start().starts_with("//"))
}

fn literals(line: &str) -> impl Iterator<Item = &str> {
    line.split('"').skip(1).step_by(2)
}

/// Returns the MISP-specific items and keys that a source file mentions.
fn mentions(path: &str, source: &str, keys: &[String]) -> Vec<String> {
    let homonyms = HOMONYMS.iter().find(|(file, _)| *file == path).map_or(&[][..], |(_, words)| words);
    // A word such as `name` counts only where fields are read; `Orgc` or `to_ids` counts everywhere.
    let reads_fields =
        code(source).any(|line| ["PathStep", "&Attribute", ".attributes"].iter().any(|it| line.contains(it)));
    let is_ordinary = |word: &str| word.bytes().all(|c| c.is_ascii_lowercase()) || ["Server", "User"].contains(&word);
    let is_key = |word: &&str| {
        keys.iter().any(|key| key == word) && !homonyms.contains(word) && (reads_fields || !is_ordinary(word))
    };
    let found = code(source).flat_map(|line| {
        let items = MISP_ITEMS.into_iter().filter(|item| line.contains(item));
        items.chain(literals(line).filter(is_key)).collect::<Vec<_>>()
    });
    found.map(|what| format!("{path}: {what}")).collect()
}

#[test]
fn no_misp_key_in_hub_gateway_or_policy() {
    let keys = misp_keys();
    let mut found = Vec::new();
    for directory in NEUTRAL_CRATES {
        let listed = Command::new("git").args(["ls-files", directory]).current_dir(workspace()).output().unwrap();
        let listed = String::from_utf8(listed.stdout).unwrap();
        let is_test = |path: &str| path.contains("tests") || path.ends_with("fixture.rs");
        let files: Vec<&str> = listed.lines().filter(|path| path.ends_with(".rs") && !is_test(path)).collect();
        assert!(files.len() > 10, "{directory} was not read");
        found.extend(files.iter().flat_map(|path| mentions(path, &text(path), &keys)));
    }
    assert!(found.is_empty(), "ask the format's `Schema` for a role instead:\n{}", found.join("\n"));
}

#[test]
fn the_check_finds_keys_and_misp_items_outside_comments_and_tests() {
    let found = |source: &str| mentions("a.rs", source, &misp_keys());
    let source = "// \"Org\"\nuse cresset_interop::misp::correct;\nlet keys = [\"Orgc\", \"to_ids\", \"info\"];\n\
                  #[cfg(test)]\nmod tests {\n\"Event\"";
    assert_eq!(found(source), ["a.rs: misp::", "a.rs: Orgc", "a.rs: to_ids"]);
    assert_eq!(found("unit.attributes.iter().find(|field| name(field) == \"info\")"), ["a.rs: info"]);
}
