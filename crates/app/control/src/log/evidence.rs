//! `cresset audit evidence`: lists forked logs and writes the proofs to files.

use std::path::PathBuf;

use clap::Args;
use cresset_api::client::ControlClient;
use cresset_api::{CommandError, CommandResult, ExitCode, Output, files};
use data_encoding::BASE64;

use super::text;
use super::types::EvidenceItem;

#[derive(Debug, Args)]
pub struct EvidenceArguments {
    /// Write the proofs to this directory, for `cresset-audit evidence verify`.
    #[arg(long, short, value_name = "DIRECTORY")]
    pub(crate) out: Option<PathBuf>,
}

pub fn show_and_save_evidence(client: &ControlClient, arguments: &EvidenceArguments, output: Output) -> CommandResult {
    let answer = client.call(super::EVIDENCE, &())?;
    output.print(&answer, text::render_evidence);
    if let Some(directory) = &arguments.out {
        std::fs::create_dir_all(directory).map_err(|source| CommandError::file_error(directory, source))?;
        for item in &answer.evidence {
            let path = directory.join(build_evidence_file_name(item));
            let bytes = BASE64.decode(item.file.as_bytes()).unwrap_or_default();
            files::write(&path, &bytes)?;
            eprintln!("wrote {}", path.display());
        }
    }
    Ok(ExitCode::Ok)
}

/// A file name made of the origin and sizes, without characters that are special to file systems or shells.
fn build_evidence_file_name(item: &EvidenceItem) -> String {
    let [older, newer] = item.sizes;
    let plain = |character: char| character.is_ascii_alphanumeric() || ".-".contains(character);
    let origin: String = item.origin.chars().map(|one| if plain(one) { one } else { '-' }).collect();
    format!("{origin}-{older}-{newer}.cbor")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_name_stays_in_its_directory() {
        let item = EvidenceItem {
            origin: "at.hub.example/prov/1".into(),
            log_id: String::new(),
            common: None,
            sizes: [7, 9],
            file: String::new(),
        };
        assert_eq!(build_evidence_file_name(&item), "at.hub.example-prov-1-7-9.cbor");
    }
}
