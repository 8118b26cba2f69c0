//! The records sent to a target, one per indicator value.

use std::sync::Arc;

use cresset_interop::indicator::Indicator;
use cresset_interop::observable::Observable;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;

/// Longer values are no use for matching, and would exceed the limits of index terms and syslog messages.
const VALUE_BYTES_MAX: usize = 8 << 10;
const COMMENT_CHARS_MAX: usize = 500;
/// The end of the year 9999: later times have no RFC 3339 form.
const TIME_MAX: u64 = 253_402_000_000;

/// An update that sets or withdraws one record id at a target.
pub(crate) struct SiemRecord {
    pub(crate) object: ObjectUuid,
    /// The record's number within its object. It is stable while the record is unchanged.
    pub(crate) slot: u64,
    /// `None` withdraws the record.
    pub(crate) content: Option<SiemIndicator>,
}

pub(crate) struct SiemIndicator {
    pub(crate) value: Observable,
    pub(crate) type_name: String,
    pub(crate) tlp: Tlp,
    /// The publishing hub, unless it must stay anonymous.
    pub(crate) provider: Option<Arc<str>>,
    pub(crate) comment: Option<String>,
    pub(crate) modified: Option<u64>,
    pub(crate) first_seen: Option<u64>,
    pub(crate) last_seen: Option<u64>,
    pub(crate) valid_until: Option<u64>,
}

/// The fields that determine record equality. Excludes the modification time, which defaults to that of the whole object.
pub(crate) type RecordIdentity<'a> = (&'a Observable, &'a str, Tlp, Option<&'a str>, Option<&'a str>, [Option<u64>; 3]);

#[derive(Clone, Copy, Debug)]
pub(crate) struct DeliveryStamp {
    /// POSIX seconds.
    pub(crate) time: u64,
    /// Increases with every attempt. For records with the same id, the higher revision wins.
    pub(crate) revision: u64,
}

impl SiemRecord {
    /// The record's id, built from its slot number. An id derived from the value would survive erasure and could confirm a guess.
    pub(crate) fn id(&self) -> String {
        format!("{}_{}", self.object.hyphenated(), self.slot)
    }

    pub(crate) const fn to_withdrawal(&self) -> Self {
        Self { object: self.object, slot: self.slot, content: None }
    }

    pub(crate) const fn action(&self) -> &'static str {
        if self.content.is_some() { "indicator" } else { "withdrawal" }
    }
}

impl SiemIndicator {
    /// Returns one entry for each value of an indicator that a SIEM can match.
    pub(crate) fn from_indicator(
        indicator: &Indicator,
        tlp: Tlp,
        provider: Option<&Arc<str>>,
    ) -> impl Iterator<Item = Self> {
        let has_port = indicator.observables.iter().any(|value| matches!(value, Observable::Service(..)));
        let values = indicator.observables.iter().filter(move |value| is_matchable(value, indicator, has_port));

        // Times after the year 9999 have no RFC 3339 form, and are left out.
        let valid_time = |time: Option<u64>| time.filter(|time| *time <= TIME_MAX);
        values.map(move |value| Self {
            value: value.clone(),
            type_name: indicator.type_name.clone(),
            tlp,
            provider: provider.cloned(),
            comment: indicator.comment.as_ref().map(|comment| comment.chars().take(COMMENT_CHARS_MAX).collect()),
            modified: valid_time(Some(indicator.modified)),
            first_seen: valid_time(indicator.first_seen),
            last_seen: valid_time(indicator.last_seen),
            valid_until: valid_time(indicator.valid_until),
        })
    }

    pub(crate) fn identity(&self) -> RecordIdentity<'_> {
        let times = [self.first_seen, self.last_seen, self.valid_until];
        (&self.value, self.type_name.as_str(), self.tlp, self.provider.as_deref(), self.comment.as_deref(), times)
    }

    /// Returns the algorithm if the value is a file hash. JA3 and certificate fingerprints only look like file hashes.
    pub(crate) fn file_hash_algorithm(&self) -> Option<&str> {
        match self.type_name.trim_start_matches("filename|") {
            "malware-sample" => Some("md5"),
            name @ ("md5" | "sha1" | "sha256" | "sha384" | "sha512" | "ssdeep") => Some(name),
            _ => None,
        }
    }
}

/// Whether a SIEM should match on this value of an indicator. `has_port` is whether any of its values is a host with a port.
fn is_matchable(value: &Observable, indicator: &Indicator, has_port: bool) -> bool {
    match value {
        // Skip the bare host, because the service's record contains both host and port.
        Observable::Address(_) | Observable::Domain(_) if has_port => false,
        // In `filename|sha256` the name is often that of a harmless program.
        Observable::FileName(_) if indicator.observables.len() > 1 => false,
        Observable::Vulnerability(_) | Observable::Text(_) => false,
        _ => value.to_string().len() <= VALUE_BYTES_MAX,
    }
}
