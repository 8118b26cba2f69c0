//! Which of the optional mechanisms a token has.

use cryptoki::error::{Error, RvError};
use cryptoki::mechanism::{Mechanism, MechanismType};
use cryptoki::slot::Slot;

use crate::pkcs11::module::ModuleGuard;
use crate::pkcs11::profile::{DeviceProfile, MlDsaUse};

#[derive(Clone, Copy, Debug)]
pub(crate) struct TokenCapabilities {
    /// New ML-DSA keys are generated on the token.
    pub(crate) ml_dsa: bool,
    /// The token has AES-CBC but no AES-GCM.
    pub(crate) needs_derived_keys: bool,
}

impl TokenCapabilities {
    pub(crate) fn detect(module: &ModuleGuard<'_>, slot: Slot, profile: &DeviceProfile) -> Result<Self, Error> {
        let listed = module.pkcs11().get_mechanism_list(slot)?;
        let supports = |mechanism: Mechanism<'_>| match mechanism {
            // cryptoki drops vendor-defined numbers from the list, so the token is asked for each of them.
            Mechanism::VendorDefined(_) => match module.pkcs11().get_mechanism_info(slot, mechanism.mechanism_type()) {
                Ok(_) => Ok(true),
                Err(Error::Pkcs11(RvError::MechanismInvalid, _)) => Ok(false),
                Err(error) => Err(error),
            },
            _ => Ok(listed.contains(&mechanism.mechanism_type())),
        };

        Ok(Self {
            ml_dsa: profile.ml_dsa == MlDsaUse::WhenListed
                && supports(profile.ml_dsa_signing_mechanism())?
                && supports(profile.ml_dsa_generation_mechanism())?,
            needs_derived_keys: !listed.contains(&MechanismType::AES_GCM) && listed.contains(&MechanismType::AES_CBC),
        })
    }
}
