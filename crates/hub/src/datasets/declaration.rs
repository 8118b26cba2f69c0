//! What a feature states about its data.

/// Where a dataset is, and how the hub treats it.
#[derive(Clone, Copy, Debug)]
pub struct Declaration {
    /// What operators know it as.
    pub name: &'static str,
    /// The prefix of its rows, or the name of its queue. Empty if it has neither.
    pub key: &'static str,
    /// How it is searched for a person, and erased.
    pub personal_data: PersonalData,
    /// What becomes of it in a restore.
    pub restore: Restore,
    /// What a standby has of it.
    pub standby: Standby,
}

/// How a dataset is searched for a data subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PersonalData {
    /// It has none, because it holds only this.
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

/// What becomes of the changes that were made after a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restore {
    /// They are derived again, or their loss needs no action.
    Rebuilt,
    /// Those that restrict come back from the fence's directory or from the log.
    Replayed,
    /// They are lost. `cresset restore` prints this consequence.
    RolledBack(&'static str),
}

/// What a standby has when it takes over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standby {
    /// Everything, because it is in the database.
    Shared,
    /// It is on the writer's machine. A standby logs this advice.
    Local(&'static str),
}
