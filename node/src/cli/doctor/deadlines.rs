//! Checks the dates by which somebody must act.

use cresset_control::status::checks;
use cresset_control::status::types::StatusResponse;
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::data_dir::DataDir;
use cresset_token::TokenCheck as Finding;

use crate::cli::hub_deadlines;
use crate::config::Config;

/// Judges each deadline. `status` is `None` if the hub is stopped.
pub(super) fn check_deadlines(config: &Config, home: &DataDir, status: Option<&StatusResponse>) -> Vec<Finding> {
    let now = system_clock()();
    let all = hub_deadlines::load_deadlines(config, home, status, now);
    all.iter().map(|deadline| checks::check_deadline(deadline, now)).collect()
}
