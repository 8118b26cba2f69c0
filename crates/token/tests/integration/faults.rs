//! Token faults, made by `testnet/shim/failing_token.c` in front of a real module, and a module in a process of its own.

use std::path::PathBuf;
use std::process::Command;

use crate::support::{TestModule, USER_PIN, name, pin, softhsm, softtoken};
use cresset_token::{
    IsolatedKeyStore, KeyStore, KeyStoreError, Pkcs11Config, TokenCheckStatus, TokenDiagnostics, TokenSelector,
    isolated,
};

/// Set in the processes that hold a module.
const SIGNER: &str = "CRESSET_TOKEN_TEST_SIGNER";

/// The entry point of the child process that [`signer`] starts; not a real test.
#[test]
fn signer_process() {
    if std::env::var_os(SIGNER).is_some() {
        isolated::serve().unwrap();
    }
}

fn signer() -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["faults::signer_process", "--exact", "--nocapture"]).env(SIGNER, "1");
    command
}

fn isolated(config: &Pkcs11Config) -> IsolatedKeyStore {
    IsolatedKeyStore::open(config, pin(USER_PIN), signer).unwrap()
}

/// A module that fails on demand.
struct Faults {
    module: TestModule,
    file: PathBuf,
}

impl Faults {
    fn before(module: TestModule) -> Self {
        Self { file: module.directory.join("fault"), module: module.behind("failing_token") }
    }

    fn begin(&self, fault: &str) {
        // Renamed into place: a call that reads half a word would miss it.
        let draft = self.module.directory.join("draft");
        std::fs::write(&draft, fault).unwrap();
        std::fs::rename(draft, &self.file).unwrap();
    }

    fn end(&self) {
        std::fs::remove_file(&self.file).unwrap();
    }

    /// A token behind this module. SoftHSM needs a directory for its ML-DSA keys, the software token leaves it empty.
    fn token(&self) -> Pkcs11Config {
        Pkcs11Config { software_keys: Some(self.module.directory.join("keys")), ..self.module.token("hub") }
    }

    /// Checks recovery from the faults that both in-process and isolated stores must survive.
    fn are_outlived_by(&self, store: &dyn KeyStore) {
        let key = name("tls");
        store.generate_p384(&key).unwrap();
        for once in ["sessions", "logout"] {
            self.begin(once);
            store.sign_p384(&key, b"message").unwrap();
            assert!(!self.file.exists(), "`{once}` has happened");
        }
        self.begin("flip");
        let said = store.sign_p384(&key, b"message").unwrap_err().to_string();
        assert!(said.contains("invalid signature"), "{said}");
        self.end();
        store.sign_p384(&key, b"message").unwrap();
        for lasting in ["fail", "away", "locked", "crowded"] {
            self.begin(lasting);
            let result = store.sign_p384(&key, b"message");
            assert!(result.as_ref().is_err_and(KeyStoreError::is_transient), "{result:?}");
            assert!(store.trouble().is_some());
            self.end();
            sign_again(store);
            assert_eq!(store.trouble(), None);
        }
        assert_eq!(self.count_failed_logins(), 0);
    }

    fn count_failed_logins(&self) -> usize {
        std::fs::read(self.module.directory.join("failed-logins")).unwrap_or_default().len()
    }
}

/// Retries signing for as long as the store reports a back-off.
fn sign_again(store: &dyn KeyStore) {
    loop {
        match store.sign_p384(&name("tls"), b"message") {
            Err(KeyStoreError::Unavailable { retry_after }) => std::thread::park_timeout(retry_after),
            result => break drop(result.unwrap()),
        }
    }
}

#[test]
fn softhsm_faults_are_outlived() {
    let Some(module) = softhsm() else { return };
    let faults = Faults::before(module);
    faults.are_outlived_by(&faults.module.open(&faults.token()));
}

#[test]
fn an_isolated_softhsm_passes_the_suite() {
    let Some(module) = softhsm() else { return };
    let config = Pkcs11Config { software_keys: Some(module.directory.join("keys")), ..module.token("hub") };
    crate::support::suite(&isolated(&config));
}

#[test]
fn isolated_softhsm_faults_and_crashes_are_outlived() {
    let Some(module) = softhsm() else { return };
    crashes_are_outlived(&Faults::before(module));
}

fn crashes_are_outlived(faults: &Faults) {
    let store = isolated(&faults.token());
    faults.are_outlived_by(&store);
    for _ in 0..3 {
        faults.begin("crash");
        sign_again(&store);
        assert!(!faults.file.exists(), "the module has crashed");
    }
}

#[test]
fn a_key_in_memory_does_not_make_a_failed_token_healthy() {
    let Some(module) = softhsm() else { return };
    let faults = Faults::before(module);
    let store = isolated(&faults.token());
    store.generate_p384(&name("tls")).unwrap();
    store.generate_ml_dsa_65(&name("auth")).unwrap();

    for fault in ["flip", "away"] {
        faults.begin(fault);
        let error = store.sign_p384(&name("tls"), b"message").unwrap_err();
        store.sign_ml_dsa_65(&name("auth"), b"message").unwrap();
        assert!(store.trouble().is_some(), "after {error}");
    }
}

#[test]
fn a_changed_pin_costs_one_try_however_many_sessions_log_in() {
    let Some(module) = softhsm() else { return };
    let faults = Faults::before(module);
    let store = faults.module.open(&Pkcs11Config { profile: Some("nethsm".into()), ..faults.token() });
    store.generate_p384(&name("tls")).unwrap();

    faults.begin("new-pin");
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| assert!(matches!(store.sign_p384(&name("tls"), b"m"), Err(KeyStoreError::PinRefused))));
        }
    });
    assert_eq!(faults.count_failed_logins(), 1);
}

#[test]
fn a_module_that_crashes_at_each_login_gets_the_pin_only_twice() {
    let Some(module) = softhsm() else { return };
    let faults = Faults::before(module);
    let store = isolated(&faults.token());
    store.generate_p384(&name("tls")).unwrap();

    faults.begin("bad-login");
    for _ in 0..3 {
        let result = store.sign_p384(&name("tls"), b"message");
        assert!(matches!(result, Err(KeyStoreError::LoginUnanswered)), "{result:?}");
    }
    assert_eq!(faults.count_failed_logins(), 2);
    assert!(store.trouble().unwrap().contains("restart the hub"));
}

#[test]
fn a_locked_or_crowded_token_is_not_taken_for_a_wrong_pin_at_the_start() {
    let Some(module) = softhsm() else { return };
    let faults = Faults::before(module);
    let config = faults.token();
    for fault in ["locked", "crowded"] {
        faults.begin(fault);
        let result = IsolatedKeyStore::open(&config, pin(USER_PIN), signer).map(drop);
        assert!(result.as_ref().is_err_and(KeyStoreError::is_transient), "{result:?}");
    }
    assert_eq!(faults.count_failed_logins(), 0);
}

#[test]
fn an_examination_fails_if_its_key_tests_cannot_run() {
    let Some(module) = softhsm() else { return };
    let faults = Faults::before(module);
    faults.token();
    faults.begin("no-search");
    let checks = TokenDiagnostics::begin(&faults.module.path, None, None).unwrap().try_out(pin(USER_PIN));
    let verdicts = Vec::from_iter(checks.iter().map(|check| (check.check, check.verdict)));
    assert_eq!(verdicts, [("login", TokenCheckStatus::Ok), ("key tests", TokenCheckStatus::Fail)]);
}

#[test]
fn an_examination_says_where_ml_dsa_keys_would_live() {
    let Some(module) = softhsm() else { return };
    module.token("hub");
    let examination = TokenDiagnostics::begin(&module.path, Some(TokenSelector::Label("hub".into())), None).unwrap();
    let mut checks = examination.look().unwrap();
    checks.extend(examination.try_out(pin(USER_PIN)));
    let wanting: Vec<_> =
        checks.iter().filter(|check| check.verdict != TokenCheckStatus::Ok).map(|check| check.check).collect();
    assert_eq!(wanting, ["ml-dsa"], "{checks:?}");
}

mod softtoken {
    use super::*;

    #[test]
    fn softtoken_faults_are_outlived() {
        let Some(module) = softtoken() else { return };
        let faults = Faults::before(module);
        faults.are_outlived_by(&faults.module.open(&faults.token()));
    }

    #[test]
    fn an_isolated_store_passes_the_suite() {
        let Some(module) = softtoken() else { return };
        let store = isolated(&module.token("hub"));
        crate::support::suite(&store);
        crate::support::signs_concurrently(&store);
    }

    #[test]
    fn isolated_softtoken_faults_and_crashes_are_outlived() {
        let Some(module) = softtoken() else { return };
        crashes_are_outlived(&Faults::before(module));
    }

    /// The parent remembers the rejection, so a new signer process does not submit the PIN again.
    #[test]
    fn an_isolated_store_tries_a_refused_pin_once() {
        let Some(module) = softtoken() else { return };
        let config = module.token("hub");
        let refused = IsolatedKeyStore::open(&config, pin("wrong pin"), signer).map(drop);
        assert!(matches!(refused, Err(KeyStoreError::PinRefused)), "{refused:?}");
        let other = Pkcs11Config { token: TokenSelector::Label("other".into()), ..config };
        let absent = IsolatedKeyStore::open(&other, pin(USER_PIN), signer).map(drop);
        assert!(matches!(absent, Err(KeyStoreError::NoToken { .. })), "{absent:?}");
    }

    /// The token may have counted a failed attempt, so an automatic restart must not use up another.
    #[test]
    fn a_login_without_an_answer_is_no_reason_to_try_again() {
        let Some(module) = softtoken() else { return };
        let faults = Faults::before(module);
        let config = faults.token();
        faults.begin("crash-pin");
        let unanswered = IsolatedKeyStore::open(&config, pin(USER_PIN), signer).map(drop);
        assert!(unanswered.as_ref().is_err_and(KeyStoreError::forbids_login), "{unanswered:?}");
        assert!(!faults.file.exists(), "the module has crashed");
    }

    #[test]
    fn a_program_that_is_no_signer_is_an_error() {
        let Some(module) = softtoken() else { return };
        let result = IsolatedKeyStore::open(&module.token("hub"), pin(USER_PIN), || Command::new("true")).map(drop);
        assert!(matches!(result, Err(KeyStoreError::Signer { .. })), "{result:?}");
    }

    #[test]
    fn an_examination_finds_a_whole_token_and_leaves_nothing() {
        let Some(module) = softtoken() else { return };
        let empty = TokenDiagnostics::begin(&module.path, None, None).unwrap().look().unwrap();
        assert!(
            empty.iter().any(|check| check.check == "token" && check.verdict == TokenCheckStatus::Fail),
            "{empty:?}"
        );
        let store = module.open(&module.token("hub"));
        let examination = TokenDiagnostics::begin(&module.path, None, None).unwrap();
        let said = examination.look().unwrap();
        let did = examination.try_out(pin(USER_PIN));
        assert!(said.iter().chain(&did).all(|check| check.verdict == TokenCheckStatus::Ok), "{said:?} {did:?}");
        assert!(matches!(store.p384(&name("doctor-p384")), Err(KeyStoreError::NotFound { .. })));
        module.token("second");
        assert!(matches!(
            TokenDiagnostics::begin(&module.path, None, None).map(drop),
            Err(KeyStoreError::AmbiguousToken { .. })
        ));
    }

    #[test]
    fn an_examination_tries_a_pin_once_and_sees_the_faulty_signature() {
        let Some(module) = softtoken() else { return };
        let faults = Faults::before(module);
        faults.token();
        let examination = TokenDiagnostics::begin(&faults.module.path, None, None).unwrap();
        let refused = examination.try_out(pin("wrong pin"));
        assert_eq!(refused.len(), 1, "{refused:?}");
        faults.begin("flip");
        let checks = examination.try_out(pin(USER_PIN));
        let failed = checks.iter().find(|check| check.check == "p-384 keys").unwrap();
        assert_eq!(failed.verdict, TokenCheckStatus::Fail, "{checks:?}");
    }
}
