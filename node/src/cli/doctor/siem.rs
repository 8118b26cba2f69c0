//! The SIEMs of a hub that does not run. A running hub checks them itself every minute.

use cresset_commands::{CommandError, block_on};
use cresset_protocol::diagnostic::Diagnostic;
use cresset_siem::SiemConfig;

use super::Finding;

pub(super) fn check(config: &SiemConfig) -> Finding {
    let about = format!("siem `{}`", config.name);
    let probed = block_on(async { Ok::<_, CommandError>(cresset_siem::probe(config).await) });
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
