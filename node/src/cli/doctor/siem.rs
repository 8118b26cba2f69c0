//! Checks the SIEMs of a stopped hub. A running hub checks them itself every minute.

use cresset_protocol::diagnostic::Diagnostic;
use cresset_siem::SiemConfig;
use cresset_token::TokenCheck as Finding;

pub(super) fn probe_siem(config: &SiemConfig) -> Finding {
    let about = format!("siem `{}`", config.name);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| error.to_string());
    match runtime.and_then(|it| it.block_on(cresset_siem::probe(config)).map_err(|error| error.problem().one_line())) {
        Ok(()) => Finding::ok("delivery", format!("{about}: {} accepts this hub", config.describe_destination())),
        Err(error) => {
            Finding::fail("delivery", format!("{about}: {error}"), "check that server and its [[siem]] entry")
        }
    }
}
