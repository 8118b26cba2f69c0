//! Replacing the root key: the new root makes an offer, the old root signs a handover, and the officers put that into a roster.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use clap::{Args, Subcommand};
use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::limits::CERTIFICATE_BYTES_MAX;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::digest::p384_spki;
use cresset_protocol::membership::extensions::RosterExtensions;
use cresset_protocol::membership::root_handover::{CaCertificates, HandoverTerms, ROOT_OVERLAP_SECONDS, RootHandover};
use cresset_protocol::membership::root_key::{
    HandoverFile, check_root_change_with_both_keys, find_ml_dsa_87_key, ml_dsa_87_spki,
};
use cresset_protocol::membership::roster::RosterBody;
use cresset_protocol::membership::verify::RosterError;
use cresset_protocol::signing::P384PublicKey;
use cresset_token::{KeyName, KeyStoreError};
use data_encoding::HEXLOWER;
use serde_json::json;
use sha2::{Digest, Sha256};
use x509_cert::der::Encode;

use crate::authority::{AuthorityKey, ROOT_KEY, sign_issuing_certificate, sign_root_certificate};
use crate::ceremony::{ISSUING_FILE, ROOT_FILE};
use crate::certificate::{not_after, parse, public_key, to_pem, verify_issuer_and_validity};
use crate::error::{PkiError, Result};
use crate::keyholder::{self, Keyholder};
use crate::membership::{self, ChainArguments};
use crate::report::{self, CommandReport, InspectResult};
use crate::{clock, files};

#[derive(Subcommand)]
pub(crate) enum RootCommand {
    /// Create a new root on another token, and offer it as the successor.
    Offer(RootArguments),
    /// Agree to the successor with the old root. The officers then decide.
    HandOver {
        /// The file from `cresset-pki root offer`.
        offer: PathBuf,
        #[command(flatten)]
        arguments: RootArguments,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Args)]
pub(crate) struct RootArguments {
    #[command(flatten)]
    chain: ChainArguments,
    /// Configuration of your root's key store.
    #[arg(long, value_name = "CONFIG")]
    root: PathBuf,
    /// Directory with the current root.pem and issuing.pem.
    #[arg(long, value_name = "DIRECTORY")]
    ceremony: PathBuf,
    /// Where to write the result.
    #[arg(long, short, value_name = "FILE")]
    out: PathBuf,
}

/// Runs one of the two steps that prepare replacing the consortium's root CA. First the holder of the new root key
/// writes an offer. Then the holder of the old one signs a handover to it. The change takes effect only when the
/// officers put that handover into the next version of the member list.
pub(crate) fn run_root_replacement_step(command: &RootCommand) -> Result<CommandReport> {
    // Both steps need the verified member lists, the present CA certificates, and the user's own root key.
    let (RootCommand::Offer(arguments) | RootCommand::HandOver { arguments, .. }) = command;
    let chain = membership::load_verified_chain(&arguments.chain)?;
    let old = load_current_certificates(&chain, &arguments.ceremony)?;
    let holder = Keyholder::open(&arguments.root)?;

    match command {
        RootCommand::Offer(_) => {
            // The holder of the new root writes an offer of its keys.
            let new = create_offer(&holder, &chain, &old)?;
            files::write(&arguments.out, &codec::encode(&new))?;

            let next = "read this digest to the holder of the old root, who runs `cresset-pki root hand-over FILE`";
            Ok(report_root_replacement_step("Offer of", &new, &arguments.out, next))
        }
        RootCommand::HandOver { offer, yes, .. } => {
            let Some(new) = parse_offer(&files::read(offer, FILE_BYTES_MAX)?) else {
                return Err(PkiError::bad_value("offer from `cresset-pki root offer`", offer.display()));
            };
            check_offer(&chain, &old, &new)?;

            // Anybody can make a valid offer, so the holder must compare its keys with the sender, by telephone say.
            eprintln!("Offer of a new root\n{}", describe_ca_keys(&new).join("\n"));
            report::require_confirmation(HANDOVER_QUESTION, *yes)?;

            let signed = sign_handover(&holder, &chain, old, new.clone())?;
            files::write(&arguments.out, &codec::encode(&signed))?;

            let next = "an officer runs `cresset-pki roster next --new-root FILE`";
            Ok(report_root_replacement_step("Handover to", &new, &arguments.out, next))
        }
    }
}

fn report_root_replacement_step(title: &str, new: &CaCertificates, out: &Path, next: &str) -> CommandReport {
    let key = fingerprint(&new.root);
    let lines = vec![
        format!("{title} the new root key {key}."),
        format!("  written to {}", out.display()),
        format!("Next: {next}."),
    ];
    CommandReport::new(lines, json!({ "key": key, "file": out }))
}

/// Reads the file that `root hand-over` wrote.
pub(crate) fn read_handover(path: &Path) -> Result<HandoverFile> {
    let handover = parse_handover(&files::read(path, FILE_BYTES_MAX)?);
    handover.ok_or_else(|| PkiError::bad_value("handover from `cresset-pki root hand-over`", path.display()))
}

/// How long the officers have to propose a handover.
const HANDOVER_DAYS: u64 = 30;
/// What the holder of the old root confirms before signing. A thief of the old key can substitute another issuing CA.
pub(crate) const HANDOVER_QUESTION: &str =
    "Have the holders of the new root and the issuing CA each read you their key, and do you hand over?";

/// The root key on the holder's token, if it has one.
pub(crate) fn find_root_key(holder: &Keyholder) -> Result<Option<P384PublicKey>> {
    match holder.get_or_open_key_store()?.p384(&KeyName::new(ROOT_KEY)?) {
        Ok(key) => Ok(Some(key)),
        Err(KeyStoreError::NotFound { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Creates a root key unless the token has one, and certifies it and the current key of the issuing CA.
pub(crate) fn create_offer(holder: &Keyholder, chain: &RosterChain, old: &CaCertificates) -> Result<CaCertificates> {
    let key = AuthorityKey::open_or_create(holder.get_or_open_key_store()?, ROOT_KEY)?;
    let name = &chain.founding().body().name;
    let now = clock::now();
    let ml_dsa = keyholder::open_or_create_root_ml_dsa_key(holder.get_or_open_key_store()?)?;
    let root = sign_root_certificate(&key, ml_dsa.as_ref(), name, now)?;
    let issuing = sign_issuing_certificate(&key, &parse_certificate_key(&old.issuing)?, name, now)?;
    let new = CaCertificates { root, issuing };
    check_offer(chain, old, &new)?;
    Ok(new)
}

/// Signs the handover to an offer that has passed [`check_offer`] and that the holder has confirmed.
pub(crate) fn sign_handover(
    holder: &Keyholder,
    chain: &RosterChain,
    old: CaCertificates,
    new: CaCertificates,
) -> Result<HandoverFile> {
    keyholder::reject_rollback_and_record_version(holder, chain)?;
    if find_root_key(holder)? != Some(parse_certificate_key(&old.root)?) {
        return Err(PkiError::WrongAuthority("root"));
    }
    let expires = clock::add_days(clock::now(), HANDOVER_DAYS);
    let terms = HandoverTerms { old, new, expires };
    let message = terms.signing_bytes(&chain.effective().consortium());
    let signature = holder.sign_p384(ROOT_KEY, &message)?;
    let ml_dsa = keyholder::sign_if_root_is_hybrid(holder, &terms.old.root, &message)?;
    Ok(HandoverFile::new(RootHandover { terms, signature }, ml_dsa))
}

/// Room for the four certificates of a handover and its signatures.
pub(crate) const FILE_BYTES_MAX: usize = 6 * CERTIFICATE_BYTES_MAX;

pub(crate) fn parse_offer(bytes: &[u8]) -> Option<CaCertificates> {
    codec::decode::<CaCertificates>(bytes, FILE_BYTES_MAX).ok().filter(|offer| parse(&offer.root).is_ok())
}

pub(crate) fn parse_handover(bytes: &[u8]) -> Option<HandoverFile> {
    codec::decode(bytes, FILE_BYTES_MAX).ok()
}

/// The key of a DER certificate.
pub(crate) fn parse_certificate_key(certificate: &[u8]) -> Result<P384PublicKey> {
    Ok(public_key(&parse(certificate)?)?)
}

/// Whether `key` belongs to a root that has been replaced.
pub(crate) fn is_retired_root_key(chain: &RosterChain, key: &P384PublicKey) -> bool {
    chain
        .root_replacements()
        .iter()
        .any(|(_, terms)| parse_certificate_key(&terms.old.root).is_ok_and(|old| old == *key))
}

/// Checks that `new` has a fresh root key, under which the hubs' certificates stay valid.
pub(crate) fn check_offer(chain: &RosterChain, old: &CaCertificates, new: &CaCertificates) -> Result<()> {
    let root = parse(&new.root)?;
    let issuing = parse(&new.issuing)?;
    verify_issuer_and_validity(&root, &root, clock::now())?;
    verify_issuer_and_validity(&issuing, &root, clock::now())?;

    let key = public_key(&root)?;
    if key == parse_certificate_key(&old.root)? || is_retired_root_key(chain, &key) {
        return Err(PkiError::RootKeyReused);
    }

    let known = parse(&old.issuing)?;
    let has_same_name = issuing.tbs_certificate().subject() == known.tbs_certificate().subject();
    if !has_same_name || public_key(&issuing)? != public_key(&known)? {
        return Err(PkiError::RootOfferMismatch);
    }
    Ok(())
}

/// Decodes a proposed version, and checks all but its signatures.
pub(crate) fn check_proposal_and_root(chain: &RosterChain, bytes: &[u8]) -> Result<RosterBody> {
    let body = chain.check_unsigned(bytes, clock::now())?;
    check_proposed_root(chain, &body, bytes)?;
    Ok(body)
}

/// Checks the root of a proposed version. A signature under a version that hubs refuse would block its number in the journal.
pub(crate) fn check_proposed_root(chain: &RosterChain, body: &RosterBody, bytes: &[u8]) -> Result<()> {
    let extensions = RosterExtensions::of(bytes);
    check_root_change_with_both_keys(&chain.effective(), body, &extensions, &Verifier).map_err(RosterError::from)?;
    extensions.root.map_or(Ok(()), |handover| check_offer(chain, &handover.terms.old, &handover.terms.new))
}

/// The digest of a certificate's keys, which people compare by telephone. That of a hybrid root covers both.
pub(crate) fn fingerprint(certificate: &[u8]) -> String {
    let Ok(key) = parse_certificate_key(certificate) else { return "invalid".to_owned() };
    let ml_dsa = find_ml_dsa_87_key(certificate).map_or_default(|key| ml_dsa_87_spki(&key));
    HEXLOWER.encode(&Sha256::new_with_prefix(p384_spki(&key)).chain_update(ml_dsa).finalize())
}

/// Says whether a root withstands a quantum computer.
fn describe_root_kind(certificate: &[u8]) -> &'static str {
    match find_ml_dsa_87_key(certificate) {
        Some(_) => "hybrid (ECDSA P-384 and ML-DSA-87)",
        None => "classical (ECDSA P-384 alone)",
    }
}

pub(crate) fn describe_ca_keys(new: &CaCertificates) -> Vec<String> {
    let line = |what: &str, der: &[u8]| {
        let until = parse(der).map_or_default(|certificate| clock::format_date(not_after(&certificate)));
        format!("    {what} {}, certified until {until}", fingerprint(der))
    };
    let kind = format!("    the new root is {}", describe_root_kind(&new.root));
    vec![line("new root key:  ", &new.root), line("issuing CA key:", &new.issuing), kind]
}

/// The entry in the change list of the version that is issued at `issued`.
pub(crate) fn describe_root_change(handover: &RootHandover, issued: UnixSeconds) -> Vec<String> {
    let overlap_end = clock::format_date(UnixSeconds(issued.0.saturating_add(ROOT_OVERLAP_SECONDS)));
    let mut lines = vec!["~ root key: replaced, with the old root's signature".to_owned()];
    lines.extend(describe_ca_keys(&handover.terms.new));
    lines.push(format!("    hubs accept the old root for connections until {overlap_end}"));
    lines
}

pub(crate) fn inspect_offer_or_handover(bytes: &[u8]) -> InspectResult {
    let (kind, title, new) = match (parse_offer(bytes), parse_handover(bytes)) {
        (Some(offer), _) => ("root-offer", "Offer of a new root".to_owned(), offer),
        (None, Some(HandoverFile { terms, .. })) => {
            let title = format!(
                "Handover to a new root, usable until {} (checked by `roster next`)",
                clock::format_date(terms.expires)
            );
            ("root-handover", title, terms.new)
        }
        (None, None) => return Ok(None),
    };
    Ok(Some((kind, [vec![title], describe_ca_keys(&new)].concat())))
}

/// The certificates under the roster's root: those in `folder`, or else those that the chain carries. They may have expired.
fn load_current_certificates(chain: &RosterChain, folder: &Path) -> Result<CaCertificates> {
    read_and_verify_certificates(chain, folder).or_else(|error| chain.ca_certificates().cloned().ok_or(error))
}

/// Brings the files in `folder` up to date after a replacement of the root.
pub(crate) fn update_after_root_replacement(chain: &RosterChain, folder: &Path) -> Result<()> {
    // The issuing service calls this for concurrent requests.
    static WRITING: Mutex<()> = Mutex::new(());
    let _writing = WRITING.lock().unwrap_or_else(PoisonError::into_inner);

    let Some(carried) = chain.ca_certificates() else { return Ok(()) };
    if read_and_verify_certificates(chain, folder).is_ok() {
        return Ok(());
    }

    files::write(&folder.join(ROOT_FILE), to_pem(&[&carried.root])?.as_bytes())?;
    // The new root may already have renewed the issuing CA's certificate.
    if read_and_verify_certificates(chain, folder).is_err() {
        files::write(&folder.join(ISSUING_FILE), to_pem(&[&carried.issuing])?.as_bytes())?;
    }
    Ok(())
}

fn read_and_verify_certificates(chain: &RosterChain, folder: &Path) -> Result<CaCertificates> {
    let der = |name: &str| -> Result<Vec<u8>> { Ok(files::read_certificate(&folder.join(name))?.to_der()?) };
    let found = CaCertificates { root: der(ROOT_FILE)?, issuing: der(ISSUING_FILE)? };
    if found.root_digest() != chain.effective().body().root_certificate {
        return Err(PkiError::WrongAuthority("root certificate of the roster"));
    }
    let root = parse(&found.root)?;
    let issuing = parse(&found.issuing)?;
    // Expired certificates must remain replaceable, so check them at the last moment when both were valid.
    let last_valid = not_after(&root).min(not_after(&issuing));
    verify_issuer_and_validity(&issuing, &root, last_valid)?;
    Ok(found)
}
