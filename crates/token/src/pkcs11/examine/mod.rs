//! Token diagnostics: checks the capabilities that a token reports without a login, then logs in once and tests
//! temporary keys.

mod after_login;
mod check;

use std::path::Path;
use std::sync::Arc;

use cryptoki::error::Error;
use cryptoki::mechanism::MechanismType;
use cryptoki::slot::{Limit, Slot, TokenInfo};

use super::TokenCapabilities;
use super::fault::module_error_name;
use super::module::ModuleGuard;
use super::profile::DeviceProfile;
use crate::error::KeyStoreError;
use crate::pin::{Pin, PinSource, PromptSource};
use crate::pkcs11::fault::{AttemptError, AttemptResult};
use crate::pkcs11::login::find_token_slot;
use crate::pkcs11::module::Module;
use crate::settings::{Pkcs11Config, TokenSelector};

pub use check::{TokenCheck, TokenCheckStatus};

/// A token under examination.
pub struct TokenDiagnostics {
    module: Arc<Module>,
    config: Pkcs11Config,
    profile: DeviceProfile,
}

impl TokenDiagnostics {
    /// Loads the module and finds the token: the named one, or the only one that there is.
    ///
    /// # Errors
    /// [`KeyStoreError::Module`], [`KeyStoreError::NoToken`], [`KeyStoreError::AmbiguousToken`] with the labels to choose from.
    pub fn begin(module: &Path, token: Option<TokenSelector>, profile: Option<String>) -> Result<Self, KeyStoreError> {
        let loaded = Module::load(module, profile.as_deref())?;
        let entered = loaded.lock_shared();
        let token = token.map_or_else(|| select_default_token(&entered), Ok).map_err(AttemptError::into_error)?;
        let quirks = super::select_profile(&entered, profile.as_deref()).map_err(AttemptError::into_error)?;
        drop(entered);

        let module = module.to_owned();
        let pin = PinSource::Prompt(PromptSource {});
        let config = Pkcs11Config { module, token, pin, profile, software_keys: None, sessions: None, isolated: false };
        Ok(Self { module: loaded, config, profile: quirks })
    }

    pub fn token(&self) -> &TokenSelector {
        &self.config.token
    }

    /// Checks the state and capabilities that the token reports. Needs no PIN.
    ///
    /// # Errors
    /// [`KeyStoreError::NoToken`], or any error of the module.
    pub fn look(&self) -> Result<Vec<TokenCheck>, KeyStoreError> {
        let entered = self.module.lock_shared();
        // A token whose label cannot be read may be the one that was asked for.
        let slot = find_token_slot(&entered, &self.config.token).or_else(|fault| match (&fault, &self.config.token) {
            (AttemptError::NoToken(_), TokenSelector::Label(_)) => find_unreadable_token(&entered).ok_or(fault),
            _ => Err(fault),
        });
        let slot = slot.map_err(AttemptError::into_error)?;
        run_checks(&entered, slot, &self.profile).map_err(|error| AttemptError::from(error).into_error())
    }

    /// Logs in, once, and lets the token make, use and destroy keys whose names begin with `doctor-`.
    pub fn try_out(&self, pin: Pin) -> Vec<TokenCheck> {
        after_login::log_in_and_test_keys(&self.config, pin)
    }
}

fn find_unreadable_token(entered: &ModuleGuard<'_>) -> Option<Slot> {
    let slots = entered.pkcs11().get_slots_with_token().ok()?;
    slots.into_iter().find(|slot| entered.pkcs11().get_token_info(*slot).is_err())
}

/// Selects a default token: the only initialised one, or else the first empty one.
fn select_default_token(module: &ModuleGuard<'_>) -> AttemptResult<TokenSelector> {
    let tokens = list_readable_tokens(module)?;
    let initialised: Vec<_> = tokens.iter().filter(|(_, token)| token.token_initialized()).collect();

    match initialised.as_slice() {
        [] => select_uninitialised_token(module, &tokens),
        // Some modules give a token another slot with every start.
        [(_, token)] if !token.label().is_empty() => Ok(TokenSelector::Label(token.label().to_owned())),
        [(slot, _)] => Ok(TokenSelector::Slot(slot.id())),
        several => {
            let labels: Vec<_> = several.iter().map(|(_, token)| format!("`{}`", token.label())).collect();
            let selector = format!("this module; choose one of {}", labels.join(", "));
            Err(AttemptError::Final(KeyStoreError::AmbiguousToken { selector }))
        }
    }
}

/// Lists the tokens whose description can be read, each with its slot.
fn list_readable_tokens(module: &ModuleGuard<'_>) -> AttemptResult<Vec<(Slot, TokenInfo)>> {
    let mut tokens = Vec::new();
    for slot in module.pkcs11().get_slots_with_token()? {
        if let Ok(token) = module.pkcs11().get_token_info(slot) {
            tokens.push((slot, token));
        }
    }
    Ok(tokens)
}

/// Selects the first of the `empty` tokens, or else one that cannot be read.
fn select_uninitialised_token(module: &ModuleGuard<'_>, empty: &[(Slot, TokenInfo)]) -> AttemptResult<TokenSelector> {
    let first_empty = empty.first().map(|(slot, _)| *slot);
    match first_empty.or_else(|| find_unreadable_token(module)) {
        Some(slot) => Ok(TokenSelector::Slot(slot.id())),
        None => Err(AttemptError::Final(KeyStoreError::NoToken { selector: "this module".into() })),
    }
}

/// Size of a P-384 key as mechanisms count it.
const P384_BITS: usize = 384;

/// Checks whether the hardware token in `slot` suits a hub, from what its PKCS#11 library (the module) reports.
/// Returns one finding for each check, for `token doctor` to show.
///
/// This needs no login, so it cannot use up a try of the PIN. `profile` has our settings for this kind of device.
fn run_checks(guard: &ModuleGuard<'_>, slot: Slot, profile: &DeviceProfile) -> Result<Vec<TokenCheck>, Error> {
    let mut checks = vec![check_module_is_tested(guard, profile)?];
    if !guard.pkcs11().get_slot_info(slot)?.token_present() {
        let finding = format!("slot {} is listed without its token", slot.id());
        checks.push(TokenCheck::fail("token", finding, "unlock the device, or wait until it has started"));
        return Ok(checks);
    }

    // A failed query becomes a finding of its own, so that the remaining checks still run.
    match guard.pkcs11().get_token_info(slot) {
        Ok(token) if token.token_initialized() => {
            checks.extend([
                check_token_initialised_and_writable(slot, &token),
                check_unattended_login_possible(&token),
                check_session_limit(&token, profile),
            ]);
        }
        Ok(token) => {
            // Stop here: some modules list no algorithms for an uninitialised token, so further findings would mislead.
            checks.push(check_token_initialised_and_writable(slot, &token));
            return Ok(checks);
        }
        Err(error) => checks.push(failed_call_to_check("token", "C_GetTokenInfo", slot, &error)),
    }

    checks.extend(check_mechanisms(guard, slot, profile)?);
    Ok(checks)
}

/// Checks the algorithms that the token offers for classical signatures (P-384), encryption of secrets (wrapping),
/// and post-quantum signatures (ML-DSA).
fn check_mechanisms(guard: &ModuleGuard<'_>, slot: Slot, profile: &DeviceProfile) -> Result<Vec<TokenCheck>, Error> {
    let mechanisms = match guard.pkcs11().get_mechanism_list(slot) {
        Ok(mechanisms) => mechanisms,
        Err(error) => return Ok(vec![failed_call_to_check("mechanisms", "C_GetMechanismList", slot, &error)]),
    };

    let p384 = check_p384_support(guard, slot, &mechanisms)
        .unwrap_or_else(|error| failed_call_to_check("p-384", "C_GetMechanismInfo", slot, &error));
    let wrapping = check_wrapping_support(&mechanisms, profile);
    let ml_dsa = check_ml_dsa_support(TokenCapabilities::detect(guard, slot, profile)?);
    Ok(vec![p384, wrapping, ml_dsa])
}

fn failed_call_to_check(check: &'static str, function: &str, slot: Slot, error: &Error) -> TokenCheck {
    let finding = format!("{function} failed for slot {}: {}", slot.id(), module_error_name(error));
    TokenCheck::fail(check, finding, "check the device's own log, or try a newer version of its module")
}

fn check_module_is_tested(entered: &ModuleGuard<'_>, profile: &DeviceProfile) -> Result<TokenCheck, Error> {
    let library = entered.pkcs11().get_library_info()?;
    let finding = format!(
        "{} {} {}, PKCS#11 {}; profile `{}`",
        library.manufacturer_id().trim(),
        library.library_description().trim(),
        library.library_version(),
        library.cryptoki_version(),
        profile.name
    );

    Ok(if profile.tested {
        TokenCheck::ok("module", finding)
    } else {
        TokenCheck::warn(
            "module",
            finding,
            "Cresset has not been tested with this device: test a ceremony, a restart and a failure before you rely on it",
        )
    })
}

fn check_token_initialised_and_writable(slot: Slot, token: &TokenInfo) -> TokenCheck {
    let finding = format!(
        "`{}`, {} {}, serial {}, in slot {}",
        token.label().trim(),
        token.manufacturer_id().trim(),
        token.model().trim(),
        token.serial_number().trim(),
        slot.id()
    );

    if !token.token_initialized() {
        let remedy = "initialise it with `cresset-pki token init`";
        return TokenCheck::fail("token", format!("empty, in slot {}", slot.id()), remedy);
    }
    if token.write_protected() {
        let remedy = "remove the write protection, so that keys can be generated";
        return TokenCheck::fail("token", format!("{finding}: write-protected"), remedy);
    }
    TokenCheck::ok("token", finding)
}

/// Checks that an unattended login is possible. PKCS#11 reports the remaining attempts only as three flags, not as
/// a number.
fn check_unattended_login_possible(token: &TokenInfo) -> TokenCheck {
    const BY_HAND: &str = "log in once by hand, with the right PIN: Cresset does not risk the last try";

    if !token.user_pin_initialized() {
        TokenCheck::fail("pin", "the token has no user PIN yet", "set one with the security officer's PIN")
    } else if token.user_pin_locked() {
        TokenCheck::fail("pin", "locked", "unlock it with the device's own tools and the security officer's PIN")
    } else if token.user_pin_final_try() {
        TokenCheck::fail("pin", "one try left before it locks", BY_HAND)
    } else if token.user_pin_to_be_changed() {
        TokenCheck::fail("pin", "must be changed before use", "change it with the device's own tools")
    } else if token.protected_authentication_path() {
        TokenCheck::fail(
            "pin",
            "must be entered on the device's PIN pad",
            "Cresset logs in unattended: configure the device to accept a PIN from software",
        )
    } else if token.user_pin_count_low() {
        TokenCheck::warn("pin", "a wrong PIN was entered since the last login", "the next successful login clears this")
    } else {
        TokenCheck::ok("pin", "set; no failed login is recorded")
    }
}

/// Checks the token's session limit. One extra session is needed, which stays open to keep the login.
fn check_session_limit(token: &TokenInfo, profile: &DeviceProfile) -> TokenCheck {
    let wanted = u64::from(profile.sessions) + 1;
    match token.max_rw_session_count() {
        Limit::Max(limit) if limit < 2 => TokenCheck::fail(
            "sessions",
            format!("{limit} at a time"),
            "Cresset needs two sessions: one to stay logged in and one for operations",
        ),
        Limit::Max(limit) if limit < wanted => TokenCheck::warn(
            "sessions",
            format!("the token allows {limit} concurrent sessions, but Cresset would use {wanted}"),
            "set `sessions` in the configuration to one less than the token has",
        ),
        Limit::Max(limit) => TokenCheck::ok("sessions", format!("{limit} at a time")),
        Limit::Infinite | Limit::Unavailable => TokenCheck::ok("sessions", "no limit reported"),
    }
}

fn check_p384_support(entered: &ModuleGuard<'_>, slot: Slot, listed: &[MechanismType]) -> Result<TokenCheck, Error> {
    const NEEDED: [(MechanismType, &str); 2] =
        [(MechanismType::ECC_KEY_PAIR_GEN, "CKM_EC_KEY_PAIR_GEN"), (MechanismType::ECDSA, "CKM_ECDSA")];
    const OTHER_DEVICE: &str = "TLS, log and officer keys require P-384: use another device or firmware";
    if let Some(missing) = describe_missing_mechanisms(listed, &NEEDED) {
        return Ok(TokenCheck::fail("p-384", format!("no {missing}"), OTHER_DEVICE));
    }

    for (mechanism, name) in NEEDED {
        let max_bits = entered.pkcs11().get_mechanism_info(slot, mechanism)?.max_key_size();
        // Some modules report no key sizes.
        if max_bits != 0 && max_bits < P384_BITS {
            return Ok(TokenCheck::fail("p-384", format!("{name} supports at most {max_bits} bits"), OTHER_DEVICE));
        }
    }
    Ok(TokenCheck::ok("p-384", "CKM_EC_KEY_PAIR_GEN, CKM_ECDSA"))
}

/// Only warns, because mechanism lists are unreliable. The test after the login decides.
fn check_wrapping_support(listed: &[MechanismType], profile: &DeviceProfile) -> TokenCheck {
    const AES: [(MechanismType, &str); 3] = [
        (MechanismType::AES_GCM, "CKM_AES_GCM"),
        (MechanismType::AES_CBC, "CKM_AES_CBC"),
        (MechanismType::AES_ECB, "CKM_AES_ECB"),
    ];
    const ECDH: [(MechanismType, &str); 1] = [(MechanismType::ECDH1_DERIVE, "CKM_ECDH1_DERIVE")];

    let usable: &[(MechanismType, &str)] = if profile.wrapping_secret.is_some() { &ECDH } else { &AES };
    let found: Vec<_> =
        usable.iter().filter(|(mechanism, _)| listed.contains(mechanism)).map(|(_, name)| *name).collect();
    if found.is_empty() {
        let remedy = "hubs and officers need AES, or ECDH and a profile with `wrapping_secret`";
        return TokenCheck::warn(
            "wrapping",
            format!("no {}", describe_missing_mechanisms(listed, usable).unwrap_or_default()),
            remedy,
        );
    }
    TokenCheck::ok("wrapping", found.join(", "))
}

fn check_ml_dsa_support(abilities: TokenCapabilities) -> TokenCheck {
    if abilities.ml_dsa {
        return TokenCheck::ok("ml-dsa", "on the token; the roster says `pq: token`");
    }
    TokenCheck::warn(
        "ml-dsa",
        "not on this token: ML-DSA keys are kept in files that the token encrypts, and the roster says `pq: software`",
        "set `software_keys` in the configuration to a directory; a token with ML-DSA is better",
    )
}

fn describe_missing_mechanisms(listed: &[MechanismType], needed: &[(MechanismType, &str)]) -> Option<String> {
    let missing: Vec<_> =
        needed.iter().filter(|(mechanism, _)| !listed.contains(mechanism)).map(|(_, name)| *name).collect();
    (!missing.is_empty()).then(|| missing.join(", no "))
}
