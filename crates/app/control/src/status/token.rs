//! Tries the token at intervals. An idle hub would otherwise notice neither its failure nor its return.

use std::time::Duration;

use cresset_hub::state::data_dir::wrapping_key_name;

use super::StatusService;

const PERIOD: Duration = Duration::from_secs(10);
/// A module in the hub's own process can hang for ever.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(15);

/// Probes the token, one call at a time. Never returns.
pub async fn probe_token_periodically(status: StatusService) {
    loop {
        tokio::time::sleep(PERIOD).await;

        let keys = status.lifecycle.keys.clone();
        let probe = cresset_tasks::spawn_blocking(move || keys.probe(&wrapping_key_name()?));
        let mut probe = std::pin::pin!(probe);
        let outcome = match tokio::time::timeout(ANSWER_TIME_MAX, &mut probe).await {
            Ok(outcome) => outcome,
            Err(_) => {
                *status.token_probe_failure.lock() = Some("the token does not answer".to_owned());
                probe.await
            }
        };

        *status.token_probe_failure.lock() = match outcome {
            Ok(Ok(())) => None,
            // The key store reports this one, and clears it as soon as the token has worked again.
            Ok(Err(error)) if error.is_transient() => None,
            Ok(Err(error)) => Some(format!("the token cannot use the hub's wrapping key: {error}")),
            Err(error) => Some(format!("the token cannot be tried: {error}")),
        };
    }
}

impl StatusService {
    /// What is wrong with the token; `None` if its last computation succeeded. Never waits for the token.
    pub fn describe_token_problem(&self) -> Option<String> {
        self.lifecycle.keys.trouble().map(str::to_owned).or_else(|| self.token_probe_failure.lock().clone())
    }
}
