//! `cresset hub renew`.
//!
//! With `--keys recovery`, the command writes the new recovery file, so the hub never sees its private key.

use std::io;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::{CommandError, CommandResult, Output, Table, files};
use cresset_crypto::EncryptionKeyPair;
use cresset_hub::lifecycle::enrol::recovery::{self, RecoveryError};
use cresset_hub::lifecycle::renewal::recovery_key::RecoverySupplement;
use cresset_hub::text::format_utc_time;
use cresset_protocol::limits::REVOCATION_LIST_BYTES_MAX;
use cresset_protocol::log::manifest::LogManifest;
use data_encoding::HEXLOWER;

use super::{KeyKind, KeyRenewalRequest, KeyRenewalResponse, RevocationResponse};

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset hub renew --keys log,encryption,tls,authentication --recovery-out recovery.supplement",
    "cresset hub renew --recovery-out recovery.supplement -o renewal.request",
    "cresset hub renew --after-leak --recovery-out recovery.supplement -o renewal.request",
];

const LEAK_NOTICE: &str = "
The leaked keys open what other hubs send until those have the new roster.
Some keys stay, such as those for stored data: see `cresset hub keys` and docs/guides/rotate.md#after-a-leak.
";

#[derive(Debug, Subcommand)]
pub enum CrlCommand {
    /// Import a certificate revocation list. The hub rejects the listed certificates, unless a newer roster lists their keys again.
    Import {
        /// Revocation list, PEM or DER.
        file: PathBuf,
    },
}

#[derive(Debug, Args)]
pub struct RenewArguments {
    /// Keep all keys and request only a new certificate.
    #[arg(long, conflicts_with_all = ["at_once", "keys", "recovery_key_out"], requires = "out")]
    certificate_only: bool,
    /// Which keys to change.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [KeyKind::Log, KeyKind::Encryption])]
    pub(crate) keys: Vec<KeyKind>,
    /// Use the new encryption key as soon as the roster lists it, without waiting for the current one to expire.
    #[arg(long)]
    at_once: bool,
    /// Somebody may have a copy of this hub or its token: change the log, encryption, TLS, authentication, transfer and CSAF
    /// keys, and use the new ones as soon as possible.
    #[arg(long, conflicts_with_all = ["at_once", "certificate_only", "keys"])]
    after_leak: bool,
    /// With --after-leak: destroy the keys of an earlier request. A roster that lists them would lock this hub out.
    #[arg(long, requires = "after_leak")]
    discard_waiting_keys: bool,
    /// Where to write the encrypted copy of the new keys. Keep it with the recovery file.
    #[arg(long, value_name = "FILE")]
    recovery_out: Option<PathBuf>,
    /// Replace the recovery key, and write the new recovery file here. Keep that file offline.
    #[arg(long, value_name = "FILE", required_if_eq("keys", "recovery"))]
    recovery_key_out: Option<PathBuf>,
    /// Write the request to a file. Without this, the hubs carry it to the officers.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

pub fn request_key_renewal(client: &ControlClient, arguments: &RenewArguments, output: Output) -> CommandResult {
    let mut keys = if arguments.certificate_only { Vec::new() } else { arguments.keys.clone() };
    let recovery_file = arguments.recovery_key_out.as_deref().map(NewRecoveryFile::read_or_create).transpose()?;
    if let Some(file) = &recovery_file {
        if arguments.after_leak {
            file.require_unused()?;
        }
        keys.extend([KeyKind::Recovery, KeyKind::Encryption]);
    } else if keys.contains(&KeyKind::Encryption) && arguments.recovery_out.is_none() {
        return Err(CommandError::RecoveryOutMissing);
    }

    // By now the new recovery file exists, so this protects it too.
    for path in arguments.recovery_out.iter().chain(&arguments.out) {
        files::refuse_overwriting_recovery_file(path)?;
    }

    let recovery_key = recovery_file.as_ref().map(NewRecoveryFile::to_public_hex);
    let renewal = KeyRenewalRequest {
        keys,
        at_once: arguments.at_once,
        recovery_key,
        after_leak: arguments.after_leak,
        discard_waiting_keys: arguments.discard_waiting_keys,
    };
    let answer = client.call(super::RENEW, &renewal)?;

    if let Err(error) = store_and_send_request(client, arguments, recovery_file.as_ref(), &answer) {
        if answer.transfer_key.is_some() {
            eprintln!(
                "warning: the key for transfers is replaced already; senders need the one from `cresset transfer key`"
            );
        }
        if answer.csaf_key.is_some() {
            eprintln!(
                "warning: the CSAF provider's key is replaced already; `cresset connector csaf key` shows its fingerprint"
            );
        }
        return Err(error);
    }
    output.print_success(&answer, |answer| render_renewal(answer, &renewal, arguments))
}

fn store_and_send_request(
    client: &ControlClient,
    arguments: &RenewArguments,
    recovery_file: Option<&NewRecoveryFile<'_>>,
    answer: &KeyRenewalResponse,
) -> Result<(), CommandError> {
    // Write the recovery data first, so that no request exists for keys that cannot be recovered.
    if let Some(file) = recovery_file {
        file.append_keys(answer)?;
    }
    if let Some((path, supplement)) = arguments.recovery_out.as_ref().zip(answer.supplement.as_ref()) {
        move_earlier_supplement_aside(path)?;
        files::write_decoded_hex(path, supplement)?;
    }
    if let Some(path) = &arguments.out {
        files::write_decoded_hex(path, &answer.request)?;
    } else {
        let request = HEXLOWER.decode(answer.request.as_bytes()).map_err(|_| CommandError::BadAnswer)?;
        client.upload(cresset_proposals::SUBMIT_RENEWAL, &(), request)?;
    }
    Ok(())
}

/// `cresset roster crl import`.
pub fn import_revocation_list(client: &ControlClient, file: &Path, output: Output) -> CommandResult {
    let bytes = files::read_file_or_stdin(file, REVOCATION_LIST_BYTES_MAX)?;
    let answer = client.upload(super::IMPORT_CRL, &(), bytes)?;
    output.print_success(&answer, |answer| {
        let RevocationResponse { entries, counting, roster, next_update } = answer;
        let overruled = match entries.saturating_sub(*counting) {
            0 => String::new(),
            overruled => format!(
                "{overruled} revocations do not apply: the officers signed roster version {roster}, or an earlier one, after them.\n"
            ),
        };
        let due = format_utc_time(*next_update);
        format!("The list names {entries} certificates; {counting} of them are refused except for roster updates. The next list is due {due}.\n{overruled}")
    })
}

/// Renders which keys a renewal changes, and what the operator must do next.
fn render_renewal(answer: &KeyRenewalResponse, request: &KeyRenewalRequest, arguments: &RenewArguments) -> String {
    let mut table = Table::new(0);
    let file = arguments.out.as_ref().map(|path| path.display().to_string());
    table.add_row([
        "request",
        file.as_deref().unwrap_or("waits at the hubs for 14 days; see `cresset roster proposals`"),
    ]);
    table.add_row(["digest", &answer.digest]);

    table.add_row([
        "log keys",
        if answer.log_keys { "new; in use from the time that the officers set" } else { "stay" },
    ]);
    let count = answer.encryption_periods.len();
    let encryption = if count == 0 {
        "stay".to_owned()
    } else if request.at_once || request.after_leak || request.recovery_key.is_some() {
        format!("{count} new; in use as soon as they are listed")
    } else {
        format!("{count} new; they replace all keys after that of the current month")
    };
    table.add_row(["encryption keys", &encryption]);
    table.add_row(["TLS key", if answer.tls_key { "new; used once its certificate is installed" } else { "stays" }]);
    let authentication = if answer.authentication_key { "new; in use as soon as it is listed" } else { "stays" };
    table.add_row(["authentication key", authentication]);
    if let Some(fingerprint) = &answer.transfer_key {
        let remedy = "give each sender the file from `cresset transfer key`";
        table.add_row(["transfer key", &format!("replaced by {fingerprint}; {remedy}")]);
    }
    if let Some(fingerprint) = &answer.csaf_key {
        table.add_row(["CSAF key", &format!("replaced by {fingerprint}; tell the provider's clients")]);
    }

    add_recovery_row(&mut table, answer, arguments);

    let [first, second, third] = list_next_steps(answer, arguments);
    let leak_notice = if arguments.after_leak { LEAK_NOTICE } else { "" };
    format!("{}\nNext:\n  1. {first}\n  2. {second}\n  3. {third}\n{leak_notice}", table.render())
}

/// Says where the encrypted copy of the new keys (the supplement) was written, or warns that it was not.
fn add_recovery_row(table: &mut Table, answer: &KeyRenewalResponse, arguments: &RenewArguments) {
    if let Some(path) = &arguments.recovery_key_out {
        table.add_row(["recovery key", &format!("{}: take it offline now, in two places", path.display())]);
        table.add_row([
            "",
            "Make a backup once `cresset hub enrol check-recovery-key` accepts it. Earlier backups need the earlier file.",
        ]);
        return;
    }
    if answer.supplement.is_none() {
        return;
    }
    if let Some(path) = &arguments.recovery_out {
        table.add_row(["for recovery", &format!("{}: keep it with the recovery file", path.display())]);
    } else if has_new_signing_keys(answer) {
        table.add_row([
            "warning",
            "new ML-DSA keys are on this disk only: run `cresset hub backup` now, or repeat this with --recovery-out",
        ]);
    }
}

/// Whether the renewal has new log, TLS or authentication keys.
fn has_new_signing_keys(answer: &KeyRenewalResponse) -> bool {
    answer.log_keys || answer.tls_key || answer.authentication_key
}

/// Lists the steps that complete a renewal. They depend on whether its request was written to a file.
fn list_next_steps(answer: &KeyRenewalResponse, arguments: &RenewArguments) -> [&'static str; 3] {
    let finish = "Run `cresset hub enrol finish` with what they send back; the running hub loads it.";
    let changes_roster = has_new_signing_keys(answer) || !answer.encryption_periods.is_empty();
    match arguments.out {
        // Repeating this request would destroy its keys.
        None if arguments.after_leak => [
            "Tell the officers the digest over a second channel.",
            "They run `cresset-pki continue`, connected to a hub.",
            "This hub changes its keys when the roster lists them. The new TLS key also waits for its certificate.",
        ],
        None => [
            "Tell the officers the digest over a second channel.",
            "They run `cresset-pki continue`. If they have not connected to a hub, repeat this command with --out FILE.",
            "This hub changes its keys when the roster lists them. A new TLS key also waits for its certificate.",
        ],
        Some(_) if arguments.recovery_key_out.is_some() && !answer.tls_key => [
            "Send the request to the officers, and tell them the digest over a second channel.",
            "They list the keys (`cresset-pki continue FILE`).",
            "Run `cresset roster import` with their packet.",
        ],
        Some(_) if changes_roster => [
            "Send the request to the officers, and tell them the digest over a second channel.",
            "They list the keys, and the issuing CA issues a certificate (`cresset-pki continue FILE`).",
            finish,
        ],
        Some(_) => ["Send the request to the issuing CA.", "They run `cresset-pki continue FILE`.", finish],
    }
}

struct NewRecoveryFile<'a> {
    path: &'a Path,
    pair: EncryptionKeyPair,
}

impl<'a> NewRecoveryFile<'a> {
    /// Creates the file, or reads the one of an earlier attempt.
    fn read_or_create(path: &'a Path) -> Result<Self, CommandError> {
        let pair = recovery::read_or_create(path).map_err(|error| recovery_file_error(path, error))?;
        Ok(Self { path, pair })
    }

    /// Refuses the file of an earlier request, whose key may have leaked. That of a refused attempt has no manifest.
    fn require_unused(&self) -> Result<(), CommandError> {
        let file = recovery::read(self.path).map_err(|error| recovery_file_error(self.path, error))?;
        if file.manifest.is_none() {
            return Ok(());
        }

        let cause = "an earlier request has used this recovery key; choose a new path for --recovery-key-out";
        Err(CommandError::file_error(self.path, io::Error::other(cause)))
    }

    fn to_public_hex(&self) -> String {
        HEXLOWER.encode(self.pair.public().as_bytes())
    }

    /// Adds the hub's identity and new keys, so that the file needs no supplement.
    fn append_keys(&self, answer: &KeyRenewalResponse) -> Result<(), CommandError> {
        let manifest =
            LogManifest::decode(&decode_hex(answer.manifest.as_deref())?).map_err(|_| CommandError::BadAnswer)?;
        let supplement = RecoverySupplement::from_bytes(&decode_hex(answer.supplement.as_deref())?)
            .map_err(|_| CommandError::BadAnswer)?;
        let keys = supplement.decrypt_keys(&self.pair).map_err(|_| CommandError::BadAnswer)?;

        recovery::append_missing_parts(self.path, &keys, &manifest, supplement.software_keys.as_ref())
            .map_err(|error| recovery_file_error(self.path, error))
    }
}

/// Renames a supplement that a new one would overwrite. It may have the only copy of keys that are in use.
fn move_earlier_supplement_aside(path: &Path) -> Result<(), CommandError> {
    let is_supplement =
        path.is_file() && std::fs::read(path).is_ok_and(|bytes| RecoverySupplement::from_bytes(&bytes).is_ok());
    if !is_supplement {
        return Ok(());
    }

    let mut number = 1;
    while path.with_added_extension(number.to_string()).exists() {
        number += 1;
    }
    let aside = path.with_added_extension(number.to_string());
    std::fs::rename(path, &aside).map_err(|error| CommandError::file_error(path, error))?;
    eprintln!("warning: the earlier supplement is now `{}`; keep it too", aside.display());
    Ok(())
}

fn decode_hex(field: Option<&str>) -> Result<Vec<u8>, CommandError> {
    field.and_then(|hex| HEXLOWER.decode(hex.as_bytes()).ok()).ok_or(CommandError::BadAnswer)
}

fn recovery_file_error(path: &Path, error: RecoveryError) -> CommandError {
    match error {
        RecoveryError::Io { source, .. } => CommandError::file_error(path, source),
        error => CommandError::file_error(path, io::Error::other(error)),
    }
}
