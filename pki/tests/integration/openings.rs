//! An auditor decrypts a hub's backups from another hub's bundle.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use cresset_crypto::envelope::{DirectRecipients, EnvelopeDraft, RosterKeyContext, encrypt_direct};
use cresset_protocol::codec;
use cresset_protocol::envelope::RelayScope;
use cresset_protocol::ids::{Binding, ConsortiumId, KeyPeriod, LeafIndex, LogId, RosterVersion, TreeSize};
use cresset_protocol::log::backup::{BackedUpLeaf, Backup};
use cresset_protocol::log::bundle::{
    BundleManifest, BundledFile, BundledLog, LAYOUT_VERSION, LogPaths, MANIFEST_PATH, Sidecar, SidecarItem,
    encode_leaves,
};
use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::log::leaf::{Leaf, LeafFlags, LeafKind};
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::log::record::{AuditPart, Blinding, Opening, empty_audit};
use cresset_protocol::membership::associate::AssociateRequest;
use cresset_protocol::signing::EncryptionPublicKey;

use crate::support::{Consortium, Hub, now};

/// A private record of a log.
struct Record {
    leaf: Leaf,
    opening: Opening,
    audit: AuditPart,
}

fn record(consortium: &ConsortiumId, log: &LogId, seed: u8) -> Record {
    let audit = empty_audit(Blinding::new([seed; 32]));
    let opening = Opening { r: Blinding::new([seed; 32]), share: vec![seed; 9], inner_mac: audit.inner_mac() };
    Record { leaf: leaf(consortium, log, &opening, Binding([seed; 32])), opening, audit }
}

fn leaf(consortium: &ConsortiumId, log: &LogId, opening: &Opening, binding: Binding) -> Leaf {
    let kind = LeafKind::Private;
    let flags = LeafFlags::default();
    Leaf { kind, flags, time: now(), commitment: opening.commitment(consortium, log, kind, flags), binding }
}

/// The bundle that LU exports: its own private record in the open, and a record of AT in a backup that LU keeps.
fn bundle(consortium: &Consortium, hubs: [&Hub; 2], readers: &[EncryptionPublicKey]) -> BTreeMap<String, Vec<u8>> {
    let id = consortium.id();
    let logs = hubs.map(|hub| {
        let manifest = LogManifest::decode(&hub.body.log_manifest).unwrap();
        (LogManifest::log_id(&manifest), manifest.value().origin.clone())
    });
    let [(at, _), (lu, _)] = &logs;
    let hidden = record(&id, at, 1);
    let slot = record(&id, at, 2);
    let backed_up =
        BackedUpLeaf { index: LeafIndex(0), opening: hidden.opening.clone(), audit: Some(hidden.audit.clone()) };
    let backup = Backup { from: LeafIndex(0), to: TreeSize(1), leaves: vec![backed_up] };
    let payload = backup.to_payload(slot.opening.share.len()).unwrap();
    let draft = EnvelopeDraft {
        consortium: &id,
        log: at,
        relay: RelayScope::Nobody,
        opening: &slot.opening,
        payload: &payload,
    };
    let roster = RosterKeyContext { version: RosterVersion(1), digest: [1; 32].into(), period: KeyPeriod(0) };
    let mut body = Vec::new();
    let header = encrypt_direct(&draft, &roster, DirectRecipients::Named(readers), &mut body).unwrap();
    let bound = leaf(&id, at, &slot.opening, Binding(header.digest().0));
    let wire = header.to_wire();
    let kept = [&u16::try_from(wire.len()).unwrap().to_be_bytes(), wire.as_slice(), &body].concat();

    let shown = record(&id, lu, 3);
    let beside =
        Sidecar { items: vec![SidecarItem { position: 0, header: None, opening: Some(shown.opening.clone()) }] };
    let mut files = BTreeMap::from([
        ("roster/00000000.cbor".to_owned(), b"roster".to_vec()),
        (LogPaths(*at).leaves(0, 2), encode_leaves(&[hidden.leaf, bound])),
        (LogPaths(*at).backup(LeafIndex(1)), kept),
        (LogPaths(*lu).leaves(0, 1), encode_leaves(&[shown.leaf])),
        (LogPaths(*lu).sidecar(0, 1), beside.to_bytes()),
        (LogPaths(*lu).audit(LeafIndex(0)), codec::encode(&shown.audit)),
    ]);
    let listed =
        |(log, origin): &(LogId, Origin), size, own| BundledLog { log: *log, origin: origin.clone(), size, own };
    let mut listed = vec![listed(&logs[0], TreeSize(2), false), listed(&logs[1], TreeSize(1), true)];
    listed.sort_by_key(|log| log.log);
    let manifest = BundleManifest {
        layout: LAYOUT_VERSION,
        consortium: id,
        created: now(),
        logs: listed,
        files: files.iter().map(|(path, content)| BundledFile::of(path, content)).collect(),
    };
    files.insert(MANIFEST_PATH.to_owned(), manifest.to_bytes());
    files
}

fn write(directory: &Path, files: &BTreeMap<String, Vec<u8>>) {
    for (path, content) in files {
        let path = directory.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
}

#[test]
fn an_auditor_opens_a_hub_out_of_anothers_bundle() {
    let consortium = Consortium::found();
    let [at, lu] = ["AT", "LU"].map(|country| consortium.request(country));
    let requests = ["AT", "LU"].map(|country| consortium.approve(country));
    consortium.next(&requests.join(" "));
    fs::write(consortium.path("mandate"), b"mandate").unwrap();
    let [court, _] = ["court", "other"].map(|name| {
        fs::create_dir(consortium.path(name)).unwrap();
        let config = format!("role = \"{name}\"\n[keystore]\nkind = \"file\"\ndirectory = \"keys\"\n");
        fs::write(consortium.path(&format!("{name}/config.toml")), config).unwrap();
        consortium.run(
            &format!(
                "associate request --member {name}/config.toml --role auditor --jurisdiction EU --evidence mandate \
                 --consortium public/consortium.id -o {name}.request"
            ),
            0,
        );
        AssociateRequest::from_bytes(&fs::read(consortium.path(&format!("{name}.request"))).unwrap())
            .unwrap()
            .encryption
    });
    let files = bundle(&consortium, [&at, &lu], &[at.body.recovery_key.clone(), court.clone()]);
    write(&consortium.path("bundle"), &files);
    let open = |who: &str, bundle: &str, out: &str, code: i32, reason: &str| {
        let command = format!("associate openings {bundle} --hub AT --member {who}/config.toml -o {out}");
        let text = consortium.on_chain(&command, code);
        assert!(text.contains(reason), "`{reason}` is not in {text}");
    };
    open("court", "bundle", "opened", 0, "Opened 2 records of at.hub.example out of 1 backups");

    let read = |path: &str| fs::read(consortium.path("opened").join(path));
    let manifest = BundleManifest::decode(&read(MANIFEST_PATH).unwrap()).unwrap();
    let log_of = |hub: &Hub| LogManifest::log_id(&LogManifest::decode(&hub.body.log_manifest).unwrap());
    let at = log_of(&at);
    let lu = log_of(&lu);
    assert!(manifest.logs.iter().all(|log| log.own == (log.log == at)));
    let beside = Sidecar::decode(&read(&LogPaths(at).sidecar(0, 2)).unwrap()).unwrap();
    let shares: Vec<_> = beside.items.iter().map(|item| item.opening.as_ref().unwrap().share.clone()).collect();
    assert_eq!(shares, [vec![1; 9], vec![2; 9]]);
    assert!(read(&LogPaths(at).audit(LeafIndex(0))).is_ok());
    for path in [LogPaths(lu).sidecar(0, 1), LogPaths(lu).audit(LeafIndex(0)), LogPaths(at).backup(LeafIndex(1))] {
        assert!(manifest.file(&path).is_none() && read(&path).is_err(), "{path}");
    }
    for file in &manifest.files {
        assert!(file.matches(&read(&file.path).unwrap()), "{}", file.path);
    }

    let mut tar = std::process::Command::new("tar");
    assert!(tar.args(["-cf", "lu.tar", "bundle"]).current_dir(consortium.path("")).status().unwrap().success());
    open("court", "lu.tar", "from-archive", 0, "Opened 2 records");
    assert_eq!(fs::read(consortium.path("from-archive").join(MANIFEST_PATH)).unwrap(), read(MANIFEST_PATH).unwrap());
    open("court", "mandate", "x", 9, "cannot read the bundle `mandate`");

    open("court", "bundle", "opened", 1, "already exists");
    open("other", "bundle", "x", 5, "decrypts none of the 1 backups");
    let altered = |path: &str| {
        let mut files = files.clone();
        *files.get_mut(path).unwrap().last_mut().unwrap() ^= 1;
        let _ = fs::remove_dir_all(consortium.path("altered"));
        write(&consortium.path("altered"), &files);
    };
    altered(&LogPaths(at).backup(LeafIndex(1)));
    open("court", "altered", "x", 9, "does not match its digest in the bundle's manifest");
    altered(MANIFEST_PATH);
    open("court", "altered", "x", 9, "manifest does not match its digest");
    assert!(!consortium.path("x").exists(), "a refusal wrote its output");
}
