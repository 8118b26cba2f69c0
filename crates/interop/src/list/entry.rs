//! Recognises the type of one value of a list.

use crate::misp::default_category;
use crate::misp::server::indicator;
use crate::observable::plain_value;

/// Endings that make a name a file's. A name with any other is a domain: lists are mostly of those.
const FILE_ENDINGS: &str = "7z apk asp aspx bat bin cab cfg chm cmd conf cpl csv dat db dll dmg doc docm docx elf eml exe gif gz \
                            hta htm html img ini iso jar jpeg jpg js json jsp lnk log msi pdf php png ppt pptx ps1 py rar rtf \
                            scr sh so svg sys tar tmp txt vbe vbs wsf xll xls xlsb xlsm xlsx xml xz yaml yml zip";

/// A value with its MISP type.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Entry {
    pub(super) type_name: String,
    pub(super) value: String,
}

impl Entry {
    /// What a value is by how it is written, with defanging undone.
    pub(super) fn of(text: &str) -> Option<Self> {
        let text = text.trim().trim_matches(['"', '\'', '`', '<', '>']);
        if text.contains(char::is_whitespace) {
            return None;
        }
        let found = indicator(text)?;
        let ending = found.value.rsplit('.').next().unwrap_or_default().to_ascii_lowercase();
        if found.type_name == "filename" && !FILE_ENDINGS.split(' ').any(|known| known == ending) {
            return Self::domain(text);
        }
        Some(Self { type_name: found.type_name.to_owned(), value: found.value })
    }

    /// A value whose type a column or its header states. A type that MISP does not have is only a hint.
    pub(super) fn of_type(text: &str, stated: &str) -> Option<Self> {
        let stated = stated.trim().to_ascii_lowercase();
        let stated = if stated.starts_with("file") && stated.ends_with("name") { "filename" } else { &stated };
        let found = Self::of(text);
        let family = |type_name: &str| match type_name {
            "ip-src" | "ip-dst" => "ip",
            "domain" | "hostname" | "fqdn" => "host",
            "url" | "link" => "url",
            "email" | "email-src" | "email-dst" | "target-email" => "mailbox",
            "md5" | "sha1" | "sha256" | "sha512" => "digest",
            _ => "",
        };
        let as_stated = |value: String| Self { type_name: stated.to_owned(), value };
        match (family(stated), found) {
            ("host", Some(found)) if found.type_name == "filename" => Self::domain(text),
            ("ip" | "url" | "mailbox", Some(found)) if family(&found.type_name) == family(stated) => {
                Some(as_stated(found.value))
            }
            ("", _) if default_category(stated).is_some() && !text.trim().is_empty() => {
                Some(as_stated(plain_value(stated, text.trim()).unwrap_or_else(|| text.trim().to_owned())))
            }
            (_, found) => found,
        }
    }

    fn domain(text: &str) -> Option<Self> {
        // A defanged name is always read as a domain.
        let found = indicator(&text.replace('.', "[.]"))?;
        Some(Self { type_name: found.type_name.to_owned(), value: found.value })
    }
}
