//! False positives for personal data: role addresses, placeholders, algorithm names and published text.

use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::schema::{FieldRoles, UnitRole};

use super::text::take_suffix;

/// Whether `name@domain` does not identify a person.
pub(super) fn is_impersonal_mailbox(mailbox: &str) -> bool {
    let mailbox = mailbox.to_ascii_lowercase();
    let Some((name, domain)) = mailbox.rsplit_once('@') else { return false };
    is_role_address(name)
        || is_mailing_list(name, domain)
        || is_placeholder(name, domain)
        || is_ssh_algorithm_or_extension(name, domain)
}

/// Whether a local part is a role address, from RFC 2142 or common among vendors and response teams.
fn is_role_address(name: &str) -> bool {
    /// Suffixes that indicate a role address, because no personal name ends in them.
    const ENDINGS: [&str; 9] =
        ["cert", "helpdesk", "hotline", "secure", "security", "sirt", "support", "vulnerabilities", "vulnerability"];
    #[rustfmt::skip] // A table.
    const WORDS: [&str; 44] = [
        "abuse", "advisories", "bugs", "care", "central", "contact", "customer", "customercare", "customerservice", "cve", "cyber",
        "desk", "disclosure", "git", "help", "hostmaster", "ics", "incident", "info", "it", "kontakt", "legal", "licensing", "media",
        "no", "noc", "noreply", "postmaster", "pr", "press", "privacy", "product", "reply", "report", "response", "sales", "service",
        "services", "soc", "team", "tech", "technical", "us", "webmaster",
    ];

    let is_role_word = |word: &str| WORDS.contains(&word) || ENDINGS.iter().any(|ending| word.ends_with(ending));
    let words = || name.split(['.', '-', '_', '+']);
    // Allow one non-role word, as in `acme-security`. Two, as in `jane.doe.security`, may be a person's name.
    let others = words().filter(|word| !is_role_word(word)).count();
    others == 0 || (others == 1 && words().any(|word| ENDINGS.iter().any(|ending| word.ends_with(ending))))
}

/// Whether an address is a mailing list's. Such addresses often appear in links to list archives.
fn is_mailing_list(name: &str, domain: &str) -> bool {
    domain.starts_with("lists.") || name.ends_with("announce")
}

/// Mailboxes of examples and templates: at the domains that RFC 2606 reserves or that manuals use, or with a name to be filled in.
fn is_placeholder(name: &str, domain: &str) -> bool {
    const DOMAINS: [&str; 6] =
        ["example.com", "example.net", "example.org", "domain.com", "domain.tld", "yourdomain.com"];
    const NAMES: [&str; 7] = ["email", "firstname.lastname", "name", "redacted", "user", "username", "yourname"];
    DOMAINS.contains(&domain) || NAMES.contains(&name)
}

/// SSH names its algorithms and extensions `name@domain` (RFC 4251, section 6).
fn is_ssh_algorithm_or_extension(name: &str, domain: &str) -> bool {
    const DOMAINS: [&str; 5] = ["libssh.org", "lysator.liu.se", "openssh.com", "openssh.org", "ssh.com"];
    const EXTENSIONS: [&str; 7] = ["eow", "fsync", "hardlink", "keepalive", "ping", "statvfs", "zlib"];
    #[rustfmt::skip] // A table.
    const ALGORITHMS: [&str; 14] = [
        "aes128-", "aes192-", "aes256-", "chacha20-", "curve25519-", "diffie-hellman-", "ecdh-", "ecdsa-", "hmac-", "kex-", "mlkem768",
        "rsa-sha2-", "sntrup761", "ssh-",
    ];

    ALGORITHMS.iter().any(|start| name.starts_with(start))
        || (DOMAINS.contains(&domain) && (name.contains('-') || EXTENSIONS.contains(&name)))
}

/// Whether a telephone number is toll-free, or the preceding text describes it as a help desk.
pub(super) fn is_toll_free_or_helpdesk(phone: &str, before: &str) -> bool {
    const FREE: [&str; 8] = ["800", "1800", "1833", "1844", "1855", "1866", "1877", "1888"];
    const DESKS: [&str; 6] = ["customer service", "help desk", "helpdesk", "hotline", "service desk", "support"];
    const CONTEXT_BYTES: usize = 48;

    let digits: String = phone.chars().filter(char::is_ascii_digit).collect();
    let context = take_suffix(before, CONTEXT_BYTES).to_ascii_lowercase();
    FREE.iter().any(|prefix| digits.starts_with(prefix)) || DESKS.iter().any(|desk| context.contains(desk))
}

/// Whether the detection rule text before an email address credits it as the author's. Licences require keeping the credit.
pub(super) fn follows_author_credit(before: &str) -> bool {
    const CONTEXT_BYTES: usize = 200;
    let context = take_suffix(before, CONTEXT_BYTES).to_ascii_lowercase();
    let line = context.rsplit('\n').next().unwrap_or_default();

    let open_field = line.rsplit_once('=').filter(|(_, value)| value.matches('"').count() == 1);
    match open_field.and_then(|(key, _)| key.split_whitespace().next_back()) {
        Some("author" | "authors" | "contact" | "copyright" | "maintainer") => true,
        Some("email") => context.contains("author"),
        Some(_) => false,
        None => line.starts_with("author:") || line.contains("contact us"),
    }
}

/// Whether a field was written for the public: any field of MITRE's catalogues, and prose and credits under TLP:CLEAR. Titles,
/// indicators and their comments count as an analyst's working notes, whatever their label.
pub(super) fn is_written_for_public(marking: &Marking, field: impl FnOnce() -> (UnitRole, FieldRoles)) -> bool {
    let is_open = marking.tlp <= Tlp::Green || marking.tlp_is_default;
    let is_catalogue = is_open && marking.licences.iter().any(|terms| terms.contains("The MITRE Corporation"));

    let is_prose = || {
        let (unit, roles) = field();
        let is_credit = roles.has(FieldRoles::ATTRIBUTION) && roles.has(FieldRoles::DESCRIPTION);
        (roles.has(FieldRoles::FREE_TEXT) || is_credit)
            && !roles.has(FieldRoles::TITLE)
            && !matches!(unit, UnitRole::Indicator | UnitRole::Proposal | UnitRole::Quotation)
    };

    is_catalogue || (marking.tlp == Tlp::Clear && is_prose())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_may_give_its_authors_mailbox_and_no_other() {
        let credits = [
            "rule a { meta: author = \"Jane Doe <",
            "  Contact = \"",
            "author = \"Jane\"\n  email  = \"",
            "// For questions contact us at: ",
            "title: T\nauthor: Jane Doe, ",
        ];
        let others =
            ["author = \"Jane\" // sent to ", "$author = \"", "email = \"", "note = \"contact us: ", "\n    Author: "];
        assert_eq!((credits.map(follows_author_credit), others.map(follows_author_credit)), ([true; 5], [false; 5]));
    }

    #[test]
    fn desks_lists_and_algorithms_are_told_from_people() {
        for impersonal in [
            "productcert@vendor.example",
            "PSIRT@vendor.example",
            "product.security@vendor.example",
            "drives-support@vendor.example",
            "customer_service@vendor.example",
            "no-reply@vendor.example",
            "package-announce@lists.project.example",
            "chacha20-poly1305@openssh.com",
            "-etm@openssh.com",
            "zlib@openssh.com",
            "curve25519-sha256@vendor.example",
        ] {
            assert!(is_impersonal_mailbox(impersonal), "{impersonal}");
        }
        for personal in [
            "jane@vendor.example",
            "jane.sales@vendor.example",
            "jane.doe+support@vendor.example",
            "jane@support.vendor.example",
            "jane@openssh.com",
            "jean-luc@vendor.example",
        ] {
            assert!(!is_impersonal_mailbox(personal), "{personal}");
        }
    }
}
