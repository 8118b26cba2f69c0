//! An officer's calls to the issuing service, which is trusted no more than the exchange folder.

use std::collections::BTreeSet;
use std::time::Duration;

use cresset_crypto::Verifier;
use cresset_policy::PolicyBundle;
use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, PolicyDigest, RosterVersion};
use cresset_protocol::limits::{OFFICERS_MAX, ROSTER_BYTES_MAX, STATEMENT_BYTES_MAX};
use cresset_protocol::membership::approval::{Approval, ApprovalVerdict};
use cresset_protocol::membership::digest::{roster_digest, roster_signing_bytes};
use cresset_protocol::membership::packet::{Packet, PacketPart, PartKind};
use cresset_protocol::membership::proposals::{CARRIED_KINDS, MESSAGE_BYTES_MAX, PartDigest, ProposalMessage};
use cresset_protocol::membership::roster::{Endpoint, RosterBody, RosterSignature, SignedRoster};
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use reqwest::redirect::Policy;
use reqwest::{Client, Proxy, StatusCode};
use rustls::{ClientConfig, RootCertStore};

use crate::clock;
use crate::error::Result;
use crate::fetched::Fetched;
use crate::files::is_signed_by_officer;
use crate::request::Applicant;

/// Two messages suffice unless there are more rosters than fit into one. The limit stops a service that never finishes.
const MESSAGES_MAX: usize = 64;
/// The service's refusals are untrusted text, so only this many are shown, and each is cut.
const REFUSALS_SHOWN_MAX: usize = 5;
const REFUSAL_CHARS_MAX: usize = 200;
/// Every command waits this long for a service that is down, also `suspend` in an emergency.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

type Failure = Box<dyn std::error::Error>;

pub(crate) struct ServiceClient<'a> {
    pub(crate) address: &'a Endpoint,
    pub(crate) proxy: Option<&'a str>,
    pub(crate) pass: Option<RosterSignature>,
}

pub(crate) struct ServiceAnswer {
    /// The officer's chain, extended by the service's rosters.
    pub(crate) chain: RosterChain,
    pub(crate) fetched: Fetched,
    pub(crate) refusals: Vec<String>,
}

impl ServiceClient<'_> {
    /// Sends the rosters and parts that the service lacks, and fetches the others. The error is a warning for the officer.
    pub(crate) fn exchange(
        &self,
        consortium: &ConsortiumId,
        chain: Option<RosterChain>,
        own_parts: &Packet,
    ) -> Result<ServiceAnswer, String> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Failure::from);
        let answer = runtime.and_then(|runtime| runtime.block_on(self.exchange_all(consortium, chain, own_parts)));
        answer.map_err(|failure| {
            // The outer errors of the HTTP client only repeat the address.
            let cause = std::iter::successors(Some(&*failure), |error| error.source()).last();
            let cause = truncate_and_sanitise(&cause.map_or_default(ToString::to_string));
            format!("cannot use the issuing service at {}: {cause}", self.address)
        })
    }

    async fn exchange_all(
        &self,
        consortium: &ConsortiumId,
        mut chain: Option<RosterChain>,
        own_parts: &Packet,
    ) -> Result<ServiceAnswer, Failure> {
        let client = build_client(self.proxy)?;

        // The first message sends no parts, and only says which rosters we have.
        let mut outgoing = Packet::default();
        let mut request = ProposalMessage::default();
        if let Some(chain) = &chain {
            outgoing = select_carried_parts(own_parts, chain);
            request.known_rosters.extend(chain.iter().map(|roster| roster.digest()));
        }

        // What the service has, or has been sent.
        let mut at_service = ProposalMessage::default();
        let mut refusals = BTreeSet::new();

        for _ in 0..MESSAGES_MAX {
            request.pass.clone_from(&self.pass);
            let response = self.send(&client, &request).await?;
            let is_roster_new = extend_chain(&mut chain, consortium, &response.rosters)
                .map_err(|error| format!("its roster is refused: {error}"))?;
            refusals.extend(response.refusals.iter().take(REFUSALS_SHOWN_MAX).map(|text| truncate_and_sanitise(text)));

            // What was just sent counts as known, so that nothing that the service refuses is sent twice.
            at_service.known_parts.extend(&response.known_parts);
            at_service.known_rosters.extend(&response.known_rosters);
            at_service.known_parts.extend(request.parts.iter().map(PartDigest::of));
            at_service.known_rosters.extend(request.rosters.iter().map(|roster| roster_digest(&roster.body)));

            // Parts that were open under our roster may be settled under the new one.
            if is_roster_new && let Some(chain) = &chain {
                outgoing = select_carried_parts(&outgoing, chain);
            }
            let offered = outgoing.parts().map(|part| (PartDigest::of(part), part));
            request = ProposalMessage::reply_to(&at_service, offered, chain.as_ref());
            if is_roster_new || !request.parts.is_empty() || !request.rosters.is_empty() {
                continue;
            }

            // Each response repeats the open parts that we did not announce, so the last one completes them.
            let chain = chain.ok_or("it sent no roster")?;
            let received: Packet = response.parts.into_iter().chain(outgoing.parts().cloned()).collect();
            let mut parts = select_carried_parts(&received, &chain);
            received.of_kind(PartKind::CERTIFICATE).for_each(|pem| parts.insert(PartKind::CERTIFICATE, pem.to_vec()));

            let fetched = Fetched { at: clock::now(), parts, last_calls: response.last_calls };
            let refusals =
                refusals.iter().take(REFUSALS_SHOWN_MAX).map(|text| format!("the issuing service reports: {text}"));
            return Ok(ServiceAnswer { chain, fetched, refusals: refusals.collect() });
        }
        Err(format!("it has not finished after {MESSAGES_MAX} messages").into())
    }

    /// Returns the service's unverified response.
    async fn send(&self, client: &Client, message: &ProposalMessage) -> Result<ProposalMessage, Failure> {
        let address = self.address.to_string();
        let url = format!("http://{}/v1/exchange", address.split('@').next().unwrap_or_default());
        let mut response = client.post(url).body(message.to_bytes()).send().await?;

        let mut bytes = Vec::new();
        while let Some(chunk) = response.chunk().await? {
            if bytes.len() + chunk.len() > MESSAGE_BYTES_MAX {
                return Err(format!("its response exceeds {MESSAGE_BYTES_MAX} bytes").into());
            }
            bytes.extend_from_slice(&chunk);
        }

        match response.status() {
            StatusCode::OK => Ok(ProposalMessage::from_bytes(&bytes).map_err(|_| "its response is malformed")?),
            StatusCode::NOT_FOUND => Err("it runs release 0.5.0 or earlier; upgrade it, or hand on packets".into()),
            status => Err(format!("{status}: {}", String::from_utf8_lossy(&bytes)).into()),
        }
    }
}

fn build_client(proxy: Option<&str>) -> Result<Client, Failure> {
    // The service speaks plain HTTP, but the library cannot start without TLS settings.
    let tls = ClientConfig::builder_with_provider(cresset_pinning::key_exchange::provider())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();

    let mut builder = Client::builder()
        .use_preconfigured_tls(tls)
        .redirect(Policy::none())
        // As at the hub, proxy variables of the environment are ignored.
        .no_proxy()
        .connect_timeout(CONNECT_TIMEOUT)
        .read_timeout(READ_TIMEOUT)
        .timeout(REQUEST_TIMEOUT);
    if let Some(proxy) = proxy {
        builder = builder.proxy(Proxy::all(proxy)?);
    }
    Ok(builder.build()?)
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

/// The parts that the service may carry: a request to join only with an approval or an invitation, and a proposal or its policy
/// only with a signature. It therefore neither learns of an applicant early, nor can it put a proposal of its own before an officer.
fn select_carried_parts(packet: &Packet, chain: &RosterChain) -> Packet {
    let roster = chain.effective();
    let consortium = roster.consortium();
    let approved = find_approved_requests(packet, &roster);
    let next_version = RosterVersion(chain.current().version().0.saturating_add(1));
    let signed = find_signed_proposals(packet, &roster, next_version);
    let policies = list_policy_digests(&signed, &roster);

    let is_carried = |part: &&PacketPart| match part.kind {
        PartKind::JOIN_REQUEST => Applicant::parse_and_check(&part.bytes, &consortium).is_ok_and(|applicant| {
            let is_wanted = approved.contains(applicant.digest()) || applicant.invitation().is_some();
            is_wanted && applicant.check_can_join_roster(&roster).is_ok()
        }),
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
    // An officer signs one proposal per version, so `OFFICERS_MAX` bounds the work that the service can cause.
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
