//! The consortium id of an auditor's working directory.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use assert_cmd::Command;

use super::write;
use crate::support::story::AuditFixture;

const UNANCHORED: i32 = 20;

#[test]
fn the_id_comes_from_a_private_working_directory_and_never_from_the_records() {
    let story = AuditFixture::told();
    let workdir = tempfile::tempdir().unwrap();
    let records = workdir.path().join("records");
    write(&story.export(0), &records);

    let prepare = |directory: &Path, mode| {
        fs::write(directory.join("consortium.id"), story.consortium.id.to_string()).unwrap();
        fs::write(directory.join("cresset-pki.toml"), "").unwrap();
        fs::set_permissions(directory.join("cresset-pki.toml"), Permissions::from_mode(mode)).unwrap();
    };
    let replay_in = |directory: &Path, options: &[&str]| {
        let mut command = Command::cargo_bin("cresset-audit").unwrap();
        command
            .current_dir(directory)
            .arg("replay")
            .arg(&records)
            .args(options)
            .output()
            .unwrap()
            .status
            .code()
            .unwrap()
    };

    prepare(&records, 0o600);
    assert_eq!([replay_in(workdir.path(), &[]), replay_in(&records, &[])], [UNANCHORED; 2]);
    prepare(workdir.path(), 0o644);
    assert_eq!(replay_in(workdir.path(), &[]), UNANCHORED);

    prepare(workdir.path(), 0o600);
    assert_eq!(replay_in(workdir.path(), &[]), 0);
    assert_eq!(replay_in(workdir.path(), &["--consortium", &"ab".repeat(32)]), UNANCHORED);

    for arguments in [&["verify", "file"][..], &["evidence", "verify", "file", "--roster", "file"]] {
        let output = Command::cargo_bin("cresset-audit").unwrap().current_dir(workdir.path()).args(arguments).output();
        assert!(String::from_utf8_lossy(&output.unwrap().stderr).contains("--consortium"));
    }
}
