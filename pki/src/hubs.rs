//! An officer's connection to the hubs, which carry requests and proposals in place of files.
//!
//! A hub is trusted no more than the exchange folder.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use cresset_crypto::Verifier;
use cresset_pinning::{PinningVerifier, system_ca_bundle_path};
use cresset_policy::PolicyBundle;
use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, HubId, PolicyDigest, RosterVersion, UnixSeconds};
use cresset_protocol::limits::{HUBS_MAX, OFFICERS_MAX, ROSTER_BYTES_MAX, STATEMENT_BYTES_MAX};
use cresset_protocol::membership::approval::{Approval, ApprovalVerdict};
use cresset_protocol::membership::digest::{roster_digest, roster_signing_bytes};
use cresset_protocol::membership::packet::{Packet, PacketPart, PartKind};
use cresset_protocol::membership::proposals::{
    CARRIED_KINDS, CERTIFICATE_CHAIN, EXCHANGE_ROUTE, HubReport, MESSAGE_BYTES_MAX, PartDigest, ProposalMessage,
};
use cresset_protocol::membership::roster::{RosterBody, RosterSignature, SignedRoster};
use cresset_protocol::membership::{RosterChain, VerifiedRoster, welcome};
use reqwest::header::CONTENT_TYPE;
use reqwest::redirect::Policy;
use reqwest::{Client, Proxy, StatusCode, Url};
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use serde_json::json;
use x509_cert::Certificate;
use x509_cert::der::pem::LineEnding;
use x509_cert::der::{Decode, EncodePem};

use crate::clock;
use crate::error::{PkiError, Result};
use crate::files::{self, is_signed_by_officer};
use crate::report::CommandReport;
use crate::request::Applicant;

const ACCOUNTS_FILE: &str = "hubs.json";
const ACCOUNTS_BYTES_MAX: usize = 16 << 20;

/// The officer's account at one hub.
#[derive(Serialize, Deserialize)]
struct HubAccount {
    key: String,
    /// The hub's HTTPS certificate or its authority, in PEM. Without it, the system's authorities are trusted.
    ca: Option<String>,
    proxy: Option<String>,
}

/// Whether `cresset-pki connect` has been used in this directory.
pub(crate) fn has_hub_accounts_file() -> bool {
    Path::new(ACCOUNTS_FILE).exists()
}

/// The accounts by the address of their hub.
fn read_hub_accounts() -> Result<BTreeMap<String, HubAccount>> {
    let Some(bytes) = files::read_if_present(Path::new(ACCOUNTS_FILE), ACCOUNTS_BYTES_MAX)? else {
        return Ok(BTreeMap::new());
    };
    serde_json::from_slice(&bytes).map_err(|error| PkiError::Read { path: ACCOUNTS_FILE.into(), source: error.into() })
}

fn write_hub_accounts(accounts: &BTreeMap<String, HubAccount>) -> Result<()> {
    files::write_secret(Path::new(ACCOUNTS_FILE), format!("{:#}\n", serde_json::json!(accounts)).as_bytes())
}

const KEY_BYTES_MAX: usize = 4 << 10;
const CA_BYTES_MAX: usize = 1 << 20;

#[derive(Args)]
pub(crate) struct ConnectArguments {
    /// Address of the hub's HTTPS API. Repeat the command to use several hubs.
    address: String,
    /// File with the key from `cresset account add --kind officer`.
    #[arg(long, value_name = "FILE", required_unless_present = "forget")]
    key_file: Option<PathBuf>,
    /// The hub's HTTPS certificate or its authority, in PEM. By default, the system's authorities are trusted.
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// HTTP proxy through which to reach the hub.
    #[arg(long, value_name = "URL")]
    proxy: Option<String>,
    /// Stop using this hub.
    #[arg(long, conflicts_with_all = ["key_file", "ca", "proxy"])]
    forget: bool,
}

pub(crate) fn configure_hub_connection(
    arguments: &ConnectArguments,
    consortium: &ConsortiumId,
) -> Result<CommandReport> {
    let url = Url::parse(&arguments.address).ok().filter(|url| url.scheme() == "https" && url.username().is_empty());
    let url = url.ok_or_else(|| PkiError::bad_value("address (https://HOST:PORT)", &arguments.address))?;
    let address = url.as_str().trim_end_matches('/');

    let mut accounts = read_hub_accounts()?;
    let line = if arguments.forget {
        accounts.remove(address).ok_or_else(|| PkiError::bad_value("address of a connected hub", address))?;
        format!("{address} is no longer used.")
    } else {
        let account = read_account(arguments)?;
        // Without a chain, the hub sends all its rosters, which shows whether it belongs to this consortium.
        exchange_with_hub(address, &account, consortium, None, &Packet::default())?;
        accounts.insert(address.to_owned(), account);
        format!("Connected to {address}. `cresset-pki status` and `cresset-pki continue` use it from now on.")
    };

    write_hub_accounts(&accounts)?;
    Ok(CommandReport::new(vec![line], json!({ "hubs": Vec::from_iter(accounts.keys()) })))
}

fn read_account(arguments: &ConnectArguments) -> Result<HubAccount> {
    let key = read_text(arguments.key_file.as_deref().ok_or(PkiError::Needs("--key-file"))?, KEY_BYTES_MAX)?;
    if key.is_empty() || !key.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Err(PkiError::Needs("a --key-file that holds nothing but the account's key"));
    }
    let ca = arguments.ca.as_deref().map(|path| read_text(path, CA_BYTES_MAX)).transpose()?;
    Ok(HubAccount { key, ca, proxy: arguments.proxy.clone() })
}

fn read_text(path: &Path, bytes_max: usize) -> Result<String> {
    Ok(String::from_utf8_lossy(&files::read(path, bytes_max)?).trim_start_matches('\u{feff}').trim().to_owned())
}

/// Two messages suffice unless there are more rosters than fit into one. The limit stops a hub that never finishes.
const MESSAGES_MAX: usize = 64;
/// A hub's refusals are untrusted text, so only this many are shown, and each is cut.
const REFUSALS_SHOWN_MAX: usize = 5;
const REFUSAL_CHARS_MAX: usize = 200;

/// What the hubs hold, and whether they took the officer's parts.
#[derive(Default)]
pub(crate) struct HubExchange {
    /// The address of each hub that responded, with its unverified parts and its rosters.
    pub(crate) packets: Vec<(String, Packet)>,
    /// The hubs that refused nothing.
    pub(crate) accepted_by: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

/// Sends each saved hub what it lacks, and fetches what it has. A hub that fails is only a warning, because files still work.
pub(crate) fn sync_with_saved_hubs(
    consortium: &ConsortiumId,
    chain: Option<&RosterChain>,
    own_parts: &Packet,
) -> Result<HubExchange> {
    let mut result = HubExchange::default();
    for (address, account) in read_hub_accounts()? {
        match exchange_with_hub(&address, &account, consortium, chain.cloned(), own_parts) {
            Ok((packet, report)) => record_response(&mut result, address, packet, &report),
            Err(error) => result.warnings.push(truncate_and_sanitise(&error.to_string())),
        }
    }
    Ok(result)
}

/// Asks each saved hub when the members last signed their logs. The answers are unverified, and a hub that fails adds none.
pub(crate) fn fetch_checkpoint_times(chain: &RosterChain) -> Result<Vec<(HubId, UnixSeconds)>> {
    let known_rosters = chain.iter().map(|roster| roster.digest()).collect();
    let request = ProposalMessage { known_rosters, ..ProposalMessage::default() };

    let mut times = Vec::new();
    for (address, account) in read_hub_accounts()? {
        if let Ok(response) = fetch_response_bytes(&address, &account, &request) {
            times.extend(ProposalMessage::read_checkpoint_times(&response));
        }
    }
    Ok(times)
}

/// Adds one hub's packet to `result`, with warnings about what the hub reports.
fn record_response(result: &mut HubExchange, address: String, packet: Packet, report: &HubReport) {
    let refusals = report.refusals.iter().take(REFUSALS_SHOWN_MAX);
    result.warnings.extend(refusals.map(|reason| format!("{address} reports: {}", truncate_and_sanitise(reason))));
    if report.is_isolated {
        result.warnings.push(format!(
                "{address} is connected to no other hub: officers who use another hub need your packet as a file, and you need theirs"
            ));
    }

    if report.refusals.is_empty() {
        result.accepted_by.push(address.clone());
    }
    result.packets.push((address, packet));
}

/// Synchronises an officer's paperwork with a hub, which acts as a mailbox between the consortium's officers. Two
/// things are exchanged: rosters (signed versions of the member list, in `chain`), and parts, which are pending
/// items such as requests and signatures. Sends messages until neither side has more. Returns what the hub holds,
/// and its report of what it refused and whether it is cut off from the other hubs.
fn exchange_with_hub(
    address: &str,
    account: &HubAccount,
    consortium: &ConsortiumId,
    mut chain: Option<RosterChain>,
    own_parts: &Packet,
) -> Result<(Packet, HubReport)> {
    let hub_error = |cause: String| PkiError::Hub { address: address.to_owned(), cause };

    // Choose the parts to offer. The first message sends none of them, and only says which rosters we have.
    let mut outgoing = Packet::default();
    let mut request = ProposalMessage::default();
    if let Some(chain) = &chain {
        outgoing = select_parts_hubs_may_relay(own_parts, chain);
        request.known_rosters.extend(chain.iter().map(|roster| roster.digest()));
    }

    // What the hub has, or has been sent.
    let mut at_hub = ProposalMessage::default();
    let mut refusals = BTreeSet::new();
    let mut is_isolated = true;

    // The number of rounds is limited, so that a faulty hub cannot keep us here for ever.
    for _ in 0..MESSAGES_MAX {
        let response = send_message(address, account, &request)?;

        // The hub is not trusted: its rosters are verified before they join our chain.
        let is_roster_new = extend_chain(&mut chain, consortium, &response.rosters)
            .map_err(|error| hub_error(format!("its roster is refused: {error}")))?;

        let empty_report = HubReport::default();
        let report = response.report.as_ref().unwrap_or(&empty_report);
        // A roster with new keys for the hub restarts its sessions, so one report of isolation proves nothing.
        is_isolated &= report.is_isolated;
        refusals.extend(report.refusals.iter().take(REFUSALS_SHOWN_MAX).cloned());

        at_hub.known_parts.extend(&response.known_parts);
        at_hub.known_rosters.extend(&response.known_rosters);

        // What was just sent counts as known, so that nothing that the hub refuses is sent twice.
        at_hub.known_parts.extend(request.parts.iter().map(PartDigest::of));
        at_hub.known_rosters.extend(request.rosters.iter().map(|roster| roster_digest(&roster.body)));

        // Next, send only what the hub still lacks.
        let offered_parts = outgoing.parts().map(|part| (PartDigest::of(part), part));
        request = ProposalMessage::reply_to(&at_hub, offered_parts, chain.as_ref());

        // We are done when we have learnt no new roster and have nothing left to send.
        if !is_roster_new && request.parts.is_empty() && request.rosters.is_empty() {
            // Each response repeats the open parts, so the last one has them all.
            let parts: Packet = response.parts.into_iter().collect();
            let chain = chain.ok_or_else(|| hub_error("it sent no roster".to_owned()))?;
            return Ok((
                build_received_packet(&parts, &chain),
                HubReport { refusals: refusals.into_iter().collect(), is_isolated },
            ));
        }
    }

    Err(hub_error(format!("it has not finished after {MESSAGES_MAX} messages")))
}

/// Verifies rosters from the confirmed consortium id on. Returns whether the chain grew.
fn extend_chain(chain: &mut Option<RosterChain>, consortium: &ConsortiumId, rosters: &[SignedRoster]) -> Result<bool> {
    let newest = |chain: &RosterChain| chain.current().version();
    let before = chain.as_ref().map(newest);
    for roster in rosters {
        match chain {
            Some(chain) => drop(chain.accept(roster, clock::now(), &Verifier)?),
            None => *chain = Some(RosterChain::found(consortium, roster, &Verifier)?),
        }
    }
    Ok(chain.as_ref().map(newest) > before)
}

fn truncate_and_sanitise(text: &str) -> String {
    text.chars().take(REFUSAL_CHARS_MAX).map(|c| if c.is_ascii_graphic() || c == ' ' { c } else { '?' }).collect()
}

/// The parts that hubs may carry: a request to join only with an officer's approval, and a proposal or its policy only with a signature.
/// Hubs therefore neither learn of an applicant early, nor can they put a request or a proposal of their own before an officer.
fn select_parts_hubs_may_relay(packet: &Packet, chain: &RosterChain) -> Packet {
    let roster = chain.effective();
    let consortium = roster.consortium();
    let approved = find_approved_requests(packet, &roster);
    let next_version = RosterVersion(chain.current().version().0.saturating_add(1));
    let signed = find_signed_proposals(packet, &roster, next_version);
    let policies = list_policy_digests(&signed, &roster);

    let is_carried = |part: &&PacketPart| match part.kind {
        PartKind::JOIN_REQUEST => Applicant::parse_and_check(&part.bytes, &consortium)
            .is_ok_and(|applicant| approved.contains(applicant.digest())),
        PartKind::PROPOSAL => signed.contains(&part.bytes.as_slice()),
        PartKind::POLICY => {
            PolicyBundle::from_bytes(&part.bytes).is_ok_and(|bundle| policies.contains(&bundle.digest()))
        }
        kind => CARRIED_KINDS.contains(&kind),
    };
    packet.parts().filter(is_carried).cloned().collect()
}

/// The digests of the policy bundles that the roster, or one of the encoded `proposals`, names.
fn list_policy_digests(proposals: &[&[u8]], roster: &VerifiedRoster) -> BTreeSet<PolicyDigest> {
    let bodies = proposals.iter().filter_map(|bytes| codec::decode::<RosterBody>(bytes, ROSTER_BYTES_MAX).ok());
    bodies.filter_map(|body| body.policy).chain(roster.body().policy).collect()
}

/// The digests of the requests to join for which the packet has an officer's valid approval.
fn find_approved_requests(packet: &Packet, roster: &VerifiedRoster) -> BTreeSet<[u8; 32]> {
    let mut approved = BTreeSet::new();
    for bytes in packet.of_kind(PartKind::DECISION) {
        if let Ok(approval) = Approval::from_bytes(bytes)
            && let Ok(body) = approval.verify(roster, clock::now(), &Verifier)
            && body.verdict == ApprovalVerdict::Approve
        {
            approved.insert(body.request);
        }
    }
    approved
}

/// The packet's proposals that at least one officer has signed as `version`.
fn find_signed_proposals<'a>(packet: &'a Packet, roster: &VerifiedRoster, version: RosterVersion) -> Vec<&'a [u8]> {
    // An officer signs one proposal per version, so `OFFICERS_MAX` bounds the work that a hub can cause.
    let encoded = packet.of_kind(PartKind::SIGNATURE).take(OFFICERS_MAX);
    let signatures: Vec<RosterSignature> =
        encoded.filter_map(|bytes| codec::decode(bytes, STATEMENT_BYTES_MAX).ok()).collect();

    let mut signed = Vec::new();
    for body in packet.of_kind(PartKind::PROPOSAL).take(OFFICERS_MAX) {
        let message = roster_signing_bytes(&roster.consortium(), version, &roster_digest(body));
        if signatures.iter().any(|signature| is_signed_by_officer(&message, signature, roster)) {
            signed.push(body);
        }
    }
    signed
}

/// Turns a hub's parts into a packet as another key holder would have written it.
fn build_received_packet(parts: &Packet, chain: &RosterChain) -> Packet {
    let mut packet = select_parts_hubs_may_relay(parts, chain);
    packet.insert(PartKind::ROSTERS, chain.to_file().to_bytes());
    for bytes in parts.of_kind(CERTIFICATE_CHAIN).take(HUBS_MAX) {
        let certificates: Vec<welcome::CertificateDer> = codec::decode(bytes, STATEMENT_BYTES_MAX).unwrap_or_default();
        for pem in certificates.iter().filter_map(|der| Certificate::from_der(&der.0).ok()?.to_pem(LineEnding::LF).ok())
        {
            packet.insert(PartKind::CERTIFICATE, pem.into_bytes());
        }
    }
    packet
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const READ_TIMEOUT: Duration = Duration::from_secs(45);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(180);

type Failure = Box<dyn std::error::Error>;

/// Sends a message, and returns the hub's unverified response.
fn send_message(address: &str, account: &HubAccount, message: &ProposalMessage) -> Result<ProposalMessage> {
    ProposalMessage::from_bytes(&fetch_response_bytes(address, account, message)?).map_err(|_| PkiError::Hub {
        address: address.to_owned(),
        cause: "its response is not a message about proposals".to_owned(),
    })
}

/// Like [`send_message`], without parsing the response.
fn fetch_response_bytes(address: &str, account: &HubAccount, message: &ProposalMessage) -> Result<Vec<u8>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let response = runtime
        .map_err(Failure::from)
        .and_then(|runtime| runtime.block_on(post_and_read_response(address, account, message)));
    response.map_err(|failure| {
        // The outer errors of the HTTP client only repeat the address.
        let mut cause: &dyn std::error::Error = &*failure;
        while let Some(source) = cause.source() {
            cause = source;
        }
        PkiError::Hub { address: address.to_owned(), cause: cause.to_string() }
    })
}

async fn post_and_read_response(
    address: &str,
    account: &HubAccount,
    message: &ProposalMessage,
) -> Result<Vec<u8>, Failure> {
    let request = build_client(account)?.post(format!("{address}{EXCHANGE_ROUTE}")).bearer_auth(&account.key);
    let mut response = request.header(CONTENT_TYPE, "application/cbor").body(message.to_bytes()).send().await?;

    let status = response.status();
    if status == StatusCode::FORBIDDEN {
        return Err("it refuses the key, which must be a valid one of an account of the kind `officer`".into());
    } else if status == StatusCode::NOT_FOUND {
        return Err("this is not the HTTPS API of a hub of release 0.4.0 or later".into());
    } else if status != StatusCode::OK {
        return Err(format!("it responded with {status}").into());
    }

    let mut bytes = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if bytes.len() + chunk.len() > MESSAGE_BYTES_MAX {
            return Err(format!("its response exceeds {MESSAGE_BYTES_MAX} bytes").into());
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}

fn build_client(account: &HubAccount) -> Result<Client, Failure> {
    let tls = ClientConfig::builder_with_provider(cresset_pinning::key_exchange::provider())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(build_verifier(account.ca.as_deref())?))
        .with_no_client_auth();

    let mut builder = Client::builder()
        .use_preconfigured_tls(tls)
        .https_only(true)
        .redirect(Policy::none())
        // As at the hub, proxy variables of the environment are ignored.
        .no_proxy()
        .connect_timeout(CONNECT_TIMEOUT)
        .read_timeout(READ_TIMEOUT)
        .timeout(REQUEST_TIMEOUT);
    if let Some(proxy) = &account.proxy {
        builder = builder.proxy(Proxy::all(proxy.as_str())?);
    }
    Ok(builder.build()?)
}

fn build_verifier(ca: Option<&str>) -> Result<PinningVerifier, &'static str> {
    let parse = |pem: &[u8]| -> Vec<CertificateDer<'static>> {
        CertificateDer::pem_slice_iter(pem).map_while(|certificate| certificate.ok()).collect()
    };
    if let Some(pem) = ca {
        let certificates = parse(pem.as_bytes());
        return PinningVerifier::new(&certificates, &certificates).ok_or("the file of --ca has no certificate in PEM");
    }
    let system = system_ca_bundle_path().and_then(|path| std::fs::read(path).ok()).unwrap_or_default();
    PinningVerifier::new(&parse(&system), &[]).ok_or("this system trusts no certificate authority, so --ca is needed")
}
