//! Signatures per second on SoftHSM 2 (`CRESSET_SOFTHSM`, or Debian's) and on the software token (`CRESSET_SOFTTOKEN`).
#![allow(clippy::indexing_slicing, clippy::panic, reason = "test code fails loudly")]

use std::error::Error;
use std::path::Path;
use std::process::Command;
use std::time::Instant;
use std::{env, fs};

use cresset_token::{
    InitToken, KeyName, KeyStore, KeyStoreError, Pin, PinSource, Pkcs11Config, Pkcs11KeyStore, TokenSelector,
    init_token, softtoken_configuration,
};

const ROUNDS: u32 = 200;
/// Set in the child process that measures one module.
const MODULE_VARIABLE: &str = "CRESSET_BENCH_MODULE";

fn main() -> Result<(), Box<dyn Error>> {
    if let Some(module) = env::var_os(MODULE_VARIABLE) {
        return measure(Path::new(&module));
    }
    let softhsm = env::var_os("CRESSET_SOFTHSM").unwrap_or_else(|| "/usr/lib/softhsm/libsofthsm2.so".into());
    for module in [Some(softhsm), env::var_os("CRESSET_SOFTTOKEN")].into_iter().flatten() {
        let directory = tempfile::tempdir()?;
        let path = directory.path();
        fs::write(path.join("softhsm.conf"), format!("directories.tokendir = {}\n", path.display()))?;
        fs::write(path.join("token.conf"), softtoken_configuration(&[(1, path.join("token.sqlite"))]))?;
        // A module finds its configuration through the environment, which safe Rust can only set for a child process.
        let status = Command::new(env::current_exe()?)
            .current_dir(path)
            .env(MODULE_VARIABLE, module)
            .env("SOFTHSM2_CONF", path.join("softhsm.conf"))
            .env("KRYOPTIC_CONF", path.join("token.conf"))
            .status()?;
        assert!(status.success(), "the measurement failed");
    }
    Ok(())
}

fn measure(module: &Path) -> Result<(), Box<dyn Error>> {
    let pin = Pin::new("12345678".to_owned().into())?;
    init_token(&InitToken { module, slot: None, label: "bench", so_pin: &pin, user_pin: &pin })?;
    let config = Pkcs11Config {
        module: module.to_owned(),
        token: TokenSelector::Label("bench".to_owned()),
        pin: PinSource::file("unused"),
        profile: None,
        software_keys: Some(env::current_dir()?.join("keys")),
        sessions: None,
        isolated: false,
    };
    let store = Pkcs11KeyStore::open(&config, pin)?;
    let p384 = KeyName::new("p384")?;
    let ml_dsa = KeyName::new("ml-dsa")?;
    store.generate_p384(&p384)?;
    store.generate_ml_dsa_65(&ml_dsa)?;
    let p384_rate = rate(|| store.sign_p384(&p384, b"checkpoint"))?;
    let ml_dsa_rate = rate(|| store.sign_ml_dsa_65(&ml_dsa, b"checkpoint"))?;
    println!("{}: P-384 {p384_rate:.0}/s, ML-DSA-65 {ml_dsa_rate:.0}/s, each signature verified", module.display());
    Ok(())
}

fn rate<T>(sign: impl Fn() -> Result<T, KeyStoreError>) -> Result<f64, KeyStoreError> {
    let start = Instant::now();
    for _ in 0..ROUNDS {
        sign()?;
    }
    Ok(f64::from(ROUNDS) / start.elapsed().as_secs_f64())
}
