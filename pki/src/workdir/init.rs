//! `cresset-pki init`: makes the current directory a working directory, prepares the token, and joins a ceremony that has begun.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use clap::Args;
use cresset_protocol::membership::extensions::CertificateRenewal;
use cresset_protocol::membership::syntax::is_role;
use cresset_token::{KeyStoreError, Pin, check_init_token};
use toml::{Table, Value};

use super::inbox::Inbox;
use super::pending::PendingOffer;
use super::state::{ConsortiumState, MergedInput};
use super::tasks::StepOutcome;
use super::{HOLDER_FILE, SETTINGS_FILE, Workdir, authority_steps, steps};
use crate::ceremony::{FoundingParts, ISSUING, ROOT};
use crate::error::{PkiError, Result};
use crate::keyholder::{self, Keyholder, SigningJournal};
use crate::report::{self, CommandReport};
use crate::token::{self, NewToken};
use crate::{files, offer, roster};

/// Wrapped ML-DSA keys, for a token that has no ML-DSA.
const SOFTWARE_KEYS: &str = "software-keys";
pub(super) const EXCHANGE: &str = "exchange";

#[derive(Args)]
pub(crate) struct InitArguments {
    /// The packet that you were given, or plan.toml if you are the first in a founding.
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Your role: an officer's role such as `officer-1`, or `issuing`, or `root`.
    #[arg(long)]
    role: String,
    #[command(flatten)]
    keys: KeyStoreArguments,
    /// Label of the token; an empty token is initialised if none has it [default: the role].
    #[arg(long, requires = "module")]
    label: Option<String>,
    /// Directory for the files that you exchange with other key holders.
    #[arg(long, value_name = "DIRECTORY", default_value = EXCHANGE)]
    exchange: PathBuf,
    /// Id of a consortium that exists, as an officer told it to you: hexadecimal, digits, or a file.
    #[arg(long, value_name = "ID")]
    consortium: Option<String>,
    /// Address at which hubs will renew their certificates, or `manual`; for a plan that has no `desk`.
    #[arg(long, value_name = "HOST:PORT|manual")]
    desk: Option<CertificateRenewal>,
}

// Where a key holder's keys go.
#[derive(Clone, Args)]
pub(super) struct KeyStoreArguments {
    /// Absolute path of the token's PKCS#11 module. Not needed if holder.toml exists.
    #[arg(long, value_name = "FILE", conflicts_with = "key_files")]
    module: Option<PathBuf>,
    /// The token's label, if it is not the role.
    #[arg(skip)]
    label: Option<String>,
    #[command(flatten)]
    pub(super) new: NewToken,
    /// Device profile: a name, or the absolute path of a file.
    #[arg(long, requires = "module")]
    profile: Option<String>,
    /// Keep the keys in files instead of on a token. For trials only.
    #[arg(long)]
    key_files: bool,
}

/// Runs `cresset-pki init`, which sets up the current directory for one key holder of a consortium: an officer, who
/// signs member lists, or the holder of the root or issuing CA. Prepares their key store, and takes the first step
/// of that role, either in founding a consortium or in joining an existing one.
pub(crate) fn initialise_workdir(arguments: &InitArguments) -> Result<CommandReport> {
    check_role(&arguments.role)?;
    let settings = Workdir::find()?.unwrap_or_default();
    let workdir = Workdir { role: arguments.role.clone(), exchange: arguments.exchange.clone(), ..settings };
    let keys = KeyStoreArguments { label: arguments.label.clone(), ..arguments.keys.clone() };
    let config = build_holder_config(&keys, &workdir)?;
    create_exchange_folder(&workdir.exchange)?;

    // Check the given files, and settle how hubs will renew certificates, before the key device is touched.
    let inbox = Inbox::read(&workdir, &arguments.files)?;
    let mut input = MergedInput::verify_and_merge_inbox(&workdir, inbox, arguments.consortium.as_deref())?;

    let joins_founding = !arguments.files.is_empty() && input.state.is_none();
    if joins_founding && input.founding.excludes_role(&workdir.role) {
        return Err(PkiError::bad_value("role in this founding plan", &workdir.role));
    }

    configure_certificate_renewal_method(arguments, &mut input.founding)?;

    // Set up the keys, and do this role's part of the founding if one is under way.
    let mut outcome = StepOutcome::default();
    let pin = prepare_token_and_write_settings(&keys, &workdir, config.as_deref(), &mut outcome.done)?;
    let holder = Keyholder::open(Path::new(HOLDER_FILE))?.with_pin(pin);
    let state = steps::store_input_and_run_founding(&workdir, &holder, input, &mut outcome)?;

    // If the files show that the consortium exists already, a newcomer can only offer keys to it:
    // as its next root CA, or as an officer.
    if let Some(mut state) = state
        && !arguments.files.is_empty()
    {
        match workdir.role.as_str() {
            // An issuing CA makes no offer. It only needs a certificate from the root.
            ISSUING => {}
            ROOT => authority_steps::offer_new_root(&holder, &mut state, &mut outcome)?,
            _ => create_and_offer_officer_keys(&holder, &mut state, &mut outcome.done)?,
        }
        state.save(&workdir)?;
    }

    // Tell the user who must act next, and which file to send them.
    steps::add_remaining_tasks(&workdir, &mut outcome)?;
    Ok(outcome.into_report(&workdir.packet_path()))
}

/// Checks that `role` is well formed, and that this directory is not set up for another.
fn check_role(role: &str) -> Result<()> {
    if !is_role(role) {
        return Err(PkiError::bad_value("role (lower-case letters, digits, hyphens)", role));
    }
    if let Some(other) = Workdir::find()?.filter(|other| other.role != role) {
        return Err(PkiError::OtherWorkdir(format!("`{}`", other.role)));
    }
    Ok(())
}

/// Writes into the founding plan where hubs renew their certificates: from `--desk`, or else by asking.
fn configure_certificate_renewal_method(arguments: &InitArguments, founding: &mut FoundingParts) -> Result<()> {
    if let Some(renewal) = &arguments.desk {
        return founding.set_plan_renewal(renewal);
    }
    if !founding.can_set_plan_renewal() || !can_prompt(arguments) {
        return Ok(());
    }

    let answer = report::read_answer("Where will hubs renew their certificates? [HOST:PORT, or manual]");
    let Ok(renewal) = answer.parse::<CertificateRenewal>() else {
        return Err(PkiError::bad_value("desk (HOST:PORT or `manual`)", &answer));
    };
    founding.set_plan_renewal(&renewal)
}

/// Prepares the token, and writes the directory's settings. `new_config` is the text of `holder.toml`, unless that exists.
/// Returns the PIN of a token that it has initialised.
pub(super) fn prepare_token_and_write_settings(
    arguments: &KeyStoreArguments,
    workdir: &Workdir,
    new_config: Option<&str>,
    done: &mut Vec<String>,
) -> Result<Option<Pin>> {
    let mut pin = None;
    if let Some(config) = new_config {
        pin = initialise_token_if_missing(arguments, workdir, done)?;
        files::write_secret(Path::new(HOLDER_FILE), config.as_bytes())?;
    }

    let holder = Keyholder::open(Path::new(HOLDER_FILE))?;
    if !workdir.is_authority() && holder.role()? != workdir.role {
        return Err(PkiError::OtherWorkdir(format!("`{}`", holder.role()?)));
    }

    files::write_secret(Path::new(SETTINGS_FILE), to_toml(workdir)?.as_bytes())?;
    done.push(format!("This is now the working directory of `{}`. Include it in your backups.", workdir.role));
    Ok(pin)
}

/// A command line that needed no input in earlier releases must not wait for any, even if its script runs at a terminal.
fn can_prompt(arguments: &InitArguments) -> bool {
    let asks_for_pin = arguments.keys.module.is_some() && arguments.keys.new.pin_file.is_none();
    std::io::stdin().is_terminal() && (asks_for_pin || !arguments.files.is_empty())
}

/// Creates the keys of an officer who arrives after the founding, and offers them to the others.
fn create_and_offer_officer_keys(
    holder: &Keyholder,
    state: &mut ConsortiumState,
    done: &mut Vec<String>,
) -> Result<()> {
    if !SigningJournal::open(&holder.directory)?.is_empty() {
        return Ok(());
    }
    let officer = keyholder::ensure_officer_keys(holder)?;
    let current = state.roster();
    if current.body().officers.iter().any(|listed| listed.keys == officer.keys) {
        return Ok(());
    }

    done.push("Your packet offers these keys for 14 days. Read the digests to the officers by telephone:".to_owned());
    done.extend(roster::describe_officer_keys(&officer).iter().map(|key| format!("  {key}")));
    if state.pending.offers.iter().all(|known| known.officer != officer) {
        let bytes = offer::sign(holder, current.consortium(), officer.clone())?.to_bytes();
        state.pending.offers.push(PendingOffer { bytes, officer });
    }
    Ok(())
}

/// The text of a new `holder.toml`, or `None` to keep the existing file.
pub(super) fn build_holder_config(arguments: &KeyStoreArguments, workdir: &Workdir) -> Result<Option<String>> {
    let exists = Path::new(HOLDER_FILE).exists();
    let keystore = match &arguments.module {
        Some(module) => build_token_settings(arguments, module, workdir)?,
        None if arguments.key_files => build_table([("kind", "file".into()), ("directory", "keys".into())]),
        None if exists => return Ok(None),
        None => return Err(PkiError::Needs("--module (or --key-files, for a trial)")),
    };

    let mut config = build_table([("keystore", keystore.into())]);
    if !workdir.is_authority() {
        config.insert("role".to_owned(), workdir.role.as_str().into());
    }

    let text = to_toml(&config)?;
    match exists {
        false => Ok(Some(text)),
        true if std::fs::read_to_string(HOLDER_FILE).is_ok_and(|old| old == text) => Ok(None),
        true => Err(PkiError::OtherWorkdir(format!("the key store in {HOLDER_FILE}"))),
    }
}

fn build_token_settings(arguments: &KeyStoreArguments, module: &Path, workdir: &Workdir) -> Result<Table> {
    let text = |path: &Path| {
        let bad = || PkiError::bad_value("path (not UTF-8)", path.display());
        path.to_str().map(Value::from).ok_or_else(bad)
    };
    let pin = match &arguments.new.pin_file {
        Some(path) => build_table([("source", "file".into()), ("path", text(path)?)]),
        None => build_table([("source", "prompt".into())]),
    };
    let token = build_table([("label", token_label(arguments, workdir).into())]);
    let mut settings = build_table([
        ("kind", "pkcs11".into()),
        ("module", text(module)?),
        ("token", token.into()),
        ("pin", pin.into()),
    ]);
    settings.extend(arguments.profile.as_deref().map(|profile| ("profile".to_owned(), profile.into())));
    if workdir.role != ISSUING {
        settings.insert("software_keys".to_owned(), SOFTWARE_KEYS.into());
    }
    Ok(settings)
}

/// Initialises an empty token unless one has the label, and returns the new PIN.
fn initialise_token_if_missing(
    arguments: &KeyStoreArguments,
    workdir: &Workdir,
    done: &mut Vec<String>,
) -> Result<Option<Pin>> {
    let Some(module) = &arguments.module else { return Ok(None) };
    let label = token_label(arguments, workdir);
    cresset_token::load_module(module, arguments.profile.as_deref())?;
    if let Err(KeyStoreError::AmbiguousToken { .. }) = check_init_token(module, arguments.new.slot, label) {
        done.push(format!("Using the existing token `{label}`."));
        return Ok(None);
    }
    let (token, pin) = token::initialise(module, label, &arguments.new)?;
    done.push(token::format_ready_message(label, &token));
    Ok(Some(pin))
}

/// Others write into the exchange folder, so it must not contain the working directory.
fn create_exchange_folder(exchange: &Path) -> Result<()> {
    files::create_directory(exchange)?;
    let real = |path: &Path| path.canonicalize().map_err(files::read_error(path));
    if real(Path::new("."))?.starts_with(real(exchange)?) {
        let what = "exchange folder (it contains the working directory)";
        return Err(PkiError::bad_value(what, exchange.display()));
    }
    Ok(())
}

fn token_label<'a>(arguments: &'a KeyStoreArguments, workdir: &'a Workdir) -> &'a str {
    arguments.label.as_deref().unwrap_or(&workdir.role)
}

fn build_table<const N: usize>(entries: [(&str, Value); N]) -> Table {
    entries.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

fn to_toml(value: &impl serde::Serialize) -> Result<String> {
    toml::to_string(value).map_err(|error| PkiError::bad_value("setting", error))
}
