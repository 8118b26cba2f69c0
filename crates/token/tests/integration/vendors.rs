//! Vendors' HSMs, imitated by `testnet/shim/vendor_token.c` in front of the software token.

use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use crate::support::{TestModule, USER_PIN, name, pin, softhsm, softtoken};
use cresset_protocol::membership::roster::PqCustody;
use cresset_token::{
    HandoverKeyStore, KeyStore, KeyStoreConfig, KeyStoreError, Pkcs11Config, Pkcs11KeyStore, TokenCheckStatus,
    TokenDiagnostics, TokenSelector, check_secret_outside,
};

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

#[test]
fn nethsm_needs_a_login_on_each_session() {
    let Some(module) = softhsm() else { return };
    let (module, config) = token(module);
    imitate(&module, "nethsm-login");
    let checks = TokenDiagnostics::begin(&module.path, None, None).unwrap().try_out(pin(USER_PIN));
    let last = checks.last().unwrap();
    assert!(last.verdict == TokenCheckStatus::Fail && last.remedy.unwrap().contains("nethsm"), "{checks:?}");

    let store = module.open(&with_profile(&config, "nethsm"));
    crate::support::suite(&store);
    crate::support::signs_concurrently(&store);
}

#[test]
fn a_profile_avoids_a_gcm_that_works_in_no_nonce_mode() {
    let Some(module) = softhsm() else { return };
    let (module, config) = token(module);
    imitate(&module, "protectserver");
    let setting = "wrapping = \"derived\"";
    let checks = TokenDiagnostics::begin(&module.path, None, None).unwrap().try_out(pin(USER_PIN));
    let warnings = Vec::from_iter(checks.iter().filter(|check| check.verdict != TokenCheckStatus::Ok));
    assert_eq!(Vec::from_iter(warnings.iter().map(|check| check.check)), ["wrapping keys", "profile"]);
    assert!(warnings[0].remedy.unwrap().contains(setting), "{checks:?}");

    let profile = module.directory.join("derived.toml");
    std::fs::write(&profile, setting).unwrap();
    crate::support::suite(&module.open(&with_profile(&config, profile.to_str().unwrap())));
}

#[test]
fn ecb_derives_the_same_keys_as_cbc() {
    let Some(module) = softhsm() else { return };
    let (module, config) = token(module);
    let key = name("earlier");
    imitate(&module, "nethsm");
    let store = module.open(&config);
    store.generate_wrapping(&key).unwrap();
    let earlier = store.wrap(&key, b"context", b"secret").unwrap();

    imitate(&module, "ecb-only");
    let store = module.open(&config);
    assert_eq!(store.unwrap(&key, b"context", &earlier).unwrap().as_slice(), b"secret");
    crate::support::suite(&store);
}

/// Writes a profile with this `wrapping_secret` and further settings.
fn card_profile(module: &TestModule, config: &Pkcs11Config, secret: &str, settings: &str) -> Pkcs11Config {
    let file = module.directory.join("secret");
    std::fs::write(&file, secret).unwrap();
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
    let profile = module.directory.join("card.toml");
    let text = format!("wrapping_secret = {{ source = 'file', path = '{}' }}\n{settings}", file.display());
    std::fs::write(&profile, text).unwrap();
    with_profile(config, profile.to_str().unwrap())
}

#[test]
fn a_card_without_aes_needs_both_its_key_and_the_secret() {
    let Some(module) = softhsm() else { return };
    let (module, config) = token(module);
    let key = name("wrap");
    imitate(&module, "card");
    assert!(module.open(&config).generate_wrapping(&key).unwrap_err().to_string().contains("wrapping_secret"));

    let card = card_profile(&module, &config, &"1f".repeat(32), "");
    let store = module.open(&card);
    crate::support::suite(&store);
    store.generate_wrapping(&key).unwrap();
    let wrapped = store.wrap(&key, b"context", b"secret").unwrap();
    assert_eq!(wrapped[0], 0x30);
    assert_eq!(module.open(&card).unwrap(&key, b"context", &wrapped).unwrap().as_slice(), b"secret");
    assert!(
        module.open(&config).unwrap(&key, b"context", &wrapped).unwrap_err().to_string().contains("wrapping_secret")
    );
    let other_secret = module.open(&card_profile(&module, &config, &"2f".repeat(32), ""));
    assert!(matches!(other_secret.unwrap(&key, b"context", &wrapped), Err(KeyStoreError::NotAuthentic { .. })));
    store.destroy(&key).unwrap();
    store.generate_wrapping(&key).unwrap();
    assert!(matches!(store.unwrap(&key, b"context", &wrapped), Err(KeyStoreError::NotAuthentic { .. })));

    let error = check_secret_outside(&KeyStoreConfig::Pkcs11(card), &module.directory).unwrap_err();
    assert!(error.to_string().contains("backed up"), "{error}");
    let short = Pkcs11KeyStore::open(&card_profile(&module, &config, "1234", ""), pin(USER_PIN));
    assert!(matches!(short, Err(KeyStoreError::BadProfile { .. })));
}

#[test]
fn secrets_move_between_a_card_and_an_aes_token() {
    let Some(module) = softhsm() else { return };
    let aes = Arc::new(module.open(&module.token("aes")));
    let card = Arc::new(module.open(&card_profile(&module, &module.token("card"), &"1f".repeat(32), "")));
    let key = name("wrap");
    aes.generate_wrapping(&key).unwrap();
    card.generate_wrapping(&key).unwrap();
    for (next, former) in [(aes.clone(), card.clone()), (card, aes)] {
        let wrapped = former.wrap(&key, b"context", b"secret").unwrap();
        let both = HandoverKeyStore::new(next, former);
        assert_eq!(both.unwrap(&key, b"context", &wrapped).unwrap().as_slice(), b"secret");
    }
}

#[test]
fn fixed_slots_are_used_and_never_overwritten_by_the_doctor() {
    let Some(module) = softhsm() else { return };
    let config = module.token("hub");
    let secret = "1f".repeat(32);
    let store = module.open(&card_profile(&module, &config, &secret, "key_ids = { tls = 5 }"));
    store.generate_p384(&name("tls")).unwrap();
    assert!(store.generate_p384(&name("tls-2")).unwrap_err().to_string().contains("no entry for the key `tls-2`"));

    let card = card_profile(&module, &config, &secret, "key_ids = { doctor-p384 = 5 }");
    let checks = TokenDiagnostics::begin(&module.path, None, card.profile).unwrap().try_out(pin(USER_PIN));
    assert_eq!(checks.last().unwrap().finding, "the slot for `doctor-p384` is not empty");
    store.sign_p384(&name("tls"), b"message").unwrap();
}

#[test]
fn the_doctor_removes_its_keys_after_a_device_error() {
    let Some(module) = softhsm() else { return };
    let (module, config) = token(module);
    imitate(&module, "broken-aes");
    let checks = TokenDiagnostics::begin(&module.path, None, None).unwrap().try_out(pin(USER_PIN));
    assert!(checks.iter().any(|check| check.verdict == TokenCheckStatus::Fail), "{checks:?}");
    for key in ["doctor-p384", "doctor-wrap"] {
        assert!(matches!(module.open(&config).p384(&name(key)), Err(KeyStoreError::NotFound { .. })), "{key}");
    }
}

#[test]
fn the_doctor_continues_after_malformed_token_information() {
    let Some(module) = softhsm() else { return };
    let (module, _) = token(module);
    imitate(&module, "opencryptoki");
    for selector in [None, Some(TokenSelector::Label("hub".into()))] {
        let checks = TokenDiagnostics::begin(&module.path, selector, None).unwrap().look().unwrap();
        for expected in ["C_GetTokenInfo failed", "no CKM_ECDSA"] {
            assert!(checks.iter().any(|check| check.finding.contains(expected)), "{checks:?}");
        }
    }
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
