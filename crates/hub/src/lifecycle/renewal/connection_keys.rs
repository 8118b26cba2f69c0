//! The TLS and authentication keys in the key store.
//!
//! Each kind has three reusable names: for the key in use, its successor, and a predecessor that is still listed.

use std::sync::Arc;

use cresset_network::transport::{Identity, TlsIdentity, spki_digest};
use cresset_protocol::ids::{HubId, RosterVersion, SpkiDigest};
use cresset_protocol::membership::digest::p384_spki_digest;
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::signing::{MlDsa65PublicKey, P384PublicKey};
use cresset_token::csr::HubKeyNames;
use cresset_token::{KeyName, KeyStore, KeyStoreError};
use rustls::pki_types::CertificateDer;

use super::RenewalError;
use crate::lifecycle::LifecycleService;

/// A key of this hub and its name in the key store.
pub type NamedPublicKey<K> = (KeyName, K);

/// The keys that new connections use.
pub struct ConnectionKeys {
    /// The certified key or, if the roster does not list it, one that it does.
    pub tls: NamedPublicKey<P384PublicKey>,
    /// Whether the certificate is for that key. False after two overlapping requests, one of which retired the other's
    /// key.
    pub(crate) is_certified: bool,
    /// A newer listed key that waits for its certificate.
    pub(crate) next_tls: Option<NamedPublicKey<P384PublicKey>>,
    /// The key that the roster lists.
    pub authentication: NamedPublicKey<MlDsa65PublicKey>,
}

impl ConnectionKeys {
    /// Selects the keys for new connections by comparing the key store with the certificate and the roster entry
    /// `hub`.
    pub fn select_from_key_store(lifecycle: &LifecycleService, hub: &HubEntry) -> Result<Self, RenewalError> {
        let certificates = lifecycle.log.data_dir.load_certificates()?;
        let leaf = certificates.chain.first().map(|leaf| CertificateDer::from(leaf.as_slice()));
        let certified = leaf.and_then(|leaf| spki_digest(&leaf).ok());

        let held = load_tls_keys(&*lifecycle.keys)?;
        let tls = select_tls_key(&held, hub, certified).ok_or(RenewalError::KeyMissing("the certificate's TLS key"))?;
        let next_tls = find_tls_successor(lifecycle, &held, hub, &tls);

        let authentication = load_authentication_keys(&*lifecycle.keys)?;
        let listed = authentication.into_iter().find(|(_, key)| *key == hub.authentication_key);
        let authentication = listed.ok_or(RenewalError::KeyMissing("the roster's authentication key"))?;

        Ok(Self { is_certified: Some(p384_spki_digest(&tls.1)) == certified, tls, next_tls, authentication })
    }
}

/// Selects the TLS key to use. Peers accept only listed keys, so being listed matters more than being certified.
fn select_tls_key(
    held: &[NamedPublicKey<P384PublicKey>],
    hub: &HubEntry,
    certified: Option<SpkiDigest>,
) -> Option<NamedPublicKey<P384PublicKey>> {
    match held.iter().find(|(_, key)| Some(p384_spki_digest(key)) == certified) {
        Some(in_use) if is_tls_key_listed(hub, &in_use.1) => Some(in_use.clone()),
        in_use => held.iter().find(|(_, key)| is_tls_key_listed(hub, key)).or(in_use).cloned(),
    }
}

/// Finds a key that was listed later than the one in use, and so waits for its certificate.
fn find_tls_successor(
    lifecycle: &LifecycleService,
    held: &[NamedPublicKey<P384PublicKey>],
    hub: &HubEntry,
    (current_name, current_key): &NamedPublicKey<P384PublicKey>,
) -> Option<NamedPublicKey<P384PublicKey>> {
    let is_newer = |key: &P384PublicKey| {
        find_first_roster_listing_key(lifecycle, key) > find_first_roster_listing_key(lifecycle, current_key)
    };
    held.iter().find(|(name, key)| name != current_name && is_tls_key_listed(hub, key) && is_newer(key)).cloned()
}

fn is_tls_key_listed(hub: &HubEntry, key: &P384PublicKey) -> bool {
    hub.tls_keys.contains(&p384_spki_digest(key))
}

fn find_first_roster_listing_key(lifecycle: &LifecycleService, key: &P384PublicKey) -> Option<RosterVersion> {
    let digest = p384_spki_digest(key);
    lifecycle.membership.find_first_version_with_hub(|hub| hub.tls_keys.contains(&digest))
}

pub fn load_tls_keys(keys: &dyn KeyStore) -> Result<Vec<NamedPublicKey<P384PublicKey>>, KeyStoreError> {
    load_held_keys(&HubKeyNames::standard()?.tls, |name| keys.p384(name))
}

pub fn load_authentication_keys(keys: &dyn KeyStore) -> Result<Vec<NamedPublicKey<MlDsa65PublicKey>>, KeyStoreError> {
    load_held_keys(&HubKeyNames::standard()?.authentication, |name| keys.ml_dsa_65(name))
}

/// The name of the listed authentication key. If that is missing, the standard name, which officers will refuse.
pub(crate) fn find_authentication_key_name(
    lifecycle: &LifecycleService,
    keys: &dyn KeyStore,
) -> Result<KeyName, KeyStoreError> {
    let snapshot = lifecycle.membership.snapshot();
    let listed = snapshot.roster.hub(&lifecycle.me).map(|hub| &hub.authentication_key);
    let held = load_authentication_keys(keys)?.into_iter().find(|(_, key)| Some(key) == listed);
    match held {
        Some((name, _)) => Ok(name),
        None => Ok(HubKeyNames::standard()?.authentication),
    }
}

/// The identity that peers see, with the certified key.
pub fn build_identity(
    hub: HubId,
    keys: &Arc<dyn KeyStore>,
    chain: Vec<CertificateDer<'static>>,
) -> Result<Identity, KeyStoreError> {
    let standard = HubKeyNames::standard()?;
    let certified = chain.first().and_then(|leaf| spki_digest(leaf).ok());
    let held = load_tls_keys(&**keys)?.into_iter().find(|(_, key)| Some(p384_spki_digest(key)) == certified);
    // If no key matches the certificate, use the default key name, so that the transport reports the error.
    let key = held.map_or(standard.tls, |(name, _)| name);

    let mut authentication: Vec<_> = load_authentication_keys(&**keys)?.into_iter().map(|(name, _)| name).collect();
    if authentication.is_empty() {
        authentication.push(standard.authentication);
    }

    let tls = TlsIdentity { chain, keys: keys.clone(), key };
    Ok(Identity { hub, tls, keys: keys.clone(), authentication_keys: authentication })
}

pub(super) fn ensure_next_tls_key(
    lifecycle: &LifecycleService,
    current: &ConnectionKeys,
) -> Result<NamedPublicKey<P384PublicKey>, KeyStoreError> {
    if let Some(waiting) = &current.next_tls {
        return Ok(waiting.clone());
    }

    let was_listed = |key: &P384PublicKey| find_first_roster_listing_key(lifecycle, key).is_some();
    let snapshot = lifecycle.membership.snapshot();
    let is_listed = |key: &P384PublicKey| snapshot.roster.hub_by_spki(&p384_spki_digest(key)).is_some();
    let keys = &*lifecycle.keys;
    let standard = HubKeyNames::standard()?.tls;
    let in_use = |(name, key): &NamedPublicKey<P384PublicKey>| *name == current.tls.0 || is_listed(key);
    reuse_or_generate_key(keys, &standard, load_tls_keys(keys)?, in_use, was_listed, |name| keys.generate_p384(name))
}

pub(super) fn ensure_next_authentication_key(
    lifecycle: &LifecycleService,
    current: &ConnectionKeys,
) -> Result<NamedPublicKey<MlDsa65PublicKey>, KeyStoreError> {
    let was_listed = |key: &MlDsa65PublicKey| {
        lifecycle.membership.find_first_version_with_hub(|hub| hub.authentication_key == *key).is_some()
    };
    let keys = &*lifecycle.keys;
    let standard = HubKeyNames::standard()?.authentication;
    let in_use = |(name, _): &NamedPublicKey<MlDsa65PublicKey>| *name == current.authentication.0;
    reuse_or_generate_key(keys, &standard, load_authentication_keys(keys)?, in_use, was_listed, |name| {
        keys.generate_ml_dsa_65(name)
    })
}

/// Reuses a key that no roster has listed yet, or generates one. If all three names are taken, destroys a retired key first.
///
/// Keys rotate through three names in the key store, derived from `standard`. `held` has the keys under those
/// names, and `was_listed` tells whether a key was ever published in the member list (roster).
fn reuse_or_generate_key<K>(
    keys: &dyn KeyStore,
    standard: &KeyName,
    mut held: Vec<NamedPublicKey<K>>,
    in_use: impl Fn(&NamedPublicKey<K>) -> bool,
    was_listed: impl Fn(&K) -> bool,
    generate: impl Fn(&KeyName) -> Result<K, KeyStoreError>,
) -> Result<NamedPublicKey<K>, KeyStoreError> {
    // An earlier renewal request may have made a key that still waits for approval. Repeating it uses the same key.
    if let Some(waiting) = held.iter().position(|(_, key)| !was_listed(key)) {
        return Ok(held.swap_remove(waiting));
    }

    let names_held: Vec<&KeyName> = held.iter().map(|(name, _)| name).collect();
    let retired = held.iter().find(|key| !in_use(key)).map(|(name, _)| name);
    let name = find_or_free_key_name(keys, standard, &names_held, retired)?;

    let key = generate(&name)?;
    Ok((name, key))
}

/// Picks the name for a new key. If none is free, destroys the `retired` key and takes its name.
fn find_or_free_key_name(
    keys: &dyn KeyStore,
    standard: &KeyName,
    names_held: &[&KeyName],
    retired: Option<&KeyName>,
) -> Result<KeyName, KeyStoreError> {
    if let Some(free) = rotation_key_names(standard)?.into_iter().find(|name| !names_held.contains(&name)) {
        return Ok(free);
    }

    // If all keys are in use, take the default name, so that key generation fails with a "name is taken" error.
    let Some(retired) = retired else { return Ok(standard.clone()) };
    keys.destroy(retired)?;
    Ok(retired.clone())
}

fn load_held_keys<K>(
    standard: &KeyName,
    public: impl Fn(&KeyName) -> Result<K, KeyStoreError>,
) -> Result<Vec<NamedPublicKey<K>>, KeyStoreError> {
    let mut held = Vec::new();
    for name in rotation_key_names(standard)? {
        match public(&name) {
            Ok(key) => held.push((name, key)),
            Err(KeyStoreError::NotFound { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(held)
}

fn rotation_key_names(standard: &KeyName) -> Result<[KeyName; 3], KeyStoreError> {
    let further = |number| KeyName::new(format!("{}-{number}", standard.as_str()));
    Ok([standard.clone(), further(2)?, further(3)?])
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use cresset_token::FileKeyStore;

    use super::*;

    #[test]
    fn places_take_turns() {
        let directory = tempfile::tempdir().unwrap();
        let keys = FileKeyStore::open(directory.path().join("keys")).unwrap();
        let [first, second, third] = rotation_key_names(&KeyName::new("tls").unwrap()).unwrap();
        let listed = RefCell::new(vec![keys.generate_p384(&first).unwrap()]);
        // The last two that were listed are in use.
        let follow = || {
            let held = load_held_keys(&first, |name| keys.p384(name)).unwrap();
            let in_use =
                |(_, key): &NamedPublicKey<P384PublicKey>| listed.borrow().iter().rev().take(2).any(|one| one == key);
            let was_listed = |key: &P384PublicKey| listed.borrow().contains(key);
            reuse_or_generate_key(&keys, &first, held, in_use, was_listed, |name| keys.generate_p384(name)).unwrap()
        };
        for expected in [second, third, first.clone()] {
            let (name, key) = follow();
            assert_eq!(name, expected);
            // A second request before the officers decide returns the same key.
            assert!(follow() == (name, key.clone()));
            assert!(!listed.borrow().contains(&key));
            listed.borrow_mut().push(key);
        }
    }
}
