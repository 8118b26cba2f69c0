//! The confirmations that the auditor requires (a fraction of the Member States, or a C2SP tlog-policy file), and how
//! those of the Member States are counted: each leaf under the roster of its time or a later one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_protocol::ids::{RosterVersion, UnixSeconds};
use cresset_protocol::log::checkpoint::{KeyHint, LONG_ID_ML_DSA_65, LONG_ID_P384};
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::snapshot::VerifiedRoster;
use cresset_protocol::signing::{LogKeys, MlDsa65PublicKey, P384PublicKey};
use minicbor::{Decode, Encode};
use thiserror::Error;

/// The confirmations that a leaf needs to count as witnessed.
#[derive(Clone, Debug)]
pub enum ConfirmationRequirement {
    /// A fraction of the other Member States with an active hub. Each has one vote.
    Fraction(QuorumFraction),
    /// The quorum of a witness policy file.
    Policy(WitnessPolicy),
}

cresset_protocol::states! {
    /// The fraction of the votes that is required.
    #[derive(clap::ValueEnum)]
    QuorumFraction {
        /// At least one.
        Any = "any",
        /// More than half.
        Majority = "majority",
        /// More than two thirds.
        Full = "full",
    }
}

/// Minimum number of other Member States for the `majority` and `full` thresholds.
const QUORUM_STATES_MIN: usize = 2;

impl QuorumFraction {
    /// Returns how many of `m` votes are needed, or `None` if `m` is too small for a quorum.
    pub fn needed(self, m: usize) -> Option<usize> {
        match self {
            Self::Any => (m >= 1).then_some(1),
            Self::Majority => (m >= QUORUM_STATES_MIN).then_some(m / 2 + 1),
            Self::Full => (m >= QUORUM_STATES_MIN).then_some(2 * m / 3 + 1),
        }
    }
}

/// A parsed witness policy file. Each witness is a member's log, whose signed HEADS leaves act as cosignatures.
#[derive(Clone, Debug, Default)]
pub struct WitnessPolicy {
    logs: Vec<NamedKey>,
    witnesses: BTreeMap<String, NamedKey>,
    groups: BTreeMap<String, (usize, Vec<String>)>,
    /// Those that belong to a group.
    members: BTreeSet<String>,
    quorum: Option<String>,
}

/// Maximum size of a policy file.
pub const POLICY_FILE_BYTES_MAX: usize = 1 << 20;
/// Maximum number of logs, witnesses and groups in a policy file.
const DEFINITIONS_MAX: usize = 4_096;
const NOBODY: &str = "none";

impl WitnessPolicy {
    /// Parses a policy file (C2SP tlog-policy).
    ///
    /// # Errors
    /// Fails if the file is too large, has an invalid line, or has no quorum line.
    pub fn parse(text: &str) -> Result<Self, WitnessPolicyError> {
        let mut policy = Self::default();
        if text.len() > POLICY_FILE_BYTES_MAX {
            return Err(WitnessPolicyError::TooLarge(text.len()));
        }

        for (number, line) in (1usize..).zip(text.split('\n')) {
            let line_error = |reason| WitnessPolicyError::Line { number, reason };
            if line.bytes().any(|b| b < 0x20 && b != b'\t' || b == 0x7f) {
                return Err(line_error("control character"));
            }

            let words: Vec<&str> = line.split([' ', '\t']).filter(|word| !word.is_empty()).collect();
            if words.first().is_none_or(|word| word.starts_with('#')) {
                continue;
            }
            policy.parse_and_add_definition(&words).map_err(line_error)?;
        }

        if policy.quorum.is_none() {
            return Err(WitnessPolicyError::NoQuorum);
        }
        policy.quorum.take_if(|name| name == NOBODY);

        Ok(policy)
    }

    /// Whether the policy lists this log; `None` if it lists no logs at all.
    pub fn names_log(&self, origin: &str, keys: &LogKeys) -> Option<bool> {
        (!self.logs.is_empty()).then(|| self.logs.iter().any(|log| log.belongs_to_log(origin, keys)))
    }

    /// Returns the name of the witness with this origin and these keys.
    pub fn witness_of(&self, origin: &str, keys: &LogKeys) -> Option<&str> {
        self.witnesses.iter().find(|(_, key)| key.belongs_to_log(origin, keys)).map(|(name, _)| name.as_str())
    }

    /// Whether these witnesses form a quorum.
    pub fn is_quorum(&self, witnesses: &BTreeSet<&str>) -> bool {
        self.quorum.as_deref().is_none_or(|name| self.is_witness_or_group_satisfied(name, witnesses))
    }

    fn is_witness_or_group_satisfied(&self, name: &str, witnesses: &BTreeSet<&str>) -> bool {
        match self.groups.get(name) {
            // The recursion terminates, because a group can refer only to earlier definitions.
            Some((needed, members)) => {
                members.iter().filter(|member| self.is_witness_or_group_satisfied(member, witnesses)).count() >= *needed
            }
            None => witnesses.contains(name),
        }
    }

    /// Adds the definition on one line of a policy file, which is already split into `tokens`.
    fn parse_and_add_definition(&mut self, tokens: &[&str]) -> Result<(), &'static str> {
        if self.logs.len() + self.witnesses.len() + self.groups.len() >= DEFINITIONS_MAX {
            return Err("too many definitions");
        }

        // `log` and `witness` lines may end in a URL, which an offline audit does not need.
        match tokens {
            ["log", key] | ["log", key, _] => self.add_log(key),
            ["witness", name, key] | ["witness", name, key, _] => self.add_witness(name, key),
            ["group", name, needed, members @ ..] if !members.is_empty() => self.add_group(name, needed, members),
            ["quorum", name] => self.set_quorum(name),
            _ => Err("expected a valid `log`, `witness`, `group` or `quorum` line"),
        }
    }

    /// Adds a log by its verifier key.
    fn add_log(&mut self, key: &str) -> Result<(), &'static str> {
        let key = NamedKey::parse(key).ok_or("invalid verifier key")?;
        if self.logs.iter().any(|log| log.key == key.key) {
            return Err("duplicate log key");
        }
        self.logs.push(key);
        Ok(())
    }

    /// Adds a witness, whose name and key must both be new.
    fn add_witness(&mut self, name: &str, key: &str) -> Result<(), &'static str> {
        let key = NamedKey::parse(key).ok_or("invalid verifier key")?;
        if self.witnesses.values().any(|witness| witness.key == key.key) {
            return Err("duplicate witness key");
        }
        self.check_name_unused(name)?;
        self.witnesses.insert(name.to_owned(), key);
        Ok(())
    }

    /// Names the witness or group whose confirmation the policy requires.
    fn set_quorum(&mut self, name: &str) -> Result<(), &'static str> {
        if self.quorum.is_some() {
            return Err("duplicate quorum line");
        }
        if name != NOBODY && !self.is_defined_witness_or_group(name) {
            return Err("unknown name");
        }
        self.quorum = Some(name.to_owned());
        Ok(())
    }

    /// Defines a group that counts as a witness once `threshold` of its members do: `all`, `any` or a number.
    fn add_group(&mut self, name: &str, threshold: &str, members: &[&str]) -> Result<(), &'static str> {
        let needed = parse_threshold(threshold, members.len())?;

        for member in members {
            if !self.is_defined_witness_or_group(member) {
                return Err("unknown name");
            }
            // Allow each member in only one group, so that no witness is counted twice.
            if !self.members.insert((*member).to_owned()) {
                return Err("the member already belongs to a group");
            }
        }

        self.check_name_unused(name)?;
        self.groups.insert(name.to_owned(), (needed, members.iter().map(|m| (*m).to_owned()).collect()));
        Ok(())
    }

    fn is_defined_witness_or_group(&self, name: &str) -> bool {
        self.witnesses.contains_key(name) || self.groups.contains_key(name)
    }

    fn check_name_unused(&self, name: &str) -> Result<(), &'static str> {
        if name == NOBODY || self.is_defined_witness_or_group(name) {
            Err("the name is reserved or already defined")
        } else {
            Ok(())
        }
    }
}

/// Parses how many of a group's members must confirm: `all`, `any` or a number.
fn parse_threshold(threshold: &str, member_count: usize) -> Result<usize, &'static str> {
    let needed = match threshold {
        "all" => member_count,
        "any" => 1,
        digits => match digits.parse::<usize>() {
            // Accept only the canonical form, without a sign or leading zeros.
            Ok(number) if number.to_string() == digits => number,
            _ => return Err("invalid threshold"),
        },
    };
    if needed == 0 || needed > member_count {
        return Err("threshold out of bounds");
    }
    Ok(needed)
}

/// An error in parsing a witness policy file.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum WitnessPolicyError {
    /// The file exceeds the size limit.
    #[error("policy file of {0} bytes is over the limit of {POLICY_FILE_BYTES_MAX}")]
    TooLarge(usize),
    /// A line is invalid.
    #[error("line {number} of the policy file: {reason}")]
    Line {
        /// The line number, starting at 1.
        number: usize,
        /// Why the line is invalid.
        reason: &'static str,
    },
    /// The required `quorum` line is missing.
    #[error("policy file has no quorum line")]
    NoQuorum,
}

const TYPE_UNASSIGNED: u8 = 0xff;

/// A verifier key as policy files write it (C2SP signed-note): `<name>+<key id>+<base64 of type, long id, key>`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct NamedKey {
    /// Key name: the origin of a log.
    pub(crate) name: String,
    key: VerifierPublicKey,
}

/// A public key. Keys of unsupported types are kept, but never match.
#[derive(Clone, Debug, PartialEq, Eq)]
enum VerifierPublicKey {
    P384(P384PublicKey),
    MlDsa65(MlDsa65PublicKey),
    Foreign(Vec<u8>),
}

impl NamedKey {
    /// Parses a verifier key. Returns `None` if it is malformed or its key id does not match.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (name, rest) = text.split_once('+')?;
        let (id, data) = rest.split_once('+')?;
        let data = data_encoding::BASE64.decode(data.as_bytes()).ok()?;
        let id = data_encoding::HEXLOWER.decode(id.as_bytes()).ok()?;
        if name.is_empty() || id.len() != 4 {
            return None;
        }

        let key = parse_key_and_check_id(name, &id, &data)?;
        Some(Self { name: name.to_owned(), key })
    }

    /// Whether this key is named `origin` and is one of `keys`.
    fn belongs_to_log(&self, origin: &str, keys: &LogKeys) -> bool {
        let same = match &self.key {
            VerifierPublicKey::P384(key) => *key == keys.p384,
            VerifierPublicKey::MlDsa65(key) => *key == keys.ml_dsa_65,
            VerifierPublicKey::Foreign(_) => false,
        };
        same && self.name == origin
    }
}

/// Formats a log's P-384 key for a policy file. Listing one of its two keys is enough, because checkpoints need both signatures.
pub(crate) fn format_verifier_key(origin: &str, keys: &LogKeys) -> String {
    let key = keys.p384.as_bytes();
    let id = data_encoding::HEXLOWER.encode(&KeyHint::of(origin, LONG_ID_P384, key).0);
    let data = [&[TYPE_UNASSIGNED], LONG_ID_P384.as_bytes(), key].concat();
    format!("{origin}+{id}+{}", data_encoding::BASE64.encode(&data))
}

/// Parses a key that follows its type byte. Returns `None` if `data` is empty, or a supported key has another `id`.
fn parse_key_and_check_id(name: &str, id: &[u8], data: &[u8]) -> Option<VerifierPublicKey> {
    let (kind, body) = data.split_first()?;
    if *kind == TYPE_UNASSIGNED
        && let Some((long_id, key)) = parse_supported_key(body)
    {
        let expected = KeyHint::of(name, long_id, body.get(long_id.len()..)?);
        return (expected.0.as_slice() == id).then_some(key);
    }

    // Other key types compute their ids differently. Such keys never match, so their ids are not checked.
    Some(VerifierPublicKey::Foreign(data.to_vec()))
}

fn parse_supported_key(body: &[u8]) -> Option<(&'static str, VerifierPublicKey)> {
    if let Some(key) = body.strip_prefix(LONG_ID_P384.as_bytes()) {
        return Some((LONG_ID_P384, VerifierPublicKey::P384(P384PublicKey::try_from(key).ok()?)));
    }
    let key = body.strip_prefix(LONG_ID_ML_DSA_65.as_bytes())?;
    Some((LONG_ID_ML_DSA_65, VerifierPublicKey::MlDsa65(MlDsa65PublicKey::try_from(key).ok()?)))
}

/// For each country, the largest size of a log that any of its hubs has confirmed.
pub(crate) type StateVotes = BTreeMap<String, u64>;

/// How far a log had grown under each roster. The watcher stores it.
#[derive(Clone, Default, Encode, Decode)]
pub(crate) struct RosterSpans {
    #[n(0)]
    sizes: BTreeMap<RosterVersion, u64>,
}

impl RosterSpans {
    /// Assigns the log's next leaf to the newest of the rosters `in_force` that was issued before it.
    pub(crate) fn record_leaf(&mut self, in_force: &[&Arc<VerifiedRoster>], index: u64, time: UnixSeconds) {
        let roster = in_force.iter().rfind(|roster| roster.body().issued < time);
        let version = roster.map_or_default(|roster| roster.version());

        // A backdated leaf must not bring back the votes of hubs that were removed.
        let reached = self.sizes.keys().next_back().copied().unwrap_or_default();
        self.sizes.insert(version.max(reached), index + 1);
    }

    /// The largest size that `fraction` of the states other than `owner` confirm.
    pub(crate) fn find_confirmed_size(
        &self,
        chain: &RosterChain,
        owner: Option<&str>,
        votes: &StateVotes,
        fraction: QuorumFraction,
    ) -> u64 {
        let newest = chain.effective().version();
        let under = |roster: &Arc<VerifiedRoster>| {
            let size = find_size_with_quorum(&list_other_active_states(roster, owner), votes, fraction);
            if roster.version() == newest { size } else { size.min(self.size_at_end_of(roster.version())) }
        };
        chain.in_force().into_iter().map(under).max().unwrap_or(0)
    }

    fn size_at_end_of(&self, version: RosterVersion) -> u64 {
        self.sizes.range(..=version).next_back().map_or(0, |(_, size)| *size)
    }
}

/// The countries with an active hub in `roster`, except `owner`.
pub(crate) fn list_other_active_states(roster: &VerifiedRoster, owner: Option<&str>) -> BTreeSet<String> {
    let active = roster.active_hubs().map(|hub| hub.country.to_string());
    active.filter(|country| Some(country.as_str()) != owner).collect()
}

/// A vote also covers all smaller sizes. So if n votes are needed, the n-th largest is the confirmed size.
fn find_size_with_quorum(states: &BTreeSet<String>, votes: &StateVotes, fraction: QuorumFraction) -> u64 {
    let mut sizes: Vec<u64> = states.iter().filter_map(|state| votes.get(state).copied()).collect();
    sizes.sort_unstable_by(|a, b| b.cmp(a));
    fraction.needed(states.len()).and_then(|needed| sizes.get(needed - 1)).copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(n: u8) -> LogKeys {
        LogKeys { p384: P384PublicKey::from([n; 97]), ml_dsa_65: MlDsa65PublicKey::from([n; 1952]) }
    }

    fn origin(n: u8) -> String {
        format!("hub{n}.example/prov/1")
    }

    fn policy(rest: &str) -> Result<WitnessPolicy, WitnessPolicyError> {
        let mut text = format!("# members\n\nlog {}\n", format_verifier_key(&origin(0), &keys(0)));
        for n in 1..=4 {
            text.push_str(&format!(
                "\twitness  W{n} {} https://w.example\n",
                format_verifier_key(&origin(n), &keys(n))
            ));
        }
        WitnessPolicy::parse(&(text + rest))
    }

    #[test]
    fn quorums_of_groups_count_their_members() {
        let policy = policy("group X 2 W1 W2 W3\ngroup all all X W4\nquorum all\n").unwrap();
        let check = |names: &[&str], expected| {
            assert_eq!(policy.is_quorum(&names.iter().copied().collect()), expected, "{names:?}");
        };
        check(&["W1", "W3", "W4"], true);
        check(&["W1", "W2", "W3"], false);
        check(&["W1", "W4"], false);
        check(&[], false);
        assert_eq!(policy.witness_of(&origin(2), &keys(2)), Some("W2"));
        assert_eq!(policy.witness_of(&origin(2), &keys(3)), None);
        assert_eq!(policy.names_log(&origin(0), &keys(0)), Some(true));
        assert_eq!(policy.names_log(&origin(1), &keys(1)), Some(false));
        let none = WitnessPolicy::parse("quorum none\n").unwrap();
        assert!(none.is_quorum(&BTreeSet::new()) && none.names_log(&origin(0), &keys(0)).is_none());
    }

    #[test]
    fn every_wrong_line_is_refused_by_name() {
        let check = |rest: &str, reason: &'static str| match policy(rest) {
            Err(WitnessPolicyError::Line { reason: found, .. }) => assert_eq!(found, reason, "{rest}"),
            other => panic!("{rest}: {other:?}"),
        };
        check("quorum W9\n", "unknown name");
        check("quorum W1\nquorum W2\n", "duplicate quorum line");
        check("group X 0 W1\nquorum X\n", "threshold out of bounds");
        check("group X 3 W1 W2\nquorum X\n", "threshold out of bounds");
        check("group X 02 W1 W2\nquorum X\n", "invalid threshold");
        check("group X any none\n", "unknown name");
        check("group X any X\n", "unknown name");
        check("group X any W1\ngroup Y any W1\n", "the member already belongs to a group");
        check("group W1 any W2\n", "the name is reserved or already defined");
        check("group none any W2\n", "the name is reserved or already defined");
        check("group X any\n", "expected a valid `log`, `witness`, `group` or `quorum` line");
        check("witness W9 junk\n", "invalid verifier key");
        check("quorum\x07 W1\n", "control character");
        let twice = format!("witness W9 {}\n", format_verifier_key(&origin(1), &keys(1)));
        check(&twice, "duplicate witness key");
        assert_eq!(policy("").unwrap_err(), WitnessPolicyError::NoQuorum);
    }

    #[test]
    fn fractions_of_few_states_are_no_quorum() {
        let check = |fraction: QuorumFraction, expected: [Option<usize>; 6]| {
            assert_eq!([0, 1, 2, 3, 4, 26].map(|m| fraction.needed(m)), expected, "{fraction:?}");
        };
        check(QuorumFraction::Any, [None, Some(1), Some(1), Some(1), Some(1), Some(1)]);
        check(QuorumFraction::Majority, [None, None, Some(2), Some(2), Some(3), Some(14)]);
        check(QuorumFraction::Full, [None, None, Some(2), Some(3), Some(3), Some(18)]);
    }

    #[test]
    fn a_key_comes_back_under_its_own_name_and_id_only() {
        let text = format_verifier_key("hub.at.example/prov/1", &keys(4));
        let key = NamedKey::parse(&text).unwrap();
        assert!(
            key.belongs_to_log("hub.at.example/prov/1", &keys(4))
                && !key.belongs_to_log("hub.lu.example/prov/1", &keys(4))
        );
        let other = LogKeys { p384: P384PublicKey::from([9; 97]), ..keys(4) };
        assert!(!key.belongs_to_log("hub.at.example/prov/1", &other));
        assert_eq!(NamedKey::parse(&text.replacen("hub.at", "hub.lu", 1)), None);
        for wrong in ["", "a", "a+b", "a+00000000+", "+00000000+AA==", "a+0000+AA==", "a+00000000+A"] {
            assert_eq!(NamedKey::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn foreign_keys_are_read_and_match_nothing() {
        let key = NamedKey::parse("witness.example+00000000+AQID").unwrap();
        assert_eq!(key.key, VerifierPublicKey::Foreign(vec![1, 2, 3]));
        assert!(!key.belongs_to_log("witness.example", &keys(4)));
    }
}
