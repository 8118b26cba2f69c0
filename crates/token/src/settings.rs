//! Which key store to open, as written in a configuration file.

use std::fmt;
use std::path::PathBuf;

use minicbor::{CborLen, Decode, Encode};
use serde::Deserialize;

use crate::pin::PinSource;

/// The `[keystore]` table.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum KeyStoreConfig {
    /// `kind = "file"`.
    File(FileConfig),
    /// `kind = "pkcs11"`.
    Pkcs11(Pkcs11Config),
}

impl KeyStoreConfig {
    /// Whether two stores would keep keys in the same place.
    pub fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::File(one), Self::File(other)) => one.directory == other.directory,
            (Self::Pkcs11(one), Self::Pkcs11(other)) => {
                let same_token = (&one.module, &one.token) == (&other.module, &other.token);
                same_token || one.software_keys.is_some() && one.software_keys == other.software_keys
            }
            _ => false,
        }
    }
}

/// Keys in files.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FileConfig {
    /// Directory of the keys, mode 0700.
    pub directory: PathBuf,
}

/// Keys on a PKCS#11 token.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pkcs11Config {
    /// Absolute path of the module.
    pub module: PathBuf,
    /// Which of the module's tokens: `token = { label = "hub-fr" }` or `token = { slot = 3 }`.
    pub token: TokenSelector,
    /// Where the PIN comes from.
    pub pin: PinSource,
    /// Device profile; found from the module's manufacturer when absent.
    pub profile: Option<String>,
    /// Directory for ML-DSA keys wrapped by a token key. Needed when the token has no ML-DSA, and as long as such keys exist.
    pub software_keys: Option<PathBuf>,
    /// Sessions, and so operations at a time; the profile's number when absent.
    pub sessions: Option<u16>,
    /// Whether a running hub loads the module in a process of its own, so that a crash there does not end the hub. Other commands load
    /// it themselves.
    #[serde(default = "default_isolated")]
    pub isolated: bool,
}

/// One token among those of a module.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Encode, Decode, CborLen)]
#[serde(rename_all = "kebab-case")]
pub enum TokenSelector {
    /// By label, which must be unique.
    #[n(0)]
    Label(#[n(0)] String),
    /// By slot number.
    #[n(1)]
    Slot(#[n(0)] u64),
}

impl fmt::Display for TokenSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Label(label) => write!(f, "label `{label}`"),
            Self::Slot(slot) => write!(f, "slot {slot}"),
        }
    }
}

fn default_isolated() -> bool {
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pin::{CredentialSource, FdSource, PromptSource};

    fn parse(text: &str) -> Result<KeyStoreConfig, toml::de::Error> {
        toml::from_str(text)
    }

    fn pkcs11(pin: &str, rest: &str) -> String {
        format!("kind = \"pkcs11\"\nmodule = \"/m.so\"\ntoken = {{ label = \"hub-fr\" }}\npin = {pin}\n{rest}")
    }

    #[test]
    fn every_form_is_read() {
        let expected = KeyStoreConfig::File(FileConfig { directory: "/keys".into() });
        assert_eq!(parse("kind = \"file\"\ndirectory = \"/keys\"").unwrap(), expected);
        for (text, pin) in [
            ("{ source = \"fd\", fd = 3 }", PinSource::Fd(FdSource { fd: 3 })),
            ("{ source = \"file\", path = \"/pin\" }", PinSource::file("/pin")),
            (
                "{ source = \"credential\", name = \"pin\" }",
                PinSource::Credential(CredentialSource { name: "pin".into() }),
            ),
            ("{ source = \"prompt\" }", PinSource::Prompt(PromptSource {})),
        ] {
            let KeyStoreConfig::Pkcs11(config) = parse(&pkcs11(text, "sessions = 2\nprofile = \"kryoptic\"")).unwrap()
            else {
                panic!("not pkcs11");
            };
            assert_eq!((config.pin, config.sessions, config.isolated), (pin, Some(2), true));
            assert_eq!(config.token, TokenSelector::Label("hub-fr".into()));
        }
        assert!(parse(&pkcs11("{ source = \"prompt\" }", "").replace("label = \"hub-fr\"", "slot = 3")).is_ok());
    }

    #[test]
    fn unknown_keys_are_errors() {
        for text in [
            "kind = \"file\"\ndirectory = \"/keys\"\npin = \"1234\"".to_owned(),
            "kind = \"memory\"".to_owned(),
            pkcs11("{ source = \"file\", path = \"/pin\", trim = true }", ""),
            pkcs11("{ source = \"prompt\", text = \"PIN\" }", ""),
            pkcs11("{ source = \"environment\", name = \"PIN\" }", ""),
            pkcs11("\"1234\"", ""),
            pkcs11("{ source = \"prompt\" }", "retries = 3"),
        ] {
            assert!(parse(&text).is_err(), "{text}");
        }
    }
}
