//! Runs the connectors: the background work that pulls from or delivers to a system outside the consortium.
//!
//! A [`Connector`] implements one step. The runner schedules the steps and tracks their health for status, console and metrics. A
//! gateway creates a [`ConnectorHandle`] for each connector, reports [`ConnectorHandle::status`] in
//! [`HubFeature::connector_statuses`](crate::HubFeature::connector_statuses), and calls [`run_connectors_until_stopped`].
//!
//! A connector with an `account` setting delivers only what policy lets that account read.

mod download;
mod handle;
#[cfg(test)]
mod tests;

use std::ops::RangeInclusive;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use cresset_hub::access::AccountId;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_tasks::JoinSetExt;
use futures::FutureExt;
use thiserror::Error;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::accounts::{Account, AccountIndex};

pub use download::{DownloadError, Downloader, KeyFile, Redactor, check_key_placeholder};
pub use handle::{
    ConnectorFailure, ConnectorHandle, ConnectorSchedule, RETRY_AFTER_MAX, StepProgress, StepTrigger, parse_retry_after,
};

/// How often the backlog of a failing connector is counted.
const BACKLOG_INTERVAL: Duration = Duration::from_secs(1);
/// One run withdraws at most 1 % of a source's objects, clamped to this range.
const WITHDRAWALS_MAX: RangeInclusive<usize> = 10..=100;

/// Whether so many objects are `gone` from a source that lost access, or a restored or emptied server, is likelier than
/// deletion. `listed` counts the remaining ones.
pub fn is_mass_loss(gone: usize, listed: usize) -> bool {
    let allowed = (listed / 100).clamp(*WITHDRAWALS_MAX.start(), *WITHDRAWALS_MAX.end());
    gone > allowed || (gone > 1 && listed == 0)
}

/// Background work that exchanges data with one external system.
pub trait Connector: Send + 'static {
    /// Does one bounded piece of work, and stores its position after the work is durable. The future may be dropped at any `await`.
    ///
    /// An error in a single item is not a [`ConnectorFailure`]: continue with the others, and report it with [`ConnectorHandle::set_item_problem`].
    fn run_sync_step(
        &mut self,
        trigger: StepTrigger,
    ) -> impl Future<Output = Result<StepProgress, ConnectorFailure>> + Send;

    /// Called every second during a back-off, for a connector whose backlog grows meanwhile. It must not contact the peer.
    fn refresh_backlog(&mut self) {}
}

/// Runs each connector on a task of its own until `stop` is cancelled, and returns when all have ended.
///
/// Shutdown waits for a step inside `block_in_place`, so a long-running step must check `stop` itself.
pub async fn run_connectors_until_stopped<C: Connector>(
    connectors: Vec<(ConnectorHandle, C)>,
    stop: CancellationToken,
) {
    let mut tasks = JoinSet::new();
    for (handle, connector) in connectors.into_iter().filter(|(handle, _)| !handle.is_manual()) {
        tasks.spawn_boxed(run_steps(handle, connector));
    }
    stop.cancelled().await;
    tasks.shutdown().await;
}

/// Runs a connector's steps whenever they are due, until its task is aborted.
async fn run_steps<C: Connector>(handle: ConnectorHandle, mut connector: C) {
    loop {
        while handle.must_wait_after_restore() {
            tokio::time::sleep(BACKLOG_INTERVAL).await;
        }

        let step_guard = handle.lock_step().await;
        if let Some(trigger) = handle.take_trigger() {
            // A panic on one peer's data must neither stop the hub nor end this connector unnoticed.
            let outcome = AssertUnwindSafe(connector.run_sync_step(trigger)).catch_unwind().await;
            handle.record_step(trigger, outcome.unwrap_or_else(|_| Err(ConnectorFailure::panic_error())));
            drop(step_guard);
            // Yield, so that the task can be aborted even if its steps never await.
            tokio::task::yield_now().await;
            continue;
        }
        drop(step_guard);

        if handle.last_failure().is_some() {
            connector.refresh_backlog();
            let _ = tokio::time::timeout(BACKLOG_INTERVAL, handle.wait_for_next_step()).await;
        } else {
            handle.wait_for_next_step().await;
        }
    }
}

/// The account that a connector's `account` setting resolved to. The connector stores it with its cursor.
///
/// Names are not unique, and constituents can choose some. Pinning keeps the same account in use if another gets its name. A
/// removed account is not replaced until the setting changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccountPin {
    /// The setting when the account was pinned. If empty, `id` only breaks ties between accounts with the same name.
    pub setting: String,
    /// The id of the chosen account.
    pub id: Option<String>,
}

/// Why an `account` setting selects no account.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{}", self.problem())]
pub enum AccountPinError {
    /// Nothing matches.
    Unknown(String),
    /// Several accounts match, and none of them is pinned.
    Ambiguous(String),
    /// The pinned account no longer exists.
    Removed(String),
}

impl Diagnostic for AccountPinError {
    fn problem(&self) -> Problem {
        match self {
            Self::Unknown(name) => Problem::hinted(
                format!("no enabled account has the name or id `{name}`"),
                "`cresset account list` shows the accounts",
            ),
            Self::Ambiguous(name) => Problem::hinted(
                format!("several accounts are named `{name}`"),
                "use the id that `cresset account list` shows",
            ),
            Self::Removed(name) => Problem::hinted(
                format!("the account that `{name}` named was removed"),
                "set `account` to an id from `cresset account list`",
            ),
        }
    }
}

impl AccountPin {
    /// Resolves `setting`, a name or id, and pins the result. The caller must check that the account is enabled.
    pub fn resolve_and_pin(&mut self, accounts: &AccountIndex, setting: &str) -> Result<Arc<Account>, AccountPinError> {
        let pinned = self.id.as_deref().and_then(AccountId::parse).and_then(|id| accounts.get(&id));
        if self.id.is_some() && !setting.is_empty() && self.setting == setting {
            return pinned.cloned().ok_or_else(|| AccountPinError::Removed(setting.to_owned()));
        }

        let id = AccountId::parse(setting);
        let is_named = |account: &Account| account.name == setting || Some(account.id) == id;
        let named: Vec<&Arc<Account>> = accounts.all().filter(|account| is_named(account)).collect();
        let account = match (pinned.filter(|account| is_named(account)), named.as_slice()) {
            (Some(account), _) | (None, &[account]) => Arc::clone(account),
            (None, []) => return Err(AccountPinError::Unknown(setting.to_owned())),
            (None, _) => return Err(AccountPinError::Ambiguous(setting.to_owned())),
        };

        *self = Self { setting: setting.to_owned(), id: Some(account.id.to_string()) };
        Ok(account)
    }
}
