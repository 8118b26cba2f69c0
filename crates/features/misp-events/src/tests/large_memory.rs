//! Measures the memory needed to read, check and serve an event of 200,000 attributes.
#![cfg(target_os = "linux")]

use std::fs::File;
use std::io::{BufReader, BufWriter, Write};
use std::path::Path;
use std::process::Command;

use cresset_interop::check;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::misp::served::{EventPortions, Fields, Organisation, ServerContext};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
use cresset_protocol::object::cti::{Attribute, CtiObject, ObjectKind, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::publish_share::{PublishShare, PublishedObject};
use cresset_protocol::object::view::read;
use cresset_protocol::suite::Suite;

use crate::history::DocumentWriter;
use crate::index::IndexEntry;

const ATTRIBUTES: u32 = 200_000;
const EVENT: ObjectUuid = ObjectUuid([9; 16]);
const RESIDENT_MAX: u64 = 160 << 20;

/// An attribute as a MISP server writes it.
const FIELDS: [(&str, &str); 14] = [
    ("category", "\"Network activity\""),
    ("comment", "\"seen in a campaign against public bodies\""),
    ("deleted", "false"),
    ("disable_correlation", "false"),
    ("distribution", "\"5\""),
    ("event_id", "\"4711\""),
    ("first_seen", "null"),
    ("last_seen", "null"),
    ("object_id", "\"0\""),
    ("object_relation", "null"),
    ("sharing_group_id", "\"0\""),
    ("timestamp", "\"1790000000\""),
    ("to_ids", "true"),
    ("type", "\"domain\""),
];

fn unit(kind: UnitKind, uuid: ObjectUuid, fields: Vec<(Vec<PathStep>, String)>) -> Unit {
    let inside = |(path, value): (Vec<PathStep>, String)| {
        let path = [PathStep::Key("Event".into())].into_iter().chain(path).collect();
        Attribute { path, value }
    };
    let attributes = fields.into_iter().map(inside).collect();
    Unit { kind, type_name: "domain".into(), uuid: Some(uuid), marking: Marking::new(Tlp::Green), attributes }
}

fn attribute(number: u32) -> Unit {
    let mut uuid = ObjectUuid([7; 16]);
    uuid.0[..4].copy_from_slice(&number.to_be_bytes());
    let own = [("uuid", format!("\"{}\"", uuid.hyphenated())), ("value", format!("\"h{number}.example.org\""))];
    let fields = FIELDS.map(|(key, value)| (key, value.to_owned())).into_iter().chain(own);
    let path = |key: &str| vec![PathStep::Key("Attribute".into()), PathStep::Uuid(uuid.0), PathStep::Key(key.into())];
    unit(UnitKind::Attribute, uuid, fields.map(|(key, value)| (path(key), value)).collect())
}

/// Writes share and payload of the event into a folder.
fn publish(folder: &Path) {
    let container = unit(UnitKind::Container, EVENT, vec![(vec![PathStep::Key("info".into())], "\"large\"".into())]);
    let object = CtiObject {
        uuid: EVENT,
        version: ObjectVersion(1_790_000_000),
        media_type: MISP_MEDIA_TYPE.to_owned(),
        kind: ObjectKind::Intelligence,
        source: None,
        marking: Marking::new(Tlp::Green),
        units: std::iter::once(container).chain((0..ATTRIBUTES).map(attribute)).collect(),
        native_digest: [1; 32],
    };
    let tree = AttributeTree::build(&object, AttributeSeed::new([3; 32])).unwrap();
    let share = PublishShare::new(Suite::Hybrid2026, PublishedObject::new(&object, &tree), object.strictest_marking());
    std::fs::write(folder.join(SHARE), share.to_bytes()).unwrap();
    let mut payload = BufWriter::new(File::create(folder.join(PAYLOAD)).unwrap());
    tree.full_view().write_to(&mut payload).unwrap();
    payload.flush().unwrap();
}

const SHARE: &str = "share";
const PAYLOAD: &str = "payload";
/// Passes the directory to the reading process. That is a separate one, because building the event needs more memory.
const FOLDER: &str = "CRESSET_LARGE_EVENT";

fn serve(folder: &Path) {
    let share = PublishShare::from_bytes(&std::fs::read(folder.join(SHARE)).unwrap()).unwrap();
    let view = read(BufReader::new(File::open(folder.join(PAYLOAD)).unwrap()), &share).unwrap();
    let mut began = tell("read and verified", 0);
    assert_eq!(view.units().iter().count(), ATTRIBUTES as usize + 1);
    began = tell("gone through once", began);
    check(&view).unwrap();
    began = tell("checked", began);
    let host = Organisation { uuid: ObjectUuid([8; 16]), name: "AT hub.at.example".to_owned() };
    let context = ServerContext { host: &host, creator: &host, published: UnixSeconds(1_795_000_000) };
    let portions = EventPortions::new(view, context).unwrap();
    began = tell("planned", began);
    let mut out = Counted(0);
    let mut document = DocumentWriter::new(&mut out).unwrap();
    portions.iter().for_each(|portion| document.add(portion.unwrap()).unwrap());
    document.finish(&Fields::new()).unwrap();
    began = tell(&format!("written as {} MB", out.0 / 1_000_000), began);
    let entry = IndexEntry::of(portions.iter()).unwrap();
    tell("listed", began);
    assert_eq!(entry.fields()["attribute_count"], ATTRIBUTES.to_string());
    assert!(peak() < RESIDENT_MAX, "{} MiB", peak() >> 20);
}

/// Prints the CPU time since `began` and the peak resident memory, and returns the total CPU time.
fn tell(what: &str, began: u64) -> u64 {
    let spent = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    let spent = spent.split(' ').next().unwrap().parse::<u64>().unwrap() / 1_000_000;
    eprintln!("{what}: {} ms, {} MiB", spent - began, peak() >> 20);
    spent
}

/// The peak resident memory of this process.
fn peak() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
}

struct Counted(u64);

impl Write for Counted {
    fn write(&mut self, text: &[u8]) -> std::io::Result<usize> {
        self.0 += text.len() as u64;
        Ok(text.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

mod slow {
    use super::*;

    #[test]
    fn an_event_of_200_000_attributes_is_served_in_160_mib() {
        if let Some(folder) = std::env::var_os(FOLDER) {
            return serve(Path::new(&folder));
        }
        let folder = tempfile::tempdir().unwrap();
        publish(folder.path());
        let mut reader = Command::new(std::env::current_exe().unwrap());
        let served = reader
            .args(["--nocapture", "an_event_of_200_000_attributes_is_served_in_160_mib"])
            .env(FOLDER, folder.path())
            .status()
            .unwrap();
        assert!(served.success());
    }
}
