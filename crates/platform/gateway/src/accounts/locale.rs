//! An account's choice of language and time zone.

use cresset_messages::{Catalogues, LocaleError, resolve_time_zone};

use super::account::Account;
use super::error::{AccountError, Result};

/// A language that the hub has and a known time zone, each in its canonical spelling.
pub(super) struct LocaleChoice {
    pub(super) language: Option<String>,
    pub(super) time_zone: Option<String>,
}

impl LocaleChoice {
    pub(super) fn resolve(catalogues: &Catalogues, language: Option<&str>, time_zone: Option<&str>) -> Result<Self> {
        let invalid = |error: LocaleError| AccountError::invalid(error.to_string());
        Ok(Self {
            language: language.map(|tag| catalogues.resolve_language(tag)).transpose().map_err(invalid)?,
            time_zone: time_zone.map(resolve_time_zone).transpose().map_err(invalid)?,
        })
    }

    /// Sets what was chosen. What was not is removed if `clears` is set, and otherwise kept.
    pub(super) fn apply_to(self, account: &mut Account, clears: bool) {
        if clears || self.language.is_some() {
            account.language = self.language;
        }
        if clears || self.time_zone.is_some() {
            account.time_zone = self.time_zone;
        }
    }
}
