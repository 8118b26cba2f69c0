//! `cresset hub enrol`: the hub's side of joining a consortium.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::{Args, Subcommand};
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::{CommandError, Output, Table, files};
use cresset_cli::FileKind;
use cresset_control::renewal::IMPORT_WELCOME;
use cresset_control::roster::upload_rosters;
use cresset_crypto::Verifier;
use cresset_hub::lifecycle::enrol::finish::{WelcomePurpose, WelcomeReport, verify_and_store_rest_of_welcome};
use cresset_hub::lifecycle::enrol::recovery::{self, fingerprint};
use cresset_hub::lifecycle::enrol::{self, EnrolError, EnrolmentParams, build_designation_evidence, parse_country};
use cresset_hub::lifecycle::renewal::desk_client::DeskClient;
use cresset_hub::lifecycle::renewal::request::build_certificate_request;
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::data_dir::{DataDir, DataDirError};
use cresset_hub::state::roster_chain::ChainImport;
use cresset_hub::text::format_utc_time;
use cresset_protocol::ids::{ConsortiumId, Country, RosterVersion, UnixSeconds};
use cresset_protocol::limits::ROSTER_CHAIN_BYTES_MAX;
use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::membership::chain::{RosterChain, RosterFile};
use cresset_protocol::membership::enrolment::{CheckedEnrolment, EnrolmentRequest, VettingEvidence};
use cresset_protocol::membership::packet::Packet;
use cresset_protocol::membership::roster::{Endpoint, SignedRoster};
use cresset_protocol::membership::snapshot::VerifiedRoster;
use cresset_protocol::signing::EncryptionPublicKey;
use cresset_token::pin::PromptSource;
use cresset_token::{
    InitToken, KeyStore, KeyStoreConfig, KeyStoreError, Pin, PinSource, Pkcs11KeyStore, TokenSelector,
    check_init_token, init_token,
};
use data_encoding::HEXLOWER;
use serde::Serialize;

use super::error::{NodeCommandResult, NodeError};
use super::init;
use crate::config::Config;
use crate::{key_stores, storage};

#[derive(Debug, Subcommand)]
pub(crate) enum EnrolCommand {
    /// Create the hub's keys on its token and write a request for the officers.
    Request(Box<EnrolRequestArguments>),
    /// Install the certificate and roster, from a file or from the issuing service.
    Finish(EnrolFinishArguments),
    /// Check that a recovery file has the key that the roster lists for this hub.
    CheckRecoveryKey {
        /// The recovery file, from `cresset hub enrol request --recovery-key-out`.
        file: PathBuf,
    },
}

pub(crate) fn run_enrol_command(config: &Config, command: &EnrolCommand, output: Output) -> NodeCommandResult {
    match command {
        EnrolCommand::Request(arguments) => create_keys_and_enrolment_request(config, arguments, output),
        EnrolCommand::Finish(arguments) => finish_enrolment(config, arguments, output),
        EnrolCommand::CheckRecoveryKey { file } => check_recovery_key(config, file, output),
    }
}

/// Maximum size of the legal act that designates a hub.
const EVIDENCE_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Args)]
pub(crate) struct EnrolRequestArguments {
    /// Consortium id from an officer, or a file that contains it. Not needed after `cresset hub init`.
    #[arg(long, value_name = "ID")]
    pub(crate) consortium: Option<String>,
    /// Two-letter country code of the Member State, such as AT.
    #[arg(long)]
    country: String,
    /// DNS name of the hub.
    #[arg(long)]
    pub(crate) domain: String,
    /// The legal act that designates the hub. Only its SHA-256 digest is sent.
    #[arg(long, value_name = "FILE")]
    evidence: PathBuf,
    #[command(flatten)]
    options: RequestOptions,
    /// The consortium's roster file, to check the request against it.
    #[arg(long, value_name = "FILE")]
    founding: Option<PathBuf>,
    /// Where to write the request.
    #[arg(long, short, value_name = "FILE")]
    out: PathBuf,
}

// What the operator chooses, with or without an invitation.
#[derive(Clone, Debug, Args)]
pub(super) struct RequestOptions {
    /// Country whose law applies to relaying [default: the hub's].
    #[arg(long, value_name = "COUNTRY")]
    pub(super) jurisdiction: Option<String>,
    /// Address at which other hubs reach this one; repeatable. NETWORK defaults to `internet`. Without it, `join` names the
    /// hub's domain and the port of [network] listen.
    #[arg(long, value_name = "HOST:PORT[@NETWORK]")]
    pub(super) endpoint: Vec<Endpoint>,
    /// Where to write the recovery key. Keep that file offline; the hub does not need it.
    #[arg(long, value_name = "FILE")]
    pub(super) recovery_key_out: PathBuf,
    /// Create a new recovery key, because that of an earlier request is lost or exposed. Only before enrolment.
    #[arg(long)]
    pub(super) replace_recovery_key: bool,
    /// File with the SO PIN for an empty token, which is initialised if no token has the configured label. Without it you are asked.
    #[arg(long, value_name = "FILE")]
    so_pin_file: Option<PathBuf>,
}

/// Who asks to join.
pub(super) struct Applicant {
    pub(super) country: Country,
    pub(super) domain: String,
    pub(super) evidence: Vec<VettingEvidence>,
}

pub(super) struct CreatedRequest {
    pub(super) request: EnrolmentRequest,
    checked: CheckedEnrolment,
    /// Whether the request's recovery key is in the file of `--recovery-key-out`.
    pub(super) is_key_in_file: bool,
}

#[derive(Debug, Serialize)]
struct EnrolRequestReport {
    request: String,
    digest: String,
    hub: String,
    domain: String,
    country: String,
    log: String,
    log_id: String,
    consortium: String,
    recovery_key: Option<String>,
    recovery_key_fingerprint: String,
}

/// Runs `cresset hub enrol request`, the first step of joining a consortium. Creates the hub's keys and writes two
/// files: the signed application for the consortium's officers, and a recovery file, which the operator keeps
/// offline to rebuild the hub after losing its disk. The command may be repeated.
fn create_keys_and_enrolment_request(
    config: &Config,
    arguments: &EnrolRequestArguments,
    output: Output,
) -> NodeCommandResult {
    // With `--consortium`, set up the data directory here. Otherwise `cresset hub init` must have done so.
    if let Some(text) = &arguments.consortium {
        init::create_data_dir(config, &init::parse_or_load_consortium_id(text)?)?;
        mark_consortium_confirmed(config)?;
    }
    let consortium =
        load_required_consortium_id(&DataDir::from_backend(&storage::open_for_writing(&config.hub)?, &config.hub))?;

    // The request refers to the document in which the Member State designates this hub.
    let country = parse_country(&arguments.country)?;
    let designation = build_designation_evidence(&files::read_file_or_stdin(&arguments.evidence, EVIDENCE_BYTES_MAX)?);
    let roster = read_founding_roster(arguments, &consortium, system_clock()())?;

    let applicant = Applicant { country, domain: arguments.domain.clone(), evidence: vec![designation] };
    let created = create_request(config, applicant, &arguments.options)?;

    // If a member list (roster) was given and lacks this hub, check now that the request would fit into it.
    if let Some(roster) = roster
        && roster.hub(&created.checked.body().hub).is_none()
    {
        created.checked.check_against(&roster).map_err(EnrolError::from)?;
    }

    files::write(&arguments.out, &created.request.to_bytes())?;
    Ok(output.print_success(&build_report(arguments, &created), format_request_report)?)
}

/// Creates the keys that are missing and the recovery file, and signs a request.
pub(super) fn create_request(
    config: &Config,
    applicant: Applicant,
    options: &RequestOptions,
) -> Result<CreatedRequest, NodeError> {
    let now = system_clock()();
    let data_dir = DataDir::from_backend(&storage::open_for_writing(&config.hub)?, &config.hub);

    // Validate these arguments before creating any key. The domain must be usable in the name of the hub's first log.
    let Applicant { country, domain, evidence } = applicant;
    Origin::new(&domain, 1).map_err(EnrolError::from)?;
    let jurisdiction = options.jurisdiction.as_deref().map_or(Ok(country), parse_country)?;

    let keys = open_or_initialise_token(config, &data_dir, options.so_pin_file.as_deref())?;
    let (recovery_key, is_key_in_file) =
        find_or_create_recovery_key(&data_dir, &options.recovery_key_out, options.replace_recovery_key, now)?;

    let endpoints = options.endpoint.clone();
    let params = EnrolmentParams { country, jurisdiction, domain, endpoints, evidence, recovery_key };
    let (request, checked) = enrol::ensure_keys_and_build_request(&data_dir, &*keys, params, now)?;

    // Add the hub's keys and identity to the recovery file. Skip this if the roster already lists the recovery key,
    // or if a repeated request keeps a key whose file is not at hand.
    if is_key_in_file {
        append_keys_to_recovery_file(&data_dir, &*keys, &options.recovery_key_out)?;
        data_dir.set_requested_recovery_key(&checked.body().recovery_key)?;
    }
    Ok(CreatedRequest { request, checked, is_key_in_file })
}

fn build_report(arguments: &EnrolRequestArguments, created: &CreatedRequest) -> EnrolRequestReport {
    let checked = &created.checked;
    let recovery_file = arguments.options.recovery_key_out.display().to_string();
    EnrolRequestReport {
        request: arguments.out.display().to_string(),
        digest: HEXLOWER.encode(checked.digest()),
        hub: checked.body().hub.to_string(),
        domain: checked.body().domain.clone(),
        country: checked.body().country.to_string(),
        log: checked.manifest().origin.as_str().to_owned(),
        log_id: checked.log_id().to_string(),
        consortium: checked.body().consortium.to_string(),
        recovery_key: created.is_key_in_file.then_some(recovery_file),
        recovery_key_fingerprint: fingerprint(&checked.body().recovery_key),
    }
}

/// Reads and verifies the roster of `--founding`, if that is given.
fn read_founding_roster(
    arguments: &EnrolRequestArguments,
    consortium: &ConsortiumId,
    now: UnixSeconds,
) -> Result<Option<Arc<VerifiedRoster>>, NodeError> {
    let Some(path) = &arguments.founding else { return Ok(None) };
    let bytes = files::read_expecting_kind(path, ROSTER_CHAIN_BYTES_MAX, FileKind::Roster)?;
    let file = RosterFile::from_bytes(&bytes).map_err(EnrolError::from)?;
    let chain = RosterChain::verify_file(consortium, &file, now, &Verifier).map_err(EnrolError::from)?;
    Ok(Some(chain.effective()))
}

fn open_or_initialise_token(
    config: &Config,
    data_dir: &DataDir,
    so_pin_file: Option<&Path>,
) -> Result<Arc<dyn KeyStore>, NodeError> {
    // A hub that has made a request has its keys somewhere, and an empty token would only hide that they are missing.
    let is_new = matches!(data_dir.load_manifest(), Err(DataDirError::Missing { .. }));
    if is_new && let Some(keys) = initialise_token(&config.hub.keys, so_pin_file)? {
        return Ok(keys);
    }
    Ok(key_stores::open(config)?)
}

/// Adds the encryption keys, the log's manifest and any software keys to the recovery file at `path`.
fn append_keys_to_recovery_file(data_dir: &DataDir, keys: &dyn KeyStore, path: &Path) -> Result<(), NodeError> {
    let encryption_keys = data_dir.unwrap_encryption_keys(keys)?;
    let software_keys = data_dir.software_keys().take_snapshot(system_clock()())?;
    recovery::append_missing_parts(path, &encryption_keys, &data_dir.load_manifest()?, software_keys.as_ref())
        .map_err(EnrolError::from)?;
    Ok(())
}

fn load_required_consortium_id(home: &DataDir) -> Result<ConsortiumId, NodeError> {
    home.load_consortium_id().map_err(|error| match error {
        DataDirError::Missing { .. } => NodeError::NotInitialised,
        error => error.into(),
    })
}

fn format_request_report(report: &EnrolRequestReport) -> String {
    let mut table = Table::new(2);
    table.add_row(["request", &report.request]);
    table.add_row(["digest", &report.digest]);
    table.add_row(["country", &cresset_cli::country::describe_code(&report.country)]);
    table.add_row(["hub id", &report.hub]);
    table.add_row(["log", &format!("{} ({})", report.log, report.log_id)]);
    table.add_row(["consortium", &report.consortium]);

    let recovery = match &report.recovery_key {
        Some(path) => format!("{path}: take it offline now, in two places; this hub does not need it"),
        None => "unchanged: keep the file of the earlier request".to_owned(),
    };
    table.add_row(["recovery key", &recovery]);
    table.add_row(["its fingerprint", &report.recovery_key_fingerprint]);

    format!(
        "Enrolment request of {}, valid for 14 days.\n{}\nNext: send the request to the officers, and tell them the digest \
         over a second channel.\nWhen they have signed: `cresset hub enrol finish --desk HOST:PORT`, or `cresset hub enrol finish FILE`.\n",
        report.domain,
        table.render()
    )
}

/// Gives an empty token the configured label and PIN, and opens it. `None` if a token has the label already, none is empty, or
/// nobody can supply the SO PIN; opening the key store then reports what is wrong.
fn initialise_token(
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

const RUNNING: &str = "The running hub uses them, and passes the roster on.";
const STOPPED: &str = "Next: `cresset doctor`, then `systemctl enable --now cresset` or `cresset run`.";

#[derive(Debug, Args)]
pub(crate) struct EnrolFinishArguments {
    /// Packet or welcome file from the issuing CA.
    #[arg(required_unless_present = "desk")]
    pub(super) welcome: Option<PathBuf>,
    /// Fetch the welcome bundle from the issuing service at this address.
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "welcome")]
    pub(super) desk: Option<String>,
}

/// Runs `cresset hub enrol finish`, the last step of joining a consortium. Installs the welcome bundle, which holds the
/// hub's certificate and the signed member list (roster). The bundle comes from a file, or is fetched from the
/// issuing service. Works whether or not the hub is running.
pub(super) fn finish_enrolment(config: &Config, arguments: &EnrolFinishArguments, output: Output) -> NodeCommandResult {
    let data_dir = DataDir::from_backend(&storage::open_for_reading(&config.hub)?, &config.hub);
    load_required_consortium_id(&data_dir)?;

    // Anybody can write an invitation to a consortium of their own. The code covers the consortium id, so a real officer's
    // program accepts it only if the invitation was real.
    if unconfirmed_marker_path(config).exists() && !ask_whether_code_is_confirmed() {
        return Err(NodeError::CodeNotConfirmed);
    }
    mark_consortium_confirmed(config)?;

    // A running hub would not notice a roster that is only written to its files, so try handing everything to it first.
    // If it answers at all, its success or error is final.
    let hub = ControlClient::new(&config.api.socket);
    let mut import = None;
    let take_old_rosters = |rosters| add_old_rosters(config, &hub, &mut import, rosters);

    // Fetching needs the hub's keys. Keep them, so that the key device is opened only once.
    let (bundle, keys) = match &arguments.welcome {
        Some(path) => (read_welcome_file(path, take_old_rosters)?, None),
        None => {
            let keys = key_stores::open(config)?;
            let address = arguments.desk.as_deref().unwrap_or_default();
            let bundle = download_welcome_bundle(config, &data_dir, &*keys, address, take_old_rosters)?;
            (bundle, Some(keys))
        }
    };

    let import = match import {
        Some(import) => import,
        None => match hub.upload(IMPORT_WELCOME, &(), bundle.clone()) {
            Err(ClientError::Unreachable { .. }) => begin_import(config)?,
            report => return Ok(output.print_success(&report?, |report| format_finish_report(report, RUNNING))?),
        },
    };

    // The hub is not running, so write its files directly.
    let keys = match keys {
        Some(keys) => keys,
        None => key_stores::open(config)?,
    };
    let written = import.data_dir().clone();
    let roster = verify_and_store_rest_of_welcome(import, &*keys, &bundle, WelcomePurpose::Enrolment)?;
    let report = WelcomeReport::new(&written, &roster, system_clock()())?;
    Ok(output.print_success(&report, |report| format_finish_report(report, STOPPED))?)
}

/// This file exists while the stored consortium id rests on an invitation alone.
pub(super) fn unconfirmed_marker_path(config: &Config) -> PathBuf {
    config.hub.data_dir.join("consortium.unconfirmed")
}

pub(super) fn mark_consortium_confirmed(config: &Config) -> Result<(), CommandError> {
    let marker = unconfirmed_marker_path(config);
    if !marker.exists() {
        return Ok(());
    }
    std::fs::remove_file(&marker).map_err(|source| CommandError::file_error(&marker, source))
}

fn ask_whether_code_is_confirmed() -> bool {
    eprint!("Call an officer, at a number that you knew before. Did their program accept your code? [y/N] ");
    let mut answer = String::new();
    let is_read = std::io::stdin().read_line(&mut answer).is_ok();
    is_read && ["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str())
}

/// Hands a portion of a long chain to the running hub. Once that has proved unreachable, adds it to `import` instead.
fn add_old_rosters(
    config: &Config,
    hub: &ControlClient,
    import: &mut Option<ChainImport>,
    rosters: Vec<SignedRoster>,
) -> Result<(), NodeError> {
    let import = match import {
        Some(import) => import,
        None => match upload_rosters(hub, rosters.clone()) {
            Err(ClientError::Unreachable { .. }) => import.insert(begin_import(config)?),
            uploaded => return Ok(uploaded?),
        },
    };
    Ok(import.add(&rosters)?)
}

fn begin_import(config: &Config) -> Result<ChainImport, NodeError> {
    let data_dir = DataDir::from_backend(&storage::open_for_writing(&config.hub)?, &config.hub);
    Ok(ChainImport::new(&data_dir, system_clock()())?)
}

/// Reads a welcome bundle or a packet. The old rosters of a long chain go to `take_old_rosters`.
pub(crate) fn read_welcome_file(
    path: &Path,
    take_old_rosters: impl FnMut(Vec<SignedRoster>) -> Result<(), NodeError>,
) -> Result<Vec<u8>, NodeError> {
    let bytes = files::read_file_with_rosters(path, take_old_rosters)??;
    let wanted = FileKind::Welcome;
    let fits = Packet::has_header(&bytes) || wanted.matches_content(&bytes);
    match FileKind::detect(&bytes) {
        Some(found) if !fits => Err(CommandError::WrongFile { path: path.to_owned(), found, wanted }.into()),
        _ => Ok(bytes),
    }
}

/// Fetches the welcome bundle from the issuing service. The old rosters of a long chain go to `take_old_rosters`.
pub(crate) fn download_welcome_bundle(
    config: &Config,
    home: &DataDir,
    keys: &dyn KeyStore,
    address: &str,
    mut take_old_rosters: impl FnMut(Vec<SignedRoster>) -> Result<(), NodeError>,
) -> Result<Vec<u8>, NodeError> {
    let failed = |source| NodeError::Welcome { address: address.to_owned(), source };
    let client = DeskClient::new(address, &config.hub.network).map_err(failed)?;
    let request = build_certificate_request(
        keys,
        home.load_consortium_id()?,
        home.load_manifest()?.value().hub,
        system_clock()(),
    )?;

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(NodeError::Runtime)?;
    let (bundle, omitted) = runtime.block_on(client.fetch_welcome(&request)).map_err(failed)?;
    for version in (0..omitted).map(RosterVersion) {
        take_old_rosters(runtime.block_on(client.fetch_rosters(version, &request)).map_err(failed)?)?;
    }
    Ok(bundle)
}

fn format_finish_report(report: &WelcomeReport, next: &str) -> String {
    let mut table = Table::new(2);
    table.add_row(["consortium", &report.consortium]);
    table.add_row([
        "roster",
        &format!("version {}, until {}", report.roster_version, format_utc_time(report.roster_expires)),
    ]);
    table.add_row(["hubs", &format!("{} active", report.hubs)]);
    table.add_row(["recovery", &format!("the roster lists the key {}", report.recovery_key_fingerprint)]);
    report.warnings.iter().for_each(|warning| table.add_row(["warning", warning]));
    format!("Enrolled: roster, keys and certificate fit together.\n{}\n{next}\n", table.render())
}

#[derive(Serialize)]
struct RecoveryKeyReport {
    fingerprint: String,
}

/// The recovery key for a request, and whether the file at `path` has it. A repeated request keeps the key, because the officers may
/// approve either request.
fn find_or_create_recovery_key(
    home: &DataDir,
    path: &Path,
    replace: bool,
    now: UnixSeconds,
) -> Result<(EncryptionPublicKey, bool), NodeError> {
    if let Some(key) = find_roster_recovery_key(home, now)? {
        return if replace {
            Err(NodeError::RecoveryKeyKept("the roster lists it already; use `cresset hub renew --keys recovery`"))
        } else {
            Ok((key, false))
        };
    }
    if replace && path.exists() {
        return Err(NodeError::RecoveryKeyKept("--recovery-key-out names an existing file; choose a new path"));
    }

    match home.load_requested_recovery_key()? {
        Some(key) if !replace && path.exists() => verify_recovery_file(path, &key).map(|()| (key, true)),
        Some(key) if !replace => Ok((key, false)),
        _ => Ok((recovery::read_or_create(path).map_err(EnrolError::from)?.public().clone(), true)),
    }
}

/// `cresset hub enrol check-recovery-key`.
fn check_recovery_key(config: &Config, path: &Path, output: Output) -> NodeCommandResult {
    let home = DataDir::from_backend(&storage::open_for_reading(&config.hub)?, &config.hub);
    let key = find_roster_recovery_key(&home, system_clock()())?.ok_or(NodeError::NotEnrolled)?;
    verify_recovery_file(path, &key)?;
    Ok(output.print_success(&RecoveryKeyReport { fingerprint: fingerprint(&key) }, |report| {
        format!("The file has the recovery key that the roster lists: {}\n", report.fingerprint)
    })?)
}

fn verify_recovery_file(path: &Path, expected: &EncryptionPublicKey) -> Result<(), NodeError> {
    let file = recovery::read(path).map_err(NodeError::UnreadableRecoveryFile)?;
    let found = file.pair.public();
    if found != expected {
        return Err(EnrolError::OtherRecoveryKey { expected: fingerprint(expected), found: fingerprint(found) }.into());
    }
    file.manifest.map(drop).ok_or_else(|| NodeError::RecoveryFile(path.to_owned()))
}

/// The key that the roster lists for this hub; `None` before enrolment.
fn find_roster_recovery_key(home: &DataDir, now: UnixSeconds) -> Result<Option<EncryptionPublicKey>, DataDirError> {
    let roster = match home.load_roster_chain(now, &Verifier) {
        Err(DataDirError::Missing { .. }) => return Ok(None),
        chain => chain?.effective(),
    };
    Ok(roster.hub(&home.load_manifest()?.value().hub).map(|hub| hub.recovery_key.clone()))
}
