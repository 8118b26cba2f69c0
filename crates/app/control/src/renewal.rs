//! `cresset hub renew`: new keys, certificates and revocation lists.
//!
//! With `--keys recovery`, the command writes the new recovery file, so the hub never sees its private key.

use std::io;
use std::ops::Not;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::routes::run_blocking;
use cresset_api::{ApiError, Call, CommandError, CommandResult, Operation, Output, Routes, Table, files};
use cresset_crypto::EncryptionKeyPair;
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::LifecycleService;
use cresset_hub::lifecycle::enrol::finish::{self, WelcomeReport};
use cresset_hub::lifecycle::enrol::recovery::{self, RecoveryError};
use cresset_hub::lifecycle::renewal::recovery_key::RecoverySupplement;
use cresset_hub::lifecycle::renewal::request::{RenewalOptions, prepare_renewal};
use cresset_hub::lifecycle::renewal::{RenewalError, submit_renewal};
use cresset_hub::membership::revocation;
use cresset_hub::text::format_utc_time;
use cresset_protocol::limits::{ENROLMENT_BYTES_MAX, REVOCATION_LIST_BYTES_MAX};
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::membership::packet::PACKET_BYTES_MAX;
use cresset_protocol::signing::EncryptionPublicKey;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use crate::status::StatusService;
use crate::status::types::{CsafKeyMonitor, TransferMonitor};

/// Request: body: the issuing CA's revocation list (5.10), DER or PEM.
/// Response: how many certificates it names, how many of them count under the roster in force and its version, and when
/// the next list is due.
const IMPORT_CRL: Operation<(), RevocationResponse> = Operation::post_query("/v1/crl");

/// Request: body: a welcome bundle (5.9), or a packet with one for this hub.
/// Response: the consortium id, version and expiry of the roster now in force, its active hubs, the fingerprint of the
/// listed recovery key, and warnings.
pub const IMPORT_WELCOME: Operation<(), WelcomeReport> = Operation::post_query("/v1/welcome");

/// Request: `{"keys": ["log", "encryption"], "at_once": false}`, both optional; also `tls`, `authentication`, or none
/// for a certificate alone; `recovery` needs `recovery_key`, the new public key in hexadecimal; `after_leak` generates
/// all four anew, and is refused while keys of an earlier request wait, unless `discard_waiting_keys` is set.
/// Response: request for new keys and a certificate (5.13) with its digest, and the new encryption keys under the
/// recovery key; with `recovery`, under the new one, and the log's `manifest`; in hexadecimal; after a leak, the
/// fingerprints of the replaced `transfer_key` and `csaf_key`.
const RENEW: Operation<KeyRenewalRequest, KeyRenewalResponse> = Operation::post("/v1/renewal");

/// Request: the bytes of a request for new keys.
/// Response: `null`, once the issuing service has it for the officers (chapter 23).
const SUBMIT_RENEWAL: Operation<(), ()> = Operation::post_query("/v1/proposals/renewal");

/// The holders of the keys that a renewal can replace.
#[derive(Clone)]
struct KeyHolders {
    lifecycle: Arc<LifecycleService>,
    transfers: Arc<TransferMonitor>,
    csaf: Arc<CsafKeyMonitor>,
}

pub(crate) fn routes(lifecycle: Arc<LifecycleService>, status: &StatusService) -> Router {
    Routes::new(KeyHolders { lifecycle, transfers: status.transfers.clone(), csaf: status.csaf_key.clone() })
        .awaiting(IMPORT_CRL, import_revocation_list)
        .awaiting(IMPORT_WELCOME, async |holders, mut call, ()| {
            let bundle = call.read_body(PACKET_BYTES_MAX).await?;
            Ok(run_blocking(move || finish::adopt_welcome(&holders.lifecycle, &bundle)).await?)
        })
        .blocking(RENEW, renew_keys)
        .awaiting(SUBMIT_RENEWAL, async |holders, mut call, ()| {
            let request = call.read_body(ENROLMENT_BYTES_MAX).await?;
            Ok(submit_renewal(&holders.lifecycle, request).await?)
        })
        .finish()
}

async fn import_revocation_list(holders: KeyHolders, mut call: Call, (): ()) -> Result<RevocationResponse, ApiError> {
    let log = holders.lifecycle.log.clone();
    let list = call.read_body(REVOCATION_LIST_BYTES_MAX).await?;
    let work =
        move || revocation::import_list(&log.membership, &list, log.now()).map_err(ServiceError::integrity_error);
    let imported = run_blocking(work).await?;
    Ok(RevocationResponse {
        entries: imported.list.entries.len(),
        counting: imported.entries_in_force,
        roster: imported.roster.0,
        next_update: imported.list.next_update.0,
    })
}

/// Generates new keys, and the request that asks the officers to add them to the roster.
fn renew_keys(holders: &KeyHolders, _: &Call, request: KeyRenewalRequest) -> Result<KeyRenewalResponse, ServiceError> {
    let wants = |kind: KeyKind| request.after_leak || request.keys.contains(&kind);
    let options = RenewalOptions {
        log: wants(KeyKind::Log),
        encryption: wants(KeyKind::Encryption),
        tls: wants(KeyKind::Tls),
        authentication: wants(KeyKind::Authentication),
        at_once: request.at_once,
        recovery_key: parse_recovery_key(&request)?,
        after_leak: request.after_leak,
        discard_waiting_keys: request.discard_waiting_keys,
    };

    let KeyHolders { lifecycle, transfers, csaf } = holders;
    let prepared = prepare_renewal(lifecycle, &options).map_err(|error| match error {
        RenewalError::RecoveryKeyUsed => ServiceError::usage_error(error),
        RenewalError::KeysWait => ServiceError::usage_error(error).with_hint(
            "call all officers: if any has signed a roster with that request, let them finish it and import it; otherwise \
             tell them never to sign it, and add --discard-waiting-keys",
        ),
        RenewalError::LeakPending => ServiceError::usage_error(error)
            .with_hint("let the officers list that request; if it is lost or has expired, repeat `cresset hub renew --after-leak`"),
        error => ServiceError::internal(error),
    })?;
    let manifest = match options.recovery_key {
        Some(_) => Some(HEXLOWER.encode(lifecycle.log.data_dir.load_manifest()?.bytes())),
        None => None,
    };

    // No roster lists the keys for transfers and for CSAF, so they change now.
    let transfer_key = match transfers.get() {
        Some(transfers) if options.after_leak && transfers.has_key()? => Some(transfers.replace_key()?),
        _ => None,
    };
    let csaf_key = match csaf.get() {
        Some(key) if options.after_leak && key.exists()? => Some(key.replace()?),
        _ => None,
    };

    Ok(KeyRenewalResponse {
        log_keys: prepared.log_keys,
        tls_key: prepared.tls_key,
        authentication_key: prepared.authentication_key,
        encryption_periods: prepared.periods.iter().map(|period| period.0).collect(),
        digest: HEXLOWER.encode(&prepared.digest),
        request: HEXLOWER.encode(&prepared.request),
        supplement: prepared.supplement.map(|bytes| HEXLOWER.encode(&bytes)),
        manifest,
        transfer_key: transfer_key.map(|key| key.fingerprint().to_string()),
        csaf_key,
    })
}

fn parse_recovery_key(request: &KeyRenewalRequest) -> Result<Option<EncryptionPublicKey>, ServiceError> {
    if request.keys.contains(&KeyKind::Recovery) != request.recovery_key.is_some() {
        return Err(ServiceError::usage_error("`recovery` in `keys` and `recovery_key` need each other"));
    }
    let Some(hex) = &request.recovery_key else { return Ok(None) };

    let invalid_key_error =
        || ServiceError::usage_error("`recovery_key` is not a public encryption key in hexadecimal");
    let bytes = HEXLOWER.decode(hex.as_bytes()).map_err(|_| invalid_key_error())?;
    EncryptionPublicKey::try_from(bytes.as_slice()).map(Some).map_err(|_| invalid_key_error())
}

/// Keys of a hub that change through the roster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum KeyKind {
    /// The key pair that signs the log.
    Log,
    /// A year of encryption keys.
    Encryption,
    /// The key of the hub's TLS certificate.
    Tls,
    /// The key that authenticates this hub to its peers.
    Authentication,
    /// The offline recovery key, and with it the encryption keys.
    Recovery,
}

/// `POST /v1/renewal` makes the request for new keys and a new certificate.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct KeyRenewalRequest {
    /// The keys to replace. If empty, only a new certificate is requested.
    pub keys: Vec<KeyKind>,
    /// Use the new encryption key as soon as the roster lists it.
    pub at_once: bool,
    /// With `recovery` in `keys`: the public half of the new recovery key, in hexadecimal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery_key: Option<String>,
    /// Replace the log, encryption, TLS, authentication, transfer and CSAF keys, and reuse none that exists.
    #[serde(skip_serializing_if = "Not::not")]
    pub after_leak: bool,
    /// With `after_leak`: destroy the signing keys of an earlier request.
    #[serde(skip_serializing_if = "Not::not")]
    pub discard_waiting_keys: bool,
}

impl Default for KeyRenewalRequest {
    fn default() -> Self {
        Self {
            keys: vec![KeyKind::Log, KeyKind::Encryption],
            at_once: false,
            recovery_key: None,
            after_leak: false,
            discard_waiting_keys: false,
        }
    }
}

/// The renewal request, to be sent to the officers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeyRenewalResponse {
    /// Whether new log keys are asked for.
    pub log_keys: bool,
    /// Whether a new TLS key is asked for.
    pub tls_key: bool,
    /// Whether a new authentication key is asked for.
    pub authentication_key: bool,
    pub encryption_periods: Vec<u64>,
    /// Hexadecimal digest of the request, to compare over a second channel.
    pub digest: String,
    /// The request file in hexadecimal.
    pub request: String,
    /// The recovery supplement in hexadecimal: the new encryption keys encrypted to the recovery key, and the wrapped software
    /// keys.
    pub supplement: Option<String>,
    /// With a new recovery key: the log's manifest in hexadecimal, for the new recovery file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub manifest: Option<String>,
    /// After a leak: the fingerprint of the new key for transfers, if the hub had one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transfer_key: Option<String>,
    /// After a leak: the fingerprint of the CSAF provider's new key, if the hub had one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub csaf_key: Option<String>,
}

/// The response of `POST /v1/crl`, which imports the issuing CA's revocation list.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RevocationResponse {
    /// Number of revoked certificates.
    pub entries: usize,
    /// Number of revocations in effect. A roster signed after a revocation overrides it.
    pub counting: usize,
    /// Version of the roster in force.
    pub roster: u64,
    /// When the next list is due, in POSIX seconds.
    pub next_update: u64,
}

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
    /// Write the request to a file. Without this, the issuing service takes it to the officers.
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
    let answer = client.call(RENEW, &renewal)?;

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
        client.upload(SUBMIT_RENEWAL, &(), request)?;
    }
    Ok(())
}

/// `cresset roster crl import`.
pub fn run_crl_command(client: &ControlClient, file: &Path, output: Output) -> CommandResult {
    let bytes = files::read_file_or_stdin(file, REVOCATION_LIST_BYTES_MAX)?;
    let answer = client.upload(IMPORT_CRL, &(), bytes)?;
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
    table.add_row(["request", file.as_deref().unwrap_or("waits at the issuing service for 14 days")]);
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
            "They run `cresset-pki continue`.",
            "This hub changes its keys when the roster lists them. The new TLS key also waits for its certificate.",
        ],
        None => [
            "Tell the officers the digest over a second channel.",
            "They run `cresset-pki continue`. For officers who work offline, repeat this command with --out FILE.",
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
