//! The protocol between hub and signer: CBOR frames with a 4-byte big-endian length. Unversioned, since both run one binary.

use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::time::Duration;

use minicbor::{CborLen, Decode, Encode};
use zeroize::Zeroizing;

use crate::error::KeyStoreError;
use crate::keystore::KeyKind;
use crate::pin::{FdSource, PinSource};
use crate::settings::{Pkcs11Config, TokenSelector};

/// Largest frame. The longest message that a hub signs is a request to the officers, some 100 kB.
const FRAME_BYTES_MAX: usize = 1 << 20;

/// A frame's content, which may hold a PIN or a key.
pub(super) type Frame = Zeroizing<Vec<u8>>;

/// The first frame, which selects the token. The PIN follows in its own frame.
#[derive(Debug, Encode, Decode, CborLen)]
pub(super) struct OpenTokenRequest {
    #[n(0)]
    module: PathBuf,
    #[n(1)]
    token: TokenSelector,
    #[n(2)]
    profile: Option<String>,
    #[n(3)]
    software_keys: Option<PathBuf>,
    #[n(4)]
    sessions: Option<u16>,
}

/// The response to a successful login.
#[derive(Debug, Encode, Decode, CborLen)]
pub(super) struct OpenTokenResponse {
    #[n(0)]
    pub(super) has_pq_keys: bool,
    /// Maximum number of concurrent calls.
    #[n(1)]
    pub(super) calls: u16,
}

#[derive(Debug, Encode, Decode, CborLen)]
pub(super) struct SignerRequest<'a> {
    #[n(0)]
    pub(super) number: u64,
    #[n(1)]
    pub(super) action: KeyOperation,
    #[b(2)]
    pub(super) name: &'a str,
    /// Context of a wrapped secret.
    #[cbor(b(3), with = "minicbor::bytes")]
    pub(super) context: &'a [u8],
    /// What to sign, wrap or unwrap.
    #[cbor(b(4), with = "minicbor::bytes")]
    pub(super) content: &'a [u8],
}

#[derive(Clone, Copy, Debug, Encode, Decode, CborLen)]
pub(super) enum KeyOperation {
    #[n(0)]
    Generate(#[n(0)] KeyKind),
    #[n(1)]
    Public(#[n(0)] KeyKind),
    #[n(2)]
    Sign(#[n(0)] KeyKind),
    #[n(3)]
    Wrap,
    #[n(4)]
    Unwrap,
    #[n(5)]
    Destroy,
}

/// The response to a request. Responses to the configuration and PIN frames have number 0.
#[derive(Debug, Encode, Decode, CborLen)]
pub(super) struct SignerResponse<'a> {
    #[n(0)]
    pub(super) number: u64,
    #[b(1)]
    pub(super) outcome: SignerResult<'a>,
}

#[derive(Debug, Encode, Decode, CborLen)]
pub(super) enum SignerResult<'a> {
    #[n(0)]
    Done(#[cbor(b(0), with = "minicbor::bytes")] &'a [u8]),
    #[n(1)]
    Refused(#[n(0)] WireKeyStoreError),
}

impl<'a> SignerResult<'a> {
    pub(super) fn from_result(result: &'a Result<impl AsRef<[u8]>, KeyStoreError>) -> Self {
        match result {
            Ok(content) => Self::Done(content.as_ref()),
            Err(error) => Self::Refused(error.into()),
        }
    }
}

/// The wire form of [`KeyStoreError`], with the variants that callers distinguish.
#[derive(Debug, Encode, Decode, CborLen)]
pub(super) enum WireKeyStoreError {
    #[n(0)]
    NotFound(#[n(0)] String),
    #[n(1)]
    AlreadyExists(#[n(0)] String),
    #[n(2)]
    WrongKind(#[n(0)] String, #[n(1)] KeyKind),
    #[n(3)]
    NotAuthentic(#[n(0)] String),
    #[n(4)]
    BadLength(#[n(0)] u64),
    #[n(5)]
    PinRefused,
    #[n(6)]
    PinLocked,
    #[n(7)]
    PinNotInitialised,
    #[n(8)]
    NoToken(#[n(0)] String),
    #[n(9)]
    AmbiguousToken(#[n(0)] String),
    #[n(10)]
    Unavailable(#[n(0)] u64),
    #[n(11)]
    Busy,
    #[n(12)]
    Other(#[n(0)] String),
    #[n(13)]
    LoginUnanswered,
}

impl From<&Pkcs11Config> for OpenTokenRequest {
    fn from(config: &Pkcs11Config) -> Self {
        let Pkcs11Config { module, token, profile, software_keys, sessions, .. } = config.clone();
        Self { module, token, profile, software_keys, sessions }
    }
}

impl From<OpenTokenRequest> for Pkcs11Config {
    fn from(OpenTokenRequest { module, token, profile, software_keys, sessions }: OpenTokenRequest) -> Self {
        let pin = PinSource::Fd(FdSource { fd: 0 });
        Self { module, token, pin, profile, software_keys, sessions, isolated: false }
    }
}

impl From<&KeyStoreError> for WireKeyStoreError {
    /// Converts an error of the child process that talks to the hardware token into a form that it can send to the
    /// hub.
    ///
    /// Keeps the variants that callers tell apart, such as a refused PIN, which must not be retried. Any other
    /// error crosses the socket as its message.
    fn from(error: &KeyStoreError) -> Self {
        match error {
            KeyStoreError::NotFound { name } => Self::NotFound(name.clone()),
            KeyStoreError::AlreadyExists { name } => Self::AlreadyExists(name.clone()),
            KeyStoreError::NotAuthentic { name } => Self::NotAuthentic(name.clone()),
            KeyStoreError::BadLength { len } => Self::BadLength(*len as u64),
            KeyStoreError::PinRefused => Self::PinRefused,
            KeyStoreError::PinLocked => Self::PinLocked,
            KeyStoreError::PinNotInitialised => Self::PinNotInitialised,
            KeyStoreError::NoToken { selector } => Self::NoToken(selector.clone()),
            KeyStoreError::AmbiguousToken { selector } => Self::AmbiguousToken(selector.clone()),
            KeyStoreError::Unavailable { retry_after } => {
                Self::Unavailable(u64::try_from(retry_after.as_millis()).unwrap_or(u64::MAX))
            }
            KeyStoreError::Busy => Self::Busy,
            KeyStoreError::LoginUnanswered => Self::LoginUnanswered,

            // `expected` is a static string, which the receiver can only rebuild from a `KeyKind`.
            KeyStoreError::WrongKind { name, expected } => {
                match KeyKind::ALL.into_iter().find(|kind| kind.as_str() == *expected) {
                    Some(kind) => Self::WrongKind(name.clone(), kind),
                    None => Self::Other(error.to_string()),
                }
            }
            other => Self::Other(other.to_string()),
        }
    }
}

impl From<WireKeyStoreError> for KeyStoreError {
    fn from(refusal: WireKeyStoreError) -> Self {
        match refusal {
            WireKeyStoreError::NotFound(name) => Self::NotFound { name },
            WireKeyStoreError::AlreadyExists(name) => Self::AlreadyExists { name },
            WireKeyStoreError::WrongKind(name, kind) => Self::WrongKind { name, expected: kind.as_str() },
            WireKeyStoreError::NotAuthentic(name) => Self::NotAuthentic { name },
            WireKeyStoreError::BadLength(len) => Self::BadLength { len: usize::try_from(len).unwrap_or(usize::MAX) },
            WireKeyStoreError::PinRefused => Self::PinRefused,
            WireKeyStoreError::PinLocked => Self::PinLocked,
            WireKeyStoreError::PinNotInitialised => Self::PinNotInitialised,
            WireKeyStoreError::NoToken(selector) => Self::NoToken { selector },
            WireKeyStoreError::AmbiguousToken(selector) => Self::AmbiguousToken { selector },
            WireKeyStoreError::Unavailable(ms) => Self::Unavailable { retry_after: Duration::from_millis(ms) },
            WireKeyStoreError::Busy => Self::Busy,
            WireKeyStoreError::LoginUnanswered => Self::LoginUnanswered,
            WireKeyStoreError::Other(said) => Self::Signer { said },
        }
    }
}

/// Encodes into a preallocated buffer, because reallocation would leave copies of secrets in freed memory.
pub(super) fn encode(message: &(impl Encode<()> + CborLen<()>)) -> Result<Frame, KeyStoreError> {
    let len = minicbor::len(message);
    if len > FRAME_BYTES_MAX {
        return Err(KeyStoreError::BadLength { len });
    }
    let mut frame = Zeroizing::new(Vec::with_capacity(len));
    minicbor::encode(message, &mut *frame).map_err(|_| KeyStoreError::Library { what: "encoding a call" })?;
    Ok(frame)
}

pub(super) fn write_frame(writer: &mut impl Write, frame: &[u8]) -> io::Result<()> {
    if frame.len() > FRAME_BYTES_MAX {
        return Err(too_long_error());
    }

    let len = u32::try_from(frame.len()).map_err(|_| too_long_error())?;
    writer.write_all(&len.to_be_bytes())?;
    writer.write_all(frame)
}

/// Reads a frame; an end of the stream is an error like any other.
pub(super) fn read_frame(reader: &mut impl Read) -> io::Result<Frame> {
    let mut len = [0; 4];
    reader.read_exact(&mut len)?;
    let len = usize::try_from(u32::from_be_bytes(len)).ok().filter(|len| *len <= FRAME_BYTES_MAX);
    let mut frame = Zeroizing::new(vec![0; len.ok_or_else(too_long_error)?]);
    reader.read_exact(&mut frame)?;
    Ok(frame)
}

fn too_long_error() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a frame is too long")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_that_is_too_long_is_refused_before_it_is_read() {
        let mut wire = Vec::new();
        write_frame(&mut wire, b"content").unwrap();
        assert_eq!(read_frame(&mut wire.as_slice()).unwrap().as_slice(), b"content");
        assert!(read_frame(&mut &wire[..wire.len() - 1]).is_err());
        assert!(write_frame(&mut Vec::new(), &vec![0; FRAME_BYTES_MAX + 1]).is_err());
        let endless = u32::MAX.to_be_bytes();
        assert_eq!(read_frame(&mut endless.as_slice()).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }

    #[test]
    fn errors_that_callers_tell_apart_arrive_as_they_were() {
        let name = || "tls".to_owned();
        for error in [
            KeyStoreError::NotFound { name: name() },
            KeyStoreError::AlreadyExists { name: name() },
            KeyStoreError::WrongKind { name: name(), expected: KeyKind::MlDsa65.as_str() },
            KeyStoreError::NotAuthentic { name: name() },
            KeyStoreError::BadLength { len: 7 },
            KeyStoreError::PinRefused,
            KeyStoreError::PinLocked,
            KeyStoreError::PinNotInitialised,
            KeyStoreError::NoToken { selector: name() },
            KeyStoreError::AmbiguousToken { selector: name() },
            KeyStoreError::Unavailable { retry_after: Duration::from_secs(3) },
            KeyStoreError::Busy,
        ] {
            let before = format!("{error:?}");
            let frame = encode(&WireKeyStoreError::from(&error)).unwrap();
            let refusal: WireKeyStoreError = minicbor::decode(&frame).unwrap();
            assert_eq!(format!("{:?}", KeyStoreError::from(refusal)), before);
        }
        let other = KeyStoreError::Faulty { name: name(), what: "signature" };
        let said = other.to_string();
        assert_eq!(KeyStoreError::from(WireKeyStoreError::from(&other)).to_string(), said);
    }
}
