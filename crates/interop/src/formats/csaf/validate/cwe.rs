//! Test 6.1.11, in part. The CWE catalogue does not ship with the hub, and renames weaknesses between its versions, so only a name
//! that is known to belong to another ID is refused.

use super::ValidationReport;
use super::node::LocatedValue;

/// Weaknesses that advisories name most often.
const COMMON: [(&str, &str); 20] = [
    ("CWE-20", "Improper Input Validation"),
    ("CWE-22", "Improper Limitation of a Pathname to a Restricted Directory ('Path Traversal')"),
    ("CWE-78", "Improper Neutralization of Special Elements used in an OS Command ('OS Command Injection')"),
    ("CWE-79", "Improper Neutralization of Input During Web Page Generation ('Cross-site Scripting')"),
    ("CWE-89", "Improper Neutralization of Special Elements used in an SQL Command ('SQL Injection')"),
    ("CWE-119", "Improper Restriction of Operations within the Bounds of a Memory Buffer"),
    ("CWE-125", "Out-of-bounds Read"),
    ("CWE-190", "Integer Overflow or Wraparound"),
    ("CWE-200", "Exposure of Sensitive Information to an Unauthorized Actor"),
    ("CWE-287", "Improper Authentication"),
    ("CWE-306", "Missing Authentication for Critical Function"),
    ("CWE-352", "Cross-Site Request Forgery (CSRF)"),
    ("CWE-400", "Uncontrolled Resource Consumption"),
    ("CWE-416", "Use After Free"),
    ("CWE-476", "NULL Pointer Dereference"),
    ("CWE-502", "Deserialization of Untrusted Data"),
    ("CWE-787", "Out-of-bounds Write"),
    ("CWE-798", "Use of Hard-coded Credentials"),
    ("CWE-862", "Missing Authorization"),
    ("CWE-918", "Server-Side Request Forgery (SSRF)"),
];

pub(super) fn check_id_matches_name(weakness: &LocatedValue<'_>, report: &mut ValidationReport) {
    if let Some((id, _)) =
        COMMON.iter().find(|(id, name)| weakness.text_at_equals("name", name) && !weakness.text_at_equals("id", id))
    {
        report.add_violation("6.1.11", weakness, format!("this weakness name belongs to {id}"));
    }
}
