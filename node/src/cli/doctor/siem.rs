//! Checks the SIEMs of a stopped hub. A running hub checks them itself every minute.

use cresset_protocol::diagnostic::Diagnostic;
use cresset_siem::SiemConfig;
use cresset_token::TokenCheck as Finding;

pub(super) fn check(config: &SiemConfig) -> Finding {
    let about = format!("siem `{}`", config.name);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let probed = runtime.map(|runtime| runtime.block_on(cresset_siem::probe(config)));
    match probed
        .map_err(|error| error.to_string())
        .and_then(|probed| probed.map_err(|error| error.problem().one_line()))
    {
        Ok(()) => Finding::ok("delivery", format!("{about}: {} accepts this hub", config.destination())),
        Err(error) => {
            Finding::fail("delivery", format!("{about}: {error}"), "check that server and its [[siem]] entry")
        }
    }
}
