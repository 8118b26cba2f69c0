//! Every frozen release against the current programs (`testnet/releases/README.md`). One test a transcript, so that they run in parallel.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a failure here is the test's")]

use std::path::PathBuf;
use std::process::Command;

fn folder() -> PathBuf {
    cresset_test_support::repository_root().join("testnet/releases")
}

/// A release from before a feature has no transcript of it.
fn check(transcript: &str, flags: &[&str]) {
    let folders = std::fs::read_dir(folder()).unwrap().map(|entry| entry.unwrap().path());
    let has_transcript = |path: &PathBuf| path.join(transcript).with_extension("transcript").exists();
    let releases: Vec<PathBuf> = folders.filter(|path| !path.ends_with("recipe")).filter(has_transcript).collect();
    assert!(!releases.is_empty());
    for release in releases {
        let mut command = Command::new(env!("CARGO_BIN_EXE_cresset-testnet"));
        let output =
            command.args(["release", "check", "--only", transcript]).args(flags).arg(&release).output().unwrap();
        assert!(output.status.success(), "{}:\n{}", release.display(), String::from_utf8_lossy(&output.stderr));
        // It names what was checked, or skipped for want of PostgreSQL.
        print!("{}", String::from_utf8_lossy(&output.stdout));
    }
}

macro_rules! transcripts {
    ($($test:ident: $name:literal,)*) => {
        $(
            #[test]
            fn $test() {
                check($name, &[]);
            }
        )*

        #[test]
        fn every_transcript_of_the_recipe_has_a_test() {
            for entry in std::fs::read_dir(folder().join("recipe")).unwrap() {
                let name = entry.unwrap().file_name().into_string().unwrap();
                assert!(name.strip_suffix(".transcript").is_none_or(|name| [$($name),*].contains(&name)), "{name}");
            }
        }
    };
}

mod slow {
    use super::*;

    transcripts! {
        commands_flags_routes_and_configuration_keys_still_exist: "interface",
        the_data_directory_opens_whole: "data",
        a_running_hub_keeps_its_json_fields_routes_and_metrics: "hub",
        the_backup_restores: "backup",
        the_journal_overrides_an_older_backup: "journal",
        the_recovery_file_replaces_a_lost_token: "escrow",
        the_bundles_give_their_verdict: "audit",
        the_pki_files_still_work: "pki",
        officers_finish_a_proposal_from_a_packet_and_through_a_hub: "packets",
        cursors_connectors_and_the_lake_continue: "positions",
        the_https_api_and_the_console_keep_their_answers: "gateways",
        transfers_matching_and_attachments_continue: "exchange",
        the_postgresql_dump_opens_whole: "postgres",
    }

    #[test]
    fn the_data_directory_opens_whole_after_kills_during_its_migration() {
        check("data", &["--killed"]);
    }

    #[test]
    fn the_postgresql_dump_opens_whole_after_kills_during_its_migration() {
        check("postgres", &["--killed"]);
    }
}
