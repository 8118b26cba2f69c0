//! Token diagnostics: checks the reported capabilities, then logs in once and tests temporary keys.

mod after_login;
mod before_login;
mod check;

use std::path::Path;
use std::sync::Arc;

use cryptoki::slot::{Slot, TokenInfo};

use crate::error::KeyStoreError;
use crate::pin::{Pin, PinSource, PromptSource};
use crate::pkcs11::fault::{AttemptError, AttemptResult};
use crate::pkcs11::login::find_token_slot;
use crate::pkcs11::module::{Module, ModuleGuard};
use crate::pkcs11::profile::DeviceProfile;
use crate::settings::{Pkcs11Config, TokenSelector};

pub use self::check::{TokenCheck, TokenCheckStatus};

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
        before_login::run_checks(&entered, slot, &self.profile).map_err(|error| AttemptError::from(error).into_error())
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
