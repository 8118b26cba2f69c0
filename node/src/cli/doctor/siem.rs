//! The SIEMs of a hub that does not run. A running hub checks them itself every minute.

use cresset_commands::{CommandError, block_on};
use cresset_siem::SiemConfig;

use super::Finding;

pub(super) fn check(config: &SiemConfig) -> Finding {
    let about = format!("siem `{}`", config.name);
    let probed = block_on(async { Ok::<_, CommandError>(cresset_siem::probe(config).await) });
    match probed.map_err(|error| error.to_string()).and_then(|probed| probed.map_err(|error| error.to_string())) {
        Ok(()) => Finding::ok("delivery", format!("{about}: {} accepts this hub", config.destination())),
        Err(error) => {
            let finding = format!("{about}: {}", error.replace("\nhint: ", "; "));
            Finding::fail("delivery", finding, "check that server and its [[siem]] entry")
        }
    }
}
