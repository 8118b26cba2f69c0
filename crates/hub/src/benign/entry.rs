//! Operators' entries in the guard, the allowlist that keeps benign values out of block lists.

use cresset_interop::benign::is_checked;
use cresset_interop::observable::{Observable, strip_quotes};
use cresset_protocol::ids::ObjectUuid;
use serde::{Deserialize, Serialize};

use crate::error::ServiceError;

const VALUE_BYTES_MAX: usize = 2_048;
const REASON_BYTES_MAX: usize = 500;

/// What an entry does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BenignEntryKind {
    /// Keeps a value out of block lists.
    Benign,
    /// Allows a value in block lists although it is known as benign, or the networks of the object with this UUID.
    Allowed,
    /// Keeps the values of an imported MISP warning list out of block lists.
    WarningList,
    /// Refuses declared sites. Its value is `hub/ID` for all sites of a hub, or `hub/ID SITE`.
    Refused,
}

/// An entry that an operator has added to the benign-value guard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BenignEntry {
    /// The effect of the entry.
    pub kind: BenignEntryKind,
    /// The value in canonical form, or the name of the list.
    pub value: String,
    /// Why it was added.
    pub reason: String,
    /// Who added it.
    pub by: String,
    /// When, in POSIX seconds.
    pub added: u64,
    /// When it stops applying.
    pub expires: Option<u64>,
    /// The SHA-256 of a list's file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
}

impl BenignEntry {
    pub(super) fn is_in_force(&self, now: u64) -> bool {
        self.expires.is_none_or(|end| now < end)
    }

    /// The unique key. A value has at most one entry, benign or allowed, and so does a list name.
    pub(super) fn key(&self) -> (bool, String) {
        (self.kind == BenignEntryKind::WarningList, self.value.clone())
    }
}

/// Who adds entries, why, and for how long.
#[derive(Clone, Debug)]
pub struct BenignEntryOptions {
    /// The operator.
    pub by: String,
    pub reason: String,
    /// Seconds until the entries expire.
    pub lifetime_s: Option<u64>,
}

impl BenignEntryOptions {
    pub(super) fn build_entry(
        &self,
        kind: BenignEntryKind,
        value: String,
        now: u64,
    ) -> Result<BenignEntry, ServiceError> {
        let reason = self.reason.trim();
        if reason.is_empty() || reason.len() > REASON_BYTES_MAX || reason.contains(char::is_control) {
            return Err(ServiceError::usage_error(format!(
                "the reason must be one line of 1 to {REASON_BYTES_MAX} bytes"
            )));
        }
        if self.lifetime_s == Some(0) {
            return Err(
                ServiceError::usage_error("the entry would expire at once").with_hint("give a duration such as 90d")
            );
        }

        let expires = self.lifetime_s.map(|seconds| now.saturating_add(seconds));
        let reason = reason.to_owned();
        Ok(BenignEntry { kind, value, reason, by: self.by.clone(), added: now, expires, sha256: None })
    }
}

/// The object that an entry names. Without hyphens, the text is an MD5 hash.
pub(super) fn parse_object(text: &str) -> Option<ObjectUuid> {
    if text.contains('-') { ObjectUuid::parse_hyphenated(text).ok() } else { None }
}

/// Parses an entry's value. Drops a port, because block lists have none, and the `*.` of a wildcard.
pub fn parse_value(text: &str) -> Result<Observable, ServiceError> {
    if text.len() > VALUE_BYTES_MAX {
        return Err(ServiceError::usage_error(format!("a value has more than {VALUE_BYTES_MAX} bytes")));
    }
    match Observable::read(strip_quotes(text).trim_start_matches("*.")) {
        Observable::Service(host, _) => Ok(host.into()),
        value if is_checked(&value) => Ok(value),
        _ => Err(ServiceError::usage_error(format!(
            "`{}` is not an address, network, domain, URL, e-mail address or hash",
            text.escape_debug()
        ))),
    }
}
