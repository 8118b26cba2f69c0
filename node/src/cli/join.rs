//! `cresset hub join`: from an officer's invitation to an enrolled hub, in one command that can be repeated.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use cresset_api::{Output, files};
use cresset_hub::lifecycle::enrol::{EnrolError, parse_country};
use cresset_hub::lifecycle::renewal::desk_client::{DeskClient, DeskError};
use cresset_hub::state::clock::system_clock;
use cresset_protocol::limits::ENROLMENT_BYTES_MAX;
use cresset_protocol::membership::enrolment::{EnrolmentBody, EnrolmentRequest};
use cresset_protocol::membership::invitation::{Invitation, JoinMessage, JoinProgress};
use cresset_protocol::membership::roster::Endpoint;
use cresset_protocol::membership::spoken::format_code;
use cresset_protocol::{codec, domain};
use data_encoding::HEXLOWER;
use serde::Serialize;

use super::enrol::{self, Applicant, EnrolFinishArguments, RequestOptions};
use super::error::{NodeCommandResult, NodeError};
use super::init;
use crate::config::Config;

const POLL_PERIOD: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub(crate) struct JoinArguments {
    /// The text that an officer sent you, from `cresset1:` on.
    invitation: String,
    #[command(flatten)]
    options: RequestOptions,
    /// Consortium id from an officer, or a file that contains it. With it, the command asks no question.
    #[arg(long, value_name = "ID")]
    consortium: Option<String>,
    /// Write the request to a file for the officers, and do not call the issuing service.
    #[arg(long, short, value_name = "FILE", requires = "consortium")]
    out: Option<PathBuf>,
}

pub(crate) fn join_consortium(config: &Config, arguments: &JoinArguments, output: Output) -> NodeCommandResult {
    let invitation: Invitation = arguments.invitation.parse()?;
    let terms = &invitation.terms;
    if let Some(text) = &arguments.consortium
        && init::parse_or_load_consortium_id(text)? != terms.consortium
    {
        return Err(NodeError::ForeignInvitation);
    }

    let request = load_or_create_request(config, &invitation, &arguments.options)?;
    if arguments.consortium.is_some() {
        enrol::mark_consortium_confirmed(config)?;
    }

    let code = format_code(&domain::ENROLMENT.digest(&[&request.body]));
    if let Some(path) = &arguments.out {
        return write_request(&request, code, path, output);
    }

    let address = terms.desk.as_ref().ok_or(NodeError::NoIssuingService)?.to_string();
    eprintln!("Your code: {code}\nRead it to each officer who calls about {}.", terms.domain);
    wait_for_admission(config, &address, &JoinMessage { invitation, request: request.to_bytes() })?;
    enrol::finish_enrolment(config, &EnrolFinishArguments { welcome: None, desk: Some(address) }, output)
}

/// A new request would have another code, so a repeated command takes the one that it saved for this invitation.
fn load_or_create_request(
    config: &Config,
    invitation: &Invitation,
    options: &RequestOptions,
) -> Result<EnrolmentRequest, NodeError> {
    let terms = &invitation.terms;
    let name = HEXLOWER.encode(&invitation.digest());
    let saved = config.hub.data_dir.join(format!("join-{name:.16}.request"));
    if saved.exists() {
        let bytes = files::read_file_or_stdin(&saved, ENROLMENT_BYTES_MAX)?;
        let request = EnrolmentRequest::from_bytes(&bytes).map_err(EnrolError::from)?;
        return if fits_options(&request, options) { Ok(request) } else { Err(NodeError::InvitationAnswered) };
    }

    let mut options = options.clone();
    if options.endpoint.is_empty()
        && let Some(listen) = config.hub.network.listen.first()
    {
        options.endpoint.extend(format!("{}:{}", terms.domain, listen.port()).parse::<Endpoint>().ok());
    }

    terms.check_age(system_clock()())?;
    init::create_data_dir(config, &terms.consortium)?;
    files::write(&enrol::unconfirmed_marker_path(config), &[])?;

    let applicant = Applicant { country: terms.country, domain: terms.domain.clone(), evidence: invitation.evidence() };
    let created = enrol::create_request(config, applicant, &options)?;
    files::write(&saved, &created.request.to_bytes())?;

    if created.is_key_in_file {
        eprintln!("Take {} offline now, in two places; this hub does not need it.", options.recovery_key_out.display());
    }
    Ok(created.request)
}

/// Options that are omitted fit any request.
fn fits_options(request: &EnrolmentRequest, options: &RequestOptions) -> bool {
    let Ok(body) = codec::decode::<EnrolmentBody>(&request.body, ENROLMENT_BYTES_MAX) else { return false };
    let jurisdiction = options.jurisdiction.as_deref().map_or(Ok(body.jurisdiction), parse_country);
    !options.replace_recovery_key
        && options.endpoint.iter().all(|endpoint| body.endpoints.contains(endpoint))
        && jurisdiction.is_ok_and(|country| country == body.jurisdiction)
}

#[derive(Serialize)]
struct RequestReport {
    request: String,
    code: String,
}

fn write_request(request: &EnrolmentRequest, code: String, path: &Path, output: Output) -> NodeCommandResult {
    files::write(path, &request.to_bytes())?;
    let report = RequestReport { request: path.display().to_string(), code };
    Ok(output.print_success(&report, |RequestReport { request, code }| {
        format!(
            "Your code: {code}\nNext: send {request} to the officer who invited you, and read the code to each who calls.\n\
             When they have signed: `cresset hub enrol finish PACKET`.\n"
        )
    })?)
}

/// Posts the request until the service's roster lists this hub. Once the service has answered, an outage only prolongs the wait.
fn wait_for_admission(config: &Config, address: &str, message: &JoinMessage) -> Result<(), NodeError> {
    let failed = |source| NodeError::Join { address: address.to_owned(), source };
    let client = DeskClient::new(address, &config.hub.network).map_err(failed)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(NodeError::Runtime)?;

    let mut shown = String::new();
    loop {
        let line = match runtime.block_on(client.post_join_request(message)) {
            Ok(JoinProgress::Admitted) => return Ok(()),
            Ok(JoinProgress::Waiting { signed, quorum }) => format!("{signed} of {quorum} officers have signed"),
            Err(error @ DeskError::Rejected { status: 403, .. }) => return Err(failed(error)),
            Err(error) if shown.is_empty() => return Err(failed(error)),
            Err(_) => "the issuing service does not answer".to_owned(),
        };
        if line != shown {
            eprintln!("Waiting: {line}.");
            shown = line;
        }
        std::thread::sleep(POLL_PERIOD);
    }
}
