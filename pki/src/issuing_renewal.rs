//! A new certificate for the issuing CA, before its five years are over or after its token is lost.
//!
//! Only the root has to sign: hubs accept any issuing CA certificate that chains to the root.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::digest::p384_spki_digest;
use cresset_protocol::signing::P384PublicKey;
use cresset_token::KeyName;
use cresset_token::csr::certificate_request;
use serde_json::json;
use x509_cert::Certificate;

use crate::authority::{AuthorityKey, ISSUING_KEY, ROOT_KEY, sign_issuing_certificate};
use crate::ceremony::ROOT_FILE;
use crate::certificate::{
    check_request, is_roster_root, not_after, parse, parse_requested_key, public_key, to_pem,
    verify_issuer_and_validity,
};
use crate::error::{PkiError, Result};
use crate::files::{self, PEM_BYTES_MAX};
use crate::keyholder::Keyholder;
use crate::membership::{self, ChainArguments};
use crate::report::CommandReport;
use crate::{clock, consent};

#[derive(Subcommand)]
pub(crate) enum IssuingCommand {
    /// Request a new certificate from the root. Creates a key if the token has none.
    Request(RequestArguments),
    /// Certify the issuing CA's key with the root.
    Certify(CertifyArguments),
}

#[derive(Args)]
pub(crate) struct RequestArguments {
    /// Configuration of the issuing CA's key store.
    #[arg(long, value_name = "CONFIG")]
    issuing: PathBuf,
    /// Where to write the request.
    #[arg(long, short, value_name = "FILE")]
    out: PathBuf,
}

#[derive(Args)]
pub(crate) struct CertifyArguments {
    /// The issuing CA's certificate request.
    request: PathBuf,
    #[command(flatten)]
    chain: ChainArguments,
    /// Configuration of the root's key store.
    #[arg(long, value_name = "CONFIG")]
    root: PathBuf,
    /// Directory with the public files of the ceremony (root.pem).
    #[arg(long, value_name = "DIRECTORY")]
    ceremony: PathBuf,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Where to write the certificate, which replaces issuing.pem.
    #[arg(long, short, value_name = "FILE")]
    out: PathBuf,
}

pub(crate) fn run_issuing_command(command: &IssuingCommand) -> Result<CommandReport> {
    match command {
        IssuingCommand::Request(arguments) => ensure_key_and_write_csr(arguments),
        IssuingCommand::Certify(arguments) => renew_issuing_ca_certificate(arguments),
    }
}

fn ensure_key_and_write_csr(arguments: &RequestArguments) -> Result<CommandReport> {
    let holder = Keyholder::open(&arguments.issuing)?;
    let key = AuthorityKey::open_or_create(holder.get_or_open_key_store()?, ISSUING_KEY)?;
    let der = certificate_request(holder.get_or_open_key_store()?, &KeyName::new(ISSUING_KEY)?, "issuing CA")?;
    files::write(&arguments.out, &der)?;
    let digest = p384_spki_digest(key.public_key()).to_string();
    let lines = vec![
        format!("Request for a certificate of the issuing CA's key {digest}."),
        format!("  written to {}", arguments.out.display()),
        "Next: give it and a recent packet to the holder of the root, and read out the key's digest.".to_owned(),
        "  The root runs `cresset-pki continue PACKET`, and then `cresset-pki issuing certify`.".to_owned(),
    ];
    Ok(CommandReport::new(lines, json!({ "key": digest, "file": arguments.out })))
}

/// Gives the issuing CA, which certifies the hubs, a new certificate from the root CA. The holder of the root key
/// runs this when the old certificate nears its end or its key is lost. It reads the issuing CA's request, asks the
/// holder to confirm the key's digest, and writes the certificate to a PEM file.
fn renew_issuing_ca_certificate(arguments: &CertifyArguments) -> Result<CommandReport> {
    let chain = membership::load_verified_chain(&arguments.chain)?;
    let roster = chain.settled()?;

    // The signed member list (roster) says which root is current. Update the local files if the root was replaced,
    // and then load the certificate that the roster names.
    crate::root::update_after_root_replacement(&chain, &arguments.ceremony)?;
    let root = files::read_certificate(&arguments.ceremony.join(ROOT_FILE))?;
    if !is_roster_root(&root, &roster) {
        return Err(PkiError::WrongAuthority("root certificate of the roster"));
    }

    // Read the key to certify, and verify the request's signature with it.
    let request_der = files::read(&arguments.request, PEM_BYTES_MAX)?;
    let key = parse_requested_key(&request_der)?;
    check_request(&request_der, &key)?;

    // Anybody can sign a request for their own key. Only this comparison shows that it is the issuing CA's.
    let holder = Keyholder::open(&arguments.root)?;
    let digest = p384_spki_digest(&key).to_string();
    eprintln!("Issuing CA of `{}`, key {digest}", roster.body().name);
    consent::require_confirmation("Is this the digest that the issuing CA's holder reads to you?", arguments.yes)?;

    let certificate = certify_issuing_ca_key(&holder, &chain, &root, &key)?;
    files::write(&arguments.out, to_pem(&[&certificate])?.as_bytes())?;

    let lines = vec![
        format!("The root certifies the issuing CA's key {digest}."),
        format!("  written to {}", arguments.out.display()),
        "Next: the issuing CA replaces issuing.pem with it.".to_owned(),
    ];
    Ok(CommandReport::new(lines, json!({ "key": digest, "file": arguments.out })))
}

/// Certifies the issuing CA's key with the root's, and returns the DER certificate.
pub(crate) fn certify_issuing_ca_key(
    holder: &Keyholder,
    chain: &RosterChain,
    root: &Certificate,
    key: &P384PublicKey,
) -> Result<Vec<u8>> {
    let root_key = AuthorityKey::open(holder.get_or_open_key_store()?, ROOT_KEY)?;
    if *root_key.public_key() != public_key(root)? {
        return Err(PkiError::WrongAuthority("root"));
    }
    let now = clock::now();
    if not_after(root) < now {
        return Err(PkiError::RootExpired);
    }
    let certificate = sign_issuing_certificate(&root_key, key, &chain.founding().body().name, now)?;
    verify_issuer_and_validity(&parse(&certificate)?, root, now)?;
    Ok(certificate)
}
