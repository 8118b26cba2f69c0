//! `cresset enrol request` and `cresset enrol finish`.

use std::path::PathBuf;
use std::sync::Arc;

use clap::{Args, Subcommand};
use cresset_api::{Output, Table, files};
use cresset_cli::FileKind;
use cresset_crypto::Verifier;
use cresset_hub::lifecycle::enrol::request::{self as requests, EnrolmentParams, country, designation};
use cresset_hub::lifecycle::enrol::{EnrolError, finish as welcome, recovery};
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::data_dir::{DataDir, DataDirError, wrapping_key};
use cresset_hub::text::time;
use cresset_protocol::ids::{ConsortiumId, UnixSeconds};
use cresset_protocol::limits::ROSTER_CHAIN_BYTES_MAX;
use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::membership::chain::{RosterChain, RosterFile};
use cresset_protocol::membership::roster::Endpoint;
use cresset_protocol::membership::snapshot::VerifiedRoster;
use cresset_protocol::signing::EncryptionPublicKey;
use cresset_token::KeyStore;
use data_encoding::HEXLOWER;
use serde::Serialize;

use super::init;
use crate::cli::error::{NodeCommandResult, NodeError};
use crate::config::Config;
use crate::{key_stores, storage};

/// Maximum size of the legal act that designates a hub.
const EVIDENCE_BYTES_MAX: usize = 64 << 20;
pub(super) const WELCOME_BYTES_MAX: usize = ROSTER_CHAIN_BYTES_MAX + (4 << 10);

#[derive(Debug, Subcommand)]
pub(crate) enum EnrolCommand {
    /// Create the hub's keys on its token and write a request for the officers.
    Request(EnrolRequestArguments),
    /// Import the welcome file that the officers sent back.
    Finish(EnrolFinishArguments),
}

#[derive(Debug, Args)]
pub(crate) struct EnrolRequestArguments {
    /// Consortium id from an officer, or a file that contains it. Not needed after `cresset init`.
    #[arg(long, value_name = "ID")]
    pub(crate) consortium: Option<String>,
    /// Two-letter country code of the Member State, such as AT.
    #[arg(long)]
    pub(crate) country: String,
    /// Country whose law applies to relaying [default: --country].
    #[arg(long, value_name = "COUNTRY")]
    pub(crate) jurisdiction: Option<String>,
    /// DNS name of the hub.
    #[arg(long)]
    pub(crate) domain: String,
    /// Address at which other hubs reach this one; repeatable. NETWORK defaults to `internet`.
    #[arg(long, value_name = "HOST:PORT[@NETWORK]")]
    pub(crate) endpoint: Vec<Endpoint>,
    /// The legal act that designates the hub. Only its SHA-256 digest is sent.
    #[arg(long, value_name = "FILE")]
    pub(crate) evidence: PathBuf,
    /// Where to write the recovery key. Keep that file offline; the hub does not need it.
    #[arg(long, value_name = "FILE")]
    pub(crate) recovery_key_out: PathBuf,
    /// The consortium's roster file, to check the request against it.
    #[arg(long, value_name = "FILE")]
    pub(crate) founding: Option<PathBuf>,
    /// Where to write the request.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct EnrolFinishArguments {
    /// Welcome file from the officers.
    pub(crate) welcome: PathBuf,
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
}

#[derive(Debug, Serialize)]
struct EnrolFinishReport {
    consortium: String,
    roster_version: u64,
    roster_expires: u64,
    hubs: usize,
    warnings: Vec<String>,
}

pub(crate) fn request(config: &Config, arguments: &EnrolRequestArguments, output: Output) -> NodeCommandResult {
    let now = system_clock()();
    if let Some(text) = &arguments.consortium {
        init::create_data_dir(config, &init::consortium(text)?)?;
    }
    let home = DataDir::on(&storage::for_writing(&config.hub)?, &config.hub);
    let consortium = known_consortium(&home)?;
    // Validate all arguments before creating any key.
    Origin::new(&arguments.domain, 1).map_err(EnrolError::from)?;
    let jurisdiction = arguments.jurisdiction.as_ref().unwrap_or(&arguments.country);
    let (country, jurisdiction) = (country(&arguments.country)?, country(jurisdiction)?);
    let designation = designation(&files::read(&arguments.evidence, EVIDENCE_BYTES_MAX)?);
    let read = |path: &PathBuf| files::read_kind(path, ROSTER_CHAIN_BYTES_MAX, FileKind::Roster);
    let founding = arguments.founding.as_ref().map(read).transpose()?;
    let roster = founding.map(|bytes| current_roster(&consortium, &bytes, now)).transpose()?;

    let keys = key_stores::open(config)?;
    let enrolled = enrolled_recovery_key(&home, now);
    let made_recovery_key = enrolled.is_none();
    let recovery_key = match enrolled {
        Some(key) => key,
        None => recovery::read_or_create(&arguments.recovery_key_out).map_err(EnrolError::from)?.public().clone(),
    };
    let domain = arguments.domain.clone();
    let endpoints = arguments.endpoint.clone();
    let order = EnrolmentParams { country, jurisdiction, domain, endpoints, designation, recovery_key };
    let (request, checked) = requests::make(&home, &*keys, order, now)?;
    if let Some(roster) = roster.filter(|roster| roster.hub(&checked.body().hub).is_none()) {
        checked.check_against(&roster).map_err(EnrolError::from)?;
    }
    if made_recovery_key {
        let held = home.encryption_keys(&*keys, &wrapping_key()?)?;
        let software_keys = home.software_keys().snapshot(system_clock()())?;
        recovery::complete(&arguments.recovery_key_out, &held, &home.manifest()?, software_keys.as_ref())
            .map_err(EnrolError::from)?;
    }
    files::write(&arguments.out, &request.to_bytes())?;
    let recovery_file = arguments.recovery_key_out.display().to_string();
    let answer = EnrolRequestReport {
        request: arguments.out.display().to_string(),
        digest: HEXLOWER.encode(checked.digest()),
        hub: checked.body().hub.to_string(),
        domain: checked.body().domain.clone(),
        country: country.to_string(),
        log: checked.manifest().origin.as_str().to_owned(),
        log_id: checked.log_id().to_string(),
        consortium: consortium.to_string(),
        recovery_key: made_recovery_key.then_some(recovery_file),
    };
    Ok(output.finish(&answer, requested)?)
}

pub(crate) fn finish(config: &Config, arguments: &EnrolFinishArguments, output: Output) -> NodeCommandResult {
    let now = system_clock()();
    let home = DataDir::on(&storage::for_writing(&config.hub)?, &config.hub);
    known_consortium(&home)?;
    let bundle = files::read_kind(&arguments.welcome, WELCOME_BYTES_MAX, FileKind::Welcome)?;
    let keys: Arc<dyn KeyStore> = key_stores::open(config)?;
    let roster = welcome::finish(&home, &*keys, &bundle, now, welcome::WelcomePurpose::Enrolment)?;
    let answer = EnrolFinishReport {
        consortium: roster.consortium().to_string(),
        roster_version: roster.version().0,
        roster_expires: roster.body().expires.0,
        hubs: roster.active_hubs().count(),
        warnings: roster.warnings(now).iter().map(ToString::to_string).collect(),
    };
    Ok(output.finish(&answer, finished)?)
}

fn known_consortium(home: &DataDir) -> Result<ConsortiumId, NodeError> {
    home.consortium().map_err(|error| match error {
        DataDirError::Missing { .. } => NodeError::NotInitialised,
        error => error.into(),
    })
}

fn current_roster(id: &ConsortiumId, bytes: &[u8], now: UnixSeconds) -> Result<Arc<VerifiedRoster>, EnrolError> {
    Ok(RosterChain::verify_file(id, &RosterFile::from_bytes(bytes)?, now, &Verifier)?.effective())
}

/// The recovery key that the roster lists for this hub. A repeated request reuses it, because the key's file is kept offline.
fn enrolled_recovery_key(home: &DataDir, now: UnixSeconds) -> Option<EncryptionPublicKey> {
    let me = home.manifest().ok()?.value().hub;
    let roster = home.chain(now, &Verifier).ok()?.effective();
    roster.hub(&me).map(|hub| hub.recovery_key.clone())
}

fn requested(answer: &EnrolRequestReport) -> String {
    let mut table = Table::new(2);
    table.row(["request", &answer.request]);
    table.row(["digest", &answer.digest]);
    table.row(["country", &cresset_cli::country::describe(&answer.country)]);
    table.row(["hub id", &answer.hub]);
    table.row(["log", &format!("{} ({})", answer.log, answer.log_id)]);
    table.row(["consortium", &answer.consortium]);
    let recovery = match &answer.recovery_key {
        Some(path) => format!("{path}: take it offline now, in two places; this hub does not need it"),
        None => "unchanged, as listed in the roster".to_owned(),
    };
    table.row(["recovery key", &recovery]);
    format!(
        "Enrolment request of {}, valid for 14 days.\n{}\nNext: send the request to the officers, and tell them the digest \
         over a second channel.\nWhen the welcome file comes back: `cresset enrol finish FILE`.\n",
        answer.domain,
        table.render()
    )
}

fn finished(answer: &EnrolFinishReport) -> String {
    let mut table = Table::new(2);
    table.row(["consortium", &answer.consortium]);
    table.row(["roster", &format!("version {}, until {}", answer.roster_version, time(answer.roster_expires))]);
    table.row(["hubs", &format!("{} active", answer.hubs)]);
    answer.warnings.iter().for_each(|warning| table.row(["warning", warning]));
    format!(
        "Enrolled: roster, keys and certificate fit together.\n{}\nNext: `cresset doctor`, then `systemctl enable --now cresset` or `cresset run`.\n",
        table.render()
    )
}
