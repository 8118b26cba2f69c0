//! Prepares a token for a ceremony or an enrolment, and tests whether it is suitable.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use cresset_token::pin::PromptSource;
use cresset_token::{
    InitToken, InitialisedToken, KeyStoreError, Pin, PinSource, TokenCheck, TokenCheckStatus, TokenDiagnostics,
    TokenSelector, check_init_token, init_token,
};
use serde_json::json;

use crate::error::{PkiError, Result, TOKEN};
use crate::report::CommandReport;

/// Length of the label field in PKCS#11.
const LABEL_BYTES_MAX: usize = 32;

#[derive(Subcommand)]
pub(crate) enum TokenCommand {
    /// Set the label and PINs of an empty token. Never changes a token in use.
    Init(TokenInitArguments),
    /// Test a token, and print the settings for it. Logs in once.
    Doctor(TokenDoctorArguments),
    /// Prove that the token of an officer or of the root still signs. Due once a year.
    Check {
        /// A recent packet, if you have none in the exchange folder.
        #[arg(value_name = "FILE")]
        files: Vec<PathBuf>,
    },
}

#[derive(Args)]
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
#[derive(Clone, Args)]
pub(crate) struct NewToken {
    /// Slot of the empty token [default: the first empty one].
    #[arg(long)]
    pub(crate) slot: Option<u64>,
    /// File with the token's SO PIN, which can reset the user PIN (mode 0600). Without it you are asked.
    #[arg(long, value_name = "FILE")]
    pub(crate) so_pin_file: Option<PathBuf>,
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

/// A typed PIN is asked for twice: a typing error would lock its owner out.
fn read_new_pin(file: Option<&Path>, whose: &str) -> Result<Pin> {
    let pin = read_pin(file, whose)?;
    if file.is_none() && !pin.is_same_as(&read_pin(None, &format!("{whose}, again"))?) {
        return Err(PkiError::PinsDiffer);
    }
    Ok(pin)
}

fn read_pin(file: Option<&Path>, whose: &str) -> Result<Pin> {
    let source = file.map_or(PinSource::Prompt(PromptSource {}), PinSource::file);
    Ok(source.read(whose).map_err(KeyStoreError::from)?)
}

#[derive(Args)]
pub(crate) struct TokenDoctorArguments {
    /// Absolute path of the PKCS#11 module.
    #[arg(long, value_name = "FILE")]
    module: PathBuf,
    /// Label of the token; not needed if there is only one.
    #[arg(long, conflicts_with = "slot")]
    label: Option<String>,
    /// Slot of the token.
    #[arg(long)]
    slot: Option<u64>,
    /// Device profile: a name, or the path of a file.
    #[arg(long, value_name = "PROFILE")]
    profile: Option<String>,
    /// File with the token's user PIN (mode 0600). Without it you are asked.
    #[arg(long, value_name = "FILE")]
    pin_file: Option<PathBuf>,
    /// Do not log in; only read what the token reports.
    #[arg(long, conflicts_with = "pin_file")]
    no_login: bool,
}

/// Checks a token, first without and then with a login, and reports whether it is suitable and how to configure it.
pub(crate) fn diagnose_token(arguments: &TokenDoctorArguments) -> Result<CommandReport> {
    let token = arguments.label.clone().map(TokenSelector::Label).or(arguments.slot.map(TokenSelector::Slot));
    let profile = arguments.profile.clone();
    let diagnostics = TokenDiagnostics::begin(&arguments.module, token, profile)?;
    let mut checks = diagnostics.look()?;

    // Do not ask for a PIN if the token would reject it or a failed login could lock it.
    let may_log_in = checks.iter().any(|check| check.check == "pin" && check.verdict != TokenCheckStatus::Fail);
    if may_log_in && !arguments.no_login {
        let pin = read_pin(arguments.pin_file.as_deref(), &format!("the token with {}", diagnostics.token()))?;
        checks.extend(diagnostics.try_out(pin));
    }

    let settings = format_settings(&arguments.module, diagnostics.token(), arguments.profile.as_deref(), &checks);
    Ok(report_checks(&checks, &settings))
}

/// Lists the checks and the verdict on the token, with its `settings` if they can be used.
fn report_checks(checks: &[TokenCheck], settings: &str) -> CommandReport {
    let has_logged_in = checks.iter().any(|check| check.check == "login" && check.verdict == TokenCheckStatus::Ok);
    let verdict = TokenSuitability::from_checks(checks, has_logged_in);

    let mut lines: Vec<String> = checks.iter().flat_map(format_check).collect();
    lines.push(String::new());
    if verdict == TokenSuitability::Unfit {
        lines.push(verdict.description().to_owned());
    } else if checks.iter().any(|check| check.check == "profile") {
        lines.push("This token needs another profile before Cresset can use it: see the warnings.".to_owned());
    } else {
        lines.push(verdict.description().to_owned());
        lines.extend(["For `[keys]` of a hub or `[keystore]` of an officer:".to_owned(), String::new()]);
        lines.extend(settings.lines().map(|line| format!("    {line}")));
    }

    let json = json!({ "checks": checks, "suitability": verdict.name(), "settings": settings });
    let report = CommandReport::new(lines, json);
    if verdict == TokenSuitability::Unfit { report.with_exit_code(TOKEN) } else { report }
}

cresset_protocol::states! {
    enum TokenSuitability {
        /// The token can hold every key.
        Full = "full",
        /// The token can hold all but the ML-DSA keys.
        WithSoftwareKeys = "with-software-keys",
        /// No check has failed, but those that need a login have not run.
        Untried = "untried",
        Unfit = "unfit",
    }
}

impl TokenSuitability {
    fn from_checks(checks: &[TokenCheck], has_logged_in: bool) -> Self {
        if checks.iter().any(|check| check.verdict == TokenCheckStatus::Fail) {
            Self::Unfit
        } else if !has_logged_in {
            Self::Untried
        } else if needs_software_keys(checks) {
            Self::WithSoftwareKeys
        } else {
            Self::Full
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::Full => "This token works with Cresset and holds every signing key, ML-DSA among them.",
            Self::WithSoftwareKeys => {
                "This token works with Cresset. It holds the P-384 keys; the ML-DSA keys are in files that only it can open, and \
                 the roster shows `pq: software`."
            }
            Self::Untried => "No problem found so far. Testing its keys needs a login.",
            Self::Unfit => "This token does not work with Cresset as it is: see what failed.",
        }
    }
}

fn needs_software_keys(checks: &[TokenCheck]) -> bool {
    checks.iter().any(|check| check.check == "ml-dsa" && check.verdict != TokenCheckStatus::Ok)
}

fn format_check(check: &TokenCheck) -> Vec<String> {
    let verdict = match check.verdict {
        TokenCheckStatus::Ok => "ok",
        TokenCheckStatus::Warn => "warn",
        TokenCheckStatus::Fail => "FAIL",
    };
    let found = format!("{verdict:<5}{:<15}{}", check.check, check.finding);
    std::iter::once(found).chain(check.remedy.map(|remedy| format!("{:<20}-> {remedy}", ""))).collect()
}

fn format_settings(module: &Path, token: &TokenSelector, profile: Option<&str>, checks: &[TokenCheck]) -> String {
    let token = match token {
        TokenSelector::Label(label) => format!("label = {label:?}"),
        TokenSelector::Slot(slot) => format!("slot = {slot}"),
    };
    let mut text = format!(
        "kind = \"pkcs11\"\nmodule = {:?}\ntoken = {{ {token} }}\npin = {{ source = \"credential\", name = \"pin\" }}\n",
        module.display().to_string()
    );
    if let Some(profile) = profile {
        text.push_str(&format!("profile = {profile:?}\n"));
    }
    if needs_software_keys(checks) {
        text.push_str("software_keys = \"/var/lib/cresset/keys/software\"\n");
    }
    text
}
