//! Tests of the binary: exit codes, the result digest, and paths that are not bundles.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests fail loudly")]

mod alerts;
mod archives;
mod check;
mod confirmation;
mod directories;
mod exhibits;
mod matches;
mod months;
mod page;
mod questions;
mod timestamps;
mod titles;
mod transfers;
mod watch;
mod workdir;

use std::fs::Permissions;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use assert_cmd::Command;
use cresset_audit::source::InMemoryBundle;
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use crate::support::story::AuditFixture;

fn write(bundle: &InMemoryBundle, dir: &Path) {
    for (path, content) in &bundle.0 {
        let path = dir.join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
}

fn run(dir: &Path, args: &[&str]) -> (i32, String, String) {
    let output = Command::cargo_bin("cresset-audit").unwrap().arg("replay").arg(dir).args(args).output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

#[test]
fn the_command_names_its_result_and_exits_with_the_verdict() {
    let story = AuditFixture::told();
    let dir = tempfile::tempdir().unwrap();
    write(&story.export(0), dir.path());
    let id = story.consortium.id.to_string();
    let (code, json, stderr) = run(dir.path(), &["--consortium", &id, "--json"]);
    assert_eq!(code, 0, "{stderr}");
    assert!(stderr.contains(&HEXLOWER.encode(&Sha256::digest(&json))), "{stderr}");
    assert!(!json.contains(dir.path().to_str().unwrap()));
    let of_lu = |more: &[&str]| run(dir.path(), &[&["--consortium", &id, "--hub", "LU"], more].concat());
    assert_eq!(of_lu(&["--require", "stale"]).0, 12);
    let (code, text, _) = of_lu(&["--public-only"]);
    assert!(code == 10 && text.starts_with("SIGNED-ONLY: "), "{text}");
    assert_eq!(of_lu(&["--public-only", "--require", "signed-only"]).0, 0);
    assert_eq!(run(dir.path(), &[]).0, 20);
    assert_eq!(run(dir.path(), &["--consortium", "00"]).0, 2);
    let report = dir.path().with_extension("txt");
    assert_eq!(run(dir.path(), &["--consortium", &id, "--report", report.to_str().unwrap()]).0, 0);
    assert!(std::fs::read_to_string(&report).unwrap().contains("Limits of this evidence"));
    std::fs::remove_file(report).unwrap();
    assert_eq!(run(dir.path(), &["--consortium", &id, "--policy", "/nonexistent"]).0, 1);
}

#[test]
fn stray_files_and_the_same_bundle_twice_do_not_change_the_result() {
    let story = AuditFixture::told();
    let dir = tempfile::tempdir().unwrap();
    write(&story.export(0), dir.path());
    let id = story.consortium.id.to_string();
    let (_, untouched, _) = run(dir.path(), &["--consortium", &id, "--json"]);
    let strays = [
        ".DS_Store",
        "._manifest.cbor",
        "report.txt",
        "__MACOSX/roster/._00000000.cbor",
        "logs/.DS_Store",
        "logs/desktop.ini",
        "policy/Thumbs.db",
        "roster/00000001 (copy).cbor",
        "roster/00000001.cbor.bak",
    ];
    write(&InMemoryBundle(strays.map(|path| (path.to_owned(), b"stray".to_vec())).into()), dir.path());
    symlink("/nonexistent", dir.path().join("policy/more")).unwrap();
    let (code, json, stderr) = run(dir.path(), &[dir.path().to_str().unwrap(), "--consortium", &id, "--json"]);
    assert_eq!((code, json), (0, untouched));
    assert!(stderr.contains("counts once"), "{stderr}");
}

#[test]
fn a_usage_mistake_gets_cause_and_remedy_and_no_verdict() {
    let story = AuditFixture::begin();
    let root = tempfile::tempdir().unwrap();
    let at = |path: &str| root.path().join(path);
    let refused = |path: &str, cause: &str, hint: &str| {
        let (code, stdout, stderr) = run(&at(path), &["--consortium", &story.consortium.id.to_string()]);
        let told = stderr.split_once("\nhint: ").is_some_and(|(a, b)| a.contains(cause) && b.contains(hint));
        assert!(code == 2 && stdout.is_empty() && told, "{path}: exit {code}\n{stdout}{stderr}");
    };
    let bundle = story.export(0);
    for name in ["unpacked/at", "interrupted", "linked-file", "linked-directory", "locked"] {
        write(&bundle, &at(name));
    }
    refused("mistyped", "does not exist", "check the path");
    refused("unpacked", "is not a bundle", "unpacked/at");
    refused("unpacked/at/logs", "is not a bundle", "name the whole bundle");
    refused("unpacked/at/manifest.cbor", "is a file", "name the whole bundle");
    std::fs::write(at("at.zip"), b"PK\x03\x04").unwrap();
    refused("at.zip", "is an archive", "unpack it");
    std::fs::write(at("at.tar"), [&[0; 257][..], b"ustar"].concat()).unwrap();
    refused("at.tar", "is damaged", "copy the archive again");
    std::fs::create_dir(at("empty")).unwrap();
    refused("empty", "no manifest.cbor", "cresset audit export");
    std::fs::remove_file(at("interrupted/manifest.cbor")).unwrap();
    refused("interrupted", "no manifest.cbor", "was interrupted");
    for (name, part) in [("linked-file", "roster/00000000.cbor"), ("linked-directory", "roster")] {
        std::fs::rename(at(name).join(part), at(name).join("moved")).unwrap();
        symlink(at(name).join("moved"), at(name).join(part)).unwrap();
        refused(name, "is not a regular file", "cp -rL");
    }
    let locked = at("locked/roster/00000000.cbor");
    std::fs::set_permissions(&locked, Permissions::from_mode(0o000)).unwrap();
    // Permissions do not stop root.
    if std::fs::read(&locked).is_err() {
        refused("locked", "roster/00000000.cbor` cannot be read", "permissions");
    }
    let mut later = bundle.clone();
    crate::support::with_manifest(&mut later, |manifest| manifest.layout += 1);
    write(&later, &at("later"));
    refused("later", "unknown bundle layout", "as new as the hub");
}
