//! Hands PDF, Office files, archives, mail and XML to another process, so that an attacker's document is never parsed beside keys.
//!
//! A program calls [`install`] once. Every function of this crate that reads such a file then uses that process, so no caller can
//! forget it. Without one, as in the parser process itself, the file is parsed in place.

use std::sync::OnceLock;

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::error::ExtractionError;

static PARSER: OnceLock<Box<dyn IsolatedParser>> = OnceLock::new();

/// A way to call [`run_parser_job`](crate::run_parser_job) in another process.
pub trait IsolatedParser: Send + Sync {
    /// Returns that function's response.
    ///
    /// # Errors
    /// [`ExtractionError::ParserFailed`] or [`ExtractionError::ParserUnavailable`].
    fn run(&self, request: &[u8], file: &[u8]) -> Result<Vec<u8>, ExtractionError>;

    /// Starts the process once, and names the protections that it lacks.
    ///
    /// # Errors
    /// Says why it does not work.
    fn list_missing_protections(&self) -> Result<Vec<String>, String>;
}

/// Sets the parser of this process. Later calls change nothing.
pub fn install(parser: Box<dyn IsolatedParser>) {
    PARSER.get_or_init(|| parser);
}

/// The parser that [`install`] has set.
pub fn installed() -> Option<&'static dyn IsolatedParser> {
    PARSER.get().map(Box::as_ref)
}

/// What to do with a file.
#[derive(Clone, Copy, Encode, Decode)]
#[cbor(index_only)]
pub(crate) enum ParserJob {
    #[n(0)]
    ExtractText,
    #[n(1)]
    DecodeList,
    #[n(2)]
    ReadWorkbook,
}

impl ParserJob {
    /// Returns the result of `parse`, which the installed parser computes if there is one. `run_parser_job` must map this job to
    /// the same function.
    pub(crate) fn run<Input, Output>(
        self,
        input: Input,
        file: &[u8],
        parse: fn(Input, &[u8]) -> Output,
    ) -> Result<Output, ExtractionError>
    where
        Input: Encode<()>,
        Output: for<'b> Decode<'b, ()>,
    {
        let Some(parser) = installed() else { return Ok(parse(input, file)) };

        let input = minicbor::to_vec(input).map_err(|_| ExtractionError::ParserUnavailable)?;
        let request = minicbor::to_vec((self, ByteVec::from(input))).map_err(|_| ExtractionError::ParserUnavailable)?;
        minicbor::decode(&parser.run(&request, file)?).map_err(|_| ExtractionError::ParserFailed)
    }

    /// Splits a request into its job and that job's encoded input.
    pub(crate) fn decode_request(request: &[u8]) -> Option<(Self, ByteVec)> {
        minicbor::decode(request).ok()
    }
}

/// The other side of [`ParserJob::run`]: decodes the input, calls `parse`, and encodes its result.
pub(crate) fn encode_job_result<Input, Output>(
    input: &[u8],
    file: &[u8],
    parse: fn(Input, &[u8]) -> Output,
) -> Option<Vec<u8>>
where
    Input: for<'b> Decode<'b, ()>,
    Output: Encode<()>,
{
    minicbor::to_vec(parse(minicbor::decode(input).ok()?, file)).ok()
}
