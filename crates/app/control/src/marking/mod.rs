//! `cresset policy marking`: how the labels of a document are read.

pub mod text;

use std::path::PathBuf;

use clap::Args;
use cresset_api::{CommandResult, Output, files};
use cresset_hub::publish::intake::DOCUMENT_BYTES_MAX;
use cresset_interop::labels::read_labels;

use self::text::{MarkingResponse, render_markings};

#[derive(Debug, Args)]
pub struct MarkingArguments {
    /// MISP event, STIX bundle, CSAF advisory, IntelMQ events or IEP policy as JSON; `-` reads standard input.
    pub file: PathBuf,
}

pub fn show_file_markings(arguments: &MarkingArguments, output: Output) -> CommandResult {
    let bytes = files::read_file_or_stdin(&arguments.file, DOCUMENT_BYTES_MAX)?;
    let bytes = cresset_api::files::decode_to_utf8(&arguments.file, bytes)?;
    let documents = read_labels(&bytes)?;
    output.print_success(&MarkingResponse::new(&documents), render_markings)
}
