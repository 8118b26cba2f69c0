//! Finds IPv6 addresses in text, including next to a label, port or brackets: `src:fd00::1`, `[fd00::1]:443`.

use std::net::Ipv6Addr;

/// Colon-separated groups in a full address. The shortest form, such as `fd00::1`, has `GROUPS_MIN`.
const GROUPS: usize = 8;
const GROUPS_MIN: usize = 3;

/// Returns all assignable IPv6 addresses in a text.
pub(super) fn find_addresses(text: &str) -> impl Iterator<Item = Ipv6Addr> {
    let words = text.split(|c: char| !(c.is_alphanumeric() || c == ':'));
    words.filter(|word| word.contains("::") || word.matches(':').count() + 1 >= GROUPS).flat_map(find_addresses_in_word)
}

/// Finds the leftmost-longest, non-overlapping addresses in a word.
fn find_addresses_in_word(word: &str) -> Vec<Ipv6Addr> {
    let ends: Vec<usize> = word.match_indices(':').map(|(colon, _)| colon).chain([word.len()]).collect();

    let mut found = Vec::new();
    let mut group = 0;
    while group < ends.len() {
        if let Some((address, last_group)) = parse_longest_address(word, &ends, group) {
            found.push(address);
            group = last_group;
        }
        group += 1;
    }
    found
}

/// The longest address that begins at `first_group`, and its last group. `ends` holds the end of each group in `word`.
fn parse_longest_address(word: &str, ends: &[usize], first_group: usize) -> Option<(Ipv6Addr, usize)> {
    let start = if first_group == 0 { 0 } else { ends.get(first_group - 1)? + 1 };

    // A leading or trailing `::` adds an empty group, so try one group more than a full address has.
    for last_group in (first_group + GROUPS_MIN - 1..=first_group + GROUPS).rev() {
        if let Some(end) = ends.get(last_group)
            && let Some(candidate) = word.get(start..*end)
            && let Ok(address) = candidate.parse()
            && is_assignable(&address)
        {
            return Some((address, last_group));
        }
    }
    None
}

/// Accepts global unicast, unique local and link-local. Anything else is likely a label (`add:fd00::1`), time or fingerprint.
fn is_assignable(address: &Ipv6Addr) -> bool {
    matches!(address.segments(), [0x2000..=0x3fff | 0xfc00..=0xfdff | 0xfe80..=0xfebf, ..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_found_beside_anything() {
        let check = |text: &str, expected: &[&str]| {
            let expected: Vec<Ipv6Addr> = expected.iter().map(|address| address.parse().unwrap()).collect();
            assert_eq!(find_addresses(text).collect::<Vec<_>>(), expected, "{text}");
        };
        for text in [
            "fd00::1",
            "[fd00::1]:443",
            "src:fd00::1",
            "ip6:fd00::1.",
            "add:fd00::1",
            "fd00::1%eth0",
            "fd00::1/64",
            "x=fd00::1",
        ] {
            check(text, &["fd00::1"]);
        }
        check("fd00:0:0:0:0:0:0:1:443", &["fd00::1"]);
        check("host:fd00:0:0:0:0:0:0:1", &["fd00::1"]);
        check("2001:db8::1,fd00::2", &["2001:db8::1", "fd00::2"]);
        check("2001:db8:fd00::1", &["2001:db8:fd00::1"]);
        check("fd00::", &["fd00::"]);
        for none in ["10:11:12", "std::fade::add", "00:11:22:33:44:55:66:77", "::", "::1", "a::b", ":::::::::::"] {
            check(none, &[]);
        }
    }
}
