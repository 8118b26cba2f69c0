//! Reading and writing the small files and packets that officers exchange, including the officer packets of releases
//! 0.2 and 0.3.

use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use cresset_cli::FileKind;
use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::limits::{ROSTER_BYTES_MAX, STATEMENT_BYTES_MAX};
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::approval::Approval;
use cresset_protocol::membership::digest::{roster_digest, roster_signing_bytes};
use cresset_protocol::membership::packet::{PACKET_FILE_BYTES_MAX, Packet, PartKind};
use cresset_protocol::membership::roster::{RosterBody, RosterSignature};
use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};
use x509_cert::Certificate;

use crate::certificate::parse_pem;
use crate::error::{PacketError, PkiError, Result};

const PUBLIC: u32 = 0o644;
const SECRET: u32 = 0o600;
/// Maximum entries in a scanned directory. Enough for 256 hubs with 16 officers' decisions on each.
const FOLDER_ENTRIES_MAX: usize = 8192;
/// Oversized files are read up to this size, so that the error can name their type.
const IDENTIFY_BYTES_MAX: usize = 16 << 20;
/// Maximum size of an evidence document; the same limit as at the hub.
const EVIDENCE_BYTES_MAX: usize = 64 << 20;

pub(crate) const PEM_BYTES_MAX: usize = 64 << 10;

pub(crate) fn read(path: &Path, max: usize) -> Result<Vec<u8>> {
    let file = File::open(path).map_err(read_error(path))?;
    let limit = max as u64 + 1;
    let mut bytes = Vec::new();
    file.take(limit).read_to_end(&mut bytes).map_err(read_error(path))?;
    if bytes.len() > max {
        return Err(PkiError::TooLarge { path: path.to_owned(), len: bytes.len() as u64, max });
    }
    Ok(bytes)
}

/// `None` only if the file does not exist. An unreadable journal or revocation list must never count as an empty one.
pub(crate) fn read_if_present(path: &Path, max: usize) -> Result<Option<Vec<u8>>> {
    match read(path, max) {
        Err(PkiError::Read { source, .. }) if source.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Reads a file of an `expected` kind. If it has another known kind, the error names that kind.
pub(crate) fn read_expected_kind(path: &Path, max: usize, expected: &[FileKind]) -> Result<Vec<u8>> {
    let bytes = read(path, max.max(IDENTIFY_BYTES_MAX))?;
    if !expected.iter().any(|kind| kind.matches_content(&bytes))
        && let (Some(found), Some(expected)) = (FileKind::detect(&bytes), expected.first())
    {
        return Err(PkiError::WrongKind {
            path: path.to_owned(),
            found: found.name_with_article(),
            expected: expected.name_with_article(),
        });
    }
    if bytes.len() > max {
        return Err(PkiError::TooLarge { path: path.to_owned(), len: bytes.len() as u64, max });
    }
    Ok(bytes)
}

/// Reads and decodes a CBOR file.
pub(crate) fn read_cbor<T: Encode<()> + for<'b> Decode<'b, ()>>(path: &Path, max: usize) -> Result<T> {
    Ok(codec::decode(&read(path, max)?, max)?)
}

/// Reads the first certificate of a PEM file.
pub(crate) fn read_certificate(path: &Path) -> Result<Certificate> {
    Ok(parse_pem(&read(path, PEM_BYTES_MAX)?)?)
}

/// The regular files of a folder with at most `max` bytes, sorted. Leaves out links, pipes and half-written files.
pub(crate) fn list_regular_files(folder: &Path, max: usize) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(folder).map_err(read_error(folder))?;
    let entries: Vec<_> = entries.flatten().take(FOLDER_ENTRIES_MAX + 1).collect();
    if entries.len() > FOLDER_ENTRIES_MAX {
        return Err(PkiError::TooMany { what: "files in the folder", max: FOLDER_ENTRIES_MAX });
    }
    let fits = |entry: &&fs::DirEntry| entry.metadata().is_ok_and(|found| found.is_file() && found.len() <= max as u64);
    let mut paths: Vec<_> = entries.iter().filter(fits).map(fs::DirEntry::path).collect();
    paths.retain(|path| path.extension().is_none_or(|ending| ending != "new"));
    paths.sort();
    Ok(paths)
}

/// Quotes an untrusted path so that it is safe to print and to paste into a shell.
pub(crate) fn quote_path(path: &Path) -> String {
    let text = path.to_string_lossy();
    if text.chars().all(|c| c.is_alphanumeric() || "/._-+@".contains(c)) {
        return text.into_owned();
    }
    let printable = |c: char| if c.is_alphanumeric() || c.is_ascii_graphic() || c == ' ' { c } else { '?' };
    format!("'{}'", text.chars().map(printable).collect::<String>().replace('\'', r"'\''"))
}

pub(crate) fn make_absolute(path: &Path) -> Result<PathBuf> {
    std::path::absolute(path).map_err(read_error(path))
}

pub(crate) fn parent_or_current_directory(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Atomically writes a world-readable file.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    write_with_mode(path, bytes, PUBLIC)
}

/// Like [`write()`], but leaves a file with the same content untouched.
pub(crate) fn write_if_changed(path: &Path, bytes: &[u8]) -> Result<()> {
    let is_same = path.is_file() && read(path, bytes.len()).is_ok_and(|old| old == bytes);
    if is_same { Ok(()) } else { write(path, bytes) }
}

/// Atomically writes a file that only the owner may read.
pub(crate) fn write_secret(path: &Path, bytes: &[u8]) -> Result<()> {
    write_with_mode(path, bytes, SECRET)
}

/// Blocks until it gets an exclusive lock on the directory. Dropping the file releases the lock.
pub(crate) fn lock(directory: &Path) -> Result<File> {
    let held = File::open(directory).and_then(|file| file.lock().map(|()| file));
    held.map_err(write_error(directory))
}

pub(crate) fn create_directory(path: &Path) -> Result<()> {
    fs::create_dir_all(path).map_err(write_error(path))
}

fn write_with_mode(path: &Path, bytes: &[u8], mode: u32) -> Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    // Never write through an existing file: in a shared directory it may be a link to one of our own.
    let _ = fs::remove_file(&temporary);
    let mut file =
        OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary).map_err(write_error(path))?;
    file.write_all(bytes).and_then(|()| file.sync_all()).map_err(write_error(path))?;
    fs::rename(&temporary, path).map_err(write_error(path))?;
    // The rename itself must survive a power cut: the signing journal depends on it.
    File::open(parent_or_current_directory(path)).and_then(|directory| directory.sync_all()).map_err(write_error(path))
}

/// Returns the SHA-256 of a supporting document for a request to join.
pub(crate) fn hash_evidence(path: &Path) -> Result<[u8; 32]> {
    Ok(Sha256::digest(read(path, EVIDENCE_BYTES_MAX)?).into())
}

const LEGACY_FORMAT: &str = "cresset officer packet 1";

/// One officer's decisions and signed proposal.
#[derive(Encode, Decode)]
#[cbor(map)]
struct LegacyPacket {
    #[n(0)]
    format: String,
    #[n(1)]
    decisions: Vec<Approval>,
    #[n(2)]
    signed: Option<SignedProposal>,
}

#[derive(Encode, Decode)]
#[cbor(map)]
struct SignedProposal {
    #[cbor(n(0), with = "minicbor::bytes")]
    body: Vec<u8>,
    #[n(1)]
    signature: RosterSignature,
}

/// Parses a packet of either format; `None` if the bytes are another kind of file.
pub(crate) fn parse_packet(bytes: &[u8]) -> Result<Option<Packet>> {
    if Packet::has_header(bytes) {
        return Ok(Some(Packet::from_bytes(bytes).map_err(PacketError::Damaged)?));
    }
    let legacy = codec::decode::<LegacyPacket>(bytes, PACKET_FILE_BYTES_MAX).ok();
    let Some(legacy) = legacy.filter(|legacy| legacy.format == LEGACY_FORMAT) else { return Ok(None) };

    let mut packet = Packet::default();
    for decision in legacy.decisions {
        packet.insert(PartKind::DECISION, decision.to_bytes());
    }
    if let Some(signed) = legacy.signed {
        packet.insert(PartKind::SIGNATURE, codec::encode(&signed.signature));
        packet.insert(PartKind::PROPOSAL, signed.body);
    }
    Ok(Some(packet))
}

/// The packet at this path; `None` if it is any other file.
pub(crate) fn read_packet(path: &Path) -> Result<Option<Packet>> {
    // A pipe can be read only once, and the caller reads it again.
    if path.is_file() { parse_packet(&read(path, PACKET_FILE_BYTES_MAX)?) } else { Ok(None) }
}

/// The body of a roster version, from its own file or from a packet.
pub(crate) fn read_proposed_roster_body(path: &Path) -> Result<Vec<u8>> {
    let Some(packet) = read_packet(path)? else {
        return read_expected_kind(path, ROSTER_BYTES_MAX, &[FileKind::RosterProposal]);
    };
    let proposals: Vec<_> = packet.of_kind(PartKind::PROPOSAL).collect();
    match proposals.as_slice() {
        [body] => Ok(body.to_vec()),
        others => Err(PacketError::ProposalCount(others.len()).into()),
    }
}

/// Collects the signatures for a roster `body` from files, each of which is a single signature or a packet.
pub(crate) fn read_signatures(
    paths: &[impl AsRef<Path>],
    body: &[u8],
    roster: &VerifiedRoster,
) -> Result<Vec<RosterSignature>> {
    // A single signature is taken as it is, so that assembling the roster reports it if it is wrong.
    let mut signatures: Vec<RosterSignature> = Vec::new();
    let mut packets = Vec::new();
    for path in paths {
        match read_packet(path.as_ref())? {
            Some(packet) => packets.push(packet),
            None => {
                let bytes = read_expected_kind(path.as_ref(), STATEMENT_BYTES_MAX, &[FileKind::RosterSignature])?;
                signatures.push(codec::decode(&bytes, STATEMENT_BYTES_MAX)?);
            }
        }
    }

    // Add only valid signatures of `body`, one per officer: packets repeat each other, and may cover other proposals.
    let version = codec::decode::<RosterBody>(body, ROSTER_BYTES_MAX)?.version;
    let message = roster_signing_bytes(&roster.consortium(), version, &roster_digest(body));

    for bytes in packets.iter().flat_map(|packet| packet.of_kind(PartKind::SIGNATURE)) {
        let signature: RosterSignature = codec::decode(bytes, STATEMENT_BYTES_MAX)?;
        let is_new = signatures.iter().all(|known| known.role != signature.role);
        if is_new && is_signed_by_officer(&message, &signature, roster) {
            signatures.push(signature);
        }
    }

    Ok(signatures)
}

/// Whether an officer of `roster` made this signature over `message`.
pub(crate) fn is_signed_by_officer(message: &[u8], signature: &RosterSignature, roster: &VerifiedRoster) -> bool {
    let officer = roster.body().officer(&signature.role);
    officer.is_some_and(|officer| officer.keys.verify(&Verifier, message, &signature.signatures))
}

pub(crate) fn read_error(path: &Path) -> impl Fn(std::io::Error) -> PkiError + Copy {
    move |source| PkiError::Read { path: path.to_owned(), source }
}

pub(crate) fn write_error(path: &Path) -> impl Fn(std::io::Error) -> PkiError + Copy {
    move |source| PkiError::Write { path: path.to_owned(), source }
}
