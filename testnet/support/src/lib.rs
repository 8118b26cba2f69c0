//! Shared test helpers: external data and programs, and skipping tests when they are missing.
//!
//! A test that cannot run adds a line to the file `CRESSET_SKIPS`, which `make test` lists. `CRESSET_REQUIRE` names
//! what must be present (`data,root,softtoken`), and turns such a skip into a failure.
#![allow(clippy::indexing_slicing, clippy::panic, reason = "test code fails loudly")]

pub mod growth;
pub mod misp;
pub mod ports;
pub mod smtp;
pub mod timestamps;

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

/// Reports that the running test is skipped because `what` is missing.
///
/// # Panics
/// If `CRESSET_REQUIRE` lists `requirement`.
pub fn report_skip_or_panic(requirement: &str, what: &str) {
    let required = std::env::var("CRESSET_REQUIRE").unwrap_or_default();
    assert!(
        !required.split(',').any(|entry| entry == requirement),
        "{what} is missing, and CRESSET_REQUIRE demands it"
    );
    let line = format!("{} needs {what}\n", std::thread::current().name().unwrap_or("a test"));

    // Test runners hide what a passing test prints, but `cargo test` does not capture a direct write.
    let _ = std::io::stderr().write_all(format!("SKIPPED: {line}").as_bytes());
    if let Some(list) = std::env::var_os("CRESSET_SKIPS") {
        let appended = File::options().append(true).open(list).and_then(|mut list| list.write_all(line.as_bytes()));
        appended.expect("the list of skips is writable");
    }
}

/// The root of the checkout that the test runs in. Cargo reuses a test program from another checkout with the same target
/// directory, so a path that is compiled in can be stale.
///
/// # Panics
/// If the working directory is outside a checkout.
pub fn repository_root() -> PathBuf {
    let here = std::env::current_dir().expect("the working directory exists");
    let root = here.ancestors().find(|folder| folder.join("protocol-spec").is_dir());
    root.expect("tests run inside the repository").to_owned()
}

/// A file or directory of the third-party test data in `CRESSET_TEST_DATA`, by default `../shared` beside the repository. Reports a
/// skip if it is missing.
///
/// # Panics
/// As [`report_skip_or_panic`], for the requirement `data`.
pub fn find_test_data(path: &str) -> Option<PathBuf> {
    let default = || repository_root().join("../shared");
    let found = std::env::var_os("CRESSET_TEST_DATA").map_or_else(default, PathBuf::from).join(path);
    if !found.exists() {
        report_skip_or_panic("data", &format!("the test data `{path}`"));
        return None;
    }
    Some(found)
}

/// Every file below a directory, sorted.
///
/// # Panics
/// If a directory cannot be read.
pub fn files_under(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).expect("the folder is readable");
    let paths = entries.map(|entry| entry.expect("the folder is readable").path());
    let mut files: Vec<PathBuf> =
        paths.flat_map(|path| if path.is_dir() { files_under(&path) } else { vec![path] }).collect();
    files.sort();
    files
}
