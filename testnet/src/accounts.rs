//! The accounts of test hubs.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::str::FromStr;

use anyhow::{Context, Result};
use serde::Deserialize;

use crate::hub::Hub;

/// The account that suggested commands sign in with.
pub(crate) const DUTY_OFFICER: &str = "duty-officer";

/// For the console: two people who may act, so that one can approve what the other releases, and an auditor.
const STAFF: [(&str, &str, &str); 3] = [
    (DUTY_OFFICER, NATIONAL_CERT, "--kind person --publishes --cleared"),
    ("team-lead", NATIONAL_CERT, "--kind person --publishes --cleared"),
    ("auditor", "Audit Office", "--kind auditor"),
];

/// Each sees a different part of the sample event.
const SAMPLES: [(&str, &str, &str); 3] = [
    ("misp", NATIONAL_CERT, "--kind organisation --publishes"),
    ("analyst", NATIONAL_CERT, "--kind person --cleared"),
    ("hospital", "City Hospital", "--kind constituent --contributes"),
];

const NATIONAL_CERT: &str = "National CERT";

/// Adds the people who sign in to the console of a running hub.
pub(crate) fn create_console_staff_accounts(hub: Hub<'_>) -> Result<()> {
    Account::staff().iter().try_for_each(|account| account.create_and_save_key(hub).map(drop))
}

#[derive(Clone, Debug)]
pub(crate) struct Account {
    pub(crate) name: String,
    organisation: String,
    /// Options for `cresset account add`, separated by spaces.
    options: String,
}

impl Account {
    /// The people who sign in to the console.
    pub(crate) fn staff() -> [Self; 3] {
        STAFF.map(Self::new)
    }

    /// The accounts of `up --samples`.
    pub(crate) fn samples() -> [Self; 3] {
        SAMPLES.map(Self::new)
    }

    fn new((name, organisation, options): (&str, &str, &str)) -> Self {
        Self { name: name.to_owned(), organisation: organisation.to_owned(), options: options.to_owned() }
    }

    /// Creates the account on a running hub. Returns its API key, which is also written to `NAME.key` in the hub's directory.
    pub(crate) fn create_and_save_key(&self, hub: Hub<'_>) -> Result<String> {
        #[derive(Deserialize)]
        struct AccountAddOutput {
            key: String,
        }
        let mut arguments = vec!["--json", "account", "add", &self.name, "--organisation", &self.organisation];
        arguments.extend(self.options.split_whitespace());
        let output = hub.run_cli(&arguments, &[0])?;
        let added: AccountAddOutput = serde_json::from_slice(&output.stdout).context("`account add` printed no key")?;
        let path = hub.site.directory.join(format!("{}.key", self.name));
        let file = std::fs::File::options().write(true).create_new(true).mode(0o600).open(&path);
        file.and_then(|mut file| writeln!(file, "{}", added.key))
            .with_context(|| format!("cannot write `{}`", path.display()))?;
        Ok(added.key)
    }
}

impl FromStr for Account {
    type Err = &'static str;

    /// Reads `NAME OPTIONS`. What follows an `@` in the name is the organisation.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, options) = text.split_once(' ').ok_or("expected a name and options, such as `soc --kind person`")?;
        if name.contains('/') {
            return Err("the account name cannot contain `/`, because it is used for the key file");
        }
        let organisation = name.split_once('@').map_or(NATIONAL_CERT, |(_, domain)| domain);
        Ok(Self::new((name, organisation, options)))
    }
}
