//! A feature's declaration of the data that it stores.

/// Where a dataset is, and how the hub treats it.
#[derive(Clone, Copy, Debug)]
pub struct DatasetDeclaration {
    /// The name shown to operators.
    pub name: &'static str,
    /// The prefix of its rows, or the name of its queue. Empty if it has neither.
    pub key: &'static str,
    /// How it is searched for a person, and erased.
    pub personal_data: PersonalDataHandling,
    /// How a restore from a backup affects the dataset.
    pub restore: RestoreBehaviour,
    /// Whether a standby can access the dataset.
    pub standby: StandbyAvailability,
}

/// How a dataset is searched for a data subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PersonalDataHandling {
    /// The dataset has no personal data. The text says what it holds instead.
    Absent(&'static str),
    /// Its feature searches and erases it, as a `GatewayData`.
    ErasedByFeature,
    /// The hub searches its rows, and deletes those with the value.
    RowsDeleted,
    /// The hub searches its rows, and reports that the value stays, with this explanation.
    RowsReported(&'static str),
    /// It is not searched. Every search says so, with this advice.
    NotSearched(&'static str),
}

/// What a restore does to changes made after the backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreBehaviour {
    /// They are derived again, or their loss needs no action.
    Rebuilt,
    /// Restrictive changes are replayed from the anti-rollback fence directory or from the log.
    Replayed,
    /// They are lost. `cresset hub restore` prints this consequence.
    RolledBack(&'static str),
}

/// Whether a dataset is available to a standby after a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StandbyAvailability {
    /// The dataset is in the shared database.
    Shared,
    /// It is on the writer's machine. A standby logs this advice.
    Local(&'static str),
}
