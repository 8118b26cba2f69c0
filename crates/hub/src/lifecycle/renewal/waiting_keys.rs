//! The signing keys that wait for the officers: an earlier request has made them, and no roster has listed them.

use cresset_protocol::ids::LogId;
use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::membership::digest::p384_spki_digest;
use cresset_protocol::membership::roster::HubEntry;
use cresset_provenance::log_writer::LogKeyNames;
use cresset_token::{KeyName, KeyStoreError};

use super::connection_keys::{load_authentication_keys, load_tls_keys};
use crate::lifecycle::LifecycleService;
use crate::log::log_keys;

/// The current log, and the names of its next key pair; `None` once the log has ended.
pub(super) fn find_next_log_key_names(hub: &HubEntry) -> Result<Option<(LogId, LogKeyNames)>, KeyStoreError> {
    let Some(log) = hub.current_log() else { return Ok(None) };
    let is_open = log.keys.last().is_some_and(|period| period.until.is_none());
    if !is_open {
        return Ok(None);
    }

    let Ok(origin) = Origin::parse(&log.origin) else { return Ok(None) };
    Ok(Some((log.id, log_keys::key_names_for_period(&origin, log.keys.len())?)))
}

/// Lists the names of the waiting keys, which the next request would reuse.
pub(super) fn list_names(lifecycle: &LifecycleService, hub: &HubEntry) -> Result<Vec<KeyName>, KeyStoreError> {
    let keys = &*lifecycle.keys;
    let membership = &lifecycle.membership;
    let mut names = Vec::new();

    for (name, key) in load_tls_keys(keys)? {
        let digest = p384_spki_digest(&key);
        if membership.find_first_version_with_hub(|hub| hub.tls_keys.contains(&digest)).is_none() {
            names.push(name);
        }
    }
    for (name, key) in load_authentication_keys(keys)? {
        if membership.find_first_version_with_hub(|hub| hub.authentication_key == key).is_none() {
            names.push(name);
        }
    }

    // An interrupted request may have made only one half of the pair.
    let Some((_, log)) = find_next_log_key_names(hub)? else { return Ok(names) };
    if is_found(keys.p384(&log.p384))? {
        names.push(log.p384);
    }
    if is_found(keys.ml_dsa_65(&log.ml_dsa_65))? {
        names.push(log.ml_dsa_65);
    }
    Ok(names)
}

fn is_found<K>(lookup: Result<K, KeyStoreError>) -> Result<bool, KeyStoreError> {
    match lookup {
        Ok(_) => Ok(true),
        Err(KeyStoreError::NotFound { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}
