//! The two steps that need a root's token: the new root's offer, and the old root's handover.

use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::root_handover::{CaCertificates, HandoverTerms, RootHandover};
use cresset_protocol::membership::root_key::HandoverFile;
use cresset_protocol::signing::P384PublicKey;
use cresset_token::{KeyName, KeyStoreError};

use super::review::{check_offer, parse_certificate_key};
use crate::authority::{AuthorityKey, ROOT_KEY, sign_issuing_certificate, sign_root_certificate};
use crate::clock;
use crate::error::{PkiError, Result};
use crate::keyholder::Keyholder;
use crate::rollback;
use crate::root_ml_dsa;

/// How long the officers have to propose a handover.
const HANDOVER_DAYS: u64 = 30;
/// What the holder of the old root confirms before signing. A thief of the old key can substitute another issuing CA.
pub(crate) const QUESTION: &str =
    "Have the holders of the new root and the issuing CA each read you their key, and do you hand over?";

/// The root key on the holder's token, if it has one.
pub(crate) fn find_root_key(holder: &Keyholder) -> Result<Option<P384PublicKey>> {
    match holder.get_or_open_key_store()?.p384(&KeyName::new(ROOT_KEY)?) {
        Ok(key) => Ok(Some(key)),
        Err(KeyStoreError::NotFound { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Creates a root key unless the token has one, and certifies it and the current key of the issuing CA.
pub(crate) fn create_offer(holder: &Keyholder, chain: &RosterChain, old: &CaCertificates) -> Result<CaCertificates> {
    let key = AuthorityKey::open_or_create(holder.get_or_open_key_store()?, ROOT_KEY)?;
    let name = &chain.founding().body().name;
    let now = clock::now();
    let ml_dsa = root_ml_dsa::open_or_create(holder.get_or_open_key_store()?)?;
    let root = sign_root_certificate(&key, ml_dsa.as_ref(), name, now)?;
    let issuing = sign_issuing_certificate(&key, &parse_certificate_key(&old.issuing)?, name, now)?;
    let new = CaCertificates { root, issuing };
    check_offer(chain, old, &new)?;
    Ok(new)
}

/// Signs the handover to an offer that has passed [`check_offer`] and that the holder has confirmed.
pub(crate) fn sign(
    holder: &Keyholder,
    chain: &RosterChain,
    old: CaCertificates,
    new: CaCertificates,
) -> Result<HandoverFile> {
    rollback::reject_rollback_and_record_version(holder, chain)?;
    if find_root_key(holder)? != Some(parse_certificate_key(&old.root)?) {
        return Err(PkiError::WrongAuthority("root"));
    }
    let expires = UnixSeconds(clock::now().0.saturating_add(HANDOVER_DAYS * SECONDS_PER_DAY));
    let terms = HandoverTerms { old, new, expires };
    let message = terms.signing_bytes(&chain.effective().consortium());
    let signature = holder.get_or_open_key_store()?.sign_p384(&KeyName::new(ROOT_KEY)?, &message)?;
    let ml_dsa = root_ml_dsa::sign_if_hybrid(holder, &terms.old.root, &message)?;
    Ok(HandoverFile::new(RootHandover { terms, signature }, ml_dsa))
}
