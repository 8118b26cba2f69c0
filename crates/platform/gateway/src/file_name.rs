//! The names under which downloads are offered.

const FILE_NAME_CHARS_MAX: usize = 120;

/// Sanitises an untrusted file name for use in a header, a shell and any file system.
pub fn sanitise_file_name(name: &str) -> String {
    let name = name.rsplit(['/', '\\']).next().unwrap_or_default();
    // Truncate from the front to keep the extension.
    let tail = name.chars().skip(name.chars().count().saturating_sub(FILE_NAME_CHARS_MAX));
    let safe: String = tail.map(|c| if c.is_ascii_alphanumeric() || ".-".contains(c) { c } else { '_' }).collect();
    match safe.trim_matches(['.', '-']) {
        "" => "attachment".to_owned(),
        safe => safe.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_name_cannot_leave_its_header_or_directory() {
        for (name, safe) in [
            ("cable 2.tif", "cable_2.tif"),
            ("../../.bashrc", "bashrc"),
            ("C:\\x\\a\"\r\n.exe", "a___.exe"),
            ("-rf", "rf"),
            ("..", "attachment"),
        ] {
            assert_eq!(sanitise_file_name(name), safe);
        }
        assert!(sanitise_file_name(&format!("{}.pcap", "a".repeat(500))).ends_with("a.pcap"));
    }
}
