//! Checks that generate, use and destroy temporary keys through the production key store.

use std::time::{Duration, Instant};

use super::TokenCheck;
use crate::error::{KeyStoreError, Result};
use crate::keystore::{KeyName, KeyStore};
use crate::pin::Pin;
use crate::pkcs11::Pkcs11KeyStore;
use crate::pkcs11::keys::{DOCTOR_WRAP, PointEncoding, SOFTWARE_KEYS, WRAP};
use crate::pkcs11::profile::{DeviceProfile, GcmNonce, OptionalAttribute, WrappingChoice};
use crate::pkcs11::wrapping::wrapping_method;
use crate::settings::Pkcs11Config;

const WRAPPING_KEYS: &str = "wrapping keys";
const MESSAGE: &[u8] = b"cresset token doctor: not a message of any protocol";
/// The signing rate is measured for this long, or until `ENOUGH` signatures are made.
const COUNTING: Duration = Duration::from_secs(1);
const ENOUGH: u32 = 500;
/// Below this rate publishing is noticeably delayed, because each checkpoint needs two signatures.
const SLOW_PER_SECOND: f64 = 4.0;

/// Keys of the examination. Nothing else may use these names.
struct TestKeyNames {
    p384: KeyName,
    wrapping: KeyName,
    ml_dsa_65: KeyName,
    ml_dsa_87: KeyName,
}

/// Logs in, tests each kind of key with a temporary one, and destroys the temporary keys.
pub(super) fn log_in_and_test_keys(config: &Pkcs11Config, pin: Pin) -> Vec<TokenCheck> {
    let opened = TestKeyNames::new().and_then(|names| Ok((names, Pkcs11KeyStore::open(config, pin)?)));
    let (names, mut store) = match opened {
        Ok(opened) => opened,
        Err(error) => return vec![TokenCheck::fail("login", error.to_string(), suggest_remedy(&error))],
    };
    let mut checks = vec![TokenCheck::ok("login", "accepted")];

    if let Some(name) = find_key_with_occupied_slot(&store, &names) {
        let finding = format!("the slot for `{}` is not empty", name.as_str());
        checks.push(TokenCheck::fail("key slots", finding, "give it a free slot in `key_ids`"));
        return checks;
    }

    // Remove keys left by an interrupted run.
    if let Err(error) = names.destroy_test_keys(&store) {
        let finding = format!("not run, because keys cannot be searched for or destroyed: {error}");
        let remedy = "check the device's own log. If a login counts only for its own session, use `profile = \"nethsm\"`, \
                      or a profile with `login = \"each-session\"`";
        checks.push(TokenCheck::fail("key tests", finding, remedy));
        return checks;
    }

    checks.extend(test_temporary_keys(&mut store, &names));
    checks.push(cleanup_result_to_check(names.destroy_test_keys(&store)));
    checks
}

/// Finds a test key whose fixed slot may be in use. A key there has no name, so the card's owner may need it.
fn find_key_with_occupied_slot<'n>(store: &Pkcs11KeyStore, names: &'n TestKeyNames) -> Option<&'n KeyName> {
    let mut in_fixed_slots = names.all().into_iter().filter(|name| store.profile.key_ids.contains_key(name.as_str()));
    in_fixed_slots
        .find(|name| !matches!(store.token.run_and_record_health(|call| call.has_key_object(name)), Ok(false)))
}

/// Tests each kind of key. A failed test may start a back-off, which is ended so that the next one reaches the token.
fn test_temporary_keys(store: &mut Pkcs11KeyStore, names: &TestKeyNames) -> Vec<TokenCheck> {
    let configured = store.profile.clone();

    let mut checks = vec![test_p384_keys(store, &names.p384)];
    store.token.end_backoff();
    checks.push(test_wrapping_keys(store, &names.wrapping));
    store.token.end_backoff();
    if store.abilities.ml_dsa {
        checks.push(test_ml_dsa_keys(store, names));
        store.token.end_backoff();
    }

    checks.extend(report_changed_settings(&configured, &store.profile));
    checks
}

/// Warns that the tests passed with other settings than a hub would use.
fn report_changed_settings(configured: &DeviceProfile, tested: &DeviceProfile) -> Option<TokenCheck> {
    let settings = [
        ("`omit`", tested.omit != configured.omit),
        ("`gcm_nonce`", tested.gcm_nonce != configured.gcm_nonce),
        ("`wrapping`", tested.wrapping != configured.wrapping),
    ];
    let changed: Vec<&str> = settings.into_iter().filter_map(|(name, differs)| differs.then_some(name)).collect();
    if changed.is_empty() {
        return None;
    }

    let finding = format!("`{}` does not work: the tests had to change {}", configured.name, changed.join(" and "));
    Some(TokenCheck::warn(
        "profile",
        finding,
        "put the suggested settings in a file, and test it with --profile ./FILE",
    ))
}

fn cleanup_result_to_check(cleanup: Result<()>) -> TokenCheck {
    match cleanup {
        Ok(()) => TokenCheck::ok("cleaning up", "the test keys were destroyed"),
        Err(error) => TokenCheck::warn(
            "cleaning up",
            error.to_string(),
            "if the token cannot destroy keys, retired log and encryption keys will remain too; remove `doctor-...` keys by hand",
        ),
    }
}

impl TestKeyNames {
    fn new() -> Result<Self> {
        Ok(Self {
            p384: KeyName::new("doctor-p384")?,
            wrapping: KeyName::new(DOCTOR_WRAP)?,
            ml_dsa_65: KeyName::new("doctor-ml-dsa-65")?,
            ml_dsa_87: KeyName::new("doctor-ml-dsa-87")?,
        })
    }

    fn all(&self) -> [&KeyName; 4] {
        [&self.p384, &self.wrapping, &self.ml_dsa_65, &self.ml_dsa_87]
    }

    /// Tries every key, even after an error.
    fn destroy_test_keys(&self, store: &Pkcs11KeyStore) -> Result<()> {
        self.all().map(|name| store.destroy(name)).into_iter().collect()
    }
}

/// Generates a P-384 key and measures how fast it signs. Reports it if the token needs a different profile.
fn test_p384_keys(store: &mut Pkcs11KeyStore, name: &KeyName) -> TokenCheck {
    const CHECK: &str = "p-384 keys";

    let (encoding, rate) = match generate_and_time_p384(store, name) {
        Ok(measurement) => measurement,
        Err(error) => return TokenCheck::fail(CHECK, error.to_string(), suggest_remedy(&error)),
    };
    let encoding = match encoding {
        PointEncoding::Wrapped => "points in an OCTET STRING",
        PointEncoding::Bare => "bare points",
        PointEncoding::Unknown => "EC points in an unknown encoding",
    };
    let finding = format!("generated, not extractable, {encoding}; {rate:.0} signatures a second, each verified");

    if store.profile.omit.contains(&OptionalAttribute::Derive) {
        let remedy = "the token refuses CKA_DERIVE: use a profile with `omit = [\"derive\"]`";
        return TokenCheck::warn(CHECK, finding, remedy);
    }
    check_signing_rate(CHECK, finding, rate)
}

/// Generates a P-384 key. Returns the encoding of its public point, and its signatures per second.
fn generate_and_time_p384(store: &mut Pkcs11KeyStore, name: &KeyName) -> Result<(PointEncoding, f64)> {
    generate_adjusting_profile(store, name, &[OptionalAttribute::Derive], |store| store.generate_p384(name).map(drop))?;

    let encoding = store.token.run_and_record_health(|call| call.detect_point_encoding(name))?;
    let rate = measure_signing_rate(|| store.sign_p384(name, MESSAGE).map(drop))?;
    Ok((encoding, rate))
}

/// Tests for `token doctor` whether a hardware token can protect secrets: generates the wrapping key `name`, and
/// encrypts and decrypts a secret with it.
///
/// Tokens have quirks, which a profile describes. The test changes `store.profile` until the token accepts it, and
/// warns if the operator has to configure such a change.
fn test_wrapping_keys(store: &mut Pkcs11KeyStore, name: &KeyName) -> TokenCheck {
    let optional = [OptionalAttribute::Wrap, OptionalAttribute::Unwrap];
    match generate_adjusting_profile(store, name, &optional, |store| store.generate_wrapping(name)) {
        Ok(()) => {}

        // Some tokens cannot generate such keys. Test those made with the vendor's tool instead.
        Err(error @ KeyStoreError::Unsupported { .. }) => return test_vendor_keys(store, &error),
        Err(error) => return TokenCheck::fail(WRAPPING_KEYS, error.to_string(), suggest_remedy(&error)),
    }

    // Tokens differ in who supplies the AES-GCM nonce. Try the modes until a round trip works.
    let configured = store.profile.clone();
    let finding = match switch_to_working_wrapping(store, name) {
        Ok(method) => format!("generated, not extractable; wrapping uses {method}"),
        Err(error) => return TokenCheck::fail(WRAPPING_KEYS, error.to_string(), suggest_remedy(&error)),
    };

    // Both steps above adjust the profile until the token accepts it. Tell the operator what it took.
    if store.profile.wrapping != configured.wrapping {
        let remedy = "the token's AES-GCM works in no nonce mode: use a profile with `wrapping = \"derived\"`";
        return TokenCheck::warn(WRAPPING_KEYS, finding, remedy);
    }
    if store.profile.gcm_nonce != configured.gcm_nonce {
        return TokenCheck::warn(WRAPPING_KEYS, finding, suggest_nonce_setting(store.profile.gcm_nonce));
    }
    if store.profile.omit.contains(&OptionalAttribute::Wrap) {
        const OMIT: &str =
            "the token refuses CKA_WRAP or CKA_UNWRAP: use a profile with `omit = [\"wrap\", \"unwrap\"]`";
        return TokenCheck::warn(WRAPPING_KEYS, finding, OMIT);
    }

    TokenCheck::ok(WRAPPING_KEYS, finding)
}

/// Tells the operator how to configure the nonce mode that the token accepted.
const fn suggest_nonce_setting(mode: GcmNonce) -> &'static str {
    match mode {
        GcmNonce::Token => "the token chooses nonces itself: use a profile with `gcm_nonce = \"token\"`",
        GcmNonce::Appended => {
            "the token appends its own nonce: use `profile = \"luna-fips\"`, or a profile with `gcm_nonce = \"appended\"`"
        }
        GcmNonce::Caller => {
            "the token expects the caller to supply nonces: use a profile with `gcm_nonce = \"caller\"`"
        }
    }
}

/// Generates a key. If that works only without the `optional` attributes, leaves them omitted in the profile.
fn generate_adjusting_profile(
    store: &mut Pkcs11KeyStore,
    name: &KeyName,
    optional: &[OptionalAttribute],
    generate: impl Fn(&Pkcs11KeyStore) -> Result<()>,
) -> Result<()> {
    let Err(first_error) = generate(store) else { return Ok(()) };
    store.token.end_backoff();
    store.destroy(name)?;

    let configured = store.profile.omit.clone();
    store.profile.omit.extend_from_slice(optional);
    if generate(store).is_err() {
        store.profile.omit = configured;
        return Err(first_error);
    }
    Ok(())
}

/// Tries the profile as it is, then each nonce mode, then derived keys. Leaves what works in the profile, and returns
/// the method.
fn switch_to_working_wrapping(store: &mut Pkcs11KeyStore, name: &KeyName) -> Result<&'static str> {
    let first_error = match test_wrapping_round_trip(store, name) {
        Ok(method) => return Ok(method),
        Err(error) => error,
    };

    let configured = store.profile.clone();
    for candidate in [
        DeviceProfile { gcm_nonce: GcmNonce::Caller, ..configured.clone() },
        DeviceProfile { gcm_nonce: GcmNonce::Token, ..configured.clone() },
        DeviceProfile { gcm_nonce: GcmNonce::Appended, ..configured.clone() },
        DeviceProfile { wrapping: WrappingChoice::Derived, ..configured.clone() },
    ] {
        store.profile = candidate;
        store.token.end_backoff();
        if let Ok(method) = test_wrapping_round_trip(store, name) {
            return Ok(method);
        }
    }

    store.profile = configured;
    Err(first_error)
}

/// Tests the keys that the vendor's tool has to make on a token that cannot generate them.
fn test_vendor_keys(store: &Pkcs11KeyStore, unsupported: &KeyStoreError) -> TokenCheck {
    let test = |name: &str| test_wrapping_round_trip(store, &KeyName::new(name)?);
    match test(WRAP).and_then(|_| test(SOFTWARE_KEYS)) {
        Ok(method) => {
            TokenCheck::ok(WRAPPING_KEYS, format!("made by the vendor's tool, not extractable; wrapping uses {method}"))
        }
        Err(error @ KeyStoreError::NotFound { .. }) => {
            let remedy = "docs/reference/token-profiles.md has the steps";
            TokenCheck::fail(WRAPPING_KEYS, format!("{error}, and {unsupported}"), remedy)
        }
        Err(error) => TokenCheck::fail(WRAPPING_KEYS, error.to_string(), suggest_remedy(&error)),
    }
}

/// Wraps and unwraps a test secret, and returns the method.
fn test_wrapping_round_trip(store: &Pkcs11KeyStore, name: &KeyName) -> Result<&'static str> {
    let wrapped = store.wrap(name, MESSAGE, &[7; 32])?;
    store.unwrap(name, MESSAGE, &wrapped).map(|_| wrapping_method(&wrapped))
}

fn test_ml_dsa_keys(store: &Pkcs11KeyStore, names: &TestKeyNames) -> TokenCheck {
    const CHECK: &str = "ml-dsa keys";
    let measurement = store.generate_ml_dsa_65(&names.ml_dsa_65).and_then(|_| {
        store.generate_ml_dsa_87(&names.ml_dsa_87)?;
        store.sign_ml_dsa_87(&names.ml_dsa_87, MESSAGE)?;
        measure_signing_rate(|| store.sign_ml_dsa_65(&names.ml_dsa_65, MESSAGE).map(drop))
    });

    match measurement {
        Ok(rate) => {
            let signing = format!("{rate:.0} signatures a second (ML-DSA-65), each verified");
            check_signing_rate(CHECK, format!("ML-DSA-65 and -87 generated, not extractable; {signing}"), rate)
        }
        Err(error) => TokenCheck::fail(
            CHECK,
            error.to_string(),
            "use a profile with `ml_dsa = \"never\"`, and `software_keys` in the configuration",
        ),
    }
}

fn check_signing_rate(check: &'static str, finding: String, rate: f64) -> TokenCheck {
    if rate < SLOW_PER_SECOND {
        let remedy = "slow signing delays publishing; check the token's load and network latency";
        return TokenCheck::warn(check, finding, remedy);
    }
    TokenCheck::ok(check, finding)
}

fn measure_signing_rate(sign: impl Fn() -> Result<()>) -> Result<f64> {
    let began = Instant::now();
    let mut signatures = 0;
    while signatures < ENOUGH && began.elapsed() < COUNTING {
        sign()?;
        signatures += 1;
    }
    Ok(f64::from(signatures) / began.elapsed().as_secs_f64())
}

fn suggest_remedy(error: &KeyStoreError) -> &'static str {
    match error {
        KeyStoreError::PinRefused => "run the command again with the right PIN; this counted as one failed login",
        KeyStoreError::PinLocked => "log in once by hand with the right PIN, or let the security officer unlock it",
        KeyStoreError::Unprotected { .. } => {
            "private keys can be extracted: configure the token for non-extractable keys"
        }
        KeyStoreError::BadProfile { .. } => "correct the profile; see docs/reference/token-profiles.md",
        KeyStoreError::Faulty { .. } => "do not use this token: it returns incorrect results",
        _ => "check the device's own log; a profile can omit attributes that it rejects",
    }
}
