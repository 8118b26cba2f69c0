//! What the [parser process](crate::parser) does.

use super::list::{decode_container_in_place, read_workbook_in_place};
use crate::formats::extract::extract_text_in_place;
use crate::values::parser::{ParserJob, encode_job_result};

/// Parses a file in this process, as an [`IsolatedParser`](crate::parser::IsolatedParser) was asked to. The response to an unknown
/// request is empty.
pub fn run_parser_job(request: &[u8], file: &[u8]) -> Vec<u8> {
    let Some((job, input)) = ParserJob::decode_request(request) else { return Vec::new() };
    let response = match job {
        ParserJob::ExtractText => encode_job_result(&input, file, extract_text_in_place),
        ParserJob::DecodeList => encode_job_result(&input, file, decode_container_in_place),
        ParserJob::ReadWorkbook => encode_job_result(&input, file, read_workbook_in_place),
    };
    response.unwrap_or_default()
}
