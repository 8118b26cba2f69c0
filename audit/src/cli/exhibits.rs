//! The commands that write and verify an exhibit.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::Args;
use cresset_audit::exhibit;
use cresset_audit::replay::RetainedData;
use cresset_audit::verdict::Verdict;
use cresset_protocol::ids::{ConsortiumId, ObjectUuid};
use cresset_protocol::log::exhibit::{EXHIBIT_BYTES_MAX, Exhibit};
use cresset_protocol::object::cti::path_keys;
use cresset_protocol::object::view::VerifiedView;
use serde_json::{Value, json};

use super::audit_args::{
    AuditArgs, DOES_NOT_VERIFY, open_bundle_sources, parse_or_read_consortium_id, read_authorities,
    read_file_with_size_limit,
};
use super::output::{print, write_output_file};
use crate::locate::AuditUsageError;

#[derive(Args)]
pub(super) struct ProveArgs {
    /// The object, such as the UUID of a MISP event.
    #[arg(value_name = "UUID", value_parser = ObjectUuid::parse_hyphenated)]
    object: ObjectUuid,
    #[command(flatten)]
    audit: AuditArgs,
    /// Add the document from the exhibit that `cresset show --proof` wrote.
    #[arg(long, value_name = "EXHIBIT")]
    document: Option<PathBuf>,
    /// Where to write the exhibit.
    #[arg(short, long, value_name = "FILE")]
    out: PathBuf,
}

impl ProveArgs {
    pub(super) fn write_exhibit(self, json: bool) -> Result<u8> {
        let document = self.document.as_deref().map(read_exhibit).transpose()?;
        let has_view = |document: &Exhibit| document.records.iter().any(|record| record.view.is_some());
        ensure!(document.as_ref().is_none_or(has_view), "that exhibit encloses no document: leave out --document");

        // Missing records make an exhibit shorter, but never wrong.
        let replay = self.audit.replay_bundles(RetainedData::Object(self.object))?;
        let (Some(history), true) = (&replay.history, replay.report.verdict <= Verdict::Incomplete) else {
            print(&if json { replay.report.to_json() } else { replay.report.to_summary() })?;
            return Ok(replay.report.exit_code);
        };

        let sources = open_bundle_sources(&self.audit.bundles)?;
        let sources: Vec<_> = sources.iter().map(|source| &**source).collect();
        let built = exhibit::build(&sources, history, self.object, document).context("cannot make the exhibit")?;
        let exhibit = built.ok_or_else(|| {
            AuditUsageError::not_found("no bundle shows a release of this object", "add its owner's bundle")
        })?;

        write_output_file(&self.out, "exhibit", exhibit.to_bytes())?;
        let consortium = self.audit.terms.consortium.context("name the consortium with --consortium")?;
        VerifyArgs { file: self.out, consortium, authority: None, extract: None }.verify_exhibit(json)
    }
}

#[derive(Args)]
pub(super) struct VerifyArgs {
    /// The exhibit.
    file: PathBuf,
    /// Consortium id, from a source that you trust: hexadecimal, digits, or a file.
    #[arg(long, value_name = "ID", value_parser = parse_or_read_consortium_id)]
    consortium: ConsortiumId,
    /// Certificates of time-stamp authorities (PEM or DER), from a source that you trust. Without them, no time stamp counts.
    #[arg(long, value_name = "FILE")]
    authority: Option<PathBuf>,
    /// Write the values of the enclosed documents as JSON.
    #[arg(long, value_name = "FILE")]
    extract: Option<PathBuf>,
}

impl VerifyArgs {
    pub(super) fn verify_exhibit(self, json: bool) -> Result<u8> {
        let authorities = self.authority.as_deref().map(read_authorities).transpose()?;
        let proven = match exhibit::verify(&read_exhibit(&self.file)?, &self.consortium, authorities.as_ref()) {
            Ok(proven) => proven,
            Err(error) => {
                let reason = format!("{error:#}").replace(char::is_control, "");
                let refusal = json!({ "proven": false, "reason": reason });
                print(&if json { format!("{refusal:#}\n") } else { format!("NOT PROVEN: {reason}\n") })?;
                return Ok(DOES_NOT_VERIFY);
            }
        };

        if let Some(path) = &self.extract {
            ensure!(!proven.documents.is_empty(), "the exhibit encloses no document: leave out --extract");
            let documents = Value::from_iter(proven.documents.iter().map(list_values));
            write_output_file(path, "document", format!("{documents:#}\n"))?;
        }
        let answer = json!({ "proven": true, "object": proven.object, "facts": proven.facts });
        print(&if json { format!("{answer:#}\n") } else { proven.to_text() })?;
        Ok(0)
    }
}

/// A document's units, each with its label and the names and values of its fields.
fn list_values(document: &VerifiedView) -> Value {
    let units = document.units().iter().map(|unit| {
        let fields =
            unit.attributes.iter().map(|one| [Vec::from_iter(path_keys(&one.path)).join("."), one.value.clone()]);
        json!({ "type": unit.type_name, "tlp": unit.marking.tlp.label(), "fields": Vec::from_iter(fields) })
    });
    json!({ "version": document.share().version.0, "units": Vec::from_iter(units) })
}

/// A file that cannot be read as an exhibit is a mistake of the user's, and says nothing about any hub.
fn read_exhibit(path: &Path) -> Result<Exhibit, AuditUsageError> {
    read_file_with_size_limit(path, EXHIBIT_BYTES_MAX).and_then(|bytes| Ok(Exhibit::from_bytes(&bytes)?)).map_err(
        |error| {
            let cause = format!("cannot use `{}`: {error:#}", path.display());
            AuditUsageError::usage(
                &cause,
                "get a fresh copy of the file that `cresset show --proof` or `cresset-audit prove` wrote",
            )
        },
    )
}
