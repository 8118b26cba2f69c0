//! Officers with keys in files, and the roster versions that they sign.

use std::path::Path;

use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, RosterVersion, UnixSeconds};
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::digest::{consortium_id, roster_digest, roster_signing_bytes};
use cresset_protocol::membership::roster::{Officer, RosterBody, RosterSignature, SignedRoster, VersionRange};
use cresset_protocol::signing::{EncryptionPublicKey, OfficerKeys, OfficerSignatures};
use cresset_protocol::suite::Suite;
use cresset_token::{FileKeyStore, KeyName, KeyStore};

use crate::traffic::MONDAY;

pub(crate) struct Consortium {
    pub(crate) id: ConsortiumId,
    pub(crate) chain: RosterChain,
    officers: Vec<(String, FileKeyStore)>,
}

pub(crate) fn name(text: &str) -> KeyName {
    KeyName::new(text).unwrap()
}

impl Consortium {
    pub(crate) fn found(directory: &Path) -> Self {
        let officer = |n: u8| {
            let keys = FileKeyStore::open(directory.join(format!("officer-{n}"))).unwrap();
            let p384 = keys.generate_p384(&name("p384")).unwrap();
            let ml_dsa_87 = keys.generate_ml_dsa_87(&name("ml-dsa")).unwrap();
            let role = format!("officer-{n}");
            let encryption = EncryptionPublicKey::from([200 + n; 1665]);
            (Officer { role: role.clone(), keys: OfficerKeys { p384, ml_dsa_87 }, encryption }, (role, keys))
        };
        let (seats, officers): (Vec<_>, Vec<_>) = (0..3).map(officer).unzip();
        let body = RosterBody {
            version: RosterVersion(0),
            name: "a week".to_owned(),
            nonce: [9; 32],
            consortium: None,
            predecessors: Vec::new(),
            issued: UnixSeconds(MONDAY - 10),
            expires: UnixSeconds(MONDAY + 365 * 86_400),
            officers: seats,
            quorum: 2,
            suites: vec![Suite::Hybrid2026],
            root_certificate: [1; 32],
            hubs: Vec::new(),
            groups: Vec::new(),
            policy: None,
            versions: VersionRange { min: 3, max: 3 },
            exceptions: Vec::new(),
            associates: Vec::new(),
        };
        let id = consortium_id(&codec::encode(&body));
        let chain = RosterChain::found(&id, &sign(&officers, &id, &body), &Verifier).unwrap();
        Self { id, chain, officers }
    }

    /// The next version with one change.
    pub(crate) fn change(&mut self, now: UnixSeconds, change: impl FnOnce(&mut RosterBody)) {
        let before = self.chain.current();
        let mut body = RosterBody {
            version: RosterVersion(before.version().0 + 1),
            consortium: Some(self.id),
            predecessors: vec![before.digest()],
            issued: now,
            ..before.body().clone()
        };
        change(&mut body);
        let signed = sign(&self.officers, &self.id, &body);
        self.chain.accept(&signed, now, &Verifier).unwrap();
    }

    /// Every version as it was signed.
    pub(crate) fn rosters(&self) -> Vec<(RosterVersion, Vec<u8>)> {
        self.chain.iter().map(|roster| (roster.version(), codec::encode(roster.signed()))).collect()
    }
}

fn sign(officers: &[(String, FileKeyStore)], id: &ConsortiumId, body: &RosterBody) -> SignedRoster {
    let bytes = codec::encode(body);
    let message = roster_signing_bytes(id, body.version, &roster_digest(&bytes));
    let signature = |(role, keys): &(String, FileKeyStore)| RosterSignature {
        role: role.clone(),
        signatures: OfficerSignatures {
            p384: keys.sign_p384(&name("p384"), &message).unwrap(),
            ml_dsa_87: keys.sign_ml_dsa_87(&name("ml-dsa"), &message).unwrap(),
        },
    };
    SignedRoster::new(bytes, officers.iter().map(signature).collect())
}
