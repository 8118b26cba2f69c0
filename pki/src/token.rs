//! Preparing tokens for a ceremony or an enrolment.

pub(crate) mod doctor;
mod pin;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use cresset_token::{InitToken, InitialisedToken, KeyStoreError, Pin, check_init_token, init_token};
use serde_json::json;

use crate::error::{PkiError, Result};
use crate::report::CommandReport;
use pin::{read_new_pin, read_pin};

/// Length of the label field in PKCS#11.
const LABEL_BYTES_MAX: usize = 32;

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Set the label and PINs of an empty token. Never changes a token in use.
    Init(TokenInitArguments),
    /// Test a token, and print the settings for it. Logs in once.
    Doctor(doctor::TokenDoctorArguments),
    /// Prove that the token of an officer or of the root still signs. Due once a year.
    Check {
        /// A recent packet, if you have none in the exchange folder.
        #[arg(value_name = "FILE")]
        files: Vec<PathBuf>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct TokenInitArguments {
    /// Absolute path of the PKCS#11 module.
    #[arg(long, value_name = "FILE")]
    pub(crate) module: PathBuf,
    /// Label for the token; it must be unique.
    #[arg(long)]
    pub(crate) label: String,
    #[command(flatten)]
    pub(crate) new: NewToken,
}

// Which empty token is initialised, and with which PINs.
#[derive(Debug, Args)]
pub(crate) struct NewToken {
    /// Slot of the empty token [default: the first empty one].
    #[arg(long)]
    pub(crate) slot: Option<u64>,
    /// File with the token's SO PIN, which can reset the user PIN (mode 0600). Without it you are asked.
    #[arg(long, value_name = "FILE")]
    so_pin_file: Option<PathBuf>,
    /// File with the token's user PIN (mode 0600). Without it you are asked.
    #[arg(long, value_name = "FILE")]
    pub(crate) pin_file: Option<PathBuf>,
}

pub(crate) fn initialise_token_and_report(arguments: &TokenInitArguments) -> Result<CommandReport> {
    let (token, _) = initialise(&arguments.module, &arguments.label, &arguments.new)?;
    let json = json!({ "label": arguments.label, "slot": token.slot, "serial": token.serial.trim() });
    Ok(CommandReport::new(vec![format_ready_message(&arguments.label, &token)], json))
}

/// Initialises an empty token, and returns it with its user PIN.
pub(crate) fn initialise(module: &Path, label: &str, new: &NewToken) -> Result<(InitialisedToken, Pin)> {
    if label.is_empty() || label.len() > LABEL_BYTES_MAX {
        return Err(PkiError::bad_value("token label (1 to 32 bytes)", label));
    }
    check_init_token(module, new.slot, label).map_err(|error| match error {
        KeyStoreError::AmbiguousToken { .. } => PkiError::LabelTaken(label.to_owned()),
        error => error.into(),
    })?;
    let so_pin = read_new_pin(new.so_pin_file.as_deref(), "the token's security officer (new)")?;
    let user_pin = read_new_pin(new.pin_file.as_deref(), "the token's user (new)")?;
    let token = init_token(&InitToken { module, slot: new.slot, label, so_pin: &so_pin, user_pin: &user_pin })?;
    Ok((token, user_pin))
}

pub(crate) fn format_ready_message(label: &str, token: &InitialisedToken) -> String {
    format!("Token `{label}` is ready in slot {} (serial {}).", token.slot, token.serial.trim())
}
