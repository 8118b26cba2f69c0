//! Collects a key holder's unverified input: the files named on the command line, those in the exchange folder, and what was
//! last fetched.

use std::path::{Path, PathBuf};

use cresset_cli::FileKind;
use cresset_policy::PolicyBundle;
use cresset_protocol::limits::ROSTER_BYTES_MAX;
use cresset_protocol::membership::officer_offer::OfficerOffer;
use cresset_protocol::membership::packet::{PACKET_FILE_BYTES_MAX, Packet, PacketPart, PartKind};

use super::Workdir;
use crate::ceremony::FoundingParts;
use crate::certificate::parse_requested_key;
use crate::error::{PacketError, PkiError, Result};
use crate::fetched::{FETCHED_FILE, Fetched};
use crate::files;
use crate::root::{parse_handover, parse_offer};

/// In the exchange folder, files of these kinds count only under their usual names, and are read by those names.
const READ_BY_NAME: [PartKind; 3] = [PartKind::PLAN, PartKind::FOUNDING_STEP, PartKind::ROSTERS];

#[derive(Default)]
pub(super) struct Inbox {
    pub(super) sources: Vec<Source>,
    pub(super) warnings: Vec<String>,
}

/// One packet. A single file is treated as a packet with one part.
pub(super) struct Source {
    pub(super) path: PathBuf,
    pub(super) origin: Origin,
    pub(super) packet: Packet,
    pub(super) is_single_file: bool,
    /// Whether it was written under an older roster, so that its parts may no longer verify.
    pub(super) is_outdated: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Argument,
    Folder,
    Service,
}

impl Inbox {
    pub(super) fn read(workdir: &Workdir, arguments: &[PathBuf]) -> Result<Self> {
        let mut inbox = Self::default();
        for path in files::list_regular_files(&workdir.exchange, PACKET_FILE_BYTES_MAX)? {
            inbox.add_exchange_file(&path);
        }

        // The first copy of a request counts, and commands such as `reject` need it as a single file.
        inbox.sources.sort_by_key(|source| !source.is_single_file);

        if let Some(Fetched { parts: packet, .. }) = Fetched::load() {
            let path = FETCHED_FILE.into();
            inbox.sources.push(Source {
                path,
                origin: Origin::Service,
                packet,
                is_single_file: false,
                is_outdated: false,
            });
        }

        for path in arguments {
            let source = Source::parse(path, files::read(path, PACKET_FILE_BYTES_MAX)?, Origin::Argument);
            inbox.sources.push(source.map_err(|error| unusable_file_error(path, error))?);
        }
        Ok(inbox)
    }

    /// Adds a file of the exchange folder. A damaged one causes a warning, and an unrelated one is skipped.
    fn add_exchange_file(&mut self, path: &Path) {
        let is_packet = path.extension().is_some_and(|extension| extension == "packet");
        let bytes = files::read(path, if is_packet { PACKET_FILE_BYTES_MAX } else { ROSTER_BYTES_MAX });
        match bytes.and_then(|bytes| Source::parse(path, bytes, Origin::Folder)) {
            Ok(source) if source.is_single_file && source.has_part_of_kinds(&READ_BY_NAME) => {}
            Ok(source) => self.sources.push(source),
            Err(PkiError::TooLarge { .. } | PkiError::Packet(PacketError::WrongKind(_))) if !is_packet => {}
            Err(error) => self.warnings.push(ignored_file_warning(path, &error)),
        }
    }

    /// Every part of one kind, with its source.
    pub(super) fn parts(&self, kind: PartKind) -> impl Iterator<Item = (&Source, &[u8])> {
        self.sources.iter().flat_map(move |source| source.packet.of_kind(kind).map(move |bytes| (source, bytes)))
    }
}

impl Source {
    fn parse(path: &Path, bytes: Vec<u8>, origin: Origin) -> Result<Self> {
        let packet = files::parse_packet(&bytes)?;
        let is_single_file = packet.is_none();
        let packet = match packet {
            Some(packet) => packet,
            None => Packet::from_iter([PacketPart { kind: detect_part_kind(path, &bytes)?, bytes }]),
        };
        Ok(Self { path: path.to_owned(), origin, packet, is_single_file, is_outdated: false })
    }

    pub(super) fn has_part_of_kinds(&self, kinds: &[PartKind]) -> bool {
        self.packet.parts().any(|part| kinds.contains(&part.kind))
    }

    /// Its path, if it is a single file in the exchange folder.
    pub(super) fn path_if_loose_exchange_file(&self) -> Option<PathBuf> {
        (self.is_single_file && self.origin == Origin::Folder).then(|| self.path.clone())
    }

    /// Fails for a file that the user named. For any other, returns a warning: a stray file must not block all work.
    pub(super) fn fail_or_warn(&self, error: PkiError) -> Result<String> {
        if self.origin == Origin::Argument {
            Err(unusable_file_error(&self.path, error))
        } else {
            Ok(ignored_file_warning(&self.path, &error))
        }
    }
}

/// Works out what kind of document a file holds. The people who run a consortium usually exchange packets, which
/// hold many documents (parts), each labelled with its kind. A loose file has no such label, so it is recognised by
/// its content, and can then be treated like a part. Fails if it is of no usable kind.
fn detect_part_kind(path: &Path, bytes: &[u8]) -> Result<PartKind> {
    let is_toml = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("toml"));

    Ok(match FileKind::detect(bytes) {
        Some(FileKind::Roster) => PartKind::ROSTERS,
        Some(FileKind::Certificate) => PartKind::CERTIFICATE,
        Some(FileKind::EnrolmentRequest | FileKind::AssociateRequest) => PartKind::JOIN_REQUEST,
        Some(FileKind::RenewalRequest) => PartKind::RENEWAL,
        Some(FileKind::RecoveryRequest) => PartKind::RECOVERY,
        Some(FileKind::Approval) => PartKind::DECISION,
        Some(FileKind::RosterProposal) => PartKind::PROPOSAL,
        Some(FileKind::RosterSignature) => PartKind::SIGNATURE,
        Some(FileKind::Welcome) => PartKind::WELCOME,

        // The plan for founding a consortium is hand-written text, and the only kind recognised by its extension.
        Some(FileKind::Text) if is_toml => PartKind::PLAN,
        _ if is_toml => return Err(PkiError::Needs("a plan that is saved as UTF-8 and not empty")),

        // `FileKind` does not know the remaining kinds, so try their parsers.
        _ if OfficerOffer::from_bytes(bytes).is_ok() => PartKind::OFFICER_OFFER,
        _ if parse_offer(bytes).is_some() => PartKind::ROOT_OFFER,
        _ if parse_handover(bytes).is_some() => PartKind::ROOT_HANDOVER,
        _ if FoundingParts::is_step(bytes) => PartKind::FOUNDING_STEP,
        _ if PolicyBundle::from_bytes(bytes).is_ok() => PartKind::POLICY,
        _ if parse_requested_key(bytes).is_ok() => PartKind::ISSUING_REQUEST,

        // Say what the file is, if we know, so that the user sees the mix-up.
        other => {
            return Err(
                PacketError::WrongKind(other.map_or("another kind of file", FileKind::name_with_article)).into()
            );
        }
    })
}

fn unusable_file_error(path: &Path, error: PkiError) -> PkiError {
    PkiError::UnusableFile { path: files::quote_path(path), source: Box::new(error) }
}

fn ignored_file_warning(path: &Path, error: &PkiError) -> String {
    format!("ignored {}: {}", files::quote_path(path), sanitise_error(error))
}

/// An error may quote the file, so this replaces terminal control characters.
pub(super) fn sanitise_error(error: &PkiError) -> String {
    error.to_string().replace(char::is_control, "?")
}
