//! Tells whether the configured token is the one that the hub's data belongs to.

use cresset_hub::lifecycle::new_token::NewTokenError;
use cresset_hub::lifecycle::renewal::connection_keys::{load_authentication_keys, load_tls_keys};
use cresset_hub::state::data_dir::DataDir;
use cresset_hub::state::escrow::EscrowSeal;
use cresset_protocol::membership::roster::PqCustody;
use cresset_token::{KeyStore, KeyStoreConfig};

use crate::cli::error::NodeError;
use crate::config::Config;
use crate::key_stores;

const RECOVER: &str = "`cresset hub recover --recovery-key FILE` while peers can be reached, and then start the hub. See docs/guides/recovery.md.";
const REPLACE_TOKEN: &str = "attach the hub's own token or, if that is lost, run `cresset hub recover --recovery-key FILE --new-token \
                             --request FILE`. See docs/guides/lose-a-token.md.";
const FIND_TOKEN: &str = "attach the hub's own token. If that is lost, see docs/guides/lose-a-token.md.";

/// What `cresset hub restore` says about the token.
pub(crate) struct RestoreAdvice {
    pub(crate) warning: Option<String>,
    pub(crate) next_step: &'static str,
}

/// Tries the token on restored data. A failure is only a warning, because a restore needs no token.
pub(crate) fn advise_after_restore(config: &Config, data_dir: &DataDir) -> RestoreAdvice {
    let (warning, next_step) =
        match (is_other_token_configured(config, data_dir), EscrowSeal::load(data_dir.keys_folder())) {
            (Ok(false), _) => (None, RECOVER),
            (Ok(true), Ok(_)) => (Some(NewTokenError::OtherToken.to_string()), REPLACE_TOKEN),
            (Ok(true), Err(error)) => {
                (Some(format!("the token is another one than this hub's, and {error}")), FIND_TOKEN)
            }
            (Err(error), _) => (Some(format!("the token is not checked: {}", error.format_with_causes())), RECOVER),
        };
    RestoreAdvice { warning, next_step }
}

fn is_other_token_configured(config: &Config, data_dir: &DataDir) -> Result<bool, NodeError> {
    // Opening would create the directory, which the operator may be about to copy back.
    if matches!(&config.hub.keys, KeyStoreConfig::File(files) if !files.directory.exists()) {
        return Ok(true);
    }
    Ok(data_dir.belongs_to_other_token(&*key_stores::open(config)?)?)
}

/// Fails unless `keys` can decrypt the hub's data, and authenticate to the other hubs.
pub(super) fn require_own_token(data_dir: &DataDir, keys: &dyn KeyStore) -> Result<(), NodeError> {
    if load_tls_keys(keys)?.is_empty() || data_dir.belongs_to_other_token(keys)? {
        return Err(NewTokenError::OtherToken.into());
    }

    // If the token cannot hold post-quantum (ML-DSA) keys, they were on the lost disk, and must have been restored by now.
    if keys.pq_custody() == PqCustody::Software && matches!(load_authentication_keys(keys).as_deref(), Ok([])) {
        return Err(NodeError::SoftwareKeysMissing);
    }
    Ok(())
}
