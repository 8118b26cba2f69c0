//! Each key holder's ceremony actions: creating keys, drafting and signing.

use std::path::PathBuf;

use cresset_crypto::random_bytes;
use cresset_protocol::membership::rules::check_body;
use cresset_protocol::membership::welcome::CertificateDer;

use super::ID_FILE;
use super::folder::{CeremonyDirectory, CeremonyRound};
use super::plan::{ISSUING, ROOT};
use super::rounds::{CeremonyDraft, CeremonyKeys};
use super::step::{CeremonyAction, SignedCeremonyStep, StepBody, StepSigner};
use crate::authority::{AuthorityKey, ISSUING_KEY, ROOT_KEY, sign_issuing_certificate, sign_root_certificate};
use crate::error::{CeremonyError, Result};
use crate::keyholder::Keyholder;
use crate::{clock, files, officer, root_ml_dsa};

pub(super) fn create_officer_keys(folder: &CeremonyDirectory, holder: &Keyholder) -> Result<PathBuf> {
    folder.plan.check_wire_version()?;
    let role = holder.role()?;
    if !folder.plan.officers.iter().any(|officer| officer == role) {
        return Err(CeremonyError::OtherOfficers.into());
    }
    let make = || {
        let act = CeremonyAction::OfficerKeys(officer::ensure_keys(holder)?);
        sign_as_officer(holder, &StepBody::new(folder.plan.initial_digest(), role, act))
    };
    folder.create_or_verify_own_step(role, CeremonyRound::Keys, || load_officer_signer(holder), make)
}

pub(super) fn create_issuing_key(folder: &CeremonyDirectory, holder: &Keyholder) -> Result<PathBuf> {
    let make = || {
        let key = AuthorityKey::open_or_create(holder.get_or_open_key_store()?, ISSUING_KEY)?;
        let act = CeremonyAction::IssuingKey(key.public_key().clone());
        sign_as_authority(holder, ISSUING_KEY, &StepBody::new(folder.plan.initial_digest(), ISSUING, act))
    };
    folder.create_or_verify_own_step(ISSUING, CeremonyRound::Keys, || load_authority_signer(holder, ISSUING_KEY), make)
}

/// Creates the root key, certifies the issuing CA and writes roster version 0. The root token is then locked away.
pub(super) fn create_root_and_draft(folder: &CeremonyDirectory, holder: &Keyholder) -> Result<PathBuf> {
    let founding_keys = folder.load_keys()?;
    let make_step = || create_draft_step(&founding_keys, holder);
    folder.create_or_verify_own_step(ROOT, CeremonyRound::Draft, || load_authority_signer(holder, ROOT_KEY), make_step)
}

/// Creates the root key, both CA certificates and roster version 0, and signs them as the root's step.
fn create_draft_step(founding_keys: &CeremonyKeys, holder: &Keyholder) -> Result<SignedCeremonyStep> {
    founding_keys.plan.check_wire_version()?;

    let now = clock::now();
    let key = AuthorityKey::open_or_create(holder.get_or_open_key_store()?, ROOT_KEY)?;
    let ml_dsa = root_ml_dsa::open_or_create(holder.get_or_open_key_store()?)?;
    let root = sign_root_certificate(&key, ml_dsa.as_ref(), &founding_keys.plan.name, now)?;
    let issuing = sign_issuing_certificate(&key, &founding_keys.issuing, &founding_keys.plan.name, now)?;

    let roster = founding_keys.build_roster_body(&root, random_bytes()?, now);
    check_body(&roster)?;
    let body = founding_keys.encode_roster_body(&roster)?;
    let act = CeremonyAction::Draft { root: CertificateDer(root), issuing: CertificateDer(issuing), body };

    // Verify the step as the officers will, so that an invalid one is never written.
    let step = sign_as_authority(holder, ROOT_KEY, &StepBody::new(founding_keys.head, ROOT, act))?;
    CeremonyDraft::verify_draft_round(founding_keys, &step)?;
    Ok(step)
}

/// Signs roster version 0, which the officer has confirmed. Saves the consortium id locally, since the shared directory is
/// untrusted.
pub(super) fn sign_draft_and_save_id(
    folder: &CeremonyDirectory,
    draft: &CeremonyDraft,
    holder: &Keyholder,
) -> Result<PathBuf> {
    let role = holder.role()?;
    let make = || {
        let signature =
            officer::record_and_sign_roster(holder, &draft.consortium(), draft.body.version, draft.digest())?;
        sign_as_officer(holder, &StepBody::new(draft.head, role, CeremonyAction::RosterSignature(signature.signatures)))
    };
    let path =
        folder.create_or_verify_own_step(role, CeremonyRound::Signature, || load_officer_signer(holder), make)?;
    files::write(&holder.directory.join(ID_FILE), format!("{}\n", draft.consortium()).as_bytes())?;
    Ok(path)
}

fn load_officer_signer(holder: &Keyholder) -> Result<StepSigner> {
    Ok(StepSigner::Officer(officer::load_public_keys(holder)?))
}

fn load_authority_signer(holder: &Keyholder, name: &str) -> Result<StepSigner> {
    Ok(StepSigner::Authority(AuthorityKey::open(holder.get_or_open_key_store()?, name)?.public_key().clone()))
}

fn sign_as_officer(holder: &Keyholder, step: &StepBody) -> Result<SignedCeremonyStep> {
    Ok(step.attach_officer_signatures(officer::sign(holder, &step.signing_bytes())?))
}

fn sign_as_authority(holder: &Keyholder, key: &str, step: &StepBody) -> Result<SignedCeremonyStep> {
    Ok(step.attach_authority_signature(holder.sign_p384(key, &step.signing_bytes())?))
}

#[cfg(test)]
mod tests {
    use cresset_crypto::EncryptionKeyPair;
    use cresset_protocol::membership::roster::RosterBody;
    use cresset_protocol::signing::P384PublicKey;

    use super::super::plan::CeremonyPlan;
    use super::*;

    /// The root's holder writes the draft alone, so the officers must reject any deviation from the plan and keys.
    #[test]
    fn a_dishonest_root_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let holder = |name: &str, role: &str| {
            let path = directory.path().join(name).join("holder.toml");
            std::fs::create_dir(path.parent().unwrap()).unwrap();
            std::fs::write(&path, format!("{role}[keystore]\nkind = \"file\"\ndirectory = \"keys\"\n")).unwrap();
            Keyholder::open(&path).unwrap()
        };
        let plan = CeremonyPlan::parse("name = \"Test\"\nofficers = [\"officer-1\"]").unwrap();
        let folder = CeremonyDirectory::create_or_reopen(&directory.path().join("folder"), plan).unwrap();
        create_officer_keys(&folder, &holder("officer-1", "role = \"officer-1\"\n")).unwrap();
        create_issuing_key(&folder, &holder("issuing", "")).unwrap();
        let seated = folder.load_keys().unwrap();
        let root = holder("root", "");
        let now = clock::now();
        let key = AuthorityKey::open_or_create(root.get_or_open_key_store().unwrap(), ROOT_KEY).unwrap();
        let certificate = sign_root_certificate(&key, None, "Test", now).unwrap();

        let draft = |certified: &P384PublicKey, change: &dyn Fn(&mut RosterBody)| {
            let issuing = CertificateDer(sign_issuing_certificate(&key, certified, "Test", now).unwrap());
            let mut body = seated.build_roster_body(&certificate, [1; 32], now);
            change(&mut body);
            let act = CeremonyAction::Draft {
                root: CertificateDer(certificate.clone()),
                issuing,
                body: seated.encode_roster_body(&body).unwrap(),
            };
            let step = sign_as_authority(&root, ROOT_KEY, &StepBody::new(seated.head, ROOT, act)).unwrap();
            CeremonyDraft::verify_draft_round(&seated, &step).err()
        };
        assert!(draft(&seated.issuing, &|_| {}).is_none());
        assert!(matches!(draft(key.public_key(), &|_| {}), Some(CeremonyError::OtherIssuingKey)));
        let other = EncryptionKeyPair::generate().unwrap().public().clone();
        let changes: [&dyn Fn(&mut RosterBody); 4] = [
            &|body| body.name = "Other".to_owned(),
            &|body| body.expires.0 += 1,
            &|body| body.root_certificate = [2; 32],
            &|body| body.officers[0].encryption = other.clone(),
        ];
        for change in changes {
            assert!(matches!(draft(&seated.issuing, change), Some(CeremonyError::NotAsPlanned)));
        }
    }
}
