//! Initialises the token of a new hub.

use std::io::IsTerminal;
use std::path::Path;
use std::sync::Arc;

use cresset_token::pin::PromptSource;
use cresset_token::{
    InitToken, KeyStore, KeyStoreConfig, KeyStoreError, Pin, PinSource, Pkcs11KeyStore, TokenSelector,
    check_init_token, init_token,
};

use crate::cli::error::NodeError;

/// Gives an empty token the configured label and PIN, and opens it. `None` if a token has the label already, none is empty, or
/// nobody can supply the SO PIN; opening the key store then reports what is wrong.
pub(super) fn initialise_token(
    config: &KeyStoreConfig,
    so_pin_file: Option<&Path>,
) -> Result<Option<Arc<dyn KeyStore>>, NodeError> {
    let KeyStoreConfig::Pkcs11(config) = config else { return Ok(None) };
    let TokenSelector::Label(label) = &config.token else { return Ok(None) };
    if so_pin_file.is_none() && !std::io::stdin().is_terminal() {
        return Ok(None);
    }

    cresset_token::load_module(&config.module, config.profile.as_deref())?;
    if check_init_token(&config.module, None, label).is_err() {
        return Ok(None);
    }

    eprintln!("No token has the label `{label}`: initialising an empty one.");
    let so_source = so_pin_file.map_or(PinSource::Prompt(PromptSource {}), PinSource::file);
    let so_pin = read_new_pin(&so_source, "the token's security officer (new)")?;
    let user_pin = read_new_pin(&config.pin, "the token's user (new)")?;
    init_token(&InitToken { module: &config.module, slot: None, label, so_pin: &so_pin, user_pin: &user_pin })?;
    Ok(Some(Arc::new(Pkcs11KeyStore::open(config, user_pin)?)))
}

/// A typed PIN is asked for twice: a typing error would lock its owner out.
fn read_new_pin(source: &PinSource, whose: &str) -> Result<Pin, NodeError> {
    let read = |whose: &str| source.read(whose).map_err(KeyStoreError::from);
    let pin = read(whose)?;
    if matches!(source, PinSource::Prompt(_)) && !pin.is_same_as(&read(&format!("{whose}, again"))?) {
        return Err(NodeError::PinsDiffer);
    }
    Ok(pin)
}
