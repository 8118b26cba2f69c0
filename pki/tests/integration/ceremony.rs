//! The founding ceremony, step by step, and each way in which a step can be wrong.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use assert_cmd::Command;
use tempfile::TempDir;

use crate::support::Consortium;

const OFFICERS: [&str; 3] = ["officer-1", "officer-2", "officer-3"];

/// The shared ceremony directory and one directory per key holder.
struct Ceremony(TempDir);

impl Ceremony {
    fn new() -> Self {
        let this = Self(tempfile::tempdir().unwrap());
        for name in OFFICERS.into_iter().chain(["root", "issuing"]) {
            let role = if name.starts_with("officer") { format!("role = \"{name}\"\n") } else { String::new() };
            this.write(
                &format!("{name}.d/holder.toml"),
                &format!("{role}[keystore]\nkind = \"file\"\ndirectory = \"keys\"\n"),
            );
        }
        this.write("folder/plan.toml", "name = \"Test\"\nofficers = [\"officer-1\", \"officer-2\", \"officer-3\"]\n");
        this
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.0.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn run(&self, arguments: &str, code: i32) -> String {
        let mut command = Command::new(env!("CARGO_BIN_EXE_cresset-pki"));
        let output =
            command.current_dir(self.0.path()).arg("ceremony").args(arguments.split_whitespace()).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{arguments}: {text}");
        text.into_owned()
    }

    fn refuse(&self, arguments: &str, code: i32, reason: &str) {
        let text = self.run(arguments, code);
        assert!(text.contains(reason), "{arguments}: {text}");
    }

    fn copy(&self, from: &str, to: &str) {
        fs::copy(self.0.path().join(from), self.0.path().join(to)).unwrap();
    }

    fn remove(&self, path: &str) {
        fs::remove_file(self.0.path().join(path)).unwrap();
    }

    fn keys(&self) {
        OFFICERS
            .iter()
            .for_each(|officer| drop(self.run(&format!("keys folder --officer {officer}.d/holder.toml"), 0)));
        self.run("keys folder --issuing issuing.d/holder.toml", 0);
    }

    fn sign(&self) {
        OFFICERS
            .iter()
            .for_each(|officer| drop(self.run(&format!("sign folder --officer {officer}.d/holder.toml --yes"), 0)));
    }
}

#[test]
fn each_step_waits_for_the_one_before_and_names_who_is_missing() {
    let ceremony = Ceremony::new();
    ceremony.refuse(
        "draft folder --root root.d/holder.toml",
        5,
        "keys are missing from: officer-1, officer-2, officer-3, issuing",
    );
    ceremony.refuse("keys folder --officer root.d/holder.toml", 2, "has no `role`");
    ceremony.keys();
    ceremony.refuse("status folder", 0, "Next: root:");
    ceremony.refuse("sign folder --officer officer-1.d/holder.toml --yes", 5, "missing from: root");
    ceremony.run("draft folder --root root.d/holder.toml", 0);
    ceremony.refuse("sign folder --officer officer-1.d/holder.toml", 2, "not confirmed");
    ceremony.refuse("finish folder", 5, "signatures are missing from: officer-1, officer-2, officer-3");
    ceremony.sign();
    ceremony.refuse("finish folder", 0, "Founded `Test`");
    ceremony.refuse("status folder", 0, "the consortium is founded");
    // The chain in the folder may have grown: it is not put back to version 0.
    ceremony.refuse("finish folder", 1, "already exists");
    // The id that the officer saw is saved locally. A file named like an id does not override it.
    let id = fs::read_to_string(ceremony.0.path().join("officer-1.d/consortium.id")).unwrap();
    ceremony.write(id.trim(), &"00".repeat(32));
    ceremony.refuse(&format!("verify folder/transcript.cbor --consortium {}", id.trim()), 0, "the one you named");
    ceremony.refuse("verify folder/transcript.cbor --consortium folder/consortium.id", 0, "the one you named");
    ceremony.refuse(
        &format!("verify folder/transcript.cbor --consortium {}", "00".repeat(32)),
        9,
        "belongs to consortium",
    );

    // Keys that already sign rosters cannot found another consortium.
    ceremony.write("other/plan.toml", "name = \"Other\"\nofficers = [\"officer-1\"]\n");
    ceremony.refuse("keys other --officer officer-1.d/holder.toml", 7, "have signed a roster already");
}

#[test]
fn whoever_works_with_other_files_is_noticed() {
    let ceremony = Ceremony::new();
    ceremony.keys();

    // The plan changes after the keys were created.
    ceremony.copy("folder/plan.toml", "plan.toml");
    ceremony.write(
        "folder/plan.toml",
        "name = \"Test\"\nofficers = [\"officer-1\", \"officer-2\", \"officer-3\"]\nquorum = 3\n",
    );
    ceremony.refuse(
        "draft folder --root root.d/holder.toml",
        9,
        "is based on a different plan or different earlier steps",
    );
    ceremony.copy("plan.toml", "folder/plan.toml");

    // One officer's step in the place of another's.
    ceremony.copy("folder/officer-2.keys", "kept");
    ceremony.copy("folder/officer-1.keys", "folder/officer-2.keys");
    ceremony.refuse(
        "draft folder --root root.d/holder.toml",
        9,
        "the file for `officer-2` holds a step of `officer-1`",
    );
    ceremony.copy("kept", "folder/officer-2.keys");

    // Keys that were made again after the root had written them into the roster.
    ceremony.run("draft folder --root root.d/holder.toml", 0);
    ceremony.remove("folder/officer-3.keys");
    fs::remove_dir_all(ceremony.0.path().join("officer-3.d/keys")).unwrap();
    ceremony.remove("officer-3.d/encryption.key");
    ceremony.run("keys folder --officer officer-3.d/holder.toml", 0);
    ceremony.refuse(
        "sign folder --officer officer-1.d/holder.toml --yes",
        9,
        "the step of `root` is based on a different plan or different earlier steps",
    );

    // An impostor's draft is in the directory before the real root's turn.
    ceremony.refuse("draft folder --root issuing.d/holder.toml", 9, "was not made with your keys");

    // The root's holder repeats the step, and the ceremony goes on.
    ceremony.remove("folder/root.draft");
    ceremony.run("draft folder --root root.d/holder.toml", 0);
    ceremony.sign();
    ceremony.run("finish folder", 0);
}

/// Seeded single-byte mutations of a transcript must all fail verification.
#[test]
fn no_changed_transcript_verifies() {
    let ceremony = Ceremony::new();
    ceremony.keys();
    ceremony.run("draft folder --root root.d/holder.toml", 0);
    ceremony.sign();
    ceremony.run("finish folder", 0);
    let path = ceremony.0.path().join("folder/transcript.cbor");
    let good = fs::read(&path).unwrap();
    for seed in 0..60_u64 {
        let place = (seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16) as usize % good.len();
        let mut bytes = good.clone();
        bytes[place] ^= 1 << (seed % 8);
        fs::write(&path, bytes).unwrap();
        let text = ceremony.run("verify folder/transcript.cbor --consortium folder/consortium.id", 9);
        assert!(text.contains("error: "), "byte {place}: {text}");
    }
}

/// `ceremony found` resumes an interrupted ceremony.
#[test]
fn a_ceremony_that_broke_off_goes_on() {
    let ceremony = Ceremony::new();
    ceremony.keys();
    let found = "found --plan folder/plan.toml --root root.d/holder.toml --issuing issuing.d/holder.toml \
                 --officer officer-1.d/holder.toml --officer officer-3.d/holder.toml --out folder";
    ceremony.refuse(found, 2, "not those of the plan");
    let found = format!("{found} --officer officer-2.d/holder.toml");
    ceremony.refuse(&found, 0, "Founded `Test`");
    ceremony.refuse(&found, 1, "already exists");
}

#[test]
fn founders_cannot_share_a_pin() {
    let consortium = Consortium::empty();
    fs::write(consortium.path("plan.toml"), "name = \"Test\"\nofficers = [\"officer-1\"]\ndesk = \"manual\"\n")
        .unwrap();
    let write_pin = |name: &str, pin: &str| {
        let path = consortium.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, pin).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
    };
    for role in ["officer-1", "issuing", "root"] {
        write_pin(&format!("out/{role}/pin"), &format!("pin of {role}"));
    }
    write_pin("out/shared", "everybody knows this");

    let found = |options: &str, code| consortium.run(&format!("found plan.toml --key-files --out out {options}"), code);
    assert!(found("--pin-file ../shared", 2).contains("`officer-1` and `issuing` would have the same PIN"));
    assert!(found("--pin-file pin --so-pin-file ../shared", 2).contains("the same PIN"));
    assert!(!consortium.path("out/officer-1/holder.toml").exists());

    assert!(found("--pin-file pin --so-pin-file pin", 0).contains("Founded"));
}
