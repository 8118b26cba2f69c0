//! Why YARA or YARA-X would not compile a rule that parses. Offsets count from the start of the rule.

use crate::formats::files::document::RuleError;

/// The hint for a rule that is invalid in every scanner.
pub(super) const CORRECT: &str = "correct the rule there; `yr check FILE` says more";

pub(super) fn compile_error(at: usize, cause: impl Into<String>) -> RuleError {
    RuleError::new(at, cause, "correct it until both `yara` and `yr check` accept it")
}

pub(super) fn ensure(holds: bool, at: usize, cause: &str) -> Result<(), RuleError> {
    if holds { Ok(()) } else { Err(compile_error(at, cause)) }
}
