//! Keys on the token: making, finding, checking and destroying them, and the two encodings of a P-384 public point that
//! tokens use.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::signing::{MlDsa65PublicKey, MlDsa87PublicKey, P384PublicKey};
use cryptoki::mechanism::Mechanism;
use cryptoki::object::{Attribute, AttributeType, KeyType, MlDsaParameterSetType, ObjectClass, ObjectHandle};
use cryptoki::session::{Session, SessionState};
use parking_lot::Mutex;

use crate::error::KeyStoreError;
use crate::file::wrong_kind_error;
use crate::keystore::{KeyKind, KeyName};
use crate::pkcs11::fault::{AttemptError, AttemptResult};
use crate::pkcs11::login::LoginEpoch;
use crate::pkcs11::profile::{DeviceProfile, OptionalAttribute};

/// DER of the object identifier 1.3.132.0.34, secp384r1.
const P384_OID: [u8; 7] = [0x06, 0x05, 0x2b, 0x81, 0x04, 0x00, 0x22];
/// AES-256.
const WRAPPING_KEY_BYTES: u64 = 32;

/// Token key that wraps the ML-DSA keys of a token without ML-DSA. Made when first needed.
pub(crate) const SOFTWARE_KEYS: &str = "software-keys";
/// Token key that wraps all other secrets of a hub or an officer.
pub(crate) const WRAP: &str = "wrap";
/// The temporary wrapping key of `token doctor`.
pub(crate) const DOCTOR_WRAP: &str = "doctor-wrap";
const NO_AES_GENERATION: &str = "way to generate AES keys. Create the AES-256 keys `wrap` and `software-keys` with the vendor's tool \
    (on a TPM: `tpm2_ptool addkey --label TOKEN --userpin PIN --algorithm aes256 --id NAME`); for a card without AES, \
    set `wrapping_secret` in a profile";

/// The session and key cache available to one token operation.
pub(crate) struct TokenCall<'a> {
    pub(crate) session: &'a Session,
    pub(crate) keys: &'a KeyCache,
    pub(crate) epoch: LoginEpoch,
}

#[derive(Clone)]
pub(crate) struct TokenKey {
    /// Private or secret key.
    pub(crate) handle: ObjectHandle,
    pub(crate) public: TokenPublicKey,
}

/// The public half, which also says the kind.
#[derive(Clone)]
pub(crate) enum TokenPublicKey {
    P384(P384PublicKey),
    MlDsa65(MlDsa65PublicKey),
    MlDsa87(MlDsa87PublicKey),
    /// An AES wrapping key has none.
    Wrapping,
    /// The wrapping key of a token without AES.
    Ecdh(P384PublicKey),
}

impl TokenPublicKey {
    fn kind(&self) -> KeyKind {
        match self {
            Self::P384(_) => KeyKind::P384,
            Self::MlDsa65(_) => KeyKind::MlDsa65,
            Self::MlDsa87(_) => KeyKind::MlDsa87,
            Self::Wrapping | Self::Ecdh(_) => KeyKind::Wrapping,
        }
    }

    /// `None` for a wrapping key.
    pub(crate) fn to_bytes(&self) -> Option<Vec<u8>> {
        match self {
            Self::P384(key) => Some(key.as_bytes().to_vec()),
            Self::MlDsa65(key) => Some(key.as_bytes().to_vec()),
            Self::MlDsa87(key) => Some(key.as_bytes().to_vec()),
            Self::Wrapping | Self::Ecdh(_) => None,
        }
    }
}

/// Cached key handles, each valid for one login epoch.
#[derive(Default)]
pub(crate) struct KeyCache {
    handles: Mutex<BTreeMap<KeyName, (LoginEpoch, TokenKey)>>,
    /// Names of all keys seen so far. Outlives the handles, to detect a key that vanishes.
    seen_names: Mutex<BTreeSet<KeyName>>,
    /// The profile's `key_ids`.
    fixed_ids: BTreeMap<String, u8>,
}

impl KeyCache {
    pub(crate) fn new(profile: &DeviceProfile) -> Self {
        Self { fixed_ids: profile.key_ids.clone(), ..Self::default() }
    }

    /// The key's CKA_ID: its fixed slot, or else its name.
    fn cka_id_for_name(&self, name: &KeyName) -> Vec<u8> {
        self.fixed_ids.get(name.as_str()).map_or_else(|| name.as_str().as_bytes().to_vec(), |id| vec![*id])
    }

    pub(crate) fn clear_handles(&self) {
        self.handles.lock().clear();
    }

    pub(crate) fn remove(&self, name: &KeyName) {
        self.handles.lock().remove(name);
        self.seen_names.lock().remove(name);
    }

    fn has_seen(&self, name: &KeyName) -> bool {
        self.seen_names.lock().contains(name)
    }

    fn get(&self, epoch: LoginEpoch, name: &KeyName) -> Option<TokenKey> {
        let found = self.handles.lock();
        found.get(name).filter(|(key_epoch, _)| *key_epoch == epoch).map(|(_, key)| key.clone())
    }

    fn put(&self, epoch: LoginEpoch, name: &KeyName, key: TokenKey) {
        self.handles.lock().insert(name.clone(), (epoch, key));
        self.seen_names.lock().insert(name.clone());
    }
}

impl TokenCall<'_> {
    /// The named key, which must be of the kind.
    pub(crate) fn get_or_load_key(&self, name: &KeyName, kind: KeyKind) -> AttemptResult<TokenKey> {
        let key = match self.keys.get(self.epoch, name) {
            Some(key) => key,
            None => {
                let key = load_key(self, name).map_err(|fault| match fault {
                    AttemptError::Final(KeyStoreError::NotFound { .. }) if self.keys.has_seen(name) => {
                        AttemptError::Vanished(name.clone())
                    }
                    fault => fault,
                })?;
                self.keys.put(self.epoch, name, key.clone());
                key
            }
        };
        if key.public.kind() == kind { Ok(key) } else { Err(AttemptError::Final(wrong_kind_error(name, kind))) }
    }

    /// Whether the token has any key object under this name.
    pub(crate) fn has_key_object(&self, name: &KeyName) -> AttemptResult<bool> {
        Ok(!find_key_objects(self, name)?.is_empty())
    }

    /// Generates a key called `name` on the hardware token, unless the name is taken.
    ///
    /// A token may ignore the attributes that we ask for, and for example make the key extractable. The new key is
    /// therefore checked like any other, and destroyed again if it fails for a reason that no retry can cure.
    /// `profile` has the settings for this device.
    pub(crate) fn generate_and_check_key(
        &self,
        name: &KeyName,
        kind: KeyKind,
        profile: &DeviceProfile,
    ) -> AttemptResult<()> {
        // PKCS#11 allows several keys with one name, so we have to prevent that ourselves.
        if self.has_key_object(name)? {
            return Err(AttemptError::Final(KeyStoreError::AlreadyExists { name: name.as_str().to_owned() }));
        }

        // Private keys are invisible without a login, so only a login shows that the name is really free.
        check_logged_in(self.session)?;

        // A card with fixed key slots can only hold the keys for which its profile names one.
        if !profile.key_ids.is_empty() && !profile.key_ids.contains_key(name.as_str()) {
            let reason = format!("`key_ids` has no entry for the key `{}`; give it a free slot", name.as_str());
            return Err(KeyStoreError::BadProfile { path: profile.name.as_str().into(), reason }.into());
        }

        self.generate_objects(name, kind, profile)?;

        // Looking the key up runs those checks. Destroy it only after a `Final` error, one that no retry can cure.
        match self.get_or_load_key(name, kind) {
            Err(AttemptError::Final(error)) => {
                self.destroy_key_objects(name)?;
                Err(AttemptError::Final(error))
            }
            other => other.map(drop),
        }
    }

    /// Has the token generate the key pair, or the secret key, that a key of this kind consists of.
    fn generate_objects(&self, name: &KeyName, kind: KeyKind, profile: &DeviceProfile) -> AttemptResult<()> {
        let label = name.as_str().as_bytes().to_vec();
        let common =
            vec![Attribute::Token(true), Attribute::Label(label), Attribute::Id(self.keys.cka_id_for_name(name))];
        let public = build_public_key_template(common.clone(), kind);
        let private = build_private_key_template(common, kind, profile);

        let mechanism = match kind {
            KeyKind::P384 => Mechanism::EccKeyPairGen,
            KeyKind::MlDsa65 | KeyKind::MlDsa87 => profile.ml_dsa_generation_mechanism(),
            // A token without AES wraps by ECDH, with a P-384 key.
            KeyKind::Wrapping if profile.wrapping_secret.is_some() => Mechanism::EccKeyPairGen,
            KeyKind::Wrapping => return self.generate_aes_key(&private),
        };
        self.session.generate_key_pair(&mechanism, &public, &private)?;
        Ok(())
    }

    fn generate_aes_key(&self, template: &[Attribute]) -> AttemptResult<()> {
        match self.session.generate_key(&Mechanism::AesKeyGen, template).map_err(AttemptError::from) {
            Ok(_) => Ok(()),
            Err(fault) if fault.is_unsupported() => Err(KeyStoreError::Unsupported { what: NO_AES_GENERATION }.into()),
            Err(fault) => Err(fault),
        }
    }

    /// Destroys every key object of that name. Other objects, such as certificates, stay.
    pub(crate) fn destroy_key_objects(&self, name: &KeyName) -> AttemptResult<()> {
        let found = find_key_objects(self, name)?;
        if found.is_empty() {
            // Private keys are invisible without a login, so an empty result counts only when logged in.
            check_logged_in(self.session)?;
        }
        for object in found {
            self.session.destroy_object(object)?;
        }
        self.keys.remove(name);
        Ok(())
    }

    /// How the token writes the public point of a P-384 key.
    pub(crate) fn detect_point_encoding(&self, name: &KeyName) -> AttemptResult<PointEncoding> {
        let public = find_objects_by_class(self, name, ObjectClass::PUBLIC_KEY)?;
        let value = public
            .first()
            .map(|object| read_attribute_bytes(self.session, *object, AttributeType::EcPoint))
            .transpose()?;
        Ok(PointEncoding::detect(&value.unwrap_or_default()))
    }
}

/// Looks a key up on the token, and checks that it is the only one of its name and cannot be extracted.
fn load_key(call: &TokenCall<'_>, name: &KeyName) -> AttemptResult<TokenKey> {
    let session = call.session;
    let secret = find_objects_by_class(call, name, ObjectClass::SECRET_KEY)?;
    let private = find_objects_by_class(call, name, ObjectClass::PRIVATE_KEY)?;

    let (handle, public) = match (private.as_slice(), secret.as_slice()) {
        ([], []) => {
            check_logged_in(session)?;
            return Err(AttemptError::Final(KeyStoreError::NotFound { name: name.as_str().to_owned() }));
        }
        ([handle], []) => (*handle, classify_private_key(call, name, *handle)?),
        ([], [handle]) => (*handle, classify_secret_key(session, name, *handle)?),
        _ => return Err(AttemptError::Final(KeyStoreError::Ambiguous { name: name.as_str().to_owned() })),
    };

    reject_extractable_key(session, name, handle)?;
    Ok(TokenKey { handle, public })
}

/// Reads the public half of a private key, which also tells whether the key signs or wraps.
fn classify_private_key(call: &TokenCall<'_>, name: &KeyName, handle: ObjectHandle) -> AttemptResult<TokenPublicKey> {
    match read_public_key(call, name)? {
        TokenPublicKey::P384(point) if is_for_ecdh(call.session, name, handle)? => Ok(TokenPublicKey::Ecdh(point)),
        public => Ok(public),
    }
}

/// Whether a P-384 key wraps, and therefore never signs. Some cards allow both uses for every key, so the name decides first.
fn is_for_ecdh(session: &Session, name: &KeyName, handle: ObjectHandle) -> AttemptResult<bool> {
    Ok([WRAP, SOFTWARE_KEYS, DOCTOR_WRAP].contains(&name.as_str())
        || session.get_attributes(handle, &[AttributeType::Sign])?.contains(&Attribute::Sign(false)))
}

fn read_public_key(call: &TokenCall<'_>, name: &KeyName) -> AttemptResult<TokenPublicKey> {
    let session = call.session;
    let faulty = || AttemptError::Final(KeyStoreError::Faulty { name: name.as_str().to_owned(), what: "public key" });
    let object = match find_objects_by_class(call, name, ObjectClass::PUBLIC_KEY)?.as_slice() {
        [object] => *object,
        [] => return Err(faulty()),
        _ => return Err(AttemptError::Final(KeyStoreError::Ambiguous { name: name.as_str().to_owned() })),
    };

    if read_key_type(session, object)? == Some(KeyType::EC) {
        let value = read_attribute_bytes(session, object, AttributeType::EcPoint)?;
        return parse_ec_point(&value).map(TokenPublicKey::P384).ok_or_else(faulty);
    }

    let value = read_attribute_bytes(session, object, AttributeType::Value)?;
    if let Ok(key) = MlDsa65PublicKey::try_from(value.as_slice()) {
        return Ok(TokenPublicKey::MlDsa65(key));
    }
    MlDsa87PublicKey::try_from(value.as_slice()).map(TokenPublicKey::MlDsa87).map_err(|_| faulty())
}

fn classify_secret_key(session: &Session, name: &KeyName, handle: ObjectHandle) -> AttemptResult<TokenPublicKey> {
    match read_key_type(session, handle)? {
        // NetHSM reports its AES keys as generic secrets.
        Some(KeyType::AES | KeyType::GENERIC_SECRET) => Ok(TokenPublicKey::Wrapping),
        _ => Err(AttemptError::Final(wrong_kind_error(name, KeyKind::Wrapping))),
    }
}

/// Rejects an extractable key, which is no safer than a key file.
fn reject_extractable_key(session: &Session, name: &KeyName, handle: ObjectHandle) -> AttemptResult<()> {
    let attributes = session.get_attributes(handle, &[AttributeType::Sensitive, AttributeType::Extractable])?;
    if attributes.contains(&Attribute::Sensitive(true)) && attributes.contains(&Attribute::Extractable(false)) {
        return Ok(());
    }
    Err(AttemptError::Final(KeyStoreError::Unprotected { name: name.as_str().to_owned() }))
}

/// Distinguishes a missing key from a hidden one: private objects are invisible without a login.
fn check_logged_in(session: &Session) -> AttemptResult<()> {
    match session.get_session_info()?.session_state() {
        SessionState::RwUser | SessionState::RoUser => Ok(()),
        _ => Err(AttemptError::NotLoggedIn),
    }
}

fn find_key_objects(call: &TokenCall<'_>, name: &KeyName) -> AttemptResult<Vec<ObjectHandle>> {
    let mut found = Vec::new();
    for class in [ObjectClass::PRIVATE_KEY, ObjectClass::SECRET_KEY, ObjectClass::PUBLIC_KEY] {
        found.extend(find_objects_by_class(call, name, class)?);
    }
    Ok(found)
}

fn find_objects_by_class(call: &TokenCall<'_>, name: &KeyName, class: ObjectClass) -> AttemptResult<Vec<ObjectHandle>> {
    let id = call.keys.cka_id_for_name(name);
    Ok(call.session.find_objects(&[Attribute::Token(true), Attribute::Class(class), Attribute::Id(id)])?)
}

fn read_key_type(session: &Session, object: ObjectHandle) -> AttemptResult<Option<KeyType>> {
    let attributes = session.get_attributes(object, &[AttributeType::KeyType])?;
    Ok(attributes.into_iter().find_map(|attribute| match attribute {
        Attribute::KeyType(key_type) => Some(key_type),
        _ => None,
    }))
}

pub(crate) fn read_attribute_bytes(
    session: &Session,
    object: ObjectHandle,
    wanted: AttributeType,
) -> AttemptResult<Vec<u8>> {
    let attributes = session.get_attributes(object, &[wanted])?;
    let bytes = attributes.into_iter().find_map(|attribute| match attribute {
        Attribute::EcPoint(value) | Attribute::Value(value) => Some(value),
        _ => None,
    });
    Ok(bytes.unwrap_or_default())
}

fn build_public_key_template(mut template: Vec<Attribute>, kind: KeyKind) -> Vec<Attribute> {
    // CKA_PRIVATE is left to the token: AWS CloudHSM accepts only `true`, and we read public keys only after a login.
    template.push(Attribute::Verify(kind != KeyKind::Wrapping));
    match kind {
        KeyKind::P384 | KeyKind::Wrapping => template.push(Attribute::EcParams(P384_OID.to_vec())),
        KeyKind::MlDsa65 => template.push(Attribute::ParameterSet(MlDsaParameterSetType::ML_DSA_65.into())),
        KeyKind::MlDsa87 => template.push(Attribute::ParameterSet(MlDsaParameterSetType::ML_DSA_87.into())),
    }
    template
}

fn build_private_key_template(mut template: Vec<Attribute>, kind: KeyKind, profile: &DeviceProfile) -> Vec<Attribute> {
    template.extend([Attribute::Private(true), Attribute::Sensitive(true), Attribute::Extractable(false)]);

    if kind == KeyKind::Wrapping && profile.wrapping_secret.is_some() {
        template.extend([Attribute::Sign(false), Attribute::Derive(true)]);
        return template;
    }

    if kind == KeyKind::Wrapping {
        // Allow only data encryption: with CKA_WRAP, this key could be used to export the token's other keys.
        template.push(Attribute::ValueLen(WRAPPING_KEY_BYTES.into()));
        template.extend([Attribute::Encrypt(true), Attribute::Decrypt(true)]);
        template.extend(profile.allows_attribute(OptionalAttribute::Wrap).then_some(Attribute::Wrap(false)));
        template.extend(profile.allows_attribute(OptionalAttribute::Unwrap).then_some(Attribute::Unwrap(false)));
        return template;
    }

    template.push(Attribute::Sign(true));
    if kind == KeyKind::P384 {
        // Key separation: a signing key must not be usable for key agreement.
        template.extend(profile.allows_attribute(OptionalAttribute::Derive).then_some(Attribute::Derive(false)));
    }
    template
}

/// Reads CKA_EC_POINT: an uncompressed point, with or without the OCTET STRING around it.
fn parse_ec_point(value: &[u8]) -> Option<P384PublicKey> {
    const POINT_LEN: u8 = 97;
    let point = match value {
        // A DER OCTET STRING of 97 bytes. A bare point also starts with 0x04, so the length tells them apart.
        [0x04, POINT_LEN, point @ ..] if point.len() == P384PublicKey::LEN => point,
        _ => value,
    };
    if point.first() != Some(&0x04) {
        return None;
    }
    P384PublicKey::try_from(point).ok()
}

/// How a token encodes CKA_EC_POINT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PointEncoding {
    /// In an OCTET STRING, as PKCS#11 has it.
    Wrapped,
    /// The point alone.
    Bare,
    /// Neither: such keys cannot be used.
    Unknown,
}

impl PointEncoding {
    pub(crate) fn detect(value: &[u8]) -> Self {
        match parse_ec_point(value) {
            None => Self::Unknown,
            Some(_) if value.len() == P384PublicKey::LEN => Self::Bare,
            Some(_) => Self::Wrapped,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_point_encodings_are_read() {
        let mut point = vec![4];
        point.extend([9; 96]);
        let wrapped = [&[4, 97], point.as_slice()].concat();
        assert_eq!(parse_ec_point(&point).unwrap().as_bytes(), point);
        assert_eq!(parse_ec_point(&wrapped).unwrap().as_bytes(), point);
        let encodings = [&point, &wrapped, &vec![2; 49]].map(|value| PointEncoding::detect(value));
        assert_eq!(encodings, [PointEncoding::Bare, PointEncoding::Wrapped, PointEncoding::Unknown]);
    }

    #[test]
    fn other_points_are_refused() {
        let compressed = [&[2][..], &[9; 48]].concat();
        let wrong_tag = [&[3][..], &[9; 96]].concat();
        let inner_tag = [&[4, 97, 3][..], &[9; 96]].concat();
        for value in [&[][..], &[4], &compressed, &wrong_tag, &inner_tag, &[4; 98]] {
            assert!(parse_ec_point(value).is_none(), "{value:02x?}");
        }
    }
}
