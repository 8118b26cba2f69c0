//! Eight-byte keys for the values, campaigns and vulnerabilities that an object mentions.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use cresset_interop::benign::is_checked;
use cresset_interop::indicator::Indicator;
use cresset_interop::observable::Observable;
use cresset_interop::topic::{Topic, TopicKind};

const KIND_SHIFT: u32 = 54;
const CVE_NUMBER_BITS: u32 = 40;
/// Terms are compared in several passes, so that only a fraction of them is copied at a time.
const PASSES: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TermKeyKind {
    Value,
    /// An actor, a malware family or a campaign.
    Topic,
    Vulnerability,
}

/// A term's kind, packed with 54 bits that identify it: a hash, or for a vulnerability the year and number of its CVE id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ActivityTermKey(pub(crate) u64);

/// A key, and the index of the object part that contains it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ObjectTerm(u64);

impl ActivityTermKey {
    /// Keys for the values that [an attacker may control](may_be_attacker_controlled).
    pub(crate) fn list_indicator_value_keys(indicator: &Indicator) -> impl Iterator<Item = (Self, &Observable)> {
        let values = indicator.observables.iter().filter(|value| may_be_attacker_controlled(indicator, value));
        values.map(|value| (Self::from_value_hash(hash(value)), value))
    }

    pub(super) fn from_value_hash(hash: u64) -> Self {
        Self::new(TermKeyKind::Value, hash)
    }

    /// Returns the topic's key, or `None` for techniques and products, which unrelated campaigns also share.
    pub(crate) fn from_topic(topic: &Topic) -> Option<Self> {
        match topic.kind {
            TopicKind::Actor | TopicKind::Malware | TopicKind::Campaign => {
                Some(Self::new(TermKeyKind::Topic, hash(topic)))
            }
            TopicKind::Vulnerability => Self::from_cve(&topic.name),
            TopicKind::Technique | TopicKind::Product => None,
        }
    }

    pub(crate) fn from_cve(id: &str) -> Option<Self> {
        let (year, number) = id.strip_prefix("CVE-")?.split_once('-')?;
        let year = year.parse::<u64>().ok()?;
        let number = number.parse::<u64>().ok()?;
        let fits = year < 10_000 && number >> CVE_NUMBER_BITS == 0;
        fits.then(|| Self::new(TermKeyKind::Vulnerability, (year << CVE_NUMBER_BITS) | number))
    }

    pub(crate) fn kind(self) -> TermKeyKind {
        match self.0 >> KIND_SHIFT {
            0 => TermKeyKind::Value,
            1 => TermKeyKind::Topic,
            _ => TermKeyKind::Vulnerability,
        }
    }

    pub(crate) fn to_cve_id(self) -> String {
        let bits = self.0 & ((1 << KIND_SHIFT) - 1);
        format!("CVE-{}-{:04}", bits >> CVE_NUMBER_BITS, bits & ((1 << CVE_NUMBER_BITS) - 1))
    }

    fn new(kind: TermKeyKind, bits: u64) -> Self {
        Self(((kind as u64) << KIND_SHIFT) | (bits & ((1 << KIND_SHIFT) - 1)))
    }
}

impl ObjectTerm {
    pub(crate) fn new(key: ActivityTermKey, part: u8) -> Self {
        Self((key.0 << 8) | u64::from(part))
    }

    pub(crate) fn key(self) -> ActivityTermKey {
        ActivityTermKey(self.0 >> 8)
    }

    pub(crate) fn part(self) -> usize {
        (self.0 & 0xff) as usize
    }
}

/// Returns the keys that are paired with more than one distinct number. `pairs` is called once per pass.
pub(super) fn find_keys_with_several_values<I: Iterator<Item = (ActivityTermKey, u32)>>(
    pairs: impl Fn() -> I,
) -> HashSet<ActivityTermKey> {
    let mut keys = HashSet::new();
    let mut sorted = Vec::new();
    for pass in 0..PASSES {
        sorted.clear();
        sorted.extend(pairs().filter(|(key, _)| key.0 % PASSES == pass));
        sorted.sort_unstable();
        sorted.dedup();
        keys.extend(sorted.chunk_by(|one, other| one.0 == other.0).filter_map(|equal| Some(equal.get(1)?.0)));
    }
    keys
}

/// Whether an attacker may control a value. Links are skipped, since citing the same page does not relate two reports.
pub(super) fn may_be_attacker_controlled(indicator: &Indicator, value: &Observable) -> bool {
    indicator.type_name != "link" && is_checked(value)
}

/// Extracts and the links in saved reports contain these hashes of values and topics, so they must not change. The standard
/// library does not guarantee its algorithm (SipHash-1-3 with a zero key), so a test pins the results.
pub(crate) fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_match_the_links_in_reports_of_0_3_0() {
        let topic = Topic::parse("actor:Cozy Bear").unwrap();
        assert_eq!(ActivityTermKey::from_topic(&topic), Some(ActivityTermKey(19_850_153_556_882_479)));
        for (value, key) in [
            ("evil.example.org", 1_711_047_055_516_463),
            ("192.0.2.1", 13_306_405_668_168_957),
            ("https://example.org/a", 6_813_594_930_284_331),
        ] {
            assert_eq!(
                ActivityTermKey::from_value_hash(hash(&Observable::read(value))),
                ActivityTermKey(key),
                "{value}"
            );
        }
    }
}
