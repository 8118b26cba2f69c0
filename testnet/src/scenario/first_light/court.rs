//! The end of the demo: an auditor checks a rule, and proves the event to an outsider.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use cresset_protocol::ids::ObjectUuid;

use crate::audit;
use crate::fixture::{BEACON_UUID, GROUP_VALUE, RED_VALUE, VICTIM_VALUE};
use crate::network::Network;
use crate::process::Programs;
use crate::story::StepReporter;

pub(super) const AUSTRIA: usize = 0;
pub(super) const LUXEMBOURG: usize = 1;
pub(super) const ESTONIA: usize = 2;

const RULE: &str = "from=AT tlp=red only-to=EE";

/// The exhibits of the event that hubs have written.
pub(super) struct HubExhibits {
    /// Austria's, with all views.
    all_views: PathBuf,
    /// Austria's and Luxembourg's, each with Luxembourg's view alone.
    sent: PathBuf,
    received: PathBuf,
    /// Austria's other objects.
    others: Vec<String>,
}

impl HubExhibits {
    pub(super) fn write(network: &Network<'_>, directory: &Path) -> Result<Self> {
        let write = |hub: usize, name: &str, options: &[&str]| {
            let file = directory.join(name);
            let proof = format!("--proof={}", file.display());
            network.hub(hub).run_text(&[&["show", BEACON_UUID, &proof], options].concat()).map(|_| file)
        };
        let objects = network.hub(AUSTRIA).list_newest_objects()?;

        Ok(Self {
            all_views: write(AUSTRIA, "all-views.exhibit", &[])?,
            sent: write(AUSTRIA, "sent.exhibit", &["--sent-to=LU"])?,
            received: write(LUXEMBOURG, "received.exhibit", &[])?,
            others: objects.into_iter().map(|object| object.uuid).filter(|uuid| uuid != BEACON_UUID).collect(),
        })
    }
}

pub(super) struct Auditor<'a> {
    pub(super) story: &'a StepReporter,
    pub(super) programs: &'a Programs,
    pub(super) consortium: &'a str,
    pub(super) bundles: &'a [PathBuf],
}

impl Auditor<'_> {
    /// Returns the answer in a sentence. The period ends at `until`.
    pub(super) fn check_rule(&self, until: u64) -> Result<String> {
        let question = ["check", "--rule", RULE, "--confirmed-by=any", "--until", &until.to_string()];
        let answer = audit::run_query(self.programs, &self.bundles[AUSTRIA..=AUSTRIA], self.consortium, &question)?;
        self.story.print_text(&format!("cresset-audit check --rule '{RULE}'"));
        self.story.print_quoted(audit::strip_evidence(&answer).trim_end());

        let first_line = answer.lines().next().unwrap_or_default();
        ensure!(first_line.starts_with("HOLDS"), "the rule does not hold:\n{answer}");
        Ok(first_line.to_owned())
    }

    /// Writes the exhibit `out`, with the records of all bundles and the document that Luxembourg was sent.
    pub(super) fn prove_event(&self, from_hubs: &HubExhibits, out: &Path) -> Result<()> {
        let files = [format!("--document={}", from_hubs.sent.display()), format!("--out={}", out.display())];
        audit::run_query(self.programs, self.bundles, self.consortium, &["prove", BEACON_UUID, &files[0], &files[1]])?;

        self.story.print_text(
            "One file holds the event as Luxembourg got it, and the signed records about it. Anybody can verify it with the \
             consortium id alone.",
        );
        self.story.print_quoted(&audit::verify_exhibit(self.programs, out, self.consortium)?);

        let withheld = [RED_VALUE, VICTIM_VALUE];
        for file in [out, &from_hubs.sent, &from_hubs.received] {
            self.check_exhibit(file, GROUP_VALUE, &withheld, &from_hubs.others)?;
        }
        self.check_exhibit(&from_hubs.all_views, RED_VALUE, &[VICTIM_VALUE], &from_hubs.others)
    }

    /// Checks that an exhibit verifies, has the value `enclosed`, and has none of the `withheld` values and `other` objects.
    fn check_exhibit(&self, file: &Path, enclosed: &str, withheld: &[&str], others: &[String]) -> Result<()> {
        audit::verify_exhibit(self.programs, file, self.consortium)?;

        let bytes = std::fs::read(file)?;
        let has = |sought: &[u8]| bytes.windows(sought.len()).any(|window| window == sought);
        ensure!(has(enclosed.as_bytes()), "`{}` lacks {enclosed}", file.display());
        for value in withheld {
            ensure!(!has(value.as_bytes()), "`{}` reveals {value}", file.display());
        }
        for uuid in others {
            let is_named = has(uuid.as_bytes()) || has(&ObjectUuid::parse_hyphenated(uuid)?.0);
            ensure!(!is_named, "`{}` names the object {uuid}", file.display());
        }
        Ok(())
    }
}
