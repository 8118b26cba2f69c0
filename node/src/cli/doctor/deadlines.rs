//! Checks the dates by which somebody must act.

use cresset_cli::deadlines::Deadline;
use cresset_control::status::types::StatusResponse;
use cresset_control::status::{checks, deadlines};
use cresset_crypto::Verifier;
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::data_dir::DataDir;
use cresset_protocol::ids::UnixSeconds;
use cresset_token::TokenCheck as Finding;

use crate::cli::https_deadlines;
use crate::config::Config;

/// Judges the running hub's list. Reads the files if the hub is stopped, or still runs a version without that list.
pub(super) fn check_deadlines(config: &Config, home: &DataDir, status: Option<&StatusResponse>) -> Vec<Finding> {
    let now = system_clock()();
    let reported = status.map(|status| status.deadlines.clone()).filter(|all| !all.is_empty());
    let all = reported.or_else(|| read_stored_deadlines(config, home, now)).unwrap_or_default();
    all.iter().map(|deadline| checks::check_deadline(deadline, now)).collect()
}

fn read_stored_deadlines(config: &Config, home: &DataDir, now: UnixSeconds) -> Option<Vec<Deadline>> {
    let me = home.load_manifest().ok()?.value().hub;
    let chain = home.load_roster_chain(now, &Verifier).ok()?;
    Some(
        [
            deadlines::collect_stored_deadlines(home, &chain, &me, now),
            https_deadlines::read_certificate_deadlines(config),
        ]
        .concat(),
    )
}
