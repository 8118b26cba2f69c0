//! Errors for people, with the cause and the remedy as separate values.

use std::fmt::{self, Display};

/// What went wrong, and what to do about it. It prints as the message, followed by the hint on a line of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Problem {
    /// The cause.
    pub message: String,
    /// What to do next.
    pub hint: Option<String>,
}

/// An error that can give its message and its hint separately.
///
/// An enum prints through it with `#[error("{}", self.problem())]`, so that logs and wrapping errors keep the hint. Only a variant
/// with an `#[error]` of its own may answer with `Problem::new(self)`.
pub trait Diagnostic {
    /// The message and the hint.
    fn problem(&self) -> Problem;
}

impl Problem {
    /// A problem without a hint.
    pub fn new(message: impl Display) -> Self {
        Self { message: message.to_string(), hint: None }
    }

    pub fn hinted(message: impl Display, hint: impl Display) -> Self {
        Self { message: message.to_string(), hint: Some(hint.to_string()) }
    }

    /// Puts `context` and a colon before the message.
    #[must_use]
    pub fn context(self, context: impl Display) -> Self {
        Self { message: format!("{context}: {}", self.message), ..self }
    }

    /// The message and the hint, separated by a semicolon.
    pub fn one_line(&self) -> String {
        match &self.hint {
            Some(hint) => format!("{}; {hint}", self.message),
            None => self.message.clone(),
        }
    }
}

impl Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        if let Some(hint) = &self.hint {
            write!(f, "\nhint: {hint}")?;
        }
        Ok(())
    }
}

impl Diagnostic for Problem {
    fn problem(&self) -> Problem {
        self.clone()
    }
}

/// Returns `error` unless the condition is true.
pub(crate) fn ensure<E>(holds: bool, error: E) -> Result<(), E> {
    if holds { Ok(()) } else { Err(error) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_prints_on_two_lines_or_one() {
        let problem = Problem::hinted("the disk is full", "free some space").context("cannot write");
        assert_eq!(problem.to_string(), "cannot write: the disk is full\nhint: free some space");
        assert_eq!(problem.one_line(), "cannot write: the disk is full; free some space");
        assert_eq!([Problem::new("refused").to_string(), Problem::new("refused").one_line()], ["refused"; 2]);
    }
}
