//! Values and programs that unrelated attacks have in common, and that therefore point to no actor.
//!
//! Values are recognised by their type, their form or their author's comment. Names of programs are spelled as in a topic's
//! key: in lower case, with only letters and digits.

use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::schema::Schema;

use super::fields::text;
use super::observable::{DomainName, Mailbox, Observable};
use super::topic::Topic;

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
        Observable::Address(_) => {
            unit.find_field("comment").and_then(text).is_some_and(|comment| comment.to_lowercase().contains("sinkhole"))
        }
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
    unit.find_field(key).and_then(text).is_some_and(|comment| {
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

/// Parts of the operating system, and applications that most computers have.
#[rustfmt::skip] // A table.
const SYSTEM_PROGRAMS: &[&str] = &[
    "arp", "at", "attrib", "bash", "bcdedit", "bitsadmin", "brave", "certutil", "chrome", "cipher", "cmd", "cmstp", "conhost",
    "cron", "csc", "cscript", "csrss", "curl", "diskpart", "dllhost", "dsquery", "esentutl", "excel", "explorer", "findstr",
    "finger", "firefox", "fodhelper", "forfiles", "fsutil", "ftp", "git", "httpd", "icacls", "iexplore", "ifconfig", "installutil",
    "ipconfig", "java", "javaw", "lsass", "msbuild", "msedge", "mshta", "msiexec", "msmpeng", "mstsc", "nbtstat", "net", "net1",
    "netsh", "netstat", "nginx", "nltest", "node", "notepad", "npm", "nslookup", "ntdsutil", "onedrive", "osascript", "outlook",
    "php", "ping", "powerpnt", "powershell", "pwsh", "python", "python3", "pythonw", "quickassist", "quser", "reg", "regasm",
    "regedit", "regsvcs", "regsvr32", "robocopy", "route", "rundll32", "runtimebroker", "sc", "schtasks", "scp", "services", "sh",
    "spoolsv", "sqlservr", "ssh", "sshd", "sudo", "svchost", "systeminfo", "takeown", "tar", "taskkill", "tasklist", "taskmgr",
    "teams", "vssadmin", "w3wp", "wbadmin", "werfault", "wevtutil", "wget", "whoami", "winlogon", "winrm", "winword", "wmi", "wmic",
    "wmiprvse", "wscript", "wsmprovhost", "xcopy",
];
/// Tools that anybody can get and many actors use. Each use has files of its own, or none.
#[rustfmt::skip] // A table.
const PUBLIC_TOOLS: &[&str] = &[
    "7z", "7zip", "antsword", "aspxspy", "atera", "behinder", "bruteratel", "bruteratelc4", "chinachopper", "cloudflared",
    "cobaltstrike", "cobaltstrikebeacon", "connectwise", "covenant", "donut", "empire", "godzilla", "havoc", "impacket", "koadic",
    "megasync", "meshagent", "metasploit", "meterpreter", "mythic", "poshc2", "powershellempire", "pupy", "putty", "rar", "regeorg",
    "screenconnect", "simplehelp", "sliver", "splashtop", "tor", "winrar", "winscp",
];
/// Public tools that are used as they are downloaded, so that unrelated attacks also share their hashes.
#[rustfmt::skip] // A table.
const STOCK_TOOLS: &[&str] = &[
    "adfind", "anydesk", "bloodhound", "chisel", "crackmapexec", "earthworm", "frp", "fscan", "gmer", "godpotato", "gsecdump",
    "htran", "juicypotato", "lazagne", "ligolo", "masscan", "mimikatz", "nbtscan", "netcat", "netscan", "ngrok", "nmap", "plink",
    "powersploit", "printspoofer", "procdump", "psexec", "pwdump", "rclone", "responder", "rubeus", "rustdesk", "sdelete",
    "seatbelt", "sharphound", "socat", "sqlmap", "teamviewer", "winexe", "winpeas", "xmrig",
];

/// Whether a topic is a tool that anybody can get, and that therefore points to no actor.
pub fn is_public_tool(topic: &Topic) -> bool {
    topic.key().strip_prefix("malware:").is_some_and(|name| is_known_program(name.strip_suffix("exe").unwrap_or(name)))
}

/// Whether a file name in lower case is that of such a program. With a directory, it may be a disguised copy, which tells more.
fn is_well_known_program_file(file_name: &str) -> bool {
    is_known_program(file_name.strip_suffix(".exe").unwrap_or(file_name))
}

/// Whether unrelated attacks share the hashes of the tool with this name.
fn is_tool_with_shared_hashes(name: &str) -> bool {
    STOCK_TOOLS.iter().any(|tool| tool.eq_ignore_ascii_case(name))
}

fn is_known_program(name: &str) -> bool {
    [SYSTEM_PROGRAMS, PUBLIC_TOOLS, STOCK_TOOLS].iter().any(|names| names.contains(&name))
}
