//! Reads a token's PINs.

use std::path::Path;

use cresset_token::pin::PromptSource;
use cresset_token::{Pin, PinSource};

use crate::error::{PkiError, Result};

/// A typed PIN is asked for twice: a typing error would lock its owner out.
pub(super) fn read_new_pin(file: Option<&Path>, whose: &str) -> Result<Pin> {
    let pin = read_pin(file, whose)?;
    if file.is_none() && !pin.is_same_as(&read_pin(None, &format!("{whose}, again"))?) {
        return Err(PkiError::PinsDiffer);
    }
    Ok(pin)
}

pub(super) fn read_pin(file: Option<&Path>, whose: &str) -> Result<Pin> {
    let source = file.map_or(PinSource::Prompt(PromptSource {}), PinSource::file);
    Ok(source.read(whose).map_err(cresset_token::KeyStoreError::from)?)
}
