//! Checks the token: login, the hub's keys, signing speed and wrapped keys.

use std::time::{Duration, Instant};

use cresset_crypto::Verifier;
use cresset_hub::lifecycle::renewal::connection_keys::{NamedPublicKey, load_authentication_keys, load_tls_keys};
use cresset_hub::log::log_keys::{find_key_names, find_signing_periods, key_names_for_period};
use cresset_hub::log::status::describe_wait_for_log_keys;
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::data_dir::{DataDir, DataDirError};
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::membership::roster::PqCustody;
use cresset_token::csr::HubKeyNames;
use cresset_token::{
    KeyName, KeyStore, KeyStoreConfig, KeyStoreError, Pkcs11Config, TokenCheck as Finding, TokenCheckStatus,
    TokenDiagnostics,
};

use crate::config::Config;
use crate::key_stores::KeyStores;

/// Signing time that causes a warning. It noticeably delays publishing, because each checkpoint needs two signatures.
const SIGN_SLOW: Duration = Duration::from_millis(500);
const PROBE: &[u8] = b"cresset doctor: not a message of any protocol";

/// Logs in to the hub's key store, and tries out its keys. Stops early if the login fails or a key is missing.
pub(super) fn check_key_store(config: &Config, data_dir: &DataDir) -> Vec<Finding> {
    let (location, mut findings) = match &config.hub.keys {
        KeyStoreConfig::File(file) => (format!("key files in {}", file.directory.display()), Vec::new()),
        KeyStoreConfig::Pkcs11(token) => (format!("token with {}", token.token), diagnose_token(token)),
    };

    match KeyStores::open(config, cresset_token::open) {
        Ok(stores) => {
            let keys = stores.to_combined_store();
            findings.push(describe_key_custody(config, &location, keys.pq_custody()));
            findings.extend(check_keys(data_dir, &stores, &*keys));
        }
        Err(error) => findings.push(Finding::fail("token", format!("{location}: {error}"), suggest_remedy(&error))),
    }
    findings
}

/// Checks that all of the hub's keys exist, and then tries them out. `keys` combines both `stores`.
fn check_keys(data_dir: &DataDir, stores: &KeyStores, keys: &dyn KeyStore) -> Vec<Finding> {
    let Ok(names) = HubKeyNames::standard() else { return Vec::new() };
    let missing = list_missing_keys(keys, &names, data_dir);
    if missing == ["log"]
        && let Some(from) = find_future_log_key_start(data_dir, keys)
    {
        return vec![Finding::fail("keys", describe_wait_for_log_keys(from), "see docs/guides/lose-a-token.md")];
    }
    if !missing.is_empty() {
        let finding = format!("missing or unusable: {}", missing.join(", "));
        let advice = "is this the right token? Before enrolment, `cresset hub enrol request` makes what is missing";
        return vec![Finding::fail("keys", finding, advice)];
    }

    // Without a manifest, the log keys were not looked for.
    let found = if data_dir.load_manifest().is_ok() { "tls, auth, log (both), wrap" } else { "tls, auth, wrap" };
    let mut findings = vec![Finding::ok("keys", found)];

    // Wrapping a dummy secret shows which mechanism the token uses.
    if let Ok(wrapped) = keys.wrap(&names.wrapping, PROBE, &[0; 32]) {
        findings.push(Finding::ok("wrapping", cresset_token::wrapping_method(&wrapped)));
    }
    findings.push(check_signing_speed(keys, &names));
    findings.push(check_encryption_keys(data_dir, keys));
    if let Some(former) = &stores.former {
        findings.push(check_former_token(data_dir, &*stores.current, &**former));
    }
    findings
}

/// When the token's first log keys begin, if that is still to come.
fn find_future_log_key_start(data_dir: &DataDir, keys: &dyn KeyStore) -> Option<UnixSeconds> {
    let now = system_clock()();
    let manifest = data_dir.load_manifest().ok()?;
    let roster = data_dir.load_roster_chain(now, &Verifier).ok()?.effective();
    let (_, log) = roster.log(&LogManifest::log_id(&manifest))?;

    let from = find_signing_periods(keys, log).ok()?.first()?.period.from;
    (from > now).then_some(from)
}

fn check_former_token(home: &DataDir, current: &dyn KeyStore, former: &dyn KeyStore) -> Finding {
    const CHECK: &str = "former token";
    match list_former_token_uses(home, current, former) {
        Ok(needed) if needed.is_empty() => {
            Finding::ok(CHECK, "nothing on it is needed: take [former_keys] out of the configuration")
        }
        Ok(needed) => Finding::warn(
            CHECK,
            format!("still needed for: {}", needed.join(", ")),
            "`cresset hub renew` asks for keys on the new token; docs/guides/rotate.md has the steps",
        ),
        Err(error) => Finding::fail(CHECK, error.to_string(), "keep the former token until this check passes"),
    }
}

/// Lists what the former token is still needed for. Every key on it counts, because the hub destroys keys when they expire.
fn list_former_token_uses(
    data_dir: &DataDir,
    current: &dyn KeyStore,
    former: &dyn KeyStore,
) -> Result<Vec<&'static str>, KeyStoreError> {
    let mut needed = Vec::new();
    if !load_tls_keys(former)?.is_empty() {
        needed.push("the TLS key");
    }
    if !load_authentication_keys(former)?.is_empty() {
        needed.push("the authentication key");
    }
    if has_log_keys(data_dir, former)? {
        needed.push("log keys");
    }

    // The encryption keys on disk depend on the former token until the current one can unwrap them.
    let unwrapped = data_dir.unwrap_encryption_keys(current);
    let is_rewrapped = unwrapped.is_ok_and(|keys| !keys.is_empty());
    if !is_rewrapped {
        needed.push("the keys that it has wrapped: start the hub once");
    }
    Ok(needed)
}

/// Returns whether `keys` can sign for any log that the roster lists for this hub.
fn has_log_keys(data_dir: &DataDir, keys: &dyn KeyStore) -> Result<bool, KeyStoreError> {
    let Ok(chain) = data_dir.load_roster_chain(system_clock()(), &Verifier) else { return Ok(false) };
    let Ok(manifest) = data_dir.load_manifest() else { return Ok(false) };
    let roster = chain.effective();
    let Some(hub) = roster.hub(&manifest.value().hub) else { return Ok(false) };

    for log in &hub.logs {
        if !find_signing_periods(keys, log)?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Problems with the token's PIN, sessions or module. `cresset-pki token doctor` runs the other checks.
fn diagnose_token(token: &Pkcs11Config) -> Vec<Finding> {
    let examination = TokenDiagnostics::begin(&token.module, Some(token.token.clone()), token.profile.clone());
    // If the token cannot be examined, opening it fails too, and the caller reports that.
    let findings = examination.and_then(|examination| examination.look()).unwrap_or_default();
    let matters =
        |check: &Finding| check.verdict != TokenCheckStatus::Ok && ["pin", "sessions", "module"].contains(&check.check);
    findings.into_iter().filter(matters).collect()
}

fn describe_key_custody(config: &Config, location: &str, custody: PqCustody) -> Finding {
    match (&config.hub.keys, custody) {
        (KeyStoreConfig::File(_), _) => {
            Finding::warn("token", location, "key files are for tests; a hub's keys belong on a token")
        }
        (_, PqCustody::Token) => Finding::ok("token", format!("{location}, ML-DSA on the token")),
        (_, PqCustody::Software) => Finding::warn(
            "token",
            format!("{location}, no ML-DSA on it"),
            "post-quantum keys are stored wrapped on disk, as the roster states; a token with ML-DSA is better",
        ),
    }
}

fn list_missing_keys(keys: &dyn KeyStore, names: &HubKeyNames, home: &DataDir) -> Vec<String> {
    // Use 32 bytes, because some tokens wrap only key-sized secrets.
    let wrap = keys.wrap(&names.wrapping, PROBE, &[0; 32]).map(|_| ());
    let results = [
        ("tls", require_any_key(load_tls_keys(keys), &names.tls)),
        ("auth", require_any_key(load_authentication_keys(keys), &names.authentication)),
        ("log", check_log_keys(keys, home)),
        ("wrap", wrap),
    ];
    let describe_failure = |(name, result): (&str, Result<(), KeyStoreError>)| match result {
        Ok(()) => None,
        Err(KeyStoreError::NotFound { .. }) => Some(name.to_owned()),
        Err(error) => Some(format!("{name} ({error})")),
    };
    results.into_iter().filter_map(describe_failure).collect()
}

/// Checks that a TLS or authentication key exists under at least one of its two names.
fn require_any_key<K>(
    held: Result<Vec<NamedPublicKey<K>>, KeyStoreError>,
    standard: &KeyName,
) -> Result<(), KeyStoreError> {
    if held?.is_empty() { Err(KeyStoreError::NotFound { name: standard.as_str().into() }) } else { Ok(()) }
}

/// Checks the key pair that currently signs the log, or before enrolment the first pair.
fn check_log_keys(keys: &dyn KeyStore, home: &DataDir) -> Result<(), KeyStoreError> {
    let now = system_clock()();
    let manifest = home.load_manifest().ok();
    let roster = home.load_roster_chain(now, &Verifier).ok().map(|chain| chain.effective());
    let listed = roster.as_ref().zip(manifest.as_ref()).and_then(|(roster, manifest)| {
        let (_, log) = roster.log(&LogManifest::log_id(manifest))?;
        log.keys.iter().enumerate().find(|(_, period)| period.covers(now))
    });
    let Some(manifest) = manifest else { return Ok(()) };
    let origin = &manifest.value().origin;
    let names = match listed {
        Some((number, period)) => find_key_names(keys, origin, number, &period.keys)?,
        None => key_names_for_period(origin, 0)?,
    };
    keys.p384(&names.p384)?;
    keys.ml_dsa_65(&names.ml_dsa_65).map(drop)
}

/// Times both signatures of a checkpoint. Uses the connection keys, because log keys sign no test messages.
fn check_signing_speed(keys: &dyn KeyStore, names: &HubKeyNames) -> Finding {
    let tls_keys = load_tls_keys(keys).unwrap_or_default();
    let p384 = tls_keys.first().map_or(&names.tls, |(name, _)| name);
    let authentication_keys = load_authentication_keys(keys).unwrap_or_default();
    let ml_dsa = authentication_keys.first().map_or(&names.authentication, |(name, _)| name);

    // The ML-DSA key may be in a file, so only P-384 shows that the token signs.
    let start = Instant::now();
    if let Err(error) = keys.sign_p384(p384, PROBE).and_then(|_| keys.sign_ml_dsa_65(ml_dsa, PROBE)) {
        return Finding::fail("signing", error.to_string(), suggest_remedy(&error));
    }
    let took = start.elapsed();

    let finding = format!("a P-384 and an ML-DSA-65 signature take {} ms", took.as_millis());
    let remedy = "publishes wait this long at least; is the token far away or busy?";
    if took > SIGN_SLOW { Finding::warn("signing", finding, remedy) } else { Finding::ok("signing", finding) }
}

fn check_encryption_keys(home: &DataDir, keys: &dyn KeyStore) -> Finding {
    const CHECK: &str = "encryption keys";
    match home.unwrap_encryption_keys(keys) {
        Ok(held) if held.is_empty() => Finding::fail(CHECK, "none yet", "`cresset hub enrol request` makes them"),
        Ok(held) => Finding::ok(CHECK, format!("{} unwrapped", held.len())),
        Err(DataDirError::KeyStore(error)) => Finding::fail(
            CHECK,
            error.to_string(),
            "they were wrapped by another token or with another `wrapping_secret`; without it, envelopes to this hub cannot be decrypted",
        ),
        Err(error) => Finding::fail(CHECK, error.to_string(), "docs/reference/data-directory.md says what can be done"),
    }
}

fn suggest_remedy(error: &KeyStoreError) -> &'static str {
    match error {
        KeyStoreError::PinRefused => "run the command again with the right PIN; this counted as one failed login",
        KeyStoreError::PinLocked => "unlock the PIN with the token's own tools first",
        KeyStoreError::LoginUnanswered => "log in to the token once by hand before anything else does",
        KeyStoreError::Pin(_) => "[keys] pin says where the PIN comes from; is it there and private to this user?",
        KeyStoreError::Module { .. } => "[keys] module must be the absolute path of a PKCS#11 module for this machine",
        KeyStoreError::NoToken { .. } => {
            "[keys] token must match exactly one token. If it did before, the device is gone: leave a running hub running, and see docs/guides/emergencies.md"
        }
        KeyStoreError::AmbiguousToken { .. } => "[keys] token must match exactly one token",
        KeyStoreError::BadProfile { .. } => "correct the profile; see docs/reference/token-profiles.md",
        KeyStoreError::Permissions { .. } => "give the directory mode 0700 and its files 0600",
        _ if error.is_transient() => "unlock the device, or wait until it has started; a running hub resumes by itself",
        _ => "check [keys] in the configuration, and the token itself",
    }
}
