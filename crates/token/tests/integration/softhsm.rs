//! The PKCS#11 key store on SoftHSM 2: a token without ML-DSA, so those keys are wrapped files.

use crate::support::{TestModule, name, softhsm};
use cresset_protocol::membership::roster::PqCustody;
use cresset_token::{InitToken, KeyStore, KeyStoreError, Pkcs11Config, check_init_token, init_token};

fn with_software_keys(module: &TestModule) -> Pkcs11Config {
    Pkcs11Config { software_keys: Some(module.directory.join("keys")), ..module.token("hub") }
}

#[test]
fn passes_the_suite() {
    let Some(module) = softhsm() else { return };
    let store = module.open(&with_software_keys(&module));
    assert_eq!(store.pq_custody(), PqCustody::Software);
    crate::support::suite(&store);
}

#[test]
fn a_short_user_pin_leaves_the_token_empty() {
    let Some(module) = softhsm() else { return };
    let so_pin = crate::support::pin("12345678");
    let user_pin = crate::support::pin("1");
    let request = InitToken { module: &module.path, slot: None, label: "hub", so_pin: &so_pin, user_pin: &user_pin };
    assert!(init_token(&request).unwrap_err().to_string().contains("at least 4 characters"));
    check_init_token(&module.path, None, "hub").unwrap();
    module.token("hub");
    assert!(matches!(check_init_token(&module.path, None, "hub"), Err(KeyStoreError::AmbiguousToken { .. })));
}

#[test]
fn signs_concurrently() {
    let Some(module) = softhsm() else { return };
    crate::support::signs_concurrently(&module.open(&with_software_keys(&module)));
}

#[test]
fn without_a_directory_there_is_no_ml_dsa() {
    let Some(module) = softhsm() else { return };
    let store = module.open(&module.token("hub"));
    assert!(matches!(store.generate_ml_dsa_65(&name("log-ml-dsa")), Err(KeyStoreError::Unsupported { .. })));
    assert!(matches!(store.sign_ml_dsa_65(&name("log-ml-dsa"), b"m"), Err(KeyStoreError::Unsupported { .. })));
}

#[test]
fn wrapped_keys_cannot_be_exchanged_or_used_without_the_token() {
    let Some(module) = softhsm() else { return };
    let config = with_software_keys(&module);
    let store = module.open(&config);
    let public = store.generate_ml_dsa_65(&name("one")).unwrap();
    store.generate_ml_dsa_65(&name("two")).unwrap();
    assert_eq!(module.open(&config).ml_dsa_65(&name("one")).unwrap(), public);

    let keys = module.directory.join("keys");
    std::fs::copy(keys.join("two.ml-dsa-65.key"), keys.join("one.ml-dsa-65.key")).unwrap();
    let result = module.open(&config).ml_dsa_65(&name("one"));
    assert!(matches!(result, Err(KeyStoreError::NotAuthentic { .. })), "{result:?}");

    let other = Pkcs11Config { software_keys: Some(keys), ..module.token("other") };
    let store = module.open(&other);
    assert!(matches!(store.ml_dsa_65(&name("two")), Err(KeyStoreError::NotFound { .. })));
    store.generate_wrapping(&name("software-keys")).unwrap();
    assert!(matches!(store.ml_dsa_65(&name("two")), Err(KeyStoreError::NotAuthentic { .. })));
}

#[test]
fn a_key_destroyed_by_somebody_else_is_not_found() {
    let Some(module) = softhsm() else { return };
    let config = with_software_keys(&module);
    let one = module.open(&config);
    let two = module.open(&config);
    one.generate_p384(&name("tls")).unwrap();
    one.sign_p384(&name("tls"), b"message").unwrap();
    two.destroy(&name("tls")).unwrap();
    for _ in 0..2 {
        assert!(matches!(one.sign_p384(&name("tls"), b"message"), Err(KeyStoreError::NotFound { .. })));
    }
    two.generate_p384(&name("tls")).unwrap();
    one.sign_p384(&name("tls"), b"message").unwrap();
}

#[test]
fn recovers_when_the_storage_comes_back() {
    let Some(module) = softhsm() else { return };
    let store = module.open(&with_software_keys(&module));
    store.generate_p384(&name("tls")).unwrap();
    let tokens = module.directory.join("tokens");
    let away = module.directory.join("away");
    std::fs::rename(&tokens, &away).unwrap();
    let result = store.sign_p384(&name("tls"), b"message");
    assert!(result.as_ref().is_err_and(KeyStoreError::is_transient), "{result:?}");
    std::fs::rename(&away, &tokens).unwrap();
    loop {
        match store.sign_p384(&name("tls"), b"message") {
            Err(KeyStoreError::Unavailable { retry_after }) => std::thread::park_timeout(retry_after),
            result => break drop(result.unwrap()),
        }
    }
}
