//! Makes the ECDSA and ML-DSA signatures in parallel threads, so that a flush only waits for the slower one.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use cresset_protocol::signing::{LogSignatures, MlDsa65Signature, P384Signature};
use cresset_token::error::KeyStoreError;
use cresset_token::keystore::{KeyName, KeyStore};

use super::{LogKeyNames, SignatureHalf, SignatureResult, WriterMessage};

/// The two signing threads and their current job.
pub(crate) struct Signers {
    p384: SyncSender<SigningJob>,
    ml_dsa_65: SyncSender<SigningJob>,
    job: u64,
    parts: Option<PartialSignatures>,
}

struct SigningJob {
    number: u64,
    key: KeyName,
    message: Arc<[u8]>,
}

#[derive(Default)]
struct PartialSignatures {
    p384: Option<Result<P384Signature, KeyStoreError>>,
    ml_dsa_65: Option<Result<MlDsa65Signature, KeyStoreError>>,
    took: Duration,
}

pub(crate) type SigningOutcome = (Result<LogSignatures, KeyStoreError>, Duration);

impl Signers {
    pub(crate) fn start(keys: Arc<dyn KeyStore>, results: &SyncSender<WriterMessage>) -> Self {
        let (p384, p384_jobs) = sync_channel::<SigningJob>(1);
        let (ml_dsa_65, ml_dsa_65_jobs) = sync_channel::<SigningJob>(1);
        let store = Arc::clone(&keys);
        spawn_signing_thread("sign-p384", p384_jobs, results.clone(), move |job| {
            SignatureResult::P384(store.sign_p384(&job.key, &job.message))
        });
        spawn_signing_thread("sign-ml-dsa", ml_dsa_65_jobs, results.clone(), move |job| {
            SignatureResult::MlDsa65(keys.sign_ml_dsa_65(&job.key, &job.message))
        });
        Self { p384, ml_dsa_65, job: 0, parts: None }
    }

    /// Starts both signatures. Returns `false` if a signing thread is still stuck in an earlier job, or has ended.
    pub(crate) fn try_start_signing(&mut self, names: &LogKeyNames, message: &[u8]) -> bool {
        self.job += 1;
        self.parts = Some(PartialSignatures::default());
        let number = self.job;
        let message = Arc::<[u8]>::from(message);
        let job = |key: &KeyName| SigningJob { number, key: key.clone(), message: Arc::clone(&message) };
        let accepted =
            self.p384.try_send(job(&names.p384)).is_ok() && self.ml_dsa_65.try_send(job(&names.ml_dsa_65)).is_ok();
        if !accepted {
            self.parts = None;
        }
        accepted
    }

    /// Records one signature, and returns the outcome once both have arrived. Ignores abandoned jobs.
    pub(crate) fn collect_signature_pair(&mut self, half: SignatureHalf) -> Option<SigningOutcome> {
        if half.job != self.job {
            return None;
        }

        let parts = self.parts.as_mut()?;
        parts.took = parts.took.max(half.took);
        match half.result {
            SignatureResult::P384(result) => parts.p384 = Some(result),
            SignatureResult::MlDsa65(result) => parts.ml_dsa_65 = Some(result),
        }
        if parts.p384.is_none() || parts.ml_dsa_65.is_none() {
            return None;
        }

        let PartialSignatures { p384: Some(p384), ml_dsa_65: Some(ml_dsa_65), took } = self.parts.take()? else {
            return None;
        };
        let both = p384.and_then(|p384| Ok(LogSignatures { p384, ml_dsa_65: ml_dsa_65? }));
        Some((both, took))
    }
}

/// The thread ends when either channel closes. It is not joined, because a token call may hang.
fn spawn_signing_thread(
    name: &str,
    jobs: Receiver<SigningJob>,
    results: SyncSender<WriterMessage>,
    sign: impl Fn(&SigningJob) -> SignatureResult + Send + 'static,
) {
    let run = move || {
        for job in jobs {
            let start = Instant::now();
            let result = sign(&job);
            let half = SignatureHalf { job: job.number, result, took: start.elapsed() };
            if results.send(WriterMessage::Half(half)).is_err() {
                return;
            }
        }
    };
    if let Err(error) = std::thread::Builder::new().name(name.into()).spawn(run) {
        // Without its thread every job is refused, and the writer reports the token as unavailable.
        tracing::error!(%error, name, "cannot start a signing thread");
    }
}
