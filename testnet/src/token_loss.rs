//! The loss of a hub's token, and the steps of `docs/guides/lose-a-token.md` that bring the hub back.

use std::path::PathBuf;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde_json::Value;

use crate::hub::{Hub, PENDING};
use crate::network::Network;
use crate::process::run_expecting_exit_codes;
use crate::topology::Topology;
use crate::{disk, founding, token};

/// The result of [`recover_on_new_token`].
pub(crate) struct TokenRecovery {
    /// The time in the hub's own two commands, without the officers' steps.
    pub(crate) hub_time: Duration,
    /// The supplement with the new keys.
    pub(crate) supplement: PathBuf,
}

/// Destroys the token or the key files of a stopped hub, and gives it an empty token with the same label.
pub(crate) fn replace_token(hub: Hub<'_>) -> Result<()> {
    let site = hub.site;
    let key_files = site.directory.join("private-keys");
    if key_files.exists() {
        disk::remove_directory(&key_files)?;
    }
    let database = site.directory.join("token.sqlite");
    if database.exists() {
        std::fs::remove_file(database)?;
    }

    // SoftHSM keeps all tokens of a network in one directory.
    for entry in std::fs::read_dir(site.directory.with_file_name("softhsm"))? {
        let folder = entry?.path();
        let description = std::fs::read(folder.join("token.object")).unwrap_or_default();
        if String::from_utf8_lossy(&description).contains(&site.domain) {
            disk::remove_directory(&folder)?;
        }
    }

    token::configure_and_initialise_token(hub.programs, &site.directory, &site.domain)
}

/// Takes the stopped hub `n`, which has its data and an empty token, through request, roster and welcome. The running hubs get
/// the next roster version, and the hub's `welcome.cbor` is replaced. The hub stays stopped.
pub(crate) fn recover_on_new_token(
    network: &Network<'_>,
    topology: &Topology,
    consortium: &str,
    n: usize,
    supplements: &[PathBuf],
) -> Result<TokenRecovery> {
    let hub = network.hub(n);
    let version = founding::newest_roster_version(topology)? + 1;
    let request = hub.site.directory.join("recovery.request");
    let supplement = hub.site.directory.join(format!("new-token-{version}.supplement"));

    let mut begin = build_recover_command(hub);
    begin.args(["--json", "--new-token", "--request"]).arg(&request).arg("--recovery-out").arg(&supplement);
    let (output, request_time) = run_and_measure(&mut begin, &[0])?;
    let report: Value = serde_json::from_slice(&output.stdout)?;
    let digest = report["digest"].as_str().context("`recover` printed no digest")?;

    let option = format!("--recovery={}", request.display());
    let roster = founding::change_roster_with_signing_options(
        hub.programs,
        topology,
        consortium,
        version,
        &[option.as_str()],
        &["--recovery-digest", digest],
    )?;
    founding::reissue_welcome_bundle(hub.programs, topology, consortium, version, hub.site, &request)?;
    for peer in network.running_hubs() {
        network.hub(peer).import_roster(&roster)?;
    }

    let mut finish = build_recover_command(hub);
    finish.arg("--welcome").arg(hub.site.directory.join("welcome.cbor"));
    for earlier in supplements {
        finish.arg("--supplement").arg(earlier);
    }
    // Pending: the private openings of the last minutes are in no backup.
    let (_, finish_time) = run_and_measure(&mut finish, &[0, PENDING])?;
    Ok(TokenRecovery { hub_time: request_time + finish_time, supplement })
}

fn build_recover_command(hub: Hub<'_>) -> Command {
    let mut command = hub.command(&["hub", "recover", "--recovery-key"]);
    command.arg(hub.site.directory.join("recovery.key"));
    command
}

fn run_and_measure(command: &mut Command, accepted: &[i32]) -> Result<(Output, Duration)> {
    let began = Instant::now();
    let output = run_expecting_exit_codes(command, accepted)?;
    Ok((output, began.elapsed()))
}
