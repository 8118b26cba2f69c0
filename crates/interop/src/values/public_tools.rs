//! Programs that unrelated attacks have in common, and that therefore point to no actor.
//!
//! Names are spelled as in a topic's key: in lower case, with only letters and digits.

use crate::values::topic::Topic;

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
pub(crate) fn is_well_known_program_file(file_name: &str) -> bool {
    is_known_program(file_name.strip_suffix(".exe").unwrap_or(file_name))
}

/// Whether unrelated attacks share the hashes of the tool with this name.
pub(crate) fn is_tool_with_shared_hashes(name: &str) -> bool {
    STOCK_TOOLS.iter().any(|tool| tool.eq_ignore_ascii_case(name))
}

fn is_known_program(name: &str) -> bool {
    [SYSTEM_PROGRAMS, PUBLIC_TOOLS, STOCK_TOOLS].iter().any(|names| names.contains(&name))
}
