//! `cresset policy`: write rules, put them in force, understand what was decided.

pub(super) mod arguments;
pub(super) mod case_file;
mod cases;
pub(super) mod check;
mod explain;
mod in_force;
mod what_got;

use std::path::Path;

use super::{Outcome, client};
use crate::cli::output::Output;
use crate::cli::policy::arguments::PolicyCommand;

pub(super) fn run(command: &PolicyCommand, config: &Path, output: Output) -> Outcome {
    match command {
        PolicyCommand::Check(arguments) => check::run(arguments, output),
        PolicyCommand::Test(arguments) => cases::run(arguments, output),
        PolicyCommand::Adopt(arguments) => in_force::adopt(&client(config)?, arguments, output),
        PolicyCommand::Show(arguments) => in_force::show(&client(config)?, arguments, output),
        PolicyCommand::History => in_force::history(&client(config)?, output),
        PolicyCommand::Rollback(arguments) => in_force::roll_back(&client(config)?, arguments, output),
        PolicyCommand::Explain(arguments) => explain::explain(&client(config)?, arguments, output),
        PolicyCommand::WhyNot(arguments) => explain::why_not(&client(config)?, arguments, output),
        PolicyCommand::WhatGot(arguments) => what_got::run(&client(config)?, arguments, output),
    }
}
