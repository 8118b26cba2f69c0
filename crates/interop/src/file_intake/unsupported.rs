//! Recognises by their first bytes the files that cannot be imported, and says what to do with them.

use crate::formats::intake::IntakeError;

pub(super) const AS_FILE: &str =
    "`--format file` scans it for labels and shares it unchanged; add `--not-inspected` if it cannot be scanned";
const AS_CSV: &str = "save the indicators as .docx, .xlsx, .ods or CSV and publish that; `--format file` shares it unchanged as a signed file";
/// Magic bytes of unsupported file types, with descriptions for error messages.
const SIGNATURES: [(&[u8], &str); 10] = [
    (b"\x7fELF", "a program"),
    (b"MZ\x90", "a program"),
    (b"\x89PNG", "an image"),
    (b"\xff\xd8\xff", "an image"),
    (b"\xd4\xc3\xb2\xa1", "a packet capture"),
    (b"\x0a\x0d\x0d\x0a", "a packet capture"),
    (b"{\\rtf", "an RTF document"),
    (b"#!/", "a script"),
    (b"-----BEGIN ", "a key, a certificate or a signed message"),
    (b"alert ", "a Suricata or Snort rule file"),
];

pub(super) fn refuse_unsupported_file_types(file: &[u8]) -> Result<(), IntakeError> {
    let has_stream = |name: &str| {
        let name: Vec<u8> = name.encode_utf16().flat_map(u16::to_le_bytes).collect();
        file.windows(name.len()).any(|window| window == name)
    };
    if file.starts_with(b"\xd0\xcf\x11\xe0") {
        return Err(if has_stream("__substg1.0_") {
            IntakeError::new("it is an Outlook message", "save it as .eml and publish that")
        } else if has_stream("EncryptedPackage") {
            IntakeError::new("it is an encrypted Microsoft Office document", "save it without its password")
        } else {
            IntakeError::new("it is a Microsoft Office document", AS_CSV)
        });
    }
    match SIGNATURES.iter().find(|(signature, _)| file.starts_with(signature)) {
        Some((_, what)) => Err(IntakeError::new(format!("it is {what}"), AS_FILE)),
        None => Ok(()),
    }
}
