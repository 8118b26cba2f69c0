//! Black-box tests of the binary: its output and exit codes.

use std::fs;
use std::path::{Path, PathBuf};

use assert_cmd::Command;
use cresset_crypto::Verifier;
use cresset_protocol::ids::{ConsortiumId, Country, UnixSeconds};
use cresset_protocol::membership::enrolment::EnrolmentRequest;
use cresset_protocol::membership::invitation::{Invitation, InvitationTerms};

const CONSORTIUM: &str = "0101010101010101010101010101010101010101010101010101010101010101";

/// A hub's files in a directory of their own, keys in files.
struct Hub(tempfile::TempDir);

impl Hub {
    fn new() -> Self {
        let hub = Self(tempfile::tempdir().unwrap());
        let at = |name: &str| hub.path(name).display().to_string();
        let config = format!(
            "data_dir = {:?}\n[keys]\nkind = \"file\"\ndirectory = {:?}\n[network]\nlisten = [\"127.0.0.1:0\"]\n\
             [api]\nsocket = {:?}\n[metrics]\nlisten = \"127.0.0.1:0\"\n",
            at("data"),
            at("tokens"),
            at("run/cresset.sock"),
        );
        fs::write(hub.path("cresset.toml"), config).unwrap();
        hub
    }

    fn initialised() -> Self {
        let hub = Self::new();
        hub.run(&["hub", "init", "--consortium", CONSORTIUM], 0);
        hub
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Runs in the hub's directory; returns stdout and stderr.
    fn run(&self, arguments: &[&str], code: i32) -> (String, String) {
        let mut command = Command::cargo_bin("cresset").unwrap();
        let config = self.path("cresset.toml");
        let output = command.current_dir(self.0.path()).arg("--config").arg(config).args(arguments).output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let stdout = text(&output.stdout);
        let stderr = text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}\n{stdout}{stderr}");
        (stdout, stderr)
    }

    fn request(&self, out: &str) -> EnrolmentRequest {
        fs::write(self.path("act.pdf"), "the act of designation").unwrap();
        let arguments = "--country AT --domain at.hub.example --endpoint at.hub.example:7443 --evidence act.pdf \
                         --recovery-key-out recovery.key -o";
        let arguments: Vec<&str> =
            ["hub", "enrol", "request"].into_iter().chain(arguments.split_whitespace()).chain([out]).collect();
        let (stdout, _) = self.run(&arguments, 0);
        assert!(stdout.contains("digest") && stdout.contains("take it offline"), "{stdout}");
        EnrolmentRequest::from_bytes(&fs::read(self.path(out)).unwrap()).unwrap()
    }
}

fn now() -> UnixSeconds {
    UnixSeconds(std::time::UNIX_EPOCH.elapsed().unwrap().as_secs())
}

#[test]
fn mistakes_on_the_command_line_end_with_2_and_say_so_on_stderr() {
    let hub = Hub::new();
    for arguments in
        [&["publsh"][..], &["publish"], &["search"], &["publish", "-", "--lane", "fast"], &["--colour"], &[]]
    {
        let (stdout, stderr) = hub.run(arguments, 2);
        assert!(stdout.is_empty() && stderr.contains("--help"), "{arguments:?}: {stdout}{stderr}");
    }
}

#[test]
fn help_and_version_go_to_stdout() {
    let hub = Hub::new();
    assert!(hub.run(&["--help"], 0).0.contains("doctor"));
    assert!(hub.run(&["--version"], 0).0.starts_with("cresset 0."));
    let version: serde_json::Value = serde_json::from_str(&hub.run(&["--version", "--json"], 0).0).unwrap();
    assert_eq!((&version["protocol"], version["suite"].as_str()), (&1.into(), Some("hybrid-2026")));
    assert!(version["schema"].is_u64() && version["version"].is_string());
}

#[test]
fn the_configuration_check_lists_sources_and_warns_of_unusable_ones() {
    let hub = Hub::new();
    let mut text = fs::read_to_string(hub.path("cresset.toml")).unwrap();
    for kind in ["misp", "feed", "taxii", "csaf"] {
        text += &format!("\n[[{kind}]]\nname = 'my-{kind}'\nurl = 'https://a.example/x'\nkey_file = 'absent.key'\n");
    }
    fs::write(hub.path("cresset.toml"), text).unwrap();
    let checked: serde_json::Value =
        serde_json::from_str(&hub.run(&["hub", "config", "check", "--json"], 0).0).unwrap();
    for kind in ["misp", "feed", "taxii", "csaf"] {
        let setting = serde_json::json!([kind, format!("my-{kind}: https://a.example/x")]);
        assert!(checked["settings"].as_array().unwrap().contains(&setting), "{checked}");
        let mut warnings = checked["warnings"].as_array().unwrap().iter().filter_map(serde_json::Value::as_str);
        assert!(warnings.any(|text| text.contains(&format!("my-{kind}")) && text.contains("absent.key")), "{checked}");
    }
}

#[test]
fn the_configuration_check_warns_of_a_claim_that_users_can_choose() {
    let hub = Hub::new();
    let base = fs::read_to_string(hub.path("cresset.toml")).unwrap();
    let section =
        "[national.oidc]\nissuer = 'https://a.example'\naudience = 'hub'\nkeys_url = 'https://a.example/keys'";
    for (claim, warns) in [("email", true), ("sub", false), ("oid", false)] {
        fs::write(hub.path("cresset.toml"), format!("{base}\n{section}\nclaim = '{claim}'\n")).unwrap();
        assert_eq!(hub.run(&["hub", "config", "check"], 0).0.contains("email_verified"), warns, "{claim}");
    }
}

#[test]
fn the_configuration_check_warns_of_assistants_without_an_audience() {
    let hub = Hub::new();
    let base = fs::read_to_string(hub.path("cresset.toml")).unwrap();
    let provider = "issuer = 'https://a.example'\naudience = 'hub'\nkeys_url = 'https://a.example/keys'";
    for (mcp, audience, warns) in [(true, "", true), (false, "", false), (true, "assistant_audience = 'mcp'", false)] {
        let settings = format!("{base}\n[national]\nmcp = {mcp}\n[national.oidc]\n{provider}\n{audience}\n");
        fs::write(hub.path("cresset.toml"), settings).unwrap();
        assert_eq!(hub.run(&["hub", "config", "check"], 0).0.contains("assistant_audience"), warns, "{mcp} {audience}");
    }
}

#[test]
fn the_configuration_check_refuses_two_identity_providers() {
    let hub = Hub::new();
    let base = fs::read_to_string(hub.path("cresset.toml")).unwrap();
    let console = "[console.oidc]\nissuer = 'https://a.example/adfs'\nclient_id = 'console'";
    let api = "[national.oidc]\naudience = 'hub'\nkeys_url = 'https://a.example/keys'";
    let write = |issuers: &str| fs::write(hub.path("cresset.toml"), format!("{base}\n{console}\n{api}\n{issuers}\n"));
    write("issuer = 'http://a.example/trust'").unwrap();
    assert!(hub.run(&["hub", "config", "check"], 1).1.contains("access_token_issuer"));
    write("issuer = 'https://a.example/adfs'\naccess_token_issuer = 'http://a.example/trust'").unwrap();
    hub.run(&["hub", "config", "check"], 0);
}

#[test]
fn the_configuration_check_refuses_what_a_start_refuses() {
    let hub = Hub::new();
    let base = fs::read_to_string(hub.path("cresset.toml")).unwrap();
    let write = |settings: &str| fs::write(hub.path("cresset.toml"), format!("{base}\n{settings}\n")).unwrap();
    let provider = "[national.oidc]\nissuer = 'https://a.example'\naudience = 'hub'";
    let api = "[national]\nlisten = '127.0.0.1:8443'";
    let console = "[console]\nlisten = '0.0.0.0:8444'";
    for (settings, code, expected) in [
        (provider.to_owned(), 1, "either `keys` or `keys_url`"),
        (format!("{provider}\nkeys = 'absent.json'"), 1, "absent.json"),
        (format!("{api}\ncertificate = 'absent.pem'"), 1, "without its key"),
        (format!("{api}\ncertificate = 'absent.pem'\nkey = 'absent.key'"), 1, "absent.pem"),
        (format!("{api}\nclient_ca = 'cresset.toml'"), 1, "no usable certificate"),
        (format!("{api}\ntaxonomies = 'absent-folder'"), 1, "absent-folder"),
        (format!("{api}\nlanguages = 'absent-languages'"), 1, "cannot load the languages"),
        (format!("{console}\nclient_ca = 'absent.pem'"), 1, "absent.pem"),
        (format!("{console}\n[console.oidc]\nissuer = 'a.example'\nclient_id = 'console'"), 1, "[console.oidc]"),
        (format!("{api}\n{}", console.replace("8444", "8443")), 2, "[national] and [console] both listen on port 8443"),
        ("[timestamps]\nurl = 'tsa.example'".to_owned(), 2, "[timestamps]"),
    ] {
        write(&settings);
        let (_, stderr) = hub.run(&["hub", "config", "check"], code);
        assert!(stderr.contains(expected), "{settings}: {stderr}");
    }
    write(&format!("{api}\n{console}"));
    hub.run(&["hub", "config", "check"], 0);
    assert!(!hub.path("data/national").exists(), "the check has made a certificate");
}

#[test]
fn the_configuration_is_checked_to_the_key() {
    let hub = Hub::new();
    assert!(hub.run(&["hub", "config", "check"], 0).0.contains("files in"));
    let mut text = fs::read_to_string(hub.path("cresset.toml")).unwrap();
    text.push_str("\n[storage]\nrelay_byte = 7\n");
    fs::write(hub.path("cresset.toml"), text).unwrap();
    let (_, stderr) = hub.run(&["hub", "config", "check"], 2);
    assert!(stderr.contains("relay_byte") && stderr.contains("\nhint: "), "{stderr}");
}

#[test]
fn a_missing_configuration_names_init() {
    let hub = Hub::new();
    fs::remove_file(hub.path("cresset.toml")).unwrap();
    let (_, stderr) = hub.run(&["status"], 2);
    assert!(stderr.contains("hint: `cresset hub init`"), "{stderr}");
}

#[test]
fn init_may_be_repeated_and_overwrites_nothing() {
    let hub = Hub::initialised();
    let before = fs::read_to_string(hub.path("cresset.toml")).unwrap();
    assert!(hub.run(&["hub", "init", "--consortium", CONSORTIUM], 0).0.contains("found and kept"));
    assert_eq!(fs::read_to_string(hub.path("cresset.toml")).unwrap(), before);
    let (_, stderr) = hub.run(&["hub", "init", "--consortium", &CONSORTIUM.replace("01", "02")], 1);
    assert!(stderr.contains(CONSORTIUM), "{stderr}");
    let (_, stderr) = hub.run(&["hub", "init", "--consortium", "cafe"], 2);
    assert!(stderr.contains("64 hexadecimal digits"), "{stderr}");
}

#[test]
fn init_takes_the_id_from_the_officers_file() {
    let hub = Hub::new();
    fs::write(hub.path("consortium.id"), format!("{CONSORTIUM}\n")).unwrap();
    assert!(hub.run(&["hub", "init", "--consortium", "consortium.id"], 0).0.contains(CONSORTIUM));
}

#[test]
fn a_daemon_that_is_not_there_is_8() {
    let hub = Hub::new();
    fs::write(hub.path("event.json"), r#"{"info":"Beacon"}"#).unwrap();
    for arguments in [
        &["status"][..],
        &["peer", "list"],
        &["log"],
        &["search", "x"],
        &["publish", "event.json"],
        &["audit", "export", "b"],
    ] {
        let (stdout, stderr) = hub.run(arguments, 8);
        assert!(stdout.is_empty() && stderr.contains("does not answer") && stderr.contains("\nhint: "), "{stderr}");
    }
}

#[test]
fn a_file_that_is_not_there_is_5() {
    let (_, stderr) = Hub::new().run(&["publish", "nothing.json"], 5);
    assert!(stderr.contains("nothing.json"), "{stderr}");
}

#[test]
fn a_request_proves_every_key_and_can_be_made_again() {
    let hub = Hub::initialised();
    let consortium = ConsortiumId([1; 32]);
    let first = hub.request("first.request").check(&consortium, now(), &Verifier).unwrap();
    assert_eq!((first.body().domain.as_str(), first.body().endpoints[0].port), ("at.hub.example", 7443));
    let again = hub.request("again.request").check(&consortium, now(), &Verifier).unwrap();
    let first = first.body();
    let again = again.body();
    assert_eq!((first.hub, &first.log_manifest), (again.hub, &again.log_manifest));
    assert_eq!((&first.encryption_keys, &first.recovery_key), (&again.encryption_keys, &again.recovery_key));
    let starts = Vec::from_iter(first.encryption_keys.iter().map(|key| key.active_from.0));
    assert_eq!(starts, Vec::from_iter((0..12).map(|month| starts[0] + month * 31 * 86_400)));
    let recovery_file = fs::read_to_string(hub.path("recovery.key")).unwrap();
    assert_eq!(recovery_file.matches("encryption key of period").count(), 12);
    assert!(is_private(&hub.path("recovery.key")) && is_private(&hub.path("data/keys/manifest.cbor")));
}

#[test]
fn a_repeated_join_keeps_its_request_and_code() {
    let hub = Hub::new();
    let terms = InvitationTerms {
        consortium: ConsortiumId([1; 32]),
        domain: "at.hub.example".to_owned(),
        country: Country::parse("AT").unwrap(),
        designation: [2; 32],
        created: now(),
        desk: None,
    };
    let join = |secret: u8, options: &str, code| {
        let invitation = Invitation { terms: terms.clone(), secret: [secret; _] };
        let arguments =
            format!("hub join {invitation} --consortium {CONSORTIUM} --recovery-key-out recovery.key {options}");
        hub.run(&Vec::from_iter(arguments.split_whitespace()), code)
    };
    let read = |name: &str| fs::read(hub.path(name)).unwrap();

    let (printed, _) = join(1, "--endpoint at.hub.example:7443 -o request", 0);
    assert!(printed.starts_with("Your code: "), "{printed}");
    let request = read("request");

    // The operator has taken the recovery file offline, and lost the request.
    fs::remove_file(hub.path("recovery.key")).unwrap();
    fs::remove_file(hub.path("request")).unwrap();
    assert_eq!(join(1, "-o request", 0).0, printed);
    assert_eq!(read("request"), request);
    assert!(!hub.path("recovery.key").exists());

    let (_, refusal) = join(1, "--endpoint other.example:7443 -o request", 2);
    assert!(refusal.contains("has answered the invitation already"), "{refusal}");
    assert_ne!(join(2, "--endpoint other.example:7443 -o request", 0).0, printed);
}

#[test]
fn a_repeated_request_keeps_the_offline_recovery_key_unless_told_to_replace_it() {
    let hub = Hub::initialised();
    let key = |request: EnrolmentRequest| {
        request.check(&ConsortiumId([1; 32]), now(), &Verifier).unwrap().body().recovery_key.clone()
    };
    let repeat = |options: &str, code| {
        let line = format!("hub enrol request --country AT --domain at.hub.example --evidence act.pdf -o q {options}");
        hub.run(&line.split_whitespace().collect::<Vec<_>>(), code);
        key(EnrolmentRequest::from_bytes(&fs::read(hub.path("q")).unwrap()).unwrap())
    };
    let first = key(hub.request("q"));
    fs::rename(hub.path("recovery.key"), hub.path("offline.key")).unwrap();
    assert_eq!(repeat("--recovery-key-out recovery.key", 0), first);
    assert!(!hub.path("recovery.key").exists());
    assert_eq!(repeat("--recovery-key-out offline.key --replace-recovery-key", 2), first);
    let second = repeat("--recovery-key-out recovery.key --replace-recovery-key", 0);
    assert_ne!(second, first);
    assert_eq!(repeat("--recovery-key-out offline.key", 9), second);
}

fn is_private(path: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    fs::metadata(path).unwrap().mode() & 0o077 == 0
}

#[test]
fn a_request_needs_init_first() {
    let hub = Hub::new();
    fs::write(hub.path("act.pdf"), "act").unwrap();
    let arguments =
        "hub enrol request --country AT --domain at.hub.example --evidence act.pdf --recovery-key-out r -o q";
    let (_, stderr) = hub.run(&arguments.split_whitespace().collect::<Vec<_>>(), 1);
    assert!(stderr.contains("consortium") && stderr.contains("hint: "), "{stderr}");
}

#[test]
fn bad_arguments_of_a_request_are_named_before_any_key_is_made() {
    let hub = Hub::initialised();
    fs::write(hub.path("act.pdf"), "act").unwrap();
    for (country, domain, endpoint, named) in [
        ("Austria", "at.hub.example", "h:1", "Austria"),
        ("AT", "at.hub.example", "h", "HOST:PORT"),
        ("AT", "AT HUB", "h:1", "AT HUB"),
    ] {
        let rest = ["--evidence", "act.pdf", "--recovery-key-out", "r", "-o", "q"];
        let first = ["hub", "enrol", "request", "--country", country, "--domain", domain, "--endpoint", endpoint];
        let arguments: Vec<&str> = first.into_iter().chain(rest).collect();
        let (_, stderr) = hub.run(&arguments, 2);
        assert!(stderr.contains(named), "{stderr}");
        assert!(!hub.path("data/keys/manifest.cbor").exists());
    }
}

#[test]
fn a_welcome_that_is_none_is_refused_as_9() {
    let hub = Hub::initialised();
    hub.request("hub.request");
    fs::write(hub.path("welcome"), "congratulations").unwrap();
    hub.run(&["hub", "enrol", "finish", "welcome"], 9);
    let (_, stderr) = hub.run(&["hub", "enrol", "finish", "hub.request"], 9);
    assert!(stderr.contains("is a hub's request to join, not a welcome file"), "{stderr}");
}

#[test]
fn a_request_takes_the_consortium_id_and_names_the_country() {
    let hub = Hub::new();
    fs::write(hub.path("act.pdf"), "act").unwrap();
    let request = |id: &str, code| {
        let line = format!(
            "hub enrol request --consortium {id} --country AU --domain a.example --evidence act.pdf --recovery-key-out r -o q"
        );
        hub.run(&line.split_whitespace().collect::<Vec<_>>(), code)
    };
    assert!(request(CONSORTIUM, 0).0.contains("Australia, not an EU Member State"));
    assert!(request(&CONSORTIUM.replace("01", "02"), 1).1.contains(CONSORTIUM));
}

#[test]
fn errors_are_json_on_stderr_under_json() {
    let hub = Hub::new();
    for (arguments, code) in [(&["--json", "status"][..], 8), (&["publish", "--json"], 2), (&["--json"], 2)] {
        let (stdout, stderr) = hub.run(arguments, code);
        let error: serde_json::Value = serde_json::from_str(&stderr).unwrap();
        assert!(stdout.is_empty() && error["error"].is_string() && error["exit_code"] == code, "{stderr}");
    }
}

#[test]
fn completions_need_no_configuration() {
    let hub = Hub::new();
    fs::remove_file(hub.path("cresset.toml")).unwrap();
    assert!(hub.run(&["completions", "bash"], 0).0.contains("--recovery-key-out"));
}

#[test]
fn relative_paths_follow_the_file_and_a_hub_in_the_working_directory_is_refused() {
    let hub = Hub::new();
    fs::create_dir(hub.path("etc")).unwrap();
    fs::write(hub.path("etc/c.toml"), "data_dir = \"data\"\nkeys = { kind = \"file\", directory = \"keys\" }\n")
        .unwrap();
    let check = || {
        let mut command = Command::cargo_bin("cresset").unwrap();
        command.current_dir(hub.path("")).args(["--config", "etc/c.toml", "hub", "config", "check"]).assert()
    };
    let follows_file = || {
        let stdout = String::from_utf8(check().success().get_output().stdout.clone()).unwrap();
        let base = hub.path("etc").canonicalize().unwrap();
        ["data", "keys"].iter().all(|name| stdout.contains(base.join(name).to_str().unwrap()))
    };
    assert!(follows_file());

    // A hub that an earlier release set up.
    fs::create_dir_all(hub.path("data/roster")).unwrap();
    let refusal = String::from_utf8(check().failure().get_output().stderr.clone()).unwrap();
    assert!(refusal.contains("make them absolute"), "{refusal}");

    fs::create_dir_all(hub.path("etc/data/roster")).unwrap();
    assert!(follows_file());
}

#[test]
fn the_program_carries_its_allocator_options() {
    let mut command = Command::cargo_bin("cresset").unwrap();
    let output = command.env("MALLOC_CONF", "confirm_conf:true").arg("--version").unwrap();
    let report = String::from_utf8(output.stderr).unwrap();
    assert!(report.contains("global variable malloc_conf): \"narenas:1,"), "{report}");
}

#[test]
fn the_daemon_does_not_start_before_enrolment() {
    let hub = Hub::initialised();
    let (_, stderr) = hub.run(&["run"], 1);
    assert!(stderr.contains("enrol this hub first"), "{stderr}");
    assert!(!hub.path("run/cresset.sock").exists());
}

#[test]
fn the_doctor_names_what_is_missing_and_what_to_do() {
    let hub = Hub::initialised();
    let (stdout, _) = hub.run(&["doctor"], 1);
    for line in [
        "FAIL  keys",
        "-> `cresset hub enrol request`",
        "FAIL  roster",
        "not enrolled yet",
        "warn  daemon",
        "not running",
    ] {
        assert!(stdout.contains(line), "no `{line}` in\n{stdout}");
    }
    assert!(stdout.lines().all(|line| line.chars().count() <= 130), "{stdout}");
    hub.request("hub.request");
    let (stdout, _) = hub.run(&["doctor", "--json"], 1);
    let report: serde_json::Value = serde_json::from_str(&stdout).unwrap();
    let checks = report["checks"].as_array().unwrap();
    let verdict = |name: &str| checks.iter().find(|check| check["check"] == name).map(|check| check["verdict"].clone());
    assert_eq!(
        (verdict("keys"), verdict("signing"), verdict("roster")),
        (Some("ok".into()), Some("ok".into()), Some("fail".into()))
    );
}

#[test]
fn labels_are_explained_without_a_hub() {
    let hub = Hub::new();
    fs::remove_file(hub.path("cresset.toml")).unwrap();
    fs::write(hub.path("flow.json"), r#"{"source.ip":"192.0.2.1","tlp":"Gr\u0435en"}"#).unwrap();
    let (text, _) = hub.run(&["policy", "marking", "flow.json"], 0);
    assert!(text.starts_with("IntelMQ event: TLP:RED, held for review"), "{text}");
    let (json, _) = hub.run(&["--json", "policy", "marking", "flow.json"], 0);
    let answer: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(answer["documents"][0]["marking"]["held"], "look-alike-label");
    fs::write(hub.path("page.html"), "<html>").unwrap();
    let (_, error) = hub.run(&["policy", "marking", "page.html"], 1);
    assert!(error.contains("it is XML") && error.contains("hint: "), "{error}");
}

#[test]
fn a_restore_changes_nothing_before_its_backup_is_verified() {
    let hub = Hub::initialised();
    // A hub that has moved to PostgreSQL loses its outdated fences when the restore prepares its target.
    let fence = hub.path("data/fence/prov-1.fence");
    fs::create_dir_all(hub.path("data/fence")).unwrap();
    for file in [&fence, &hub.path("data/moved-to-postgres")] {
        fs::write(file, "").unwrap();
    }
    let (_, stderr) = hub.run(&["hub", "restore", "backups", "--name", "incomplete"], 5);
    assert!(stderr.contains("no complete backup") && fence.exists(), "{stderr}");
}

#[test]
fn output_that_cannot_be_written_is_a_failure() {
    let hub = Hub::initialised();
    for arguments in [&["--version"][..], &["--help"], &["completions", "bash"], &["--json", "hub", "config", "check"]]
    {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_cresset"));
        command.arg("--config").arg(hub.path("cresset.toml")).args(arguments);
        let output = command.stdout(fs::File::create("/dev/full").unwrap()).output().unwrap();

        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{arguments:?}");
        assert!(stderr.contains("cannot write to stdout: No space left"), "{arguments:?}: {stderr}");
    }
}
