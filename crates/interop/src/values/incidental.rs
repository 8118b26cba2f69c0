//! Values that unrelated attacks have in common, recognised by their type, their form or their author's comment.

use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::schema::Schema;

use crate::values::fields::{find_field_by_key, text};
use crate::values::observable::{DomainName, Mailbox, Observable};
use crate::values::public_tools::{is_tool_with_shared_hashes, is_well_known_program_file};

/// MISP's types of the hashes that identify a compiler, a packer or a network library.
#[rustfmt::skip] // A table.
const TOOLCHAIN_HASHES: [&str; 8] = [
    "hassh-md5", "hasshserver-md5", "imphash", "ja3-fingerprint-md5", "jarm-fingerprint", "pehash", "telfhash", "vhash",
];
/// In these types, a word with a dot is mostly a file name or the verdict of a virus scanner.
const TEXT_TYPES: [&str; 3] = ["comment", "other", "text"];
/// None of these is a top-level domain.
const PROGRAM_EXTENSIONS: [&str; 12] =
    ["bat", "cmd", "dll", "exe", "hta", "js", "lnk", "msi", "ps1", "scr", "sys", "vbs"];
/// The mailboxes that every provider has (RFC 2142).
const ROLE_MAILBOXES: [&str; 3] = ["abuse", "hostmaster", "postmaster"];
/// Parts of the addresses behind which registrars hide their customers.
const PRIVACY_WORDS: [&str; 7] = ["abuse", "priva", "protect", "proxy", "redacted", "regist", "whois"];
/// A comment that begins with one of these describes a file that the attacker did not make.
const HARMLESS_WORDS: [&str; 4] = ["benign", "clean", "legit", "legitimate"];
/// A longer comment tells more than which tool a file is.
const TOOL_COMMENT_BYTES_MAX: usize = 32;

/// Whether a value that a unit states says nothing about who attacked.
pub(crate) fn is_value_unrelated_to_attacker(schema: &dyn Schema, unit: &Unit, value: &Observable) -> bool {
    let type_name = unit.type_name.as_str();
    match value {
        Observable::Address(_) => find_field_by_key(unit, "comment")
            .and_then(text)
            .is_some_and(|comment| comment.to_lowercase().contains("sinkhole")),
        Observable::Digest(_) => type_name.split('|').any(|part| TOOLCHAIN_HASHES.contains(&part)),
        Observable::Domain(name) => {
            TEXT_TYPES.contains(&type_name)
                || is_program_name(name)
                || (is_name_server(name) && !schema.is_for_detection(unit))
        }
        Observable::FileName(path) => is_well_known_program_file(path),
        Observable::Mailbox(mailbox) => is_provider_mailbox(mailbox, type_name),
        _ => false,
    }
}

/// Whether a unit's field describes a file that anybody can get, such as `Mimikatz x64` or `Legitimate signed driver`.
pub(crate) fn describes_publicly_available_file(unit: &Unit, key: &str) -> bool {
    find_field_by_key(unit, key).and_then(text).is_some_and(|comment| {
        let first = comment.trim_start().split(|character: char| !character.is_alphabetic()).next().unwrap_or_default();
        HARMLESS_WORDS.iter().any(|word| word.eq_ignore_ascii_case(first))
            || (comment.len() <= TOOL_COMMENT_BYTES_MAX && is_tool_with_shared_hashes(first))
    })
}

/// Whether a name is that of a program. In a field without a type, such as a command line, `cmd.exe` is read as a domain.
fn is_program_name(name: &DomainName) -> bool {
    name.as_str().rsplit_once('.').is_some_and(|(_, extension)| PROGRAM_EXTENSIONS.contains(&extension))
}

/// Recognises `ns1.provider.example` and `dns.provider.example`.
fn is_name_server(name: &DomainName) -> bool {
    let is_number = |character: char| character.is_ascii_digit() || character == '-';
    name.as_str().split_once('.').is_some_and(|(first, parent)| {
        parent.contains('.') && matches!(first.trim_end_matches(is_number), "ns" | "dns")
    })
}

/// Whether a mailbox belongs to a provider, a registrar or a privacy service.
fn is_provider_mailbox(mailbox: &Mailbox, type_name: &str) -> bool {
    let address = mailbox.to_string();
    let is_registered = matches!(type_name, "whois-registrant-email" | "dns-soa-email");
    address.split_once('@').is_some_and(|(local, _)| ROLE_MAILBOXES.contains(&local))
        || (is_registered && PRIVACY_WORDS.iter().any(|word| address.contains(word)))
}
