//! Names of transfer files. They sort by file number; the importer does not trust them.

use cresset_protocol::ids::HubId;

use crate::record::ReceivingHub;

const ENDING: &str = ".transfer";

/// `<sender>-<receiver>-<number>.transfer`, with the first eight digits of each hub id.
pub fn file_name(sender: &HubId, receiver: &ReceivingHub, number: u64) -> String {
    format!("{:.8}-{:.8}-{number:012}{ENDING}", sender.to_string(), receiver.hub.to_string())
}

/// The temporary name of a file that is being written. Importers skip it.
pub fn partial_file_name(sender: &HubId, receiver: &ReceivingHub, number: u64) -> String {
    format!(".{}.part", file_name(sender, receiver, number))
}

/// Whether an importer reads a file of this name. Transfer tools may add a prefix, and hide a file until it is complete.
pub fn is_importable_file_name(name: &str) -> bool {
    name.ends_with(ENDING) && !name.starts_with('.')
}
