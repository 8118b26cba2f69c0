//! `cresset-pki crl`: the issuing CA's revocation list, mainly for third parties that rely on its certificates.
//!
//! Between hubs the roster decides. A hub that has the list rejects a revoked certificate until a newer roster lists its key again
//! (`protocol-spec/05-membership.md` section 10).

use std::collections::BTreeMap;
use std::path::Path;

use clap::{Args, ValueEnum};
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::limits::REVOCATION_LIST_BYTES_MAX;
use cresset_protocol::membership::digest::p384_spki_digest;
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use cresset_protocol::signing::P384PublicKey;
use data_encoding::HEXLOWER_PERMISSIVE;
use serde_json::json;
use x509_cert::crl::{CertificateList, RevokedCert};
use x509_cert::der::pem::LineEnding;
use x509_cert::der::{Decode, Encode, EncodePem};
use x509_cert::ext::pkix::{CrlNumber, CrlReason};

use crate::authority::{CrlEntry, HUB_DAYS, reason_from_code, sign_revocation_list};
use crate::certificate::{parse_and_verify_crl, public_key, verify_issuer_and_validity};
use crate::error::{PkiError, Result};
use crate::issuing::{AuthorityArguments, IssuingAuthority, read_issued_certificates};
use crate::membership::{self, ChainArguments};
use crate::report::CommandReport;
use crate::{clock, files};

/// The file name of the current revocation list, in the ceremony's public directory.
pub(crate) const FILE: &str = "issuing.crl";

/// The permanent record of revocations, in the issuing CA's directory. The published list cannot serve as that: it drops expired
/// certificates, and lies in a directory that others may write.
const RECORD_FILE: &str = "revocations.cbor";
const DAYS: u64 = 7;
/// The age at which the issuing service replaces the list, so that hubs, which fetch it daily, never hold an outdated one.
const REISSUE_SECONDS: u64 = (DAYS - 3) * SECONDS_PER_DAY;
/// How long a revocation stays listed: until the certificate expires, plus one CRL period (RFC 5280 section 3.3).
const KEPT_SECONDS: u64 = (HUB_DAYS + DAYS) * SECONDS_PER_DAY;
const SERIAL_BYTES_MAX: usize = 20;

#[derive(Args)]
pub(crate) struct CrlArguments {
    #[command(flatten)]
    authority: AuthorityArguments,
    #[command(flatten)]
    chain: ChainArguments,
    /// Revoke a certificate by its serial number or file, or all certificates of a hub (country, domain or hub id).
    #[arg(long, value_name = "SERIAL|FILE|HUB")]
    revoke: Vec<String>,
    /// Reason for the revocation.
    #[arg(long, value_enum, default_value_t = RevocationReasonArgument::Unspecified, requires = "revoke")]
    reason: RevocationReasonArgument,
}

/// Reasons that a hub's certificate can be revoked for (RFC 5280 section 5.3.1).
#[derive(Clone, Copy, ValueEnum)]
enum RevocationReasonArgument {
    Unspecified = 0,
    KeyCompromise = 1,
    AffiliationChanged = 3,
    Superseded = 4,
    CessationOfOperation = 5,
}

/// Adds the certificates named by `--revoke` to the revoked ones, and signs and writes the next revocation list.
pub(crate) fn revoke_certificates_and_issue_crl(arguments: &CrlArguments) -> Result<CommandReport> {
    let chain = membership::load_verified_chain(&arguments.chain)?;
    let authority = IssuingAuthority::open(&arguments.authority)?;
    let path = arguments.authority.ceremony.join(FILE);

    // Concurrent runs would extend the same list, and one's revocations would be lost.
    let _directory_lock = files::lock(&arguments.authority.ceremony)?;
    let now = clock::now();
    let mut revoked = load_all_revocations(&authority)?;
    let mut added = Vec::new();

    // A certificate that is revoked already keeps its first date and reason.
    for target in &arguments.revoke {
        for serial in resolve_and_register_serials(target, &chain.current(), &authority)? {
            if !revoked.iter().any(|entry| entry.serial == serial) {
                added.push(HEXLOWER_PERMISSIVE.encode(&serial));
                revoked.push(CrlEntry { serial, at: now, reason: arguments.reason as u32 });
            }
        }
    }

    let list = record_revocations_and_issue_crl(&authority, &chain, revoked, now)?;
    let number = read_crl_number(&list);
    let count = read_entries(&list).len();

    let until = clock::add_days(now, DAYS);
    let mut lines = vec![format!("Revocation list {number}, {count} entries, until {}.", clock::format_time(until))];
    lines.extend(added.iter().map(|serial| format!("  + {serial}")));
    lines.push(format!("  written to {}", path.display()));
    let json = json!({
        "number": number, "entries": count, "added": added, "next_update": until.0, "file": path,
    });
    Ok(CommandReport::new(lines, json))
}

/// The current list. Issues a new one if it is missing, due, or lacks a recorded revocation.
pub(crate) fn load_or_reissue(
    authority: &IssuingAuthority,
    chain: &RosterChain,
    now: UnixSeconds,
) -> Result<CertificateList> {
    let _directory_lock = files::lock(&authority.ceremony)?;
    let revoked = load_all_revocations(authority)?;
    let count = |entries: &[CrlEntry]| entries.iter().filter(|entry| is_within_retention(entry, now)).count();
    let is_current = |list: &CertificateList| {
        let issued = list.tbs_cert_list.this_update.to_unix_duration().as_secs();
        now.0.abs_diff(issued) < REISSUE_SECONDS && count(&read_entries(list)) == count(&revoked)
    };
    match load_list(authority)?.filter(is_current) {
        Some(list) => Ok(list),
        None => record_revocations_and_issue_crl(authority, chain, revoked, now),
    }
}

/// Fails if any certificate for this key was ever revoked. Only `cresset-pki issue` certifies such a key again.
pub(crate) fn check_not_revoked(authority: &IssuingAuthority, hub: &HubId, key: &P384PublicKey) -> Result<()> {
    let revoked = load_all_revocations(authority)?;
    for certificate in read_issued_certificates(&authority.holder.directory, hub)? {
        let serial = certificate.tbs_certificate().serial_number().as_bytes();
        if public_key(&certificate)? == *key && revoked.iter().any(|entry| entry.serial == serial) {
            return Err(PkiError::Revoked(hub.to_string()));
        }
    }
    Ok(())
}

/// Records the revocations, and signs and writes the next list. The caller holds the lock on the list's directory.
fn record_revocations_and_issue_crl(
    authority: &IssuingAuthority,
    chain: &RosterChain,
    mut revoked: Vec<CrlEntry>,
    now: UnixSeconds,
) -> Result<CertificateList> {
    files::write(&authority.holder.directory.join(RECORD_FILE), &codec::encode(&revoked))?;
    revoked.retain(|entry| is_within_retention(entry, now));

    // Use at least the current time, so that numbers keep rising even if the previous list was lost.
    let number = load_list(authority)?.as_ref().map_or(0, read_crl_number).saturating_add(1).max(now.0);
    let der = sign_revocation_list(&authority.open_key()?, &chain.founding().body().name, number, &revoked, now, DAYS)?;
    let list = <CertificateList>::from_der(&der)?;
    let pem = list.to_pem(LineEnding::LF)?;
    files::write(&authority.ceremony.join(FILE), pem.as_bytes())?;
    Ok(list)
}

fn is_within_retention(entry: &CrlEntry, now: UnixSeconds) -> bool {
    now.0.saturating_sub(entry.at.0) < KEPT_SECONDS
}

/// The recorded revocations and those of the current list, which is all that releases before 0.4.0 kept.
fn load_all_revocations(authority: &IssuingAuthority) -> Result<Vec<CrlEntry>> {
    let mut all = load_list(authority)?.as_ref().map_or_else(Vec::new, read_entries);
    if let Some(bytes) =
        files::read_if_present(&authority.holder.directory.join(RECORD_FILE), REVOCATION_LIST_BYTES_MAX)?
    {
        all.extend(codec::decode::<Vec<CrlEntry>>(&bytes, REVOCATION_LIST_BYTES_MAX)?);
    }

    let by_serial: BTreeMap<_, _> = all.into_iter().map(|entry| (entry.serial.clone(), entry)).collect();
    Ok(by_serial.into_values().collect())
}

/// Loads the current revocation list, or `None` if none was issued yet.
pub(crate) fn load_list(authority: &IssuingAuthority) -> Result<Option<CertificateList>> {
    let path = authority.ceremony.join(FILE);
    let Some(pem) = files::read_if_present(&path, REVOCATION_LIST_BYTES_MAX)? else { return Ok(None) };
    Ok(Some(parse_and_verify_crl(&pem, &authority.certificate)?))
}

pub(crate) fn read_entries(list: &CertificateList) -> Vec<CrlEntry> {
    let entry = |entry: &RevokedCert| CrlEntry {
        serial: entry.serial_number.as_bytes().to_vec(),
        at: UnixSeconds(entry.revocation_date.to_unix_duration().as_secs()),
        reason: decode_extension::<CrlReason>(entry.crl_entry_extensions.as_deref())
            .map_or(0, |code| reason_from_code(code as u32) as u32),
    };
    list.tbs_cert_list.revoked_certificates.iter().flatten().map(entry).collect()
}

/// The list's CRLNumber, or 0 if it is missing or malformed.
pub(crate) fn read_crl_number(list: &CertificateList) -> u64 {
    let number = decode_extension::<CrlNumber>(list.tbs_cert_list.crl_extensions.as_deref());
    number.map_or(0, |number| number.0.as_bytes().iter().fold(0, |sum: u64, byte| sum << 8 | u64::from(*byte)))
}

fn decode_extension<T: for<'a> Decode<'a> + x509_cert::der::oid::AssociatedOid>(
    extensions: Option<&[x509_cert::ext::Extension]>,
) -> Option<T> {
    let found = extensions?.iter().find(|extension| extension.extn_id == T::OID)?;
    T::from_der(found.extn_value.as_bytes()).ok()
}

/// Resolves a hub, certificate file or serial number to serial numbers. They must be in the register, so that the issuing service
/// can refuse to certify their keys again.
fn resolve_and_register_serials(
    text: &str,
    roster: &VerifiedRoster,
    authority: &IssuingAuthority,
) -> Result<Vec<Vec<u8>>> {
    if let Some(hub) = find_hub(text, roster) {
        let issued = read_issued_certificates(&authority.holder.directory, &hub)?;
        if issued.is_empty() {
            return Err(PkiError::NothingIssued(hub.to_string()));
        }
        return Ok(issued.iter().map(|one| one.tbs_certificate().serial_number().as_bytes().to_vec()).collect());
    }

    if Path::new(text).is_file() {
        return Ok(vec![register_certificate_and_return_serial(Path::new(text), roster, authority)?]);
    }

    let digits: String = text.chars().filter(|character| *character != ':').collect();
    let serial = HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok();
    let serial = serial.filter(|serial| (1..=SERIAL_BYTES_MAX).contains(&serial.len()));
    let serial = serial.ok_or_else(|| PkiError::bad_value("hub, file or serial number", text))?;
    if !authority.has_issued(&serial)? {
        return Err(PkiError::NotRegistered(text.to_owned()));
    }
    Ok(vec![serial])
}

/// Returns the serial number of a certificate file, and adds the certificate to the register if its key belongs to a hub.
fn register_certificate_and_return_serial(
    path: &Path,
    roster: &VerifiedRoster,
    authority: &IssuingAuthority,
) -> Result<Vec<u8>> {
    let certificate = files::read_certificate(path)?;
    verify_issuer_and_validity(&certificate, &authority.certificate, clock::now())?;
    if let Some(hub) = roster.hub_by_spki(&p384_spki_digest(&public_key(&certificate)?)) {
        authority.record_issued_certificate(&hub.id, &certificate.to_der()?)?;
    }
    Ok(certificate.tbs_certificate().serial_number().as_bytes().to_vec())
}

/// Also finds removed hubs, whose certificates are the ones usually revoked.
fn find_hub(text: &str, roster: &VerifiedRoster) -> Option<HubId> {
    let by_name = roster.find(text).ok().map(|hub| hub.id);
    by_name
        .or_else(|| roster.hubs().iter().find(|hub| hub.domain == text || hub.id.to_string() == text).map(|hub| hub.id))
}
