//! The groups and examples of `--help`.

use std::sync::LazyLock;

use cresset_cli::HelpLayout;

pub(super) static HELP: LazyLock<HelpLayout> = LazyLock::new(|| {
    let examples = [EXAMPLES, cresset_control::help::EXAMPLES].concat();
    HelpLayout { groups: GROUPS, examples: examples.concat().leak() }
});

const EXAMPLES: &[&[&str]] = &[
    NODE_EXAMPLES,
    cresset_analysis::commands::EXAMPLES,
    cresset_alerts::commands::EXAMPLES,
    cresset_attachments::commands::EXAMPLES,
    cresset_feeds::commands::EXAMPLES,
    cresset_constituents::commands::EXAMPLES,
    cresset_report::commands::EXAMPLES,
    cresset_matching::commands::EXAMPLES,
    cresset_notify::commands::EXAMPLES,
    cresset_proposals::commands::EXAMPLES,
    cresset_misp::commands::EXAMPLES,
    cresset_transfer::commands::EXAMPLES,
    cresset_taxii::commands::EXAMPLES,
    cresset_csaf::commands::EXAMPLES,
    cresset_siem::commands::EXAMPLES,
    cresset_lake::commands::EXAMPLES,
];

const GROUPS: &[(&str, &[&str])] = &[
    ("Find", &["list", "search", "lookup", "show", "object", "match", "report"]),
    ("Respond", &["inbox", "alert", "case", "sharing"]),
    ("Share", &["publish", "review", "withdraw", "subject", "policy", "transfer"]),
    ("Connect your tools", &["account", "connector", "blocklist", "reference"]),
    ("Operate", &["status", "doctor", "run", "hub", "peer", "roster", "log", "audit"]),
];

const NODE_EXAMPLES: &[&str] = &[
    "cresset hub init --consortium consortium.id",
    "cresset hub enrol request --consortium consortium.id --country AT --domain hub-at.example --endpoint hub-at.example:7443 \
         --evidence act.pdf --recovery-key-out recovery.key -o hub-at.request",
    "cresset hub enrol finish hub-at.welcome",
    "cresset hub enrol finish --desk desk.example:7480",
    "cresset hub enrol check-recovery-key recovery.key",
    "cresset hub config check",
    "cresset hub config feeds",
    "cresset run --config /etc/cresset/cresset.toml",
    "cresset run --gateway",
    "cresset hub migrate --to postgres",
    "cresset connector openapi > openapi.json",
    "cresset doctor",
    "cresset hub keys",
    "cresset hub keys --cbom > hub.cdx.json",
    "cresset hub backup /var/backups/cresset --keep 30d",
    "cresset hub backup /var/backups/cresset --verify",
    "cresset hub restore /var/backups/cresset --consortium consortium.id",
    "cresset hub recover --recovery-key recovery.key --welcome hub-at.welcome",
    "cresset hub recover --recovery-key recovery.key --new-token --request hub-at.request",
];
