//! Vendors' HSMs, imitated by `testnet/shim/vendor_token.c` in front of the software token.

use crate::support::{TestModule, USER_PIN, name, pin, softhsm, softtoken};
use cresset_protocol::membership::roster::PqCustody;
use cresset_token::{KeyStore, KeyStoreError, Pkcs11Config, TokenCheckStatus, TokenDiagnostics};

/// A token behind the shim, which imitates nothing yet.
fn token(module: TestModule) -> (TestModule, Pkcs11Config) {
    let module = module.behind("vendor_token");
    let config = Pkcs11Config { software_keys: Some(module.directory.join("keys")), ..module.token("hub") };
    (module, config)
}

fn imitate(module: &TestModule, vendor: &str) {
    std::fs::write(module.directory.join("vendor"), vendor).unwrap();
}

fn with_profile(config: &Pkcs11Config, profile: &str) -> Pkcs11Config {
    Pkcs11Config { profile: Some(profile.to_owned()), ..config.clone() }
}

/// What `token doctor` recommends for wrapping; none of its checks may fail.
fn wrapping_advice(module: &TestModule) -> Option<&'static str> {
    let examination = TokenDiagnostics::begin(&module.path, None, None).unwrap();
    let checks = [examination.look().unwrap(), examination.try_out(pin(USER_PIN))].concat();
    assert!(checks.iter().all(|check| check.verdict != TokenCheckStatus::Fail), "{checks:?}");
    checks.iter().find(|check| check.check == "wrapping keys").unwrap().remedy
}

#[test]
fn cloudhsm_refuses_public_objects_and_chooses_the_nonce() {
    let Some(module) = softhsm() else { return };
    let (module, config) = token(module);
    imitate(&module, "cloudhsm");
    crate::support::suite(&module.open(&with_profile(&config, "token-nonce")));
    assert!(wrapping_advice(&module).unwrap().contains("gcm_nonce = \"token\""));
}

#[test]
fn luna_in_fips_mode_appends_its_nonce() {
    let Some(module) = softhsm() else { return };
    let (module, config) = token(module);
    let key = name("earlier");
    let before = module.open(&config);
    let after = module.open(&with_profile(&config, "luna-fips"));
    before.generate_wrapping(&key).unwrap();
    let earlier = before.wrap(&key, b"context", b"secret").unwrap();
    assert!(after.wrap(&key, b"context", b"secret").is_err(), "this token appends no nonce");

    imitate(&module, "luna-fips");
    assert!(wrapping_advice(&module).unwrap().contains("luna-fips"));
    crate::support::suite(&after);
    assert_eq!(after.unwrap(&key, b"context", &earlier).unwrap().as_slice(), b"secret");
}

#[test]
fn nethsm_wraps_without_gcm() {
    let Some(module) = softhsm() else { return };
    let (module, config) = token(module);
    imitate(&module, "nethsm");
    let store = module.open(&config);
    crate::support::suite(&store);
    assert_eq!(wrapping_advice(&module), None);
    let key = name("earlier");
    let other = name("other");
    store.generate_wrapping(&key).unwrap();
    store.generate_wrapping(&other).unwrap();
    let earlier = store.wrap(&key, b"context", b"secret").unwrap();
    assert!(matches!(store.unwrap(&other, b"context", &earlier), Err(KeyStoreError::NotAuthentic { .. })));

    // A firmware that gains AES-GCM.
    imitate(&module, "");
    assert_eq!(module.open(&config).unwrap(&key, b"context", &earlier).unwrap().as_slice(), b"secret");
}

mod softtoken {
    use super::*;

    #[test]
    fn wrapped_keys_survive_a_firmware_that_gains_ml_dsa() {
        let Some(module) = softtoken() else { return };
        let (module, config) = token(module);
        imitate(&module, "old-firmware");
        let public = module.open(&config).generate_ml_dsa_65(&name("old")).unwrap();

        imitate(&module, "");
        let store = module.open(&config);
        assert_eq!(store.ml_dsa_65(&name("old")).unwrap(), public);
        store.sign_ml_dsa_65(&name("old"), b"message").unwrap();
        assert!(matches!(store.generate_ml_dsa_65(&name("old")), Err(KeyStoreError::AlreadyExists { .. })));
        store.generate_ml_dsa_65(&name("new")).unwrap();
        store.sign_ml_dsa_65(&name("new"), b"message").unwrap();
        assert!(!module.directory.join("keys/new.ml-dsa-65.key").exists(), "new keys are made on the token");
        assert_eq!(store.pq_custody(), PqCustody::Software);

        let other_token = Pkcs11Config { token: module.token("other").token, ..config.clone() };
        assert_eq!(module.open(&other_token).pq_custody(), PqCustody::Token, "the files are not this token's");
        store.destroy(&name("old")).unwrap();
        assert_eq!(module.open(&config).pq_custody(), PqCustody::Token);
    }

    #[test]
    fn a_profile_names_the_vendors_ml_dsa_mechanisms() {
        let Some(module) = softtoken() else { return };
        let (module, config) = token(module);
        let path = module.directory.join("acme.toml");
        let generic = include_str!("../../src/pkcs11/profiles/generic.toml");
        std::fs::write(
            &path,
            format!("{generic}[mechanisms]\nml_dsa = 0x80000101\nml_dsa_key_pair_gen = 0x80000100\n"),
        )
        .unwrap();
        let own = with_profile(&config, path.to_str().unwrap());
        assert_eq!(module.open(&own).pq_custody(), PqCustody::Software, "the token does not have these numbers");

        imitate(&module, "own-numbers");
        assert_eq!(module.open(&config).pq_custody(), PqCustody::Software, "the token has only these numbers");
        let store = module.open(&own);
        assert_eq!(store.pq_custody(), PqCustody::Token);
        crate::support::suite(&store);
    }
}
