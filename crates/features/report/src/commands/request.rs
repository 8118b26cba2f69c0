//! What all forms of `cresset report` share: the period and audience, text files, and waiting for the hub's count.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::error::ErrorCode;
use cresset_api::files::{self, decode_to_utf8};
use cresset_api::{CommandError, Operation};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::request::{ASSESSMENT_BYTES_MAX, DAYS_MAX, ReportRequest};

/// Delay between retries while the hub is still counting. The hub also waits before it reports that it is busy.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(super) struct ReportScope {
    /// The length of the period in days, today included.
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u64).range(1..=DAYS_MAX))]
    days: u64,
    /// The last day of the period in UTC, such as 2027-03-07 [default: today].
    #[arg(long, value_name = "DATE")]
    until: Option<String>,
    /// Report on the data that this account may see [default: that of a person in your organisation].
    #[arg(long, value_name = "NAME")]
    pub(super) account: Option<String>,
    /// Exclude data above this label: clear, green, amber, amber+strict. TLP:RED is always excluded.
    #[arg(long, value_name = "TLP")]
    max_tlp: Option<String>,
}

impl ReportScope {
    pub(super) fn to_request(&self) -> ReportRequest {
        ReportRequest {
            days: self.days,
            until: self.until.clone(),
            max_tlp: self.max_tlp.clone(),
            ..Default::default()
        }
    }
}

/// Retries until the hub has finished counting, which can take minutes the first time on a large hub.
pub(super) fn post_retrying_while_busy<Request: Serialize, T: DeserializeOwned>(
    client: &ControlClient,
    operation: Operation<Request, T>,
    request: &Request,
) -> Result<T, CommandError> {
    let mut is_first = true;
    loop {
        match client.call(operation.clone(), request) {
            Err(ClientError::Refused(refusal)) if refusal.code == ErrorCode::Busy => {
                if std::mem::take(&mut is_first) {
                    eprintln!("{}; waiting", refusal.error);
                }
                std::thread::sleep(RETRY_PAUSE);
            }
            answer => return Ok(answer?),
        }
    }
}

pub(super) fn read_text(path: &Path) -> Result<String, CommandError> {
    let text = String::from_utf8(decode_to_utf8(path, files::read_file_or_stdin(path, ASSESSMENT_BYTES_MAX)?)?).ok();
    let invalid = || CommandError::input_error(path, "it is not plain text", "save it as a text file in UTF-8");
    text.filter(|text| !text.contains('\0')).ok_or_else(invalid)
}
