//! Key periods: which keys sign the checkpoints of a log, from when to when.

use minicbor::{Decode, Encode};

use crate::ids::UnixSeconds;
use crate::signing::LogKeys;

/// The signing keys of a log and their validity period. Periods of one log do not overlap.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct LogKeyPeriod {
    /// First time stamp that a checkpoint signed with these keys may carry.
    #[n(0)]
    pub from: UnixSeconds,
    /// End of the period, exclusive; open for the current keys.
    #[n(1)]
    pub until: Option<UnixSeconds>,
    /// The ECDSA and ML-DSA public keys.
    #[n(2)]
    pub keys: LogKeys,
}

impl LogKeyPeriod {
    /// Creates a period without start or end.
    pub fn from_the_start(keys: LogKeys) -> Self {
        Self { from: UnixSeconds(0), until: None, keys }
    }

    /// Whether a checkpoint with this time stamp has to be signed with these keys.
    pub fn covers(&self, timestamp: UnixSeconds) -> bool {
        self.from <= timestamp && self.until.is_none_or(|until| timestamp < until)
    }

    /// Whether a checkpoint dated `later` may extend one dated `known`. Once newer keys have signed, older keys may not sign new
    /// leaves. Otherwise a thief of old keys could extend the log with backdated checkpoints.
    pub fn may_extend(periods: &[Self], known: UnixSeconds, later: UnixSeconds) -> bool {
        periods.iter().find(|period| period.covers(known)).is_none_or(|period| period.from <= later)
    }

    /// The keys for a time stamp; none in a gap between two periods.
    pub fn keys_at(periods: &[Self], timestamp: UnixSeconds) -> Option<&LogKeys> {
        periods.iter().find(|period| period.covers(timestamp)).map(|period| &period.keys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::signing::{MlDsa65PublicKey, P384PublicKey};

    #[test]
    fn a_time_stamp_has_the_keys_of_its_period() {
        let keys = |n: u8| LogKeys { p384: P384PublicKey::from([n; 97]), ml_dsa_65: MlDsa65PublicKey::from([n; 1952]) };
        let period = |n, from, until: Option<u64>| LogKeyPeriod {
            from: UnixSeconds(from),
            until: until.map(UnixSeconds),
            keys: keys(n),
        };
        let periods = [period(1, 10, Some(20)), period(2, 20, Some(30)), period(3, 31, None)];
        let extends = |known, later| LogKeyPeriod::may_extend(&periods, UnixSeconds(known), UnixSeconds(later));
        assert!(extends(15, 12) && extends(15, 25) && extends(25, 21) && !extends(25, 19) && !extends(31, 29));
        let at = |time| LogKeyPeriod::keys_at(&periods, UnixSeconds(time)).cloned();
        assert_eq!(
            [9, 10, 19, 20, 30, 31].map(at),
            [None, Some(keys(1)), Some(keys(1)), Some(keys(2)), None, Some(keys(3))]
        );
    }
}
