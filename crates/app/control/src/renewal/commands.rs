//! `cresset renew`.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use cresset_api::client::{ControlClient, QueryStringBuilder};
use cresset_api::{CommandError, CommandResult, Output, Table, files};
use cresset_hub::text::time;
use cresset_protocol::limits::REVOCATION_LIST_BYTES_MAX;

use super::types::{KeyKind, KeyRenewalRequest, KeyRenewalResponse, RevocationResponse};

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
    #[arg(long, conflicts_with_all = ["at_once", "keys"])]
    pub(crate) certificate_only: bool,
    /// Which keys to change.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [KeyKind::Log, KeyKind::Encryption])]
    pub(crate) keys: Vec<KeyKind>,
    /// Use the new encryption key as soon as the roster lists it, without waiting for the current one to expire.
    #[arg(long)]
    pub(crate) at_once: bool,
    /// Where to write the encrypted copy of the new keys. Keep it with the recovery file.
    #[arg(long, value_name = "FILE")]
    pub(crate) recovery_out: Option<PathBuf>,
    /// Where to write the request.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: PathBuf,
}

pub fn run(client: &ControlClient, arguments: &RenewArguments, output: Output) -> CommandResult {
    let keys = if arguments.certificate_only { Vec::new() } else { arguments.keys.clone() };
    if keys.contains(&KeyKind::Encryption) && arguments.recovery_out.is_none() {
        return Err(CommandError::RecoveryOutMissing);
    }
    let order = KeyRenewalRequest { keys, at_once: arguments.at_once };
    let answer: KeyRenewalResponse = client.post("/v1/renewal", &order)?;
    // Write the recovery data first, so that no request exists for keys that cannot be recovered.
    if let Some((path, supplement)) = arguments.recovery_out.as_ref().zip(answer.supplement.as_ref()) {
        files::write_hex(path, supplement)?;
    }
    files::write_hex(&arguments.out, &answer.request)?;
    output.finish(&answer, |answer| text(answer, &order, arguments))
}

/// `cresset crl import`.
pub fn import_list(client: &ControlClient, file: &Path, output: Output) -> CommandResult {
    let bytes = files::read(file, REVOCATION_LIST_BYTES_MAX)?;
    let answer: RevocationResponse = client.upload("/v1/crl", QueryStringBuilder::default(), bytes)?;
    output.finish(&answer, |answer| {
        let RevocationResponse { entries, counting, roster, next_update } = answer;
        let overruled = match entries.saturating_sub(*counting) {
            0 => String::new(),
            overruled => format!(
                "{overruled} revocations do not apply: the officers signed roster version {roster}, or an earlier one, after them.\n"
            ),
        };
        let due = time(*next_update);
        format!("The list names {entries} certificates; {counting} of them are refused except for roster updates. The next list is due {due}.\n{overruled}")
    })
}

fn text(answer: &KeyRenewalResponse, order: &KeyRenewalRequest, arguments: &RenewArguments) -> String {
    let mut table = Table::new(0);
    table.row(["request", &arguments.out.display().to_string()]);
    table.row(["digest", &answer.digest]);
    table.row(["log keys", if answer.log_keys { "new; in use from the time that the officers set" } else { "stay" }]);
    let periods = match answer.encryption_periods.as_slice() {
        [] => "none: the roster already lists keys for a year".to_owned(),
        [first, .., last] => format!("{first} to {last}"),
        [one] => one.to_string(),
    };
    let wants_periods = order.keys.contains(&KeyKind::Encryption);
    let periods = if wants_periods { format!("periods {periods}") } else { "stay".to_owned() };
    table.row(["encryption keys", &periods]);
    table.row(["TLS key", if answer.tls_key { "new; used once its certificate is installed" } else { "stays" }]);
    let authentication = if answer.authentication_key { "new; in use as soon as it is listed" } else { "stays" };
    table.row(["authentication key", authentication]);
    if let Some(path) = arguments.recovery_out.as_ref().filter(|_| answer.supplement.is_some()) {
        table.row(["for recovery", &format!("{}: keep it with the recovery file", path.display())]);
    }
    let has_keys = answer.log_keys || answer.tls_key || answer.authentication_key;
    if has_keys && answer.supplement.is_some() && arguments.recovery_out.is_none() {
        table.row([
            "warning",
            "new ML-DSA keys are on this disk only: run `cresset backup` now, or repeat this with --recovery-out",
        ]);
    }
    let list = match has_keys || !answer.encryption_periods.is_empty() {
        true => {
            "  2. They list the keys (`cresset-pki roster next --renewal FILE`) and issue a certificate (`cresset-pki issue`)."
        }
        false => "  2. They issue a certificate (`cresset-pki issue --request FILE`).",
    };
    format!(
        "{}\nNext:\n  1. Send the request to the officers, and tell them the digest over a second channel.\n{list}\n  3. `cresset enrol finish` with what they send back; the running hub loads it.\n",
        table.render()
    )
}
