//! The origin's national rules: adopting them, and answering what they make wait.

use std::process::Command;

use anyhow::{Context, Result};

use super::hubs::{Hubs, array_items};
use super::step::Member;
use crate::hub::PENDING;
use crate::process::run_expecting_exit_codes;

/// A `sharing.toml` with one rule, and the cause under which objects wait for it.
pub(super) struct Rule {
    table: &'static str,
    pub(super) cause: &'static str,
}

pub(super) const SECOND_PERSON: Rule = Rule {
    table: "[[limit]]\nid = 'four-eyes'\nat_least = 'amber'\nsecond_person = true\n",
    cause: "second-person:four-eyes",
};
pub(super) const LIMIT: Rule = Rule {
    table: "[[limit]]\nid = 'near'\nat_least = 'amber'\nonly_to = ['EE', 'constituents', 'misp-servers']\n",
    cause: "recall:near",
};
pub(super) const SHARE: Rule = Rule {
    table: "[[share]]\nid = 'neighbour'\nsource = ['operators']\nup_to = 'amber'\nto = ['LU']\n",
    cause: "share:neighbour",
};

/// The Unix users at the origin. The operator publishes and adopts.
#[derive(Clone, Copy)]
pub(super) enum User {
    Operator,
    Colleague,
}

impl Rule {
    pub(super) fn adopt(&self, hubs: &Hubs<'_>) -> Result<()> {
        let folder = hubs.hub(Member::At).site.directory.join("policy");
        std::fs::create_dir_all(&folder)?;
        std::fs::write(folder.join("sharing.toml"), self.table)?;

        let folder = folder.to_str().context("the path is not UTF-8")?;
        User::Operator.order(hubs, &["policy", "adopt", folder])
    }
}

impl User {
    /// Approves or rejects all that waits for a cause, if anything does.
    pub(super) fn answer(self, hubs: &Hubs<'_>, verb: &str, cause: &str) -> Result<()> {
        let inbox = hubs.run_command(Member::At, "inbox")?;
        if !array_items(&inbox["groups"]).any(|group| group["cause"] == cause) {
            return Ok(());
        }
        self.order(hubs, &["inbox", verb, "--cause", cause])
    }

    /// Gives an order at the origin, which may then wait for signing or for another person.
    pub(super) fn order(self, hubs: &Hubs<'_>, arguments: &[&str]) -> Result<()> {
        let hub = hubs.hub(Member::At);
        let mut command = match self {
            Self::Operator => hub.command(arguments),
            Self::Colleague => {
                let mut as_nobody = Command::new("setpriv");
                as_nobody.args(["--reuid=65534", "--inh-caps=+dac_override", "--ambient-caps=+dac_override"]);
                as_nobody.arg(hub.programs.directory().join("cresset"));
                hub.configure_command(as_nobody, arguments)
            }
        };
        run_expecting_exit_codes(command.args(["--reason", "exercise"]), &[0, PENDING]).map(drop)
    }
}
