//! Writes the roster chain of a full-sized consortium, in which one invented hub renews its keys in each version.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::PathBuf;

use anyhow::{Context, Result};
use cresset_crypto::random_bytes;
use cresset_protocol::codec;
use cresset_protocol::ids::{Country, GroupId, HubId, KeyPeriod, LogId, RosterVersion, SpkiDigest, UnixSeconds};
use cresset_protocol::limits::ROSTER_BYTES_MAX;
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::membership::RosterFile;
use cresset_protocol::membership::digest::{roster_digest, roster_signing_bytes};
use cresset_protocol::membership::group::document_len;
use cresset_protocol::membership::roster::{
    EncryptionKeyEntry, GroupEntry, HubEntry, LogEntry, RosterBody, RosterSignature, SignedRoster,
};
use cresset_protocol::membership::rules::stanza_count;
use cresset_protocol::signing::{LogKeys, OfficerSignatures};
use cresset_token::{FileKeyStore, KeyName, KeyStore};

use crate::founding::roster_file;
use crate::topology::Topology;

const COUNTRIES: [&str; 27] = [
    "AT", "BE", "BG", "CY", "CZ", "DE", "DK", "EE", "ES", "FI", "FR", "GR", "HR", "HU", "IE", "IT", "LT", "LU", "LV",
    "MT", "NL", "PL", "PT", "RO", "SE", "SI", "SK",
];
const GROUPS: u8 = 20;
/// A year of monthly keys, and the one in force.
const ENCRYPTION_KEYS: u64 = 13;
/// The most key periods of a log that a roster may list.
const LOG_PERIODS_MAX: usize = 32;

/// Continues the founded chain up to each of `versions`, in ascending order, and writes a roster file that ends there. The
/// changes of the quorum are spread evenly over the longer one.
pub(super) fn write_chains(topology: &Topology, versions: [u64; 2], quorum_changes: u64) -> Result<[PathBuf; 2]> {
    let founded = RosterFile::from_bytes(&std::fs::read(roster_file(topology, 1))?)?.rosters;
    let mut files = Vec::new();
    for newest in versions {
        files.push((newest, begin_file(topology, newest, &founded)?));
    }

    let stores = topology.officers.iter().map(|directory| FileKeyStore::open(directory.join("private-keys")));
    let stores = stores.collect::<Result<Vec<_>, _>>()?;
    let first = &founded.last().context("the founded chain is empty")?.body;
    let mut body: RosterBody = codec::decode(first, ROSTER_BYTES_MAX)?;
    let mut predecessor = roster_digest(first);
    let invented = add_invented_members(&mut body)?;

    for (version, renewing) in (2..=versions[1]).zip(invented.iter().cycle()) {
        body.version = RosterVersion(version);
        body.predecessors = vec![predecessor];
        body.quorum = if (version * quorum_changes / versions[1]).is_multiple_of(2) { 2 } else { 3 };
        let changeover = UnixSeconds(body.issued.0 + version);
        for hub in body.hubs.iter_mut().filter(|hub| hub.id == *renewing) {
            renew_keys(hub, changeover)?;
        }

        let signed = sign(&body, &stores)?;
        predecessor = roster_digest(&signed.body);
        let encoded = codec::encode(&signed);
        for (_, file) in files.iter_mut().filter(|(newest, _)| version <= *newest) {
            file.write_all(&encoded)?;
        }
    }

    files.into_iter().try_for_each(|(_, mut file)| file.flush())?;
    Ok(versions.map(|newest| roster_file(topology, newest)))
}

/// Creates the file for versions 0 to `newest`, and writes the `founded` ones. The whole chain would not fit into memory everywhere.
fn begin_file(topology: &Topology, newest: u64, founded: &[SignedRoster]) -> Result<BufWriter<File>> {
    const MAP_WITH_KEY_0: [u8; 2] = [0xa1, 0x00];
    const ARRAY: u8 = 0x80;

    // An array's head differs from an integer's only in the major type.
    let mut array_head = codec::encode(&(newest + 1));
    array_head[0] |= ARRAY;

    let mut file = BufWriter::new(File::create(roster_file(topology, newest))?);
    file.write_all(&MAP_WITH_KEY_0)?;
    file.write_all(&array_head)?;
    founded.iter().try_for_each(|roster| file.write_all(&codec::encode(roster)))?;
    Ok(file)
}

/// Fills the roster up to 27 hubs, which have no address, and adds groups of which no hub is a member. Returns the new hubs.
fn add_invented_members(body: &mut RosterBody) -> Result<Vec<HubId>> {
    let template = body.hubs.first().cloned().context("the roster has no hub")?;
    let mut invented = Vec::new();
    for code in COUNTRIES {
        let country = Country::parse(code)?;
        if body.hubs.iter().any(|hub| hub.country == country) {
            continue;
        }

        let domain = format!("{}.invented.example", code.to_lowercase());
        let log = LogEntry { id: LogId(random_bytes()?), origin: format!("{domain}/prov/1"), keys: Vec::new() };
        let mut hub = HubEntry {
            id: HubId(random_bytes()?),
            country,
            jurisdiction: country,
            domain,
            logs: vec![log],
            recovery_key: random_bytes()?.into(),
            endpoints: Vec::new(),
            ..template.clone()
        };
        renew_keys(&mut hub, body.issued)?;
        invented.push(hub.id);
        body.hubs.push(hub);
    }
    body.hubs.sort_by_key(|hub| hub.id);

    // Zeros make a document of the right size that no hub can read.
    let document = vec![0; document_len(stanza_count(body))];
    let group =
        |number| GroupEntry { id: GroupId([number; 16]), version: 1, commitment: [0; 32], document: document.clone() };
    body.groups = (0..GROUPS).map(group).collect();
    Ok(invented)
}

/// Replaces a hub's yearly keys by random bytes. Nothing is ever encrypted to them, or verified with them.
fn renew_keys(hub: &mut HubEntry, changeover: UnixSeconds) -> Result<()> {
    hub.tls_keys = vec![SpkiDigest(random_bytes()?)];
    hub.authentication_key = random_bytes()?.into();

    let first_period = hub.encryption_keys.last().map_or(0, |key| key.period.0 + 1);
    hub.encryption_keys.clear();
    for number in 0..ENCRYPTION_KEYS {
        let period = KeyPeriod(first_period + number);
        let active_from = UnixSeconds(changeover.0 + number);
        hub.encryption_keys.push(EncryptionKeyEntry { period, active_from, key: random_bytes()?.into() });
    }

    let periods = &mut hub.logs.last_mut().context("a hub has no log")?.keys;
    if periods.len() < LOG_PERIODS_MAX {
        if let Some(last) = periods.last_mut() {
            last.until = Some(changeover);
        }
        let keys = LogKeys { p384: random_bytes()?.into(), ml_dsa_65: random_bytes()?.into() };
        periods.push(LogKeyPeriod { from: changeover, until: None, keys });
    }
    Ok(())
}

/// Signs with every officer. `stores` are in the order of their roles.
fn sign(body: &RosterBody, stores: &[FileKeyStore]) -> Result<SignedRoster> {
    let bytes = codec::encode(body);
    let consortium = body.consortium.context("the roster names no consortium")?;
    let message = roster_signing_bytes(&consortium, body.version, &roster_digest(&bytes));

    let mut signatures = Vec::new();
    for (officer, store) in body.officers.iter().zip(stores) {
        let p384 = store.sign_p384(&KeyName::new("officer-p384")?, &message)?;
        let ml_dsa_87 = store.sign_ml_dsa_87(&KeyName::new("officer-ml-dsa")?, &message)?;
        signatures
            .push(RosterSignature { role: officer.role.clone(), signatures: OfficerSignatures { p384, ml_dsa_87 } });
    }
    Ok(SignedRoster::new(bytes, signatures))
}
