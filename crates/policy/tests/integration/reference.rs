//! 100,000 random cases against `reference/reference.py`, which shares nothing with the engine (`reference/README.md`).
//!
//! `CRESSET_SEED` moves to other cases. The first difference ends the test with its seed, its case and both answers.

use std::io::{BufRead, BufReader, BufWriter, Write};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::rules::RuleBook;

const CASES: u64 = 100_000;

/// Prints a notice if Python is missing, or fails if `CRESSET_REQUIRE` names `python3`.
fn runs_python() -> bool {
    if Command::new("python3").arg("--version").stdout(Stdio::null()).status().is_ok_and(|status| status.success()) {
        return true;
    }
    cresset_test_support::report_skip_or_panic("python3", "python3");
    false
}

mod slow {
    use super::*;

    #[test]
    fn random_cases_agree_with_the_reference() {
        let program = cresset_test_support::repository_root().join("crates/policy/tests/reference/reference.py");
        if !runs_python() {
            return;
        }
        let first = std::env::var("CRESSET_SEED").map_or(0, |seed| seed.parse::<u64>().unwrap());
        let seeds = first..first + CASES;
        let books = RuleBook::some();

        let mut child =
            Command::new("python3").arg(program).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut questions = BufWriter::new(child.stdin.take().unwrap());
        let answers = BufReader::new(child.stdout.take().unwrap());
        let asked = seeds.clone();
        let written = &books;
        let goes = std::thread::scope(|scope| {
            // In a thread of its own: both pipes are bounded. If the program ends early, reading says so.
            scope.spawn(move || {
                for seed in asked {
                    if writeln!(questions, "{}", crate::cases::case(seed, written).json).is_err() {
                        return;
                    }
                }
            });
            let mut goes = 0;
            for (seed, line) in seeds.zip(answers.lines()) {
                let case = crate::cases::case(seed, &books);
                let found = case.answer();
                let expected: Value = serde_json::from_str(&line.unwrap()).unwrap();
                let own = json!({ "case": seed, "value": found.value, "attribution": found.attribution });
                assert_eq!(own, expected, "CRESSET_SEED={seed}: the engine says {}\n{}", found.rules, case.json);
                goes += u64::from(found.value);
            }
            goes
        });
        assert!(child.wait().unwrap().success(), "the reference did not answer every case");
        assert!((CASES / 20..CASES * 19 / 20).contains(&goes), "the cases say little: {goes} of {CASES} go");
    }
}
