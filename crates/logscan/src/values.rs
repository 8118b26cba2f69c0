//! Finds the values in one line, without knowing its layout.
//!
//! A value is always a whole word, so `notevil.example` and `evil.example.org` do not contain `evil.example`.

use std::net::{Ipv4Addr, Ipv6Addr};

use memchr::memchr3;

/// A longer URL is taken without its query, or else only by its host.
const URL_BYTES_MAX: usize = 4_096;
/// URLs can begin inside each other. All those of a line are at most this many times as long as it, which only a line that is
/// made to exhaust memory exceeds.
const URL_OVERLAP_MAX: usize = 16;
/// An IPv6 address that ends with an IPv4 address, and a port.
const IPV6_BYTES_MAX: usize = 45 + ":65535".len();
/// The longest local part of a mailbox (RFC 5321 section 4.5.3.1).
const LOCAL_PART_BYTES_MAX: usize = 64;
/// MD5 and SHA-256 with a colon between their bytes.
const FINGERPRINT_BYTES_MIN: usize = 16 * 3 - 1;
const FINGERPRINT_BYTES_MAX: usize = 32 * 3 - 1;
/// Hexadecimal digits of MD5, SHA-1 and SHA-2.
const DIGEST_LENGTHS: [usize; 6] = [32, 40, 56, 64, 96, 128];

/// The search through one line. `found` gets each value, and about where it is.
pub(crate) struct LineSearch<'a> {
    line: &'a [u8],
    /// In a line that is not UTF-8, bytes beyond ASCII separate words.
    is_utf8: bool,
    found: &'a mut dyn FnMut(&[u8], usize),
    /// Zeek, Suricata and many firewalls write a request's host and path as separate fields.
    last_host: &'a [u8],
    /// Words before this position are in a URL's path or query, and so name no host that was contacted.
    path_end: usize,
    /// Where the current word begins.
    position: usize,
    url_bytes_left: usize,
}

impl<'a> LineSearch<'a> {
    pub(crate) fn run(line: &'a [u8], is_utf8: bool, found: &'a mut dyn FnMut(&[u8], usize)) {
        let url_bytes_left = URL_OVERLAP_MAX * line.len();
        let mut search = Self { line, is_utf8, found, last_host: &[], path_end: 0, position: 0, url_bytes_left };
        let mut at = 0;
        while let Some(byte) = line.get(at) {
            search.position = at;
            at = match *byte {
                byte if search.is_word_byte(byte) => search.read_word(at),
                b':' => search.read_ipv6(at).unwrap_or(at + 1),
                b'/' => search.read_separate_path(at),
                b'(' => search.read_counted_name(at).unwrap_or(at + 1),
                b'%' => at + 1 + search.count_escape_digits(at + 1),
                _ => at + 1,
            };
        }
    }

    fn report(&mut self, value: &[u8]) {
        (self.found)(value, self.position);
    }

    fn is_word_byte(&self, byte: u8) -> bool {
        byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_') || (self.is_utf8 && !byte.is_ascii())
    }

    fn after(&self, at: usize) -> &'a [u8] {
        self.line.get(at..).unwrap_or_default()
    }

    fn before(&self, at: usize) -> &'a [u8] {
        self.line.get(..at).unwrap_or_default()
    }

    fn word_at(&self, at: usize) -> &'a [u8] {
        take_while(self.after(at), usize::MAX, |byte| self.is_word_byte(byte))
    }

    /// Empty once the line has had too many URLs.
    fn url_at(&self, at: usize) -> &'a [u8] {
        if self.url_bytes_left == 0 { &[] } else { take_url(self.after(at)) }
    }

    /// Reads whatever begins with the word at `start`, and returns where to go on.
    fn read_word(&mut self, start: usize) -> usize {
        let word = self.word_at(start);
        let end = start + word.len();
        match self.after(end) {
            [b':', b'/', b'/', ..] => return self.read_url(start, end + "://".len()),
            _ if start < self.path_end => return end,
            [b':', ..] if word.len() <= 4 => {
                return self.read_fingerprint(start).or_else(|| self.read_ipv6(start)).unwrap_or(end);
            }
            [b'@', ..] if self.read_mailbox(end) => return end,
            _ => {}
        }

        // In JSON, `\n` and `\t` stick to the next word.
        if let ([.., b'\\'], [b'n' | b'r' | b't', rest @ ..]) = (self.before(start), word) {
            self.report_word(rest, start, end);
        }

        let is_host = self.report_word(word, start, end);
        if is_host { self.read_path_after_host(start, end) } else { end }
    }

    /// Reports a word that is a digest, an IPv4 address or a name. Returns whether it can be a host.
    fn report_word(&mut self, word: &'a [u8], start: usize, end: usize) -> bool {
        let word = trim_marks(word);
        let Some(dot) = word.iter().rposition(|byte| *byte == b'.') else {
            if is_digest(word) {
                self.report(word);
            }
            return false;
        };

        let (stem, ending) = word.split_at_checked(dot).unwrap_or_default();
        let host = match ending {
            [_, first, _, ..] if !first.is_ascii_digit() && word.len() <= NAME_BYTES_MAX => word,
            _ if is_ipv4(word) => word,
            // tcpdump and pf write `address.port > address.port`.
            _ if (self.after(end).starts_with(b" > ") || self.before(start).ends_with(b" > ")) && is_ipv4(stem) => stem,
            _ => return false,
        };

        // Sandboxes and scanners name a file after its hash.
        if is_digest(stem) {
            self.report(stem);
        }
        self.report(host);
        self.last_host = host;
        true
    }

    /// Reports the URL that begins at `start`, and goes on with its host.
    fn read_url(&mut self, start: usize, host_start: usize) -> usize {
        let url = self.url_at(start);
        self.report_url(&[], url);

        // Credentials are no mailbox.
        let authority = take_while(self.after(host_start), NAME_BYTES_MAX, |byte| !b"/?#, \t\"".contains(&byte));
        let credentials = authority.iter().rposition(|byte| *byte == b'@').map_or(0, |at| at + 1);
        let host_start = host_start + credentials;
        let host = self.word_at(host_start);
        let host_end = host_start + host.len();
        if host.is_empty() {
            self.read_ipv6(host_start + 1);
        } else {
            self.report_word(host, host_start, host_end);
        }

        self.path_end = start + cut_at_field_separator(url).len();
        host_end
    }

    /// Reports `host/path` as a URL. A number after the slash is a port or the length of a prefix.
    fn read_path_after_host(&mut self, start: usize, end: usize) -> usize {
        let port = match self.after(end) {
            [b':', digits @ ..] => 1 + take_while(digits, 5, |byte| byte.is_ascii_digit()).len(),
            _ => 0,
        };
        let is_path = self.after(end + port).starts_with(b"/")
            && !self.word_at(end + port + 1).iter().all(|byte| byte.is_ascii_digit() || *byte == b'.');
        if is_path {
            self.report_url(b"http://", self.url_at(start));
        }
        end
    }

    /// Reports a field that begins with a slash as a URL on the last host.
    fn read_separate_path(&mut self, at: usize) -> usize {
        let begins_field = matches!(self.before(at), [.., b'\t' | b' ' | b'"' | b',' | b'=' | b'|' | b';']);
        if begins_field && at >= self.path_end && !self.last_host.is_empty() {
            self.report_url(&[b"http://", self.last_host].concat(), self.url_at(at));
        }
        at + 1
    }

    /// A comma may belong to a URL or end its field, so both readings are reported.
    fn report_url(&mut self, prefix: &[u8], url: &[u8]) {
        let field = cut_at_field_separator(url);
        for url in [Some(field), (field.len() < url.len()).then_some(url)].into_iter().flatten() {
            let url = if url.len() < URL_BYTES_MAX { url } else { take_while(url, usize::MAX, |byte| byte != b'?') };
            self.url_bytes_left = self.url_bytes_left.saturating_sub(prefix.len() + url.len());
            if url.len() < URL_BYTES_MAX && self.url_bytes_left > 0 {
                self.report(&[prefix, url].concat());
            }
        }
    }

    /// Reports the mailbox around the `@` at `at`, if there is one.
    fn read_mailbox(&mut self, at: usize) -> bool {
        let domain = self.word_at(at + 1);
        let is_local = |byte: &&u8| self.is_word_byte(**byte) || **byte == b'+';
        let local = self.before(at).iter().rev().take(LOCAL_PART_BYTES_MAX).take_while(is_local).count();
        if !trim_marks(domain).contains(&b'.') || domain.len() > NAME_BYTES_MAX {
            return false;
        }

        self.report(trim_marks(self.line.get(at - local..=at + domain.len()).unwrap_or_default()));
        true
    }

    /// Reports the IPv6 address that begins at `start`, and returns its end.
    fn read_ipv6(&mut self, start: usize) -> Option<usize> {
        let is_address_byte = |byte: u8| byte.is_ascii_hexdigit() || matches!(byte, b':' | b'.');
        let run = take_while(self.after(start), IPV6_BYTES_MAX, is_address_byte);
        let end = start + run.len();
        let is_inside_word = self.after(end).first().is_some_and(u8::is_ascii_alphanumeric)
            || self.before(start).last().is_some_and(u8::is_ascii_alphanumeric)
            || self.before(start).ends_with(b"::");

        // Most runs are times of day.
        let may_be_address =
            run.windows(2).any(|pair| pair == b"::") || run.iter().filter(|byte| **byte == b':').count() >= 6;
        if !may_be_address || is_inside_word || start < self.path_end {
            return None;
        }

        // A port or a punctuation mark may follow.
        let text = str::from_utf8(run).ok()?;
        let shorter = text.rsplit_once([':', '.']).map(|(address, _)| address);
        let address = [Some(text), shorter].into_iter().flatten().find_map(|text| text.parse::<Ipv6Addr>().ok())?;
        self.report(address.to_canonical().to_string().as_bytes());
        Some(end)
    }

    /// Reports a certificate's digest that is written as `6a:ff:ac:…`, and returns its end.
    fn read_fingerprint(&mut self, start: usize) -> Option<usize> {
        let run =
            take_while(self.after(start), FINGERPRINT_BYTES_MAX + 1, |byte| byte.is_ascii_hexdigit() || byte == b':');
        let is_pairs = run.chunks(3).all(|pair| matches!(pair, [_, _] | [_, _, b':']));
        if run.len() < FINGERPRINT_BYTES_MIN || !is_pairs {
            return None;
        }

        let digest = Vec::from_iter(run.iter().copied().filter(|byte| *byte != b':'));
        if !is_digest(&digest) {
            return None;
        }
        self.report(&digest);
        Some(start + run.len())
    }

    fn read_counted_name(&mut self, start: usize) -> Option<usize> {
        let (name, rest) = read_counted_name(self.after(start))?;
        if name.contains(&b'.') {
            self.report(&name);
        }
        Some(self.line.len() - rest.len())
    }

    /// The digits of an escape such as `%20` would stick to the next word.
    fn count_escape_digits(&self, at: usize) -> usize {
        match self.after(at) {
            [b'2' | b'3', second, ..] if second.is_ascii_hexdigit() => 2,
            _ => 0,
        }
    }
}

fn take_while(text: &[u8], limit: usize, keep: impl Fn(u8) -> bool) -> &[u8] {
    let length = text.iter().take(limit).take_while(|byte| keep(**byte)).count();
    text.get(..length).unwrap_or_default()
}

fn take_url(text: &[u8]) -> &[u8] {
    take_while(text, URL_BYTES_MAX, |byte| byte > b' ' && !matches!(byte, b'"' | b'<' | b'>' | b'|' | b'\\' | b'`'))
}

fn cut_at_field_separator(url: &[u8]) -> &[u8] {
    take_while(url, usize::MAX, |byte| !matches!(byte, b',' | b';' | b'\'' | b')'))
}

/// Removes full stops and dashes around a word. A name may begin with an underscore, as `_dmarc` does.
fn trim_marks(mut word: &[u8]) -> &[u8] {
    while let [b'.' | b'-', rest @ ..] | [rest @ .., b'.' | b'-' | b'_'] = word {
        word = rest;
    }
    word
}

fn is_digest(word: &[u8]) -> bool {
    DIGEST_LENGTHS.contains(&word.len()) && word.iter().all(u8::is_ascii_hexdigit)
}

fn is_ipv4(word: &[u8]) -> bool {
    word.len() <= "255.255.255.255".len() && str::from_utf8(word).is_ok_and(|text| text.parse::<Ipv4Addr>().is_ok())
}

/// Each escape, and what it stands for. A backslash in a path is not an escape, so a pair of them is kept apart.
const ESCAPES: [(&[u8], &[u8]); 9] = [
    (b"\\\\", b"\\ "),
    (b"\\/", b"/"),
    (b"\\u0026", b"&"),
    (b"\\u003d", b"="),
    (b"[.]", b"."),
    (b"[:]", b":"),
    // Syslog's tab, line feed and carriage return.
    (b"#011", b"\t"),
    (b"#012", b" "),
    (b"#015", b" "),
];

/// Returns `line` without escapes. `buffer` holds the result, unless the line has none.
pub(crate) fn unescape<'a>(line: &'a [u8], buffer: &'a mut Vec<u8>) -> &'a [u8] {
    buffer.clear();
    let mut rest = line;
    while let Some((before, from)) = memchr3(b'\\', b'[', b'#', rest).and_then(|at| rest.split_at_checked(at)) {
        let found = ESCAPES.iter().find_map(|(escape, plain)| Some((*plain, from.strip_prefix(*escape)?)));
        let (plain, after) = found.or_else(|| from.split_at_checked(1)).unwrap_or_default();
        buffer.extend_from_slice(before);
        buffer.extend_from_slice(plain);
        rest = after;
    }

    if rest.len() == line.len() {
        return line;
    }
    buffer.extend_from_slice(rest);
    buffer
}

/// Reads a name as Windows' DNS server logs it, such as `(3)www(7)example(3)org(0)`, at the start of `text`. Returns it with
/// the rest of the text.
fn read_counted_name(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut name = Vec::new();
    let mut rest = text;
    loop {
        let (length, after) = match rest {
            [b'(', b'0', b')', after @ ..] => return name.pop().map(|_| (name, after)),
            [b'(', one @ b'1'..=b'9', b')', after @ ..] => (one - b'0', after),
            [b'(', ten @ b'1'..=b'6', one @ b'0'..=b'9', b')', after @ ..] => (10 * (ten - b'0') + (one - b'0'), after),
            _ => return None,
        };

        let (label, after) = after.split_at_checked(length.into())?;
        name.extend_from_slice(label);
        name.push(b'.');
        rest = after;
        if name.len() > NAME_BYTES_MAX + 1 {
            return None;
        }
    }
}

/// The longest domain name (RFC 1035 section 2.3.4).
const NAME_BYTES_MAX: usize = 253;
