//! Recovers a lost data directory from the token, the recovery file and the welcome bundle.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

use super::accidents::RestoreScenario;
use crate::answers::RecoverOutput;
use crate::crash::{self, AcknowledgedPublishes};
use crate::disk;
use crate::preload::ShiftedClock;

/// The backup of a slot is delivered within seconds after it.
const BACKUP_DEADLINE: Duration = Duration::from_secs(240);

/// What a hub had published when others held backups of all its private openings.
pub(super) struct BackedUpPublishes {
    /// Leaves of its log by then.
    leaves: u64,
    objects: AcknowledgedPublishes,
}

impl RestoreScenario<'_, '_, '_> {
    /// A hub publishes, and the clock skips to the next ten-minute slot: after it all its private openings are at other hubs.
    pub(super) fn publish_and_await_peer_backup(
        &mut self,
        victim: usize,
        clock: &ShiftedClock,
    ) -> Result<BackedUpPublishes> {
        let story = self.story;
        story.run_step("Ten minutes later, other hubs have a backup of the private openings", || {
            let objects = self.publish_test_events(victim)?;
            let leaves = self.network.hub(victim).fetch_status()?.size;
            clock.advance_one_log_time_slot()?;
            self.network.wait_for(victim, "the opening backup", BACKUP_DEADLINE, |hub| {
                let status = hub.fetch_status()?;
                let done = status.backed_up;
                let waiting = status.outbox;
                ensure!(done >= leaves && waiting == 0, "backed up to {done} of {leaves}, {waiting} deliveries wait");
                Ok(Some(()))
            })?;
            Ok(BackedUpPublishes { leaves, objects })
        })
    }

    /// Deletes a hub's data directory, recovers it, and checks that no acknowledged object is lost. Returns a line
    /// for the report.
    pub(super) fn test_recovery_of_deleted_directory(
        &mut self,
        victim: usize,
        backed_up: &BackedUpPublishes,
    ) -> Result<String> {
        let before = self.publish_test_events(victim)?;
        self.network.wait_until_synchronised()?;

        self.network.kill_hub(victim)?;
        disk::remove_directory(&self.topology.hubs[victim].data_directory())?;
        let began = Instant::now();
        let recovered = self.network.hub(victim).recover()?;
        let elapsed = began.elapsed();
        check_backed_up_openings_recovered(&recovered, backed_up)?;

        self.network.start_stopped_hub(victim)?;
        self.network.hub(victim).confirm_restore()?;
        self.network.wait_until_connected()?;
        self.publish_and_check_nothing_lost(victim, &before)?;
        crash::check_acknowledged_data_present(self.network, victim, &backed_up.objects)?;
        Ok(format_recovery(&recovered, elapsed))
    }
}

/// Checks that the only missing openings, the private parts of log entries, are newer than the last backup.
fn check_backed_up_openings_recovered(recovered: &RecoverOutput, backed_up: &BackedUpPublishes) -> Result<()> {
    if let Some((first, _)) = recovered.openings.missing.iter().find(|(first, _)| *first < backed_up.leaves) {
        bail!("the opening of leaf {first} is not back, though backups cover {} leaves", backed_up.leaves);
    }
    Ok(())
}

/// Says what `cresset hub recover` brought back.
fn format_recovery(recovered: &RecoverOutput, elapsed: Duration) -> String {
    format!(
        "{} leaves, {} of {} private openings from {} backups and {} published views are back after {:.1} s; {} views are \
         nowhere",
        recovered.leaves,
        recovered.openings.held,
        recovered.openings.private,
        recovered.openings.backups,
        recovered.envelopes.back,
        elapsed.as_secs_f64(),
        recovered.envelopes.missing
    )
}
