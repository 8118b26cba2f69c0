//! Verifier keys as policy files write them (C2SP signed-note): `<name>+<key id>+<base64 of type, long id, key>`.

use cresset_protocol::log::checkpoint::{LONG_ID_ML_DSA_65, LONG_ID_P384};
use cresset_protocol::log::note::KeyHint;
use cresset_protocol::signing::{LogKeys, MlDsa65PublicKey, P384PublicKey};

const TYPE_UNASSIGNED: u8 = 0xff;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NamedKey {
    /// Key name: the origin of a log.
    pub(crate) name: String,
    pub(crate) key: VerifierPublicKey,
}

/// A public key. Keys of unsupported types are kept, but never match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum VerifierPublicKey {
    P384(P384PublicKey),
    MlDsa65(MlDsa65PublicKey),
    Foreign(Vec<u8>),
}

impl NamedKey {
    /// Parses a verifier key. Returns `None` if it is malformed or its key id does not match.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (name, rest) = text.split_once('+')?;
        let (id, data) = rest.split_once('+')?;
        let data = data_encoding::BASE64.decode(data.as_bytes()).ok()?;
        let id = data_encoding::HEXLOWER.decode(id.as_bytes()).ok()?;
        if name.is_empty() || id.len() != 4 {
            return None;
        }

        let key = parse_key_and_check_id(name, &id, &data)?;
        Some(Self { name: name.to_owned(), key })
    }

    /// Whether this key is named `origin` and is one of `keys`.
    pub(crate) fn belongs_to_log(&self, origin: &str, keys: &LogKeys) -> bool {
        let same = match &self.key {
            VerifierPublicKey::P384(key) => *key == keys.p384,
            VerifierPublicKey::MlDsa65(key) => *key == keys.ml_dsa_65,
            VerifierPublicKey::Foreign(_) => false,
        };
        same && self.name == origin
    }
}

/// Formats a log's P-384 key for a policy file. Listing one of its two keys is enough, because checkpoints need both signatures.
pub(crate) fn format_verifier_key(origin: &str, keys: &LogKeys) -> String {
    let key = keys.p384.as_bytes();
    let id = data_encoding::HEXLOWER.encode(&KeyHint::of(origin, LONG_ID_P384, key).0);
    let data = [&[TYPE_UNASSIGNED], LONG_ID_P384.as_bytes(), key].concat();
    format!("{origin}+{id}+{}", data_encoding::BASE64.encode(&data))
}

/// Parses a key that follows its type byte. Returns `None` if `data` is empty, or a supported key has another `id`.
fn parse_key_and_check_id(name: &str, id: &[u8], data: &[u8]) -> Option<VerifierPublicKey> {
    let (kind, body) = data.split_first()?;
    if *kind == TYPE_UNASSIGNED
        && let Some((long_id, key)) = parse_supported_key(body)
    {
        let expected = KeyHint::of(name, long_id, body.get(long_id.len()..)?);
        return (expected.0.as_slice() == id).then_some(key);
    }

    // Other key types compute their ids differently. Such keys never match, so their ids are not checked.
    Some(VerifierPublicKey::Foreign(data.to_vec()))
}

fn parse_supported_key(body: &[u8]) -> Option<(&'static str, VerifierPublicKey)> {
    if let Some(key) = body.strip_prefix(LONG_ID_P384.as_bytes()) {
        return Some((LONG_ID_P384, VerifierPublicKey::P384(P384PublicKey::try_from(key).ok()?)));
    }
    let key = body.strip_prefix(LONG_ID_ML_DSA_65.as_bytes())?;
    Some((LONG_ID_ML_DSA_65, VerifierPublicKey::MlDsa65(MlDsa65PublicKey::try_from(key).ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys() -> LogKeys {
        LogKeys { p384: P384PublicKey::from([4; 97]), ml_dsa_65: MlDsa65PublicKey::from([5; 1952]) }
    }

    #[test]
    fn a_key_comes_back_under_its_own_name_and_id_only() {
        let text = format_verifier_key("hub.at.example/prov/1", &keys());
        let key = NamedKey::parse(&text).unwrap();
        assert!(
            key.belongs_to_log("hub.at.example/prov/1", &keys())
                && !key.belongs_to_log("hub.lu.example/prov/1", &keys())
        );
        let other = LogKeys { p384: P384PublicKey::from([9; 97]), ..keys() };
        assert!(!key.belongs_to_log("hub.at.example/prov/1", &other));
        assert_eq!(NamedKey::parse(&text.replacen("hub.at", "hub.lu", 1)), None);
        for wrong in ["", "a", "a+b", "a+00000000+", "+00000000+AA==", "a+0000+AA==", "a+00000000+A"] {
            assert_eq!(NamedKey::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn foreign_keys_are_read_and_match_nothing() {
        let key = NamedKey::parse("witness.example+00000000+AQID").unwrap();
        assert_eq!(key.key, VerifierPublicKey::Foreign(vec![1, 2, 3]));
        assert!(!key.belongs_to_log("witness.example", &keys()));
    }
}
