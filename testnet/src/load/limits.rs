//! Single-core signing and verification rates: the baseline for a system that signs each object separately.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use cresset_crypto::Verifier;
use cresset_protocol::signing::SignatureVerifier;
use cresset_token::{FileKeyStore, KeyName, KeyStore};
use serde::Serialize;

/// Long enough for a few hundred operations.
const WINDOW: Duration = Duration::from_millis(300);
/// Bytes of an ordinary checkpoint.
const MESSAGE: [u8; 120] = [7; 120];

/// Pairs of P-384 and ML-DSA-65 operations per second.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct SignatureRates {
    pub(crate) signatures_per_s: f64,
    pub(crate) verifications_per_s: f64,
}

pub(crate) fn measure_signature_rates(directory: &Path) -> Result<SignatureRates> {
    let keys = FileKeyStore::open(directory.join("limit-keys"))?;
    let p384 = KeyName::new("p384")?;
    let ml_dsa = KeyName::new("ml-dsa")?;
    let p384_key = keys.generate_p384(&p384)?;
    let ml_dsa_key = keys.generate_ml_dsa_65(&ml_dsa)?;
    let first = keys.sign_p384(&p384, &MESSAGE)?;
    let second = keys.sign_ml_dsa_65(&ml_dsa, &MESSAGE)?;

    let signatures_per_s = measure_rate(|| {
        keys.sign_p384(&p384, &MESSAGE)?;
        keys.sign_ml_dsa_65(&ml_dsa, &MESSAGE)?;
        Ok(())
    })?;

    let verifications_per_s = measure_rate(|| {
        let both = Verifier.verify_p384(&p384_key, &MESSAGE, &first)
            && Verifier.verify_ml_dsa_65(&ml_dsa_key, &MESSAGE, &second);
        both.then_some(()).context("a signature does not verify")
    })?;
    Ok(SignatureRates { signatures_per_s, verifications_per_s })
}

fn measure_rate(mut operation: impl FnMut() -> Result<()>) -> Result<f64> {
    let began = Instant::now();
    let mut count = 0u32;
    while began.elapsed() < WINDOW {
        operation()?;
        count += 1;
    }
    Ok(f64::from(count) / began.elapsed().as_secs_f64())
}
