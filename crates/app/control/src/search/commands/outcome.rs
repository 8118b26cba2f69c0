//! Warnings and exit codes of `cresset search`.

use cresset_api::ExitCode;

pub(crate) const INDEXING: &str =
    "this hub is still indexing its objects after an upgrade: the result is complete, but searches are slow";

/// Returns the exit code of a search made as an account, and warns if the result may be incomplete.
pub(crate) fn report_search_outcome(is_found: bool, is_incomplete: bool) -> ExitCode {
    if is_incomplete {
        eprintln!("INCOMPLETE: this hub cannot read some of its objects; `cresset doctor` says what to do");
    }
    match (is_found, is_incomplete) {
        (true, _) => ExitCode::Ok,
        (false, false) => ExitCode::NotFound,
        (false, true) => ExitCode::Integrity,
    }
}
