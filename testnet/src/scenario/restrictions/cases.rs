//! One test case for each command that restricts something.

use self::DataLossExtent::{Database, Everything};
use self::Probe::{Accepts, Prints, Serves};

/// What is lost before a restore, from least to most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DataLossExtent {
    /// Only `db/`.
    Database,
    /// The data directory, while the fence directory is on another disk.
    DataDirectory,
    /// Both, as with the default settings.
    DataAndFence,
    /// Also the backup directory, of which a copy from before the restrictions is left.
    Everything,
}

/// A check whose result changes when the restriction is applied.
#[derive(Clone, Debug)]
pub(super) enum Probe {
    /// Whether a constituent with a need to know gets the value of this sample.
    Serves(&'static str),
    /// Whether the first key of this account works.
    Accepts(&'static str),
    /// Whether this command prints this text.
    Prints(&'static str, &'static str),
}

/// A restricting command with its setup and probe. In commands, a leading `LU` selects that hub, and `$ID` is the value at `id`.
#[derive(Clone, Debug)]
pub(super) struct RestrictionCase {
    /// Runs before the backup.
    pub(super) setup: Vec<String>,
    /// A JSON pointer into the output of a setup command.
    pub(super) id: Option<&'static str>,
    /// Runs after the backup.
    pub(super) command: String,
    pub(super) probe: Probe,
    /// The largest loss that the restriction survives. After a larger one, `restore` must name the command.
    pub(super) survives: Option<DataLossExtent>,
}

impl RestrictionCase {
    fn new(order: &str, probe: Probe) -> Self {
        Self {
            setup: Vec::new(),
            id: None,
            command: order.to_owned(),
            probe,
            survives: Some(DataLossExtent::DataAndFence),
        }
    }

    fn with_setup(mut self, line: &str) -> Self {
        self.setup.push(line.to_owned());
        self
    }

    fn with_setup_capturing_id(self, line: &str, pointer: &'static str) -> Self {
        Self { id: Some(pointer), ..self.with_setup(line) }
    }

    fn with_published_sample(self, name: &str) -> Self {
        self.with_setup_capturing_id(&format!("publish {name}.json"), "/objects/0/uuid")
    }

    fn with_account_id(self, name: &str) -> Self {
        self.with_setup_capturing_id(&format!("account list --search {name}"), "/accounts/0/id")
    }

    fn expect_to_survive(self, loss: DataLossExtent) -> Self {
        Self { survives: Some(loss), ..self }
    }

    /// Marks a decision that a restore may safely undo: nothing is served, and the operator is asked again.
    fn allow_undo_by_restore(self) -> Self {
        Self { survives: None, ..self }
    }
}

/// Restrictions that leave the hub connected to its peers.
pub(super) fn build_non_isolating_restriction_cases() -> Vec<RestrictionCase> {
    [
        block_list_cases(),
        build_object_restriction_cases(),
        build_key_and_account_cases(),
        build_operator_decision_cases(),
    ]
    .concat()
}

/// Restrictions that isolate the hub, so that only the journal can restore them.
pub(super) fn build_hub_isolating_restriction_cases() -> Vec<RestrictionCase> {
    vec![
        RestrictionCase::new("peer block EE --reason test", Prints("status", "peer unblock EE")),
        RestrictionCase::new("roster crl import issuing.crl", Prints("--json peer list", "\"connected\"")),
        RestrictionCase::new("sharing stop --reason test", Prints("status", "releases are stopped")),
        RestrictionCase::new(
            "hub leave --confirm $ID --reason test --out departure",
            Prints("hub leave --dry-run", "as requested by"),
        )
        .with_setup_capturing_id("hub leave --dry-run", "/domain"),
    ]
}

/// An officer's suspension, which the other hubs pass back.
pub(super) fn suspension_cases() -> Vec<RestrictionCase> {
    vec![
        RestrictionCase::new("roster import suspension", Prints("peer list", "suspended"))
            .expect_to_survive(Everything),
    ]
}

/// The cases of commands that withdraw, erase, hold or restrict objects.
fn build_object_restriction_cases() -> Vec<RestrictionCase> {
    let logged = logged_object_cases().into_iter().map(|case| case.expect_to_survive(Everything));
    logged.chain(local_object_cases()).collect()
}

/// Restrictions that are in the hub's log. Its peers hold that too, so they survive any loss.
fn logged_object_cases() -> Vec<RestrictionCase> {
    let withdraw = |sample, class: &str| {
        RestrictionCase::new(&format!("withdraw $ID --class {class} --reason test"), Serves(sample))
            .with_published_sample(sample)
    };

    vec![
        withdraw("unshared-error", "error"),
        withdraw("unshared-personal", "personal-data"),
        withdraw("unshared-source", "source-protection"),
        withdraw("unshared-legal", "legal-order"),
        withdraw("shared", "error"),
        RestrictionCase::new("publish tightened-2.json", Serves("tightened")).with_published_sample("tightened"),
        RestrictionCase::new("publish kept-2.json", Serves("kept")).with_setup("publish kept.json --matchable"),
        RestrictionCase::new("subject erase erased.example --reason test --yes", Serves("erased"))
            .with_published_sample("erased"),
        RestrictionCase::new("subject rectify wrong.example --to right.example --reason test --yes", Serves("wrong"))
            .with_published_sample("wrong"),
        RestrictionCase::new("alert clear $ID", Prints("alert show $ID", "all-clear"))
            .with_setup_capturing_id("alert send --title Outage --severity low --label green", "/id"),
    ]
}

/// Restrictions that depend on the hub's own disks.
fn local_object_cases() -> Vec<RestrictionCase> {
    vec![
        RestrictionCase::new("subject erase received.example --reason test --yes", Serves("received"))
            .with_setup("LU publish received.json"),
        RestrictionCase::new("policy adopt national.cedar --reason test", Serves("public"))
            .with_published_sample("public"),
        RestrictionCase::new("object legal-hold add $ID --ground court", Prints("object legal-hold list", "$ID"))
            .with_published_sample("untouched"),
        RestrictionCase::new("object legal-hold remove $ID --reason test", Prints("object legal-hold list", "$ID"))
            .with_published_sample("released")
            .with_setup("object legal-hold add $ID --ground court"),
        RestrictionCase::new("peer contacts erase", Prints("peer contacts", "Duty desk"))
            .with_setup("peer contacts state contacts.toml")
            .expect_to_survive(Database),
        RestrictionCase::new("match refresh", Prints("--json match list", "$ID"))
            .with_setup_capturing_id("match refresh", "/id")
            .expect_to_survive(Database),
    ]
}

fn build_key_and_account_cases() -> Vec<RestrictionCase> {
    vec![
        RestrictionCase::new("connector csaf key --replace", Prints("--json connector csaf key", "$ID"))
            .with_setup_capturing_id("connector csaf key", "/fingerprint"),
        RestrictionCase::new(
            "transfer key --replace --out new.key",
            Prints("--json transfer key --out new.key", "$ID"),
        )
        .with_setup_capturing_id("transfer key --out old.key", "/fingerprint"),
        RestrictionCase::new("account disable $ID", Accepts("disabled")).with_account_id("disabled"),
        RestrictionCase::new("account remove $ID", Accepts("removed")).with_account_id("removed"),
        RestrictionCase::new("account key $ID --at-once", Accepts("rotated")).with_account_id("rotated"),
        RestrictionCase::new("account revoke $ID alerts", Prints("account list", "alerts"))
            .with_setup("account add officer --kind person --organisation CERT --alerts")
            .with_account_id("officer"),
        RestrictionCase::new("account assets $ID --clear", Prints("account assets $ID", "grid.example"))
            .with_setup("account add grid --kind constituent --organisation Grid --need-to-know")
            .with_account_id("grid")
            .with_setup("account assets $ID --domain grid.example"),
        RestrictionCase::new("account email $ID --clear", Prints("account export", "soc@"))
            .with_account_id("grid")
            .with_setup("account email $ID soc@mail.example"),
        RestrictionCase::new("account import narrowed.csv", Prints("account export --search grid", "yes")),
    ]
}

fn block_list_cases() -> Vec<RestrictionCase> {
    vec![
        RestrictionCase::new(
            "blocklist benign add resolver.example --reason test",
            Prints("blocklist benign list", "resolver.example"),
        ),
        RestrictionCase::new(
            "blocklist benign import warninglist.json --reason test",
            Prints("blocklist benign list", "Popular"),
        ),
        RestrictionCase::new(
            "blocklist benign remove hacked.example",
            Prints("blocklist benign list", "hacked.example"),
        )
        .with_setup("blocklist benign allow hacked.example --reason test"),
        RestrictionCase::new("blocklist reject LU --reason test", Prints("--json blocklist status", "\"rejected\": 1"))
            .with_setup("blocklist limit LU 0 --reason test")
            .with_setup("LU publish growth.json"),
        RestrictionCase::new("blocklist sites reject EE --reason test", Prints("blocklist sites list", "refused")),
        RestrictionCase::new(
            "blocklist sites add bank.example --reason test",
            Prints("blocklist sites list", "bank.example"),
        )
        .expect_to_survive(Everything),
        RestrictionCase::new(
            "blocklist sites remove closed.example --reason test",
            Prints("blocklist sites list", "closed.example"),
        )
        .with_setup("blocklist sites add closed.example --reason test")
        .expect_to_survive(Everything),
        RestrictionCase::new("blocklist limit AT 77 --reason test", Prints("blocklist status", " 77 ")),
    ]
}

/// Lists test cases for whether an operator's decision survives a restore from backup. Each has the command that
/// decides, and a probe: another command, and text whose presence in its output shows the decision's effect. The
/// setup creates the waiting item, and reads `$ID` from JSON output at the given path. A command that begins with
/// `LU` runs at Luxembourg's hub.
fn build_operator_decision_cases() -> Vec<RestrictionCase> {
    vec![
        // Decline another hub's query about a value.
        RestrictionCase::new("match reject $ID", Prints("match list", "declined"))
            .with_setup_capturing_id("LU match ask 203.0.113.7 --to AT --wait 0s", "/id"),
        // Cancel a delayed publish. Only one that will still go out is listed with a time, which ends in `Z`.
        RestrictionCase::new("publish undo $ID", Prints("review waiting", "Z "))
            .with_setup("publish undone.json --hold 1h")
            .with_setup_capturing_id("review waiting", "/holds/0/id")
            .expect_to_survive(Everything),
        // A restore may undo the remaining decisions: nothing is served, and the operator is asked again.
        RestrictionCase::new("review reject $ID --reason test", Prints("review list", "dropped"))
            .with_setup("publish dropped.json")
            .with_setup_capturing_id("review list", "/cases/0/id")
            .allow_undo_by_restore(),
        RestrictionCase::new("review answer $ID --label amber+strict --reason test", Prints("review list", "answered"))
            .with_setup("publish answered.json")
            .with_setup_capturing_id("review list", "/cases/1/id")
            .allow_undo_by_restore(),
        RestrictionCase::new(
            "review contribution reject $ID --reason test",
            Prints("review contribution list", "submitted"),
        )
        .with_setup_capturing_id("review contribution list", "/contributions/0/id")
        .allow_undo_by_restore(),
        // Confirm the destruction of a copy that another hub has withdrawn by legal order.
        RestrictionCase::new("object withdrawals confirm $ID", Prints("object withdrawals $ID", "a person decides"))
            .with_setup_capturing_id("LU publish confirmed.json", "/objects/0/uuid")
            .with_setup("show $ID")
            .with_setup("LU withdraw $ID --class legal-order --reason test")
            .allow_undo_by_restore(),
    ]
}
