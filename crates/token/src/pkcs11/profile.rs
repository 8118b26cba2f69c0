//! Device profiles, which describe the quirks of each token model.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CString;
use std::io::Read;
use std::path::Path;

use cryptoki::mechanism::dsa::{HedgeType, SignAdditionalContext};
use cryptoki::mechanism::vendor_defined::VendorDefinedMechanism;
use cryptoki::mechanism::{Mechanism, MechanismType};
use serde::Deserialize;

use crate::error::{KeyStoreError, Result};
use crate::keystore::KeyName;
use crate::pin::PinSource;

const PROFILE_BYTES_MAX: u64 = 16 << 10;

const PROFILES: [&str; 7] = [
    include_str!("profiles/generic.toml"),
    include_str!("profiles/softhsm2.toml"),
    include_str!("profiles/kryoptic.toml"),
    include_str!("profiles/token-nonce.toml"),
    include_str!("profiles/luna-fips.toml"),
    include_str!("profiles/tpm2.toml"),
    include_str!("profiles/nethsm.toml"),
];

/// The quirks of a device.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct DeviceProfile {
    pub(crate) name: String,
    /// Whether the test suite runs against such a device.
    pub(crate) tested: bool,
    /// Prefixes of the library's manufacturer id.
    pub(crate) manufacturers: Vec<String>,
    pub(crate) ml_dsa: MlDsaUse,
    pub(crate) wrapping: WrappingChoice,
    pub(crate) gcm_nonce: GcmNonce,
    pub(crate) login: LoginScope,
    /// Sessions used when the configuration names no number.
    pub(crate) sessions: u16,
    /// Attributes that the device refuses in templates.
    pub(crate) omit: Vec<OptionalAttribute>,
    /// Vendor-defined numbers for mechanisms that the device supported before PKCS#11 3.2 standardised them.
    pub(crate) mechanisms: VendorMechanisms,
    /// Text for the reserved argument of C_Initialize, from which NSS takes its configuration.
    pub(crate) init_parameters: Option<CString>,
    /// For a device without AES: the secret that is combined with ECDH.
    pub(crate) wrapping_secret: Option<PinSource>,
    /// For a card with fixed key slots: the one-byte CKA_ID of each key, by name.
    pub(crate) key_ids: BTreeMap<String, u8>,
}

impl Default for DeviceProfile {
    fn default() -> Self {
        Self {
            name: "custom".to_owned(),
            tested: false,
            manufacturers: Vec::new(),
            ml_dsa: MlDsaUse::WhenListed,
            wrapping: WrappingChoice::Automatic,
            gcm_nonce: GcmNonce::Caller,
            login: LoginScope::Shared,
            sessions: 4,
            omit: Vec::new(),
            mechanisms: VendorMechanisms::default(),
            init_parameters: None,
            wrapping_secret: None,
            key_ids: BTreeMap::new(),
        }
    }
}

/// Vendor-defined mechanism numbers. `None` selects the PKCS#11 3.2 number.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct VendorMechanisms {
    ml_dsa: Option<VendorMechanism>,
    ml_dsa_key_pair_gen: Option<VendorMechanism>,
}

/// A number at or above CKM_VENDOR_DEFINED.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "u64")]
struct VendorMechanism(MechanismType);

impl TryFrom<u64> for VendorMechanism {
    type Error = &'static str;

    fn try_from(number: u64) -> Result<Self, Self::Error> {
        MechanismType::new_vendor_defined(number)
            .map(Self)
            .map_err(|_| "a vendor mechanism must be at least 0x80000000")
    }
}

/// Whether the device's own ML-DSA is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum MlDsaUse {
    /// Use the device's ML-DSA if it appears in the mechanism list.
    WhenListed,
    Never,
}

/// How an AES key of the device wraps new secrets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum WrappingChoice {
    /// With AES-GCM, unless the device says that it has none.
    Automatic,
    /// With keys that the device derives by AES-CBC or AES-ECB.
    Derived,
}

/// The sessions for which a login counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum LoginScope {
    /// All sessions of the process, as PKCS#11 prescribes.
    Shared,
    /// Only its own, so each session logs in.
    EachSession,
}

/// Who chooses the nonce of AES-GCM.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum GcmNonce {
    Caller,
    /// The device chooses the nonce and writes it into the GCM parameters.
    Token,
    /// The caller passes no nonce; the device appends its own 16 bytes to the ciphertext.
    Appended,
}

/// An attribute that hardens a key but is not needed for it to work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum OptionalAttribute {
    Derive,
    Wrap,
    Unwrap,
}

impl DeviceProfile {
    /// The named profile; a name with a slash is the path of a profile file.
    pub(crate) fn load(name: &str) -> Result<Self> {
        if name.contains('/') {
            return read_profile_file(Path::new(name));
        }
        built_in_profiles()
            .find(|profile| profile.name == name)
            .ok_or_else(|| KeyStoreError::UnknownProfile { name: name.into() })
    }

    /// The profile for a library's manufacturer id, or the generic one.
    pub(crate) fn for_manufacturer(manufacturer: &str) -> Result<Self> {
        let ours = |profile: &Self| profile.manufacturers.iter().any(|prefix| manufacturer.starts_with(prefix));
        built_in_profiles().find(ours).map_or_else(|| Self::load("generic"), Ok)
    }

    pub(crate) fn allows_attribute(&self, attribute: OptionalAttribute) -> bool {
        !self.omit.contains(&attribute)
    }

    pub(crate) fn ml_dsa_signing_mechanism(&self) -> Mechanism<'static> {
        match self.mechanisms.ml_dsa {
            Some(VendorMechanism(own)) => Mechanism::VendorDefined(VendorDefinedMechanism::new::<()>(own, None)),
            None => Mechanism::MlDsa(SignAdditionalContext::new(HedgeType::Preferred, None)),
        }
    }

    pub(crate) fn ml_dsa_generation_mechanism(&self) -> Mechanism<'static> {
        match self.mechanisms.ml_dsa_key_pair_gen {
            Some(VendorMechanism(own)) => Mechanism::VendorDefined(VendorDefinedMechanism::new::<()>(own, None)),
            None => Mechanism::MlDsaKeyPairGen,
        }
    }
}

fn read_profile_file(path: &Path) -> Result<DeviceProfile> {
    let mut text = String::new();
    let file = std::fs::File::open(path).and_then(|file| file.take(PROFILE_BYTES_MAX).read_to_string(&mut text));
    file.map_err(|source| KeyStoreError::File { path: path.to_owned(), source })?;

    let invalid = |reason: &str| KeyStoreError::BadProfile { path: path.to_owned(), reason: reason.to_owned() };
    let profile: DeviceProfile = toml::from_str(&text).map_err(|error| invalid(error.message()))?;
    for name in profile.key_ids.keys() {
        KeyName::new(name.as_str()).map_err(|error| invalid(&error.to_string()))?;
    }
    // Destroying one of two such keys would destroy the other.
    if profile.key_ids.values().collect::<BTreeSet<_>>().len() < profile.key_ids.len() {
        return Err(invalid("two keys in `key_ids` have the same id"));
    }

    // The signer process reads the secret again after each restart, without a terminal.
    match &profile.wrapping_secret {
        None | Some(PinSource::Credential(_)) => Ok(profile),
        Some(PinSource::File(file)) if file.path.is_absolute() => Ok(profile),
        Some(_) => Err(invalid("`wrapping_secret` must be a credential, or a file with an absolute path")),
    }
}

fn built_in_profiles() -> impl Iterator<Item = DeviceProfile> {
    // The files are part of the program and a test parses them all, so a bad one cannot reach a release.
    PROFILES.iter().filter_map(|text| toml::from_str(text).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_profile_parses_and_names_are_unique() {
        let names: BTreeSet<_> = built_in_profiles().map(|profile| profile.name).collect();
        assert_eq!(names.len(), PROFILES.len());
    }

    #[test]
    fn profiles_are_found_by_name_and_by_manufacturer() {
        assert_eq!(DeviceProfile::load("kryoptic").unwrap().name, "kryoptic");
        assert!(matches!(DeviceProfile::load("nonesuch"), Err(KeyStoreError::UnknownProfile { .. })));
        assert_eq!(DeviceProfile::for_manufacturer("SoftHSM").unwrap().name, "softhsm2");
        assert_eq!(DeviceProfile::for_manufacturer("Acme Corp").unwrap().name, "generic");
        assert!(!DeviceProfile::load("token-nonce").unwrap().allows_attribute(OptionalAttribute::Derive));
    }

    #[test]
    fn invalid_card_settings_are_rejected() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for text in [
            "key_ids = { wrap = 3, doctor-wrap = 3 }",
            "key_ids = { Wrap = 3 }",
            "wrapping_secret = { source = 'prompt' }",
            "wrapping_secret = { source = 'file', path = 'secret' }",
        ] {
            std::fs::write(file.path(), text).unwrap();
            assert!(matches!(read_profile_file(file.path()), Err(KeyStoreError::BadProfile { .. })), "{text}");
        }
    }

    #[test]
    fn a_file_names_the_mechanisms_of_a_vendor() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("acme.toml");
        let profile = |mechanisms: &str| {
            let generic = include_str!("profiles/generic.toml");
            std::fs::write(&path, format!("{generic}\n[mechanisms]\n{mechanisms}\n")).unwrap();
            DeviceProfile::load(path.to_str().unwrap())
        };
        let own = profile("ml_dsa = 0x80000101\nml_dsa_key_pair_gen = 0x80000100").unwrap();
        let listed = [0x8000_0101, 0x8000_0100].map(|number| MechanismType::new_vendor_defined(number).unwrap());
        assert_eq!(
            [own.ml_dsa_signing_mechanism().mechanism_type(), own.ml_dsa_generation_mechanism().mechanism_type()],
            listed
        );
        for wrong in ["ml_dsa = 29", "ecdsa = 0x80000101"] {
            assert!(matches!(profile(wrong), Err(KeyStoreError::BadProfile { .. })), "{wrong}");
        }
        assert!(matches!(DeviceProfile::load("/nonexistent/profile"), Err(KeyStoreError::File { .. })));
    }
}
