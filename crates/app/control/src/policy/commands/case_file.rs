//! Policy test cases in TOML files. Top-level keys are shared by all cases of a file.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use cresset_api::command_error::{CASE_FILE_BYTES_MAX, CaseFileError, CaseSyntaxError};
use cresset_policy::case::PolicyTestCase;
use cresset_policy::source::{self, SourceError};
use serde_json::{Map, Value};

/// The top-level keys that cases inherit and may extend.
const SHARED: [&str; 4] = ["question", "resource", "principal", "context"];

pub(crate) fn read_case_directory(directory: &Path) -> Result<Vec<(PathBuf, Vec<PolicyTestCase>)>, CaseFileError> {
    source::files(directory, "toml")?.into_iter().map(|path| read_case_file(&path).map(|cases| (path, cases))).collect()
}

fn read_case_file(path: &Path) -> Result<Vec<PolicyTestCase>, CaseFileError> {
    let read_error = |source| SourceError::Read { path: path.to_owned(), source };
    let mut text = String::new();
    let file = File::open(path).map_err(read_error)?;
    file.take(CASE_FILE_BYTES_MAX as u64 + 1).read_to_string(&mut text).map_err(read_error)?;
    parse_cases(&text).map_err(|fault| CaseFileError::Fault { path: path.to_owned(), fault: Box::new(fault) })
}

/// Parses the `[[case]]` tables of a TOML file. Each case inherits the file's top-level keys.
fn parse_cases(text: &str) -> Result<Vec<PolicyTestCase>, CaseSyntaxError> {
    if text.len() > CASE_FILE_BYTES_MAX {
        return Err(CaseSyntaxError::TooLong);
    }

    let Value::Object(mut shared) = toml_to_json(toml::Value::Table(text.parse::<toml::Table>()?)) else {
        return Err(CaseSyntaxError::Empty);
    };
    let Some(Value::Array(tables)) = shared.remove("case") else {
        return Err(CaseSyntaxError::Empty);
    };
    if let Some(key) = shared.keys().find(|key| !SHARED.contains(&key.as_str())) {
        return Err(CaseSyntaxError::Top(key.clone()));
    }

    tables.into_iter().zip(1..).map(|(table, number)| parse_case(&shared, table, number)).collect()
}

/// Parses one case on top of the file's shared keys. `number` identifies it in an error.
fn parse_case(shared: &Map<String, Value>, table: Value, number: usize) -> Result<PolicyTestCase, CaseSyntaxError> {
    let mut merged = shared.clone();
    if let Value::Object(own) = table {
        merge_tables(&mut merged, own);
    }

    PolicyTestCase::read(&merged).map_err(|source| {
        let what = merged.get("what").and_then(Value::as_str).unwrap_or_default().to_owned();
        CaseSyntaxError::Case { number, what, source: Box::new(source) }
    })
}

/// Recursively merges a case's keys over the shared keys.
fn merge_tables(shared: &mut Map<String, Value>, own: Map<String, Value>) {
    for (key, value) in own {
        match (shared.get_mut(&key), value) {
            (Some(Value::Object(table)), Value::Object(own)) => merge_tables(table, own),
            (_, value) => drop(shared.insert(key, value)),
        }
    }
}

/// Converts TOML to JSON, with dates as POSIX seconds. An invalid date stays a string, which validation then reports.
fn toml_to_json(value: toml::Value) -> Value {
    match value {
        toml::Value::String(text) => text.into(),
        toml::Value::Integer(number) => number.into(),
        toml::Value::Float(number) => number.into(),
        toml::Value::Boolean(flag) => flag.into(),
        toml::Value::Datetime(time) => cresset_cli::period::parse_start(&time.to_string())
            .map_or_else(|_| time.to_string().into(), |time| time.0.into()),
        toml::Value::Array(members) => members.into_iter().map(toml_to_json).collect(),
        toml::Value::Table(table) => {
            Value::Object(table.into_iter().map(|(key, value)| (key, toml_to_json(value))).collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::UnixSeconds;

    use super::*;

    #[test]
    fn a_case_adds_to_what_the_file_begins_with() {
        let cases = parse_cases(
            r#"
context = { ownCountry = "AT", now = 2026-09-21T14:13:20Z }
resource.tlp = "GREEN"

[[case]]
what = "green"
principal.country = "EE"
expect = "released"

[[case]]
what = "red"
principal = { country = "EE", named = true }
resource = { tlp = "RED", notBefore = 2026-12-24 }
expect = "held by embargo"
"#,
        );
        let cases = cases.unwrap();
        assert_eq!(cases.iter().map(|case| case.what.as_str()).collect::<Vec<_>>(), ["green", "red"]);
        let green = &cases[0].input;
        let red = &cases[1].input;
        assert_eq!(green.situation.now, UnixSeconds(1_790_000_000));
        assert_eq!((green.marking.not_before, red.marking.not_before), (None, Some(UnixSeconds(1_798_070_400))));
        assert_eq!(green.situation, red.situation);
    }

    #[test]
    fn a_mistake_names_its_case() {
        let check = |text: &str, expected: &str| {
            let error = parse_cases(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        };
        check("", "no [[case]]");
        check("expect = \"held\"\n[[case]]", "`expect` belongs in a [[case]]");
        check(
            "[[case]]\nwhat = \"x\"\nexpect = \"held\"\ncontext.ownCountry = \"AT\"",
            "case 1 (x): `resource.tlp` is missing",
        );
        check("[[case]", "expected");
        check(&" ".repeat(CASE_FILE_BYTES_MAX + 1), "longer than");
    }
}
