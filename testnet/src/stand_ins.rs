//! `cresset-testnet stand-ins`: the hubs of `cresset trial`.
//!
//! They hold a user's real events, so they end with standard input: the kernel closes that pipe however the trial ends.

use std::io::{self, Write};

use anyhow::{Context, Result};
use clap::Args;

use crate::network::Network;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::{accounts, founding};

const OFFICERS: usize = 3;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The hubs' countries. The first hub gets a console.
    #[arg(required = true, value_name = "COUNTRY")]
    countries: Vec<String>,
    /// Append these lines to the configuration of the first hub.
    #[arg(long, value_name = "TOML", default_value = "")]
    configure: String,
}

/// Prints the path of the first hub's configuration once all hubs are connected.
pub(crate) fn run_until_input_ends(options: &Options) -> Result<()> {
    let programs = Programs::locate_without_token()?;
    let directory = tempfile::TempDir::with_prefix("cresset-trial-").context("cannot create a directory in TMPDIR")?;
    let countries = Vec::from_iter(options.countries.iter().map(String::as_str));
    let topology = Topology::create_for_countries(&directory.path().join("hubs"), &countries, OFFICERS)?;
    founding::found_consortium(&StepReporter::silent(), &programs, &topology, None)?;

    let own = &topology.hubs[0];
    own.add_console()?;
    own.append_config(&options.configure)?;
    let network = Network::start_connected(&programs, &topology)?;
    accounts::create_console_staff_accounts(network.hub(0))?;

    writeln!(io::stdout(), "{}", own.config_file().display())?;
    io::copy(&mut io::stdin(), &mut io::sink())?;
    Ok(())
}
