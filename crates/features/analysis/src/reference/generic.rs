//! Names that identify nobody: placeholders, categories and file names, which producers give when they know no better one.

use std::collections::HashSet;
use std::sync::LazyLock;

use cresset_interop::words::each_word;

/// Words that begin the name of something unknown.
const PLACEHOLDERS: &str =
    "generic multiple suspected unattributed undetermined undisclosed unidentified unknown unnamed unspecified various";

/// Kinds of actors, malware and campaigns, and the words that qualify them, in the singular.
const GENERIC_WORDS: &str = "\
    a access activity actor advanced adversaries adversary adware affiliate affiliated agent agentic ai aligned and android apt \
    artificial asp aspx attack attacker backdoor backed banker banking based bash batch beacon binary bootkit bot botnet broker \
    browser builder c2 campaign china chinese client clipper cloud cluster code coin coinminer command commodity control \
    credential criminal crypter crypto cryptocurrency cryptojacking cryptominer custom cyber cybercrime cybercriminal data ddos \
    desktop destructive dll document downloader dprk driver dropper dumper edr elf email employee encryptor engineering espionage \
    executable exploit exploitation extension extortion fake file fileless financially first foreign framework fraud gang global \
    group hacker hacktivist hacktool harvester hidden implant info information infostealer initial injector insider installer \
    intelligence intrusion ios iot iran iranian java javascript jsp keylogger killer kit korea korean launcher linked linux llm \
    lnk loader locker mac macos macro major maldoc malicious malspam malware miner mobile model module motivated n nation net new \
    nexus none north novel of office open operation operator other packer password payload payment persistent phishing php plugin \
    poc powershell prc pro proxy python ransom ransomware rat remote resource reverse rogue rootkit russia russian sample scam \
    scammer scanner script second server service set shell shellcode skimmer smishing social software source spam spear \
    spearphishing sponsored spyware stage stager state stealer test the threat tool toolkit trojan tunnel utility variant vba vbs \
    vbscript virus vulnerable web webshell windows wiper worm";

static GENERIC: LazyLock<HashSet<&str>> = LazyLock::new(|| GENERIC_WORDS.split(' ').collect());

/// Endings that show a name to be a file's.
const FILE_EXTENSIONS: &str = "\
    7z apk asp aspx bat bin cmd dat dll doc docm docx elf exe hta iso jar js jsp lnk msi pdf php ps1 py rar rtf scr sh so sys tmp \
    txt vbs xls xlsm xlsx zip";

/// Whether a name is like `Unknown Actors`, `Custom Backdoor` or `2.exe`.
pub(super) fn is_generic_name(name: &str) -> bool {
    let mut words = Vec::new();
    each_word(name, |word, _| words.push(word.to_owned()));
    // A number tells unknown things apart: `Unidentified 042`.
    let has_number = name.contains(|character: char| character.is_ascii_digit());
    let is_placeholder = !has_number && words.first().is_some_and(|word| contains_word(PLACEHOLDERS, word));
    let is_category = words.iter().map(|word| word.to_ascii_lowercase()).all(|word| {
        GENERIC.contains(word.as_str()) || word.strip_suffix('s').is_some_and(|singular| GENERIC.contains(singular))
    });
    is_placeholder || is_category || name.rsplit_once('.').is_some_and(|(_, end)| contains_word(FILE_EXTENSIONS, end))
}

fn contains_word(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_categories_and_file_names_are_generic() {
        for name in ["unknown", "Unnamed Heron Actor", "Trojan", "Web Shell", "Russian state-sponsored actors", "2.EXE"]
        {
            assert!(is_generic_name(name), "{name}");
        }
        for name in ["APT32", "Unidentified 042", "Heron Ransomware", "Agent.BTZ", "BackdoorHeron"] {
            assert!(!is_generic_name(name), "{name}");
        }
    }
}
