//! The signer child process: serves the hub's calls to one PKCS#11 token over standard input, until the hub disconnects.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};

use cresset_protocol::membership::roster::PqCustody;
use parking_lot::Mutex;
use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use rustix::stdio::dup2_stdin;
use zeroize::Zeroizing;

use super::wire::{
    Frame, KeyOperation, OpenTokenRequest, OpenTokenResponse, SignerRequest, SignerResponse, SignerResult, encode,
    read_frame, write_frame,
};
use crate::error::KeyStoreError;
use crate::keystore::{KeyName, KeyStore};
use crate::pin::Pin;
use crate::pkcs11::Pkcs11KeyStore;
use crate::settings::Pkcs11Config;

const WORKERS_MAX: u16 = 16;

/// An error in the signer process.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The process was not started by a hub.
    #[error("standard input is not a socket: only a running hub starts this")]
    NotStartedByHub,
    /// The socket failed before the token was open.
    #[error("lost the connection to the hub")]
    Gone(#[from] io::Error),
    #[error("the hub sent a malformed message")]
    Garbled,
    /// The token cannot be opened. The error has been sent to the hub.
    #[error("the token cannot be opened")]
    Token(#[from] KeyStoreError),
}

/// Opens the token that the hub names and answers its calls. Returns when the hub is gone; calls may hang in the module then, so the
/// process has to end without waiting for anything.
///
/// # Errors
/// [`ServeError`] if start-up or login fails.
pub fn serve() -> Result<(), ServeError> {
    // A core file of this process would hold the PIN and what the module keeps of the keys.
    set_dumpable_behavior(DumpableBehavior::NotDumpable).map_err(io::Error::from)?;

    let mut socket = take_hub_socket()?;
    let request: OpenTokenRequest = minicbor::decode(&read_frame(&mut socket)?).map_err(|_| ServeError::Garbled)?;
    let config = Pkcs11Config::from(request);

    // The PIN is asked for only once the module works: one that hangs or crashes at its start never gets to see it.
    send_setup_response(&mut socket, Pkcs11KeyStore::check_without_login(&config).and_then(|tries| encode(&tries)))?;
    let pin = receive_pin(&mut socket)?;
    let store = match Pkcs11KeyStore::open(&config, pin) {
        Ok(store) => store,
        Err(error) => return send_setup_response(&mut socket, Err(error)),
    };

    let workers = store.max_sessions().clamp(1, WORKERS_MAX);
    let response = OpenTokenResponse { has_pq_keys: store.pq_custody() == PqCustody::Token, calls: workers };
    send_setup_response(&mut socket, encode(&response))?;
    run_workers(store, socket, workers)
}

/// Takes the connection to the hub from standard input, and puts `/dev/null` in its place.
fn take_hub_socket() -> Result<UnixStream, ServeError> {
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    socket.peer_addr().map_err(|_| ServeError::NotStartedByHub)?;

    // Programs started by the vendor's module must not inherit the hub's socket or keep it open.
    dup2_stdin(File::open("/dev/null")?).map_err(io::Error::from)?;
    Ok(socket)
}

/// Serves calls on `workers` threads, and returns as soon as one of them loses the hub.
fn run_workers(store: Pkcs11KeyStore, socket: UnixStream, workers: u16) -> Result<(), ServeError> {
    let signer = Arc::new(SignerServer { store, calls: Mutex::new(socket.try_clone()?), answers: Mutex::new(socket) });
    let (exit_sender, exit_receiver) = sync_channel(1);
    for _ in 0..workers {
        let signer = signer.clone();
        let exit_sender = exit_sender.clone();
        std::thread::Builder::new().name("signer".into()).spawn(move || signer.serve_requests(&exit_sender))?;
    }

    // An error means that all workers have exited, so stop in either case.
    let _ = exit_receiver.recv();
    Ok(())
}

/// Replies to the configuration or PIN frame, and propagates any error.
fn send_setup_response(socket: &mut UnixStream, result: Result<Frame, KeyStoreError>) -> Result<(), ServeError> {
    write_frame(socket, &encode(&SignerResponse { number: 0, outcome: SignerResult::from_result(&result) })?)?;
    Ok(result.map(drop)?)
}

fn receive_pin(socket: &mut UnixStream) -> Result<Pin, ServeError> {
    let frame = read_frame(socket)?;
    let text = std::str::from_utf8(&frame).map_err(|_| ServeError::Garbled)?;
    Ok(Pin::new(Zeroizing::new(text.to_owned())).map_err(KeyStoreError::from)?)
}

struct SignerServer {
    store: Pkcs11KeyStore,
    calls: Mutex<UnixStream>,
    answers: Mutex<UnixStream>,
}

impl SignerServer {
    /// Takes calls in turn with the other workers until the hub is gone.
    fn serve_requests(&self, ended: &SyncSender<()>) {
        while self.serve_one_request().is_ok() {}
        // The channel is full if another worker has already signalled.
        let _ = ended.try_send(());
    }

    fn serve_one_request(&self) -> Result<(), ServeError> {
        let frame = read_frame(&mut *self.calls.lock())?;
        let request: SignerRequest<'_> = minicbor::decode(&frame).map_err(|_| ServeError::Garbled)?;
        let result = self.execute_request(&request);
        let answer = encode(&SignerResponse { number: request.number, outcome: SignerResult::from_result(&result) })?;
        Ok(write_frame(&mut *self.answers.lock(), &answer)?)
    }

    /// Performs one operation that the hub has requested on the hardware token, with the key that the request
    /// names.
    ///
    /// Returns the public key, signature, ciphertext or secret, or no bytes if the operation has no result. The
    /// buffer is wiped when it is dropped.
    fn execute_request(&self, request: &SignerRequest<'_>) -> Result<Zeroizing<Vec<u8>>, KeyStoreError> {
        let store = &self.store;
        let name = &KeyName::new(request.name)?;
        let content = request.content;

        let bytes = match request.action {
            // Only the public half of a new key is returned. A wrapping key is symmetric, so has none.
            KeyOperation::Generate(kind) => store.generate(name, kind)?,
            KeyOperation::Public(kind) => store.public_key(name, kind)?,
            KeyOperation::Sign(kind) => store.sign(name, kind, content)?,

            // Encrypt or decrypt a secret with a wrapping key. A decrypted secret is already in a wiped buffer.
            KeyOperation::Wrap => store.wrap(name, request.context, content)?,
            KeyOperation::Unwrap => return store.unwrap(name, request.context, content),
            KeyOperation::Destroy => store.destroy(name).map(|()| Vec::new())?,
        };

        Ok(Zeroizing::new(bytes))
    }
}
