//! How far a log is confirmed, by the rule that `cresset-audit` applies.

use cresset_hub::text::time;
use serde::{Deserialize, Serialize};

/// How far other Member States have confirmed a log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogConfirmation {
    /// Other Member States with an active hub.
    pub of: usize,
    /// How many of them are a majority. Absent if there are fewer than three; one confirmation then counts.
    pub majority: Option<usize>,
    /// The leaves before this index are confirmed.
    pub confirmed_size: u64,
    /// POSIX seconds up to which everything that was logged is confirmed; absent if no leaf is.
    pub confirmed_until: Option<u64>,
    /// The first leaf that needs a confirmation and lacks it. The hubs' periodic leaves need none.
    pub first_unconfirmed: Option<u64>,
    /// The Member States that have not confirmed that leaf.
    pub missing: Vec<String>,
}

impl LogConfirmation {
    /// The confirmations that a leaf needs.
    pub fn needed(&self) -> usize {
        self.majority.unwrap_or(1)
    }

    /// The rule, how far it is met, and what to do, as sentences with options in backticks.
    pub fn explanation(&self) -> Vec<String> {
        let of = self.of;
        let rule = match self.majority {
            Some(majority) => format!(
                "A leaf is confirmed once a majority of the other Member States, {majority} of {of}, have recorded it in \
                 their own logs."
            ),
            None if of == 0 => {
                let alone = "No other Member State has an active hub, so nobody can confirm the log, and an audit gives \
                             SIGNED-ONLY.";
                return vec![alone.to_owned()];
            }
            None => format!(
                "A leaf is confirmed once another Member State has recorded it in its own log. A majority needs at \
                 least three others, and this consortium has {of}, so an audit gives SIGNED-ONLY unless it is run \
                 with `--confirmed-by any`."
            ),
        };
        let until = self.confirmed_until.map(time);
        let extent = match (self.confirmed_size.checked_sub(1), &until) {
            (Some(last), Some(until)) => {
                format!("The log is confirmed up to leaf {last}, and for everything logged until {until}.")
            }
            _ => "No leaf is confirmed yet.".to_owned(),
        };
        let Some(first) = self.first_unconfirmed else {
            return vec![rule, format!("{extent} That covers every record that an audit asks about.")];
        };
        let earlier = until.map(|until| format!(", or end the audit with `--until {until}`")).unwrap_or_default();
        let remedy = format!(
            "Leaf {first} still waits for {}, so an audit gives SIGNED-ONLY. Hubs that are connected confirm within two \
             minutes. Export after that{earlier}.",
            self.missing.join(", ")
        );
        vec![rule, extent, remedy]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_explanation_has_the_rule_the_extent_and_the_remedy() {
        let waiting = LogConfirmation {
            of: 3,
            majority: Some(2),
            confirmed_size: 8,
            confirmed_until: Some(1_790_000_000),
            first_unconfirmed: Some(9),
            missing: vec!["EE".into(), "LU".into()],
        };
        let text = waiting.explanation().join(" ");
        for part in ["2 of 3", "up to leaf 7", "Leaf 9 still waits for EE, LU", "`--until 2026-09-21T14:13:20Z`"] {
            assert!(text.contains(part), "{text}");
        }
        let small = LogConfirmation { of: 2, majority: None, first_unconfirmed: None, ..waiting };
        let text = small.explanation().join(" ");
        assert!(text.contains("`--confirmed-by any`") && !text.contains("waits"), "{text}");
    }
}
