//! `cresset-pki token check`: signs with an offline token, and puts the proof into the holder's packet.

use std::path::{Path, PathBuf};

use serde_json::json;
use x509_cert::der::Encode;

use super::token_checks::compute_next_check;
use super::{HOLDER_FILE, Workdir};
use crate::ceremony::{ISSUING, ROOT};
use crate::error::{PacketError, PkiError, Result};
use crate::keyholder::Keyholder;
use crate::report::CommandReport;
use crate::token_check::TokenCheck;
use crate::{clock, files, keyholder};

/// Succeeds only if the signature verifies under the keys that the newest known roster has for the holder.
pub(crate) fn sign_and_save_check(workdir: &Workdir, packets: &[PathBuf]) -> Result<CommandReport> {
    let role = workdir.role.as_str();
    if role == ISSUING {
        return Err(PkiError::Needs("the working directory of an officer or of the root"));
    }

    let input = workdir.fetch_and_verify(packets, None)?;
    input.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    let mut state = input.state.ok_or(PacketError::NoRoster)?;
    let roster = state.roster();
    let root_key = state.certificates.root_key();
    if role == ROOT && root_key.is_none() {
        return Err(PkiError::Needs("a packet with the root's certificate"));
    }

    let holder = Keyholder::open(Path::new(HOLDER_FILE))?;
    let check = TokenCheck::sign(&holder, role, &roster.consortium())?;
    if !check.is_valid(&roster, root_key.as_ref()) {
        return Err(PkiError::WrongAuthority("keys that the roster has for your role"));
    }

    // The check carries only the root's classical signature, so it is withheld unless the other key works too.
    if role == ROOT
        && let Some(certificate) = &state.certificates.root
    {
        let certificate = certificate.to_der()?;
        keyholder::sign_if_root_is_hybrid(&holder, &certificate, &check.signing_bytes(&roster.consortium()))?;
    }

    let due = compute_next_check(check.time);
    state.token_checks.insert_verified(check);
    state.save(workdir)?;

    let packet = workdir.packet_path();
    let lines = vec![
        format!("The token of `{role}` works. Check it again by {}.", clock::format_date(due)),
        format!("Next: give {} to the officers: `cresset-pki continue PACKET`", files::quote_path(&packet)),
    ];
    Ok(CommandReport::new(lines, json!({ "role": role, "next_check": due.0, "packet": packet }))
        .with_as_of(input.as_of))
}
