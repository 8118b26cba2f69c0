//! Working directories: `init`, `continue` and `status` must keep the safeguards of the individual commands.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::support::{Consortium, now};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

const OFFICERS: [&str; 3] = ["officer-1", "officer-2", "officer-3"];
const YES: &str = "yes\ny\nYES\nyes\n";

/// Everybody has run `init`; the exchange folder is `public`.
fn drafted() -> Consortium {
    let consortium = Consortium::empty();
    fs::create_dir(consortium.path("public")).unwrap();
    fs::write(
        consortium.path("public/plan.toml"),
        format!("name = \"Test\"\nofficers = {OFFICERS:?}\ndesk = \"manual\"\n"),
    )
    .unwrap();
    for role in OFFICERS.into_iter().chain(["issuing", "root"]) {
        consortium.run_as(role, &format!("init --role {role} --key-files --exchange ../public"), "", 0);
    }
    consortium
}

fn founded() -> Consortium {
    let consortium = drafted();
    OFFICERS.iter().for_each(|officer| drop(agree(&consortium, officer)));
    consortium
}

/// Founded, with the hubs of Austria and Estonia in version 1.
fn with_hubs() -> Consortium {
    let consortium = founded();
    ["AT", "EE"].iter().for_each(|country| request(&consortium, country));
    ["officer-1", "officer-2", "officer-1"].iter().for_each(|officer| drop(agree(&consortium, officer)));
    consortium
}

fn request(consortium: &Consortium, country: &str) {
    let mut hub = consortium.hub(country, now());
    let act = format!("{country} designates its hub");
    hub.body.evidence[0].digest = Sha256::digest(&act).into();
    fs::write(consortium.path(&format!("{country}.pdf")), act).unwrap();
    consortium.write_request(&hub, &format!("public/{country}.request"));
}

/// `continue`, with every question answered yes; both outputs.
fn agree(consortium: &Consortium, role: &str) -> String {
    let (stdout, stderr) = consortium.run_as(role, "continue", YES, 0);
    stdout + &stderr
}

fn status(consortium: &Consortium, role: &str) -> Value {
    serde_json::from_str(&consortium.run_as(role, "status --json", "", 0).0).unwrap()
}

#[track_caller]
fn says(text: &str, expected: &str) {
    assert!(text.contains(expected), "`{expected}` is not in:\n{text}");
}

fn public_files(consortium: &Consortium) -> Vec<String> {
    let entries = fs::read_dir(consortium.path("public")).unwrap();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

#[test]
fn two_hubs_are_admitted_with_one_file_per_person_and_step() {
    let consortium = founded();
    ["AT", "EE"].iter().for_each(|country| request(&consortium, country));
    let before = public_files(&consortium);
    let (_, shown) = consortium.run_as("officer-1", "continue --evidence ../AT.pdf ../EE.pdf", YES, 0);
    says(&shown, "AT, Austria");
    says(&shown, "the document that you have: ../EE.pdf");
    let (text, _) = consortium.run_as("officer-3", "status", "", 0);
    says(&text, "at.hub.example (AT): approved by officer-1; needs 1 of officer-2, officer-3");
    says(&text, "Next: you run `cresset-pki continue`");
    assert_eq!(status(&consortium, "officer-1")["next"], Value::Null);

    let second = agree(&consortium, "officer-2");
    says(&second, "+ hub EE ee.hub.example");
    says(&second, "signed by officer-2; needs 1 of officer-1, officer-3");
    assert!(!second.contains("warning"), "{second}");
    says(&consortium.run("inspect public/officer-2.packet", 0), "Roster signature of `officer-2`");
    says(&agree(&consortium, "officer-1"), "Version 1 is valid");

    // The issuing CA does nothing until it is told the id.
    says(&agree(&consortium, "issuing"), "--consortium ID");
    consortium.run_as("issuing", "continue --consortium ../public/consortium.id", "", 2);
    consortium.run_as("issuing", &format!("continue --consortium {}", "ab".repeat(32)), "", 9);
    consortium.run_as("issuing", &format!("continue --consortium {}", consortium.id()), "", 0);
    let new: Vec<_> = public_files(&consortium).into_iter().filter(|name| !before.contains(name)).collect();
    assert_eq!(new, [""; 0]);
    assert_eq!(consortium.run("inspect public/issuing.packet", 0).matches("Welcome bundle").count(), 2);
    assert!(!agree(&consortium, "issuing").contains("Issued"), "one certificate for one request");
    let issuing = status(&consortium, "issuing");
    says(issuing["expiry"][0]["what"].as_str().unwrap(), "certificate of");
    assert_eq!((&issuing["waiting"], &issuing["roster"]["version"]), (&json!([]), &json!(1)));
}

#[test]
fn nothing_is_signed_without_a_yes_or_after_a_failed_check() {
    let consortium = drafted();
    consortium.run_as("officer-1", "continue", "no\n", 0);
    assert!(
        !consortium.path("public/officer-1.signature").exists() && !consortium.path("officer-1/consortium.id").exists()
    );
    OFFICERS.iter().for_each(|officer| drop(agree(&consortium, officer)));

    request(&consortium, "AU");
    let (_, shown) = consortium.run_as("officer-1", "continue", "", 0);
    says(&shown, "AU, Australia, not an EU Member State");
    says(&consortium.run_as("officer-1", "continue --evidence holder.toml", YES, 0).0, "fails a check");
    assert!(!consortium.run("inspect public/officer-1.packet", 0).contains("Approval"));

    agree(&consortium, "officer-1");
    let (declined, _) = consortium.run_as("officer-2", "continue", "yes\nno\n", 0);
    assert!(!declined.contains("version 1"), "{declined}");
    consortium.run_as("officer-3", "reject ../public/AU.request --reason typo", "", 0);
    says(&agree(&consortium, "officer-2"), "rejected by officer-3: typo");
    assert_eq!(status(&consortium, "officer-2")["waiting"].as_array().unwrap().len(), 1, "no proposal");
}

#[test]
fn a_damaged_approval_does_not_count_and_a_bypass_is_not_signed() {
    let consortium = founded();
    request(&consortium, "AT");
    agree(&consortium, "officer-1");
    let packet = consortium.path("public/officer-1.packet");
    let whole = fs::read(&packet).unwrap();
    let mut damaged = whole.clone();
    damaged[whole.len() - 100] ^= 1;
    fs::write(&packet, damaged).unwrap();
    let second = agree(&consortium, "officer-2");
    says(&second, "signature of `officer-1` does not verify");
    says(&second, "approved by officer-2; needs 1");

    fs::write(&packet, whole).unwrap();
    let next =
        "roster next --request ../public/AT.request --approval ../public/officer-1.packet ../public/officer-2.packet";
    consortium.run_as("officer-1", next, "", 0);
    consortium.run_as("officer-3", "reject ../public/AT.request --reason unknown", "", 0);
    says(&consortium.run_as("officer-2", "continue", YES, 0).0, "Not signed: version 1 adds at.hub.example");
}

#[test]
fn an_officer_signs_one_proposal_of_a_version() {
    let consortium = founded();
    consortium.run_as("officer-1", "roster next --renew", "", 0);
    consortium.run_as("officer-2", "roster next --renew --days 30", "", 0);
    says(&agree(&consortium, "officer-1"), "there are 2 proposals");
    ["body", "packet"]
        .iter()
        .for_each(|end| fs::remove_file(consortium.path(&format!("public/officer-1.{end}"))).unwrap());
    says(&consortium.run_as("officer-1", "continue", YES, 9).1, "has already signed version 1");
}

#[test]
fn the_folder_cannot_replace_consortium_or_roster() {
    let consortium = founded();
    let other = founded();
    let shared = consortium.path("public/roster.cbor");
    let founding = fs::read(&shared).unwrap();
    consortium.run_as("officer-1", "roster next --renew", "", 0);
    ["officer-1", "officer-2"].iter().for_each(|officer| drop(agree(&consortium, officer)));
    says(&consortium.run_as("officer-1", "roster show", "", 0).0, "Roster version 1");

    fs::write(&shared, founding).unwrap();
    assert_eq!(status(&consortium, "officer-1")["roster"]["version"], 1);
    // Officers who have seen only version 0 can be led to sign a different version 1; the others then reject that file.
    for name in ["officer-1.body", "officer-1.packet", "officer-2.packet"] {
        fs::remove_file(consortium.path(&format!("public/{name}"))).unwrap();
    }
    fs::remove_file(consortium.path("officer-2/signing-journal.cbor")).unwrap();
    fs::remove_file(consortium.path("officer-2/roster.cbor")).unwrap();
    consortium.run_as("officer-3", "roster next --renew --days 30", "", 0);
    ["officer-3", "officer-2"].iter().for_each(|officer| drop(agree(&consortium, officer)));
    says(&consortium.run_as("officer-1", "status", "", 9).1, "the histories differ");

    for name in ["public/roster.cbor", "public/consortium.id"] {
        fs::copy(other.path(name), consortium.path(name)).unwrap();
    }
    says(&consortium.run_as("officer-1", "continue", YES, 9).1, "the chain belongs to consortium");
    consortium.run_as("officer-1", &format!("continue --consortium {}", other.id()), YES, 2);
}

#[test]
fn mistakes_are_named() {
    let consortium = founded();
    let (stdout, stderr) = consortium.run_as("officer-1", "--json review ../public/root.pem", "", 9);
    let error: Value = serde_json::from_str(&stderr).unwrap();
    assert_eq!((stdout.as_str(), &error["exit_code"]), ("", &json!(9)));
    says(error["error"].as_str().unwrap(), "is a certificate; this command needs a hub's request to join");
    let usage: Value = serde_json::from_str(&consortium.run_as("officer-1", "--json review", "", 2).1).unwrap();
    says(usage["error"].as_str().unwrap(), "<REQUEST>");

    says(&consortium.run("status", 2), "cresset-pki init");
    consortium.run_as("officer-1", "init --role root", "", 2);
    consortium.run_as("elsewhere", "init --role root --key-files --exchange ..", "", 2);
    fs::set_permissions(consortium.path("officer-1/cresset-pki.toml"), fs::Permissions::from_mode(0o666)).unwrap();
    says(&consortium.run_as("officer-1", "status", "", 2).1, "others can access it");
    says(&consortium.run_as("officer-1", "roster groups", "", 2).1, "--officer");
}

mod slow {
    use super::*;

    #[test]
    fn suspensions_are_shown_and_groups_and_partners_follow_an_admission() {
        let consortium = with_hubs();
        consortium.run_as("officer-1", "suspend EE --reason lost -o ../public/ee.suspension", "", 0);
        let shown = consortium.run("roster show public/roster.cbor", 0);
        says(&shown, "EE suspended");
        says(&shown, "suspended by officer-1 until");
        says(&consortium.run_as("officer-2", "status", "", 0).0, "EE suspended");

        let partner =
            "--partner-hub north=AT --agreement north=../AT.pdf --ceiling north=green --until north=2098-12-31";
        let changes = format!("roster next --group energy=AT,EE --partner north={} {partner}", "ab".repeat(32));
        consortium.run_as("officer-1", &changes, "", 0);
        ["officer-1", "officer-2"].iter().for_each(|officer| drop(agree(&consortium, officer)));
        request(&consortium, "LU");
        ["officer-1", "officer-2", "officer-3"].iter().for_each(|officer| drop(agree(&consortium, officer)));
        let (groups, _) = consortium.run_as("officer-1", "roster groups", "", 0);
        says(&groups, "1 sharing groups in version 3");
        assert_eq!(status(&consortium, "officer-1")["roster"]["partners"][0]["name"], "north");
    }
}
