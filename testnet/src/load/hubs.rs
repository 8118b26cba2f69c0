//! The hubs that the benchmarks run on.

use anyhow::Result;

use crate::founding;
use crate::network::Network;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;

pub(super) const OFFICERS: usize = 3;
pub(super) const PUBLISHER: usize = 0;
pub(super) const AWAY: usize = 1;
pub(super) const READER: usize = 2;

pub(super) fn found_and_start_network<'a>(
    story: &StepReporter,
    programs: &'a Programs,
    topology: &'a Topology,
) -> Result<Network<'a>> {
    founding::found_consortium(story, programs, topology, None)?;
    Network::start_connected(programs, topology)
}
