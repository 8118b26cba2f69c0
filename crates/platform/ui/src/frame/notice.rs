//! The outcome of an action, shown on the page that the action leads to.

/// What an action did. Every page can show one, so no action needs a result page that Back or Reload would break.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notice {
    /// The outcome in a few words.
    pub heading: String,
    /// Sentences with details. Text in backticks appears as code.
    pub lines: Vec<String>,
    /// Whether some of the action did not happen, or has not yet.
    pub is_warning: bool,
}

impl Notice {
    /// The CSS class of its banner.
    pub fn tone(&self) -> &'static str {
        if self.is_warning { "warn" } else { "ok" }
    }
}
