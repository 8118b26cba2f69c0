//! Giving an empty token its label and PINs: for test networks, demonstrations and the first step of an enrolment.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use cryptoki::session::UserType;
use cryptoki::slot::Slot;
use cryptoki::types::AuthPin;

use crate::error::{KeyStoreError, Result};
use crate::pin::{PIN_BYTES_MAX, Pin};
use crate::pkcs11::fault::{AttemptError, AttemptResult};
use crate::pkcs11::login::find_token_slot;
use crate::pkcs11::module::{Module, ModuleGuard};
use crate::settings::TokenSelector;

/// Parameters for initialising an empty token.
pub struct InitToken<'a> {
    /// Absolute path of the module.
    pub module: &'a Path,
    /// Slot of the empty token; the first empty one when absent.
    pub slot: Option<u64>,
    /// Label, at most 32 bytes, not yet used by a token of the module.
    pub label: &'a str,
    /// PIN of the security officer, who can only reset the user PIN.
    pub so_pin: &'a Pin,
    /// PIN that the hub logs in with.
    pub user_pin: &'a Pin,
}

/// A token ready for use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialisedToken {
    /// Its slot now. Some modules give a token a new slot when it is initialised, so prefer the label.
    pub slot: u64,
    /// Its serial number.
    pub serial: String,
}

/// Loads a module with the `init_parameters` of a profile. Call it before [`init_token`] or [`check_init_token`], which take no profile.
///
/// # Errors
/// [`KeyStoreError::Module`], or an error in the profile.
pub fn load_module(module: &Path, profile: Option<&str>) -> Result<()> {
    Module::load(module, profile).map(drop)
}

/// Initialises an empty token. Never overwrites an initialised one.
///
/// # Errors
/// [`KeyStoreError::TokenInUse`] when the token is initialised already, [`KeyStoreError::NoToken`] when there is no empty
/// one, [`KeyStoreError::AmbiguousToken`] when the label is taken.
pub fn init_token(request: &InitToken<'_>) -> Result<InitialisedToken> {
    let module = Module::load(request.module, None)?;
    initialise_token_and_pins(&module.lock_shared(), request).map_err(AttemptError::into_error)
}

/// Checks everything that [`init_token`] can check without a PIN, and changes nothing.
pub fn check_init_token(module: &Path, slot: Option<u64>, label: &str) -> Result<()> {
    let module = Module::load(module, None)?;
    find_slot_for_new_token(&module.lock_shared(), slot, label).map(drop).map_err(AttemptError::into_error)
}

/// The configuration file of a software token: slot numbers and the database file of each.
///
/// `KRYOPTIC_CONF` must name the file when the process starts. A process has one such file, so whoever needs several
/// tokens lists several slots.
pub fn softtoken_configuration(slots: &[(u32, PathBuf)]) -> String {
    let mut text = String::new();
    for (slot, database) in slots {
        let path = database.display().to_string().replace('\\', "\\\\").replace('"', "\\\"");
        // Writing to a string does not fail.
        let _ = writeln!(text, "[[slots]]\nslot = {slot}\ndbtype = \"sqlite\"\ndbargs = \"{path}\"\n");
    }
    text
}

/// The empty slot for a token with this label, if no token has the label yet.
fn find_slot_for_new_token(entered: &ModuleGuard<'_>, slot: Option<u64>, label: &str) -> AttemptResult<Slot> {
    let selector = TokenSelector::Label(label.to_owned());
    match find_token_slot(entered, &selector) {
        Err(AttemptError::NoToken(_)) => find_empty_slot(entered, slot),
        Err(fault) => Err(fault),
        Ok(_) => Err(AttemptError::Final(KeyStoreError::AmbiguousToken { selector: selector.to_string() })),
    }
}

fn initialise_token_and_pins(entered: &ModuleGuard<'_>, request: &InitToken<'_>) -> AttemptResult<InitialisedToken> {
    let selector = TokenSelector::Label(request.label.to_owned());
    let slot = find_slot_for_new_token(entered, request.slot, request.label)?;

    // A user PIN that is refused after C_InitToken would leave a token that has a label and cannot be used.
    let shortest = entered.pkcs11().get_token_info(slot)?.min_pin_length();
    if shortest <= PIN_BYTES_MAX && request.user_pin.expose().len() < shortest {
        return Err(KeyStoreError::Token { code: format!("a PIN needs at least {shortest} characters") }.into());
    }

    entered.pkcs11().init_token(slot, &to_auth_pin(request.so_pin), request.label)?;
    let slot = find_token_slot(entered, &selector)?;
    let session = entered.pkcs11().open_rw_session(slot)?;
    session.login(UserType::So, Some(&to_auth_pin(request.so_pin)))?;
    session.init_pin(&to_auth_pin(request.user_pin))?;
    session.logout()?;

    let serial = entered.pkcs11().get_token_info(slot)?.serial_number().to_owned();
    Ok(InitialisedToken { slot: slot.id(), serial })
}

fn find_empty_slot(entered: &ModuleGuard<'_>, wanted: Option<u64>) -> AttemptResult<Slot> {
    if let Some(id) = wanted {
        let selector = TokenSelector::Slot(id);
        let slot = find_token_slot(entered, &selector)?;
        if entered.pkcs11().get_token_info(slot)?.token_initialized() {
            return Err(AttemptError::Final(KeyStoreError::TokenInUse { selector: selector.to_string() }));
        }
        return Ok(slot);
    }

    for slot in entered.pkcs11().get_slots_with_token()? {
        if !entered.pkcs11().get_token_info(slot)?.token_initialized() {
            return Ok(slot);
        }
    }
    Err(AttemptError::Final(KeyStoreError::NoToken { selector: "an empty slot".into() }))
}

fn to_auth_pin(pin: &Pin) -> AuthPin {
    AuthPin::new(pin.expose().into())
}
