//! The names of log keys in the key store, and the roster periods in which this hub can sign.

use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::membership::roster::LogEntry;
use cresset_protocol::signing::{LogKeys, LogSignatures, MlDsa65PublicKey, P384PublicKey};
use cresset_provenance::log_writer::{LogKeyNames, SigningPeriod};
use cresset_token::csr::HubKeyNames;
use cresset_token::{KeyName, KeyStore, KeyStoreError};

/// Names of the keys of a log's n-th period, counted from 0 as the roster lists them.
pub fn key_names_for_period(origin: &Origin, period: usize) -> Result<LogKeyNames, KeyStoreError> {
    let standard = HubKeyNames::standard()?;
    let suffix = match (origin.generation(), period) {
        (1, 0) => return Ok(LogKeyNames { p384: standard.log_p384, ml_dsa_65: standard.log_ml_dsa }),
        (generation, 0) => generation.to_string(),
        (generation, period) => format!("{generation}-{period}"),
    };
    let name = |standard: &KeyName| KeyName::new(format!("{}-{suffix}", standard.as_str()));
    Ok(LogKeyNames { p384: name(&standard.log_p384)?, ml_dsa_65: name(&standard.log_ml_dsa)? })
}

/// Names of the first keys on a token that replaces a lost one. They have no number, because a restored hub cannot know
/// how many periods the roster lists by now.
pub(crate) fn recovery_key_names() -> Result<LogKeyNames, KeyStoreError> {
    Ok(LogKeyNames { p384: KeyName::new("log-p384-recovered")?, ml_dsa_65: KeyName::new("log-ml-dsa-recovered")? })
}

/// The names that `listed`, the keys of a log's n-th period, have if they are in this key store.
pub fn find_key_names(
    keys: &dyn KeyStore,
    origin: &Origin,
    period: usize,
    listed: &LogKeys,
) -> Result<LogKeyNames, KeyStoreError> {
    // A recovery never begins a log.
    if period > 0 {
        let names = recovery_key_names()?;
        if load_public_keys(keys, &names)?.as_ref() == Some(listed) {
            return Ok(names);
        }
    }
    key_names_for_period(origin, period)
}

/// The periods whose keys are in the key store. A listed period without keys has ended or is not this hub's.
pub fn find_signing_periods(keys: &dyn KeyStore, log: &LogEntry) -> Result<Vec<SigningPeriod>, KeyStoreError> {
    let mut held = Vec::new();
    let Ok(origin) = Origin::parse(&log.origin) else { return Ok(held) };
    for (number, period) in log.keys.iter().enumerate() {
        let names = find_key_names(keys, &origin, number, &period.keys)?;
        if load_public_keys(keys, &names)?.is_some_and(|public| public == period.keys) {
            held.push(SigningPeriod { period: period.clone(), names });
        }
    }
    Ok(held)
}

/// Generates the keys that do not exist yet.
pub fn ensure_log_keys(keys: &dyn KeyStore, names: &LogKeyNames) -> Result<LogKeys, KeyStoreError> {
    Ok(LogKeys { p384: ensure_p384_key(keys, &names.p384)?, ml_dsa_65: ensure_ml_dsa_key(keys, &names.ml_dsa_65)? })
}

pub(crate) fn ensure_p384_key(keys: &dyn KeyStore, name: &KeyName) -> Result<P384PublicKey, KeyStoreError> {
    match keys.p384(name) {
        Err(KeyStoreError::NotFound { .. }) => keys.generate_p384(name),
        found => found,
    }
}

/// The ML-DSA key of this name, which is generated if it is missing.
pub(crate) fn ensure_ml_dsa_key(keys: &dyn KeyStore, name: &KeyName) -> Result<MlDsa65PublicKey, KeyStoreError> {
    match keys.ml_dsa_65(name) {
        Err(KeyStoreError::NotFound { .. }) => keys.generate_ml_dsa_65(name),
        found => found,
    }
}

pub(crate) fn sign(keys: &dyn KeyStore, names: &LogKeyNames, message: &[u8]) -> Result<LogSignatures, KeyStoreError> {
    let p384 = keys.sign_p384(&names.p384, message)?;
    Ok(LogSignatures { p384, ml_dsa_65: keys.sign_ml_dsa_65(&names.ml_dsa_65, message)? })
}

/// Destroys both keys. Idempotent.
pub(crate) fn destroy(keys: &dyn KeyStore, names: &LogKeyNames) -> Result<(), KeyStoreError> {
    for name in [&names.p384, &names.ml_dsa_65] {
        match keys.destroy(name) {
            Ok(()) | Err(KeyStoreError::NotFound { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn load_public_keys(keys: &dyn KeyStore, names: &LogKeyNames) -> Result<Option<LogKeys>, KeyStoreError> {
    match (keys.p384(&names.p384), keys.ml_dsa_65(&names.ml_dsa_65)) {
        (Err(KeyStoreError::NotFound { .. }), _) | (_, Err(KeyStoreError::NotFound { .. })) => Ok(None),
        (p384, ml_dsa_65) => Ok(Some(LogKeys { p384: p384?, ml_dsa_65: ml_dsa_65? })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_periods_share_a_name() {
        let name = |generation, period| {
            let names = key_names_for_period(&Origin::new("at.hub.example", generation).unwrap(), period).unwrap();
            format!("{} {}", names.p384.as_str(), names.ml_dsa_65.as_str())
        };
        assert_eq!(name(1, 0), "log-p384 log-ml-dsa");
        assert_eq!(name(2, 0), "log-p384-2 log-ml-dsa-2");
        assert_eq!(name(1, 2), "log-p384-1-2 log-ml-dsa-1-2");
        assert_eq!(name(12, 1), "log-p384-12-1 log-ml-dsa-12-1");
    }
}
