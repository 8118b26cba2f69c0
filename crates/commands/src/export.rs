//! `cresset export`: an audit bundle.

use std::path::PathBuf;

use clap::Args;
use cresset_api::client::{Client, ClientError};
use cresset_api::export::ExportRequest;
use cresset_cli::period;
use cresset_protocol::ids::UnixSeconds;

use crate::output::views;
use crate::{Outcome, Output, files};

#[derive(Debug, Args)]
pub struct ExportArguments {
    /// A new signed archive, if the name ends in `.tar`, else a new directory, which 0.1.0 can also audit. The running hub writes it, so it must be allowed to.
    #[arg(value_name = "PATH")]
    pub(crate) directory: PathBuf,
    /// Export the private records of this earlier generation of the hub's log instead of the current one.
    #[arg(long, value_name = "NUMBER")]
    pub(crate) generation: Option<u32>,
    /// Leave out private records before this time: 2026, 2026-03, 2026-03-31 (UTC), RFC 3339 or Unix time.
    #[arg(long, value_name = "TIME", value_parser = period::start)]
    pub(crate) since: Option<UnixSeconds>,
    /// Leave out private records after this time. A year, month or day counts in full.
    #[arg(long, value_name = "TIME", value_parser = period::end)]
    pub(crate) until: Option<UnixSeconds>,
    /// Export only the private records that concern this hub: releases to it and receipts of its objects. Repeatable.
    #[arg(long, value_name = "HUB", visible_alias = "concerning")]
    pub(crate) hub: Vec<String>,
}

pub fn run(client: &Client, arguments: &ExportArguments, output: Output) -> Outcome {
    let directory = &arguments.directory;
    let request = ExportRequest {
        directory: files::absolute(directory)?.to_string_lossy().into_owned(),
        generation: arguments.generation,
        archive: directory.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("tar")),
        since: arguments.since.map(|time| time.0),
        until: arguments.until.map(|time| time.0),
        hubs: arguments.hub.clone(),
    };
    output.finish(&client.post("/v1/export", &request).map_err(ClientError::with_write_hint)?, views::export)
}
