//! Addresses of version 6 in text, also beside a label, a port or brackets: `src:fd00::1`, `[fd00::1]:443`.

use std::net::Ipv6Addr;

/// Groups of an address that is written in full, and those that the shortest one has around its `::`.
const GROUPS: usize = 8;
const GROUPS_MIN: usize = 3;

/// Every address of a text that somebody can have.
pub(super) fn addresses(text: &str) -> impl Iterator<Item = Ipv6Addr> {
    let words = text.split(|c: char| !(c.is_alphanumeric() || c == ':'));
    words.filter(|word| word.contains("::") || word.matches(':').count() + 1 >= GROUPS).flat_map(in_word)
}

/// The longest address at each group of a word that is not part of another one.
fn in_word(word: &str) -> Vec<Ipv6Addr> {
    let ends: Vec<usize> = word.match_indices(':').map(|(colon, _)| colon).chain([word.len()]).collect();
    let mut found = Vec::new();
    let mut group = 0;
    while group < ends.len() {
        let start = group.checked_sub(1).and_then(|before| ends.get(before)).map_or(0, |colon| colon + 1);
        // `::` stands for one group or more, and is one too many at an end.
        let last = (group + GROUPS).min(ends.len() - 1);
        let address = (group + GROUPS_MIN - 1..=last).rev().find_map(|last| {
            let address: Ipv6Addr = word.get(start..*ends.get(last)?)?.parse().ok()?;
            is_somebodys(&address).then_some((address, last))
        });
        group = address.map_or(group, |(_, last)| last) + 1;
        found.extend(address.map(|(address, _)| address));
    }
    found
}

/// Global unicast, unique local, link-local: the first group of anything else is a word (`add:fd00::1`), a time or a fingerprint.
fn is_somebodys(address: &Ipv6Addr) -> bool {
    matches!(address.segments(), [0x2000..=0x3fff | 0xfc00..=0xfdff | 0xfe80..=0xfebf, ..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_found_beside_anything() {
        let check = |text: &str, expected: &[&str]| {
            let expected: Vec<Ipv6Addr> = expected.iter().map(|address| address.parse().unwrap()).collect();
            assert_eq!(addresses(text).collect::<Vec<_>>(), expected, "{text}");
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
