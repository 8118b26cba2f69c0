//! Links to the page of a value, a tag or a topic.
//!
//! Search terms must not appear in URLs, which browsers and proxies record, so links contain them encrypted with a hub key. A link
//! grants no access: the page uses the permissions of whoever opens it. A page names what its link stands for, so the links of a
//! page that shows TLP:RED are private: only the session that they were made for can decrypt them.

use std::sync::Arc;

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use cresset_gateway::GatewayContext;
use cresset_hub::tables::Table;
use data_encoding::BASE64URL_NOPAD;

/// Longer texts get no link of their own: proxies refuse long URLs.
const TEXT_BYTES_MAX: usize = 4_096;
/// Texts are padded to a multiple of this many bytes, to hide their exact length.
const PADDING: usize = 24;
/// The first byte of a search's fields, which tells them from a pivot.
const QUERY: u8 = b'q';

/// The search term that a pivot link looks up across all objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pivot {
    /// A value in any spelling, defanged or not.
    Value(String),
    Tag(String),
    /// A topic, as `KIND:NAME`.
    Topic(String),
    /// Words in a title or text.
    Name(String),
}

/// Encrypts and decrypts a hub's pivot links. Cheap to clone.
#[derive(Clone, Debug)]
pub struct PivotLinkCodec {
    key: Option<Arc<LessSafeKey>>,
    /// What binds a private link to its session.
    session: String,
    pub(super) is_private: bool,
}

impl PivotLinkCodec {
    /// Loads the hub's key, generating it on first use. If it cannot be stored, links work only until the process exits.
    pub(super) fn load_or_generate_key(context: &GatewayContext) -> Self {
        let values = context.storage.open(Table::ConsoleLinks);
        let stored = values.get("key");
        let is_absent = matches!(stored, Ok(None));
        let secret = stored.ok().flatten().or_else(|| {
            let secret = cresset_crypto::random_bytes::<32>().ok()?;
            if !is_absent || values.set("key", &secret).is_err() {
                tracing::warn!(
                    "cannot read or store the key of the console's links; links to values will break after a restart"
                );
            }
            Some(secret.to_vec())
        });
        Self::with_secret(&secret.unwrap_or_default())
    }

    fn with_secret(secret: &[u8]) -> Self {
        let key = UnboundKey::new(&AES_256_GCM_SIV, secret).ok().map(|key| Arc::new(LessSafeKey::new(key)));
        Self { key, session: String::new(), is_private: false }
    }

    /// Returns a copy that also reads the private links of a session.
    pub(super) fn for_session(&self, session: String) -> Self {
        Self { session, ..self.clone() }
    }

    /// Whether a token is that of a private link of this session.
    pub fn is_private_token(&self, token: &str) -> bool {
        !self.session.is_empty() && self.decrypt_for(&self.session, token).is_some()
    }

    /// Returns the stable URL path of a pivot's page, or `/search` if its text is too long.
    pub fn encode_url(&self, pivot: &Pivot) -> String {
        let (kind, text) = match pivot {
            Pivot::Value(text) => (b'v', text),
            Pivot::Tag(text) => (b't', text),
            Pivot::Topic(text) => (b'o', text),
            Pivot::Name(text) => (b'n', text),
        };
        self.encrypt(kind, text).map_or_else(|| "/search".to_owned(), |token| format!("/about/{token}"))
    }

    /// Decrypts the last segment of a pivot link's path; `None` if this hub did not create it.
    pub fn decrypt_token(&self, token: &str) -> Option<Pivot> {
        match self.decrypt(token)? {
            (b'v', text) => Some(Pivot::Value(text)),
            (b't', text) => Some(Pivot::Tag(text)),
            (b'o', text) => Some(Pivot::Topic(text)),
            (b'n', text) => Some(Pivot::Name(text)),
            _ => None,
        }
    }

    /// Encrypts the fields of a search as a path segment; `None` if they are too long.
    pub fn encrypt_query<'f>(&self, fields: impl Iterator<Item = (&'f str, &'f str)>) -> Option<String> {
        self.encrypt(QUERY, &url::form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish())
    }

    /// Returns the URL-encoded fields of a search; `None` if this hub did not encrypt them.
    pub fn decrypt_query(&self, token: &str) -> Option<String> {
        self.decrypt(token).filter(|(kind, _)| *kind == QUERY).map(|(_, query)| query)
    }

    fn encrypt(&self, kind: u8, text: &str) -> Option<String> {
        if text.len() > TEXT_BYTES_MAX {
            return None;
        }

        let mut bytes = vec![kind];
        bytes.extend_from_slice(text.as_bytes());
        bytes.resize(bytes.len().next_multiple_of(PADDING), 0);
        let session = if self.is_private { self.session.as_str() } else { "" };
        self.key.as_ref()?.seal_in_place_append_tag(fixed_nonce(), Aad::from(session), &mut bytes).ok()?;
        Some(BASE64URL_NOPAD.encode(&bytes))
    }

    fn decrypt(&self, token: &str) -> Option<(u8, String)> {
        self.decrypt_for("", token).or_else(|| self.decrypt_for(&self.session, token))
    }

    fn decrypt_for(&self, session: &str, token: &str) -> Option<(u8, String)> {
        let mut sealed = BASE64URL_NOPAD.decode(token.as_bytes()).ok()?;
        let (kind, text) =
            self.key.as_ref()?.open_in_place(fixed_nonce(), Aad::from(session), &mut sealed).ok()?.split_first()?;
        Some((*kind, str::from_utf8(text).ok()?.trim_end_matches('\0').to_owned()))
    }
}

/// With a fixed nonce, AES-GCM-SIV (RFC 8452) discloses only whether two texts are equal.
pub(super) fn fixed_nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_is_stable_and_only_its_hub_reads_it() {
        let ours = PivotLinkCodec::with_secret(&[1; 32]);
        let theirs = PivotLinkCodec::with_secret(&[2; 32]);
        for pivot in [Pivot::Value("203.0.113.7".into()), Pivot::Tag("é".into()), Pivot::Topic("actor:APT28".into())] {
            let url = ours.encode_url(&pivot);
            assert_eq!(url, ours.encode_url(&pivot));
            let token = url.strip_prefix("/about/").unwrap();
            assert_eq!(ours.decrypt_token(token), Some(pivot));
            assert_eq!(theirs.decrypt_token(token), None);
            assert_eq!(ours.decrypt_token(&token[4..]), None);
        }
        assert_eq!(ours.encode_url(&Pivot::Value("a".repeat(TEXT_BYTES_MAX + 1))), "/search");
    }
}
