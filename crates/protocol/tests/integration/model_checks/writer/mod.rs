//! Model checks of the log writer (`protocol-spec/08-storage.md`, 8.2 to 8.5).

mod model;
mod properties;
mod runs;
mod state;

use model::WriterModel;
use properties::*;
use state::{Budget, Defect, FenceAtRestore, Setting};

use super::{assert_properties_hold, assert_property_fails};

const NO_FAULTS: Budget = Budget { appends: 2, timeouts: 1, failures: 0, crashes: 0, restores: 0, failovers: 0 };

const CRASHES: Setting = Setting {
    budget: Budget { appends: 3, crashes: 2, ..NO_FAULTS },
    fence_at_restore: FenceAtRestore::Kept,
    defects: &[],
};
const FAILURES: Setting = Setting { budget: Budget { timeouts: 2, failures: 1, crashes: 1, ..NO_FAULTS }, ..CRASHES };
const RESTORE: Setting = Setting { budget: Budget { crashes: 1, restores: 1, ..NO_FAULTS }, ..CRASHES };
const FAILOVER: Setting = Setting { budget: Budget { crashes: 1, failovers: 1, ..NO_FAULTS }, ..CRASHES };

#[test]
fn crashes_neither_fork_the_log_nor_lose_a_leaf() {
    let properties = [
        one_root_per_size(),
        no_acknowledged_leaf_lost(),
        reaches_all_signed(),
        reaches_unsigned_promises(),
        reaches_lost_signature(),
    ];
    assert_properties_hold(WriterModel::new(CRASHES, &properties));
}

#[test]
fn failed_commands_neither_fork_the_log_nor_lose_a_leaf() {
    let properties = [one_root_per_size(), no_acknowledged_leaf_lost(), reaches_all_signed()];
    assert_properties_hold(WriterModel::new(FAILURES, &properties));
}

#[test]
fn acknowledging_before_the_queue_is_synced_loses_a_leaf() {
    let setting = Setting { defects: &[Defect::UnsyncedQueue], ..CRASHES };
    assert_property_fails(WriterModel::new(setting, &[no_acknowledged_leaf_lost()]));
}

#[test]
fn signing_before_flush_and_fence_are_synced_forks_the_log() {
    let setting = Setting { defects: &[Defect::UnsyncedFlush, Defect::UnsyncedFence], ..CRASHES };
    assert_property_fails(WriterModel::new(setting, &[one_root_per_size()]));
}

#[test]
fn a_restore_neither_forks_the_log_nor_overwrites_a_signed_leaf() {
    let properties = [one_root_per_size(), no_acknowledged_leaf_lost(), reaches_all_signed(), reaches_recovery()];
    assert_properties_hold(WriterModel::new(RESTORE, &properties));
}

#[test]
fn a_restore_with_an_unsynced_fence_forks_the_log() {
    let setting = Setting { defects: &[Defect::UnsyncedFence], ..RESTORE };
    assert_property_fails(WriterModel::new(setting, &[one_root_per_size()]));
}

#[test]
fn a_restore_without_the_fence_contradicts_no_peer() {
    let setting = Setting { fence_at_restore: FenceAtRestore::Lost, ..RESTORE };
    assert_properties_hold(WriterModel::new(setting, &[peers_see_no_fork(), reaches_all_signed(), reaches_recovery()]));
}

#[test]
fn a_restore_without_the_fence_loses_a_leaf_that_no_peer_has() {
    let setting = Setting { fence_at_restore: FenceAtRestore::Lost, ..RESTORE };
    assert_property_fails(WriterModel::new(setting, &[no_acknowledged_leaf_lost()]));
}

#[test]
fn a_restore_of_database_and_fence_contradicts_a_peer_that_is_away() {
    let setting = Setting { fence_at_restore: FenceAtRestore::Restored, ..RESTORE };
    assert_property_fails(WriterModel::new(setting, &[peers_see_no_fork()]));
}

#[test]
fn a_failover_without_an_epoch_loses_a_leaf() {
    let setting = Setting { defects: &[Defect::NoEpoch], ..FAILOVER };
    assert_property_fails(WriterModel::new(setting, &[no_acknowledged_leaf_lost()]));
}

#[test]
fn a_failover_without_epoch_and_fence_comparison_forks_the_log() {
    let setting = Setting { defects: &[Defect::NoEpoch, Defect::NoFenceComparison], ..FAILOVER };
    assert_property_fails(WriterModel::new(setting, &[one_root_per_size()]));
}

mod slow {
    use super::*;

    #[test]
    fn a_failover_neither_forks_the_log_nor_loses_a_leaf() {
        let properties =
            [one_root_per_size(), no_acknowledged_leaf_lost(), reaches_all_signed(), reaches_two_signers()];
        assert_properties_hold(WriterModel::new(FAILOVER, &properties));
    }
}
