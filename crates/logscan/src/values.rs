//! Finds the values in one line, without knowing its layout.
//!
//! A value is always a whole word, so `notevil.example` and `evil.example.org` do not contain `evil.example`.
//!
//! Frequent tests use patterns such as `['/']`, because a plain `'/'` can cost a call to `memcmp`.

use std::borrow::Cow;
use std::net::{Ipv4Addr, Ipv6Addr};

/// A longer URL is taken without its query, or else only by its host.
const URL_BYTES_MAX: usize = 4_096;
/// URLs can begin inside each other, and each host is paired with each path. All URLs of a line are at most this many times as
/// long as it, which only a line that is made to exhaust memory exceeds.
const URL_OVERLAP_MAX: usize = 16;
/// The longest domain name (RFC 1035 section 2.3.4).
const NAME_BYTES_MAX: usize = 253;
/// Such a name with the length of each label in place of its dot.
const COUNTED_NAME_BYTES_MAX: usize = 2 * NAME_BYTES_MAX + 5;
/// An IPv6 address that ends with an IPv4 address, and a port.
const IPV6_BYTES_MAX: usize = 45 + ":65535".len();
/// The longest local part of a mailbox (RFC 5321 section 4.5.3.1).
const LOCAL_PART_BYTES_MAX: usize = 64;
/// SHA-256 with a colon after each byte.
const FINGERPRINT_BYTES_MAX: usize = 32 * 3;
/// Hexadecimal digits of MD5, SHA-1 and SHA-2.
const DIGEST_LENGTHS: [usize; 6] = [32, 40, 56, 64, 96, 128];

/// A line without escapes.
pub(crate) struct PlainLine<'a> {
    pub(crate) text: Cow<'a, str>,
    /// `\tool.exe` begins with a tab in JSON, but is a name in a Windows path. These are such names, with their positions.
    pub(crate) path_names: Vec<(usize, &'a str)>,
}

/// The search through one line. `found` gets each value, and about where it is.
pub(crate) struct LineSearch<'a> {
    line: &'a str,
    found: &'a mut dyn FnMut(&str, usize),
    /// Zeek, Suricata and many firewalls write a request's host and path as separate fields, in any order.
    hosts: Vec<&'a str>,
    path_starts: Vec<usize>,
    /// Words before this position are in a URL's path or query, and so name no host that was contacted.
    path_end: usize,
    /// What begins before this position is part of a longer field, and so no host or path of its own.
    field_end: usize,
    /// Where the current word begins.
    position: usize,
    url_bytes_left: usize,
}

impl<'a> LineSearch<'a> {
    pub(crate) fn run(line: &'a PlainLine<'_>, found: &'a mut dyn FnMut(&str, usize)) {
        let mut search = Self {
            line: &line.text,
            found,
            hosts: Vec::new(),
            path_starts: Vec::new(),
            path_end: 0,
            field_end: 0,
            position: 0,
            url_bytes_left: URL_OVERLAP_MAX * line.text.len(),
        };

        while let Some(next) = search.after(search.position).chars().next() {
            let at = search.position;
            let end = match next {
                _ if is_word_character(next) => Some(search.read_word(at)),
                ':' => search.read_ipv6(at),
                '/' => search.read_separate_path(at),
                '(' => search.read_counted_name(at),
                '%' => search.skip_percent_escape(at),
                _ => None,
            };
            search.position = end.unwrap_or(at + next.len_utf8());
        }

        for (position, name) in &line.path_names {
            search.position = *position;
            search.report_word(name);
        }
        search.pair_hosts_with_paths();
    }

    fn report(&mut self, value: &str) {
        (self.found)(value, self.position);
    }

    #[inline]
    fn after(&self, at: usize) -> &'a str {
        self.line.get(at..).unwrap_or_default()
    }

    fn before(&self, at: usize) -> &'a str {
        self.line.get(..at).unwrap_or_default()
    }

    /// The text from `at` on, cut off after about `limit` bytes.
    fn window(&self, at: usize, limit: usize) -> &'a str {
        self.line.get(at..self.line.ceil_char_boundary(at + limit)).unwrap_or_default()
    }

    /// Empty once the line has had too many URLs.
    fn url_at(&self, at: usize) -> &'a str {
        take_while(self.window(at, URL_BYTES_MAX.min(self.url_bytes_left)), is_url_character)
    }

    /// Reads whatever begins with the word at `start`, and returns where to go on.
    fn read_word(&mut self, start: usize) -> usize {
        let word = take_word(self.after(start));
        let end = start + word.len();
        match self.after(end).as_bytes() {
            [b':', b'/', b'/', ..] => return self.read_url(start, end + "://".len()),
            _ if start < self.path_end => return end,
            [b':', ..] if word.len() <= 4 => {
                return self.read_fingerprint(start).or_else(|| self.read_ipv6(start)).unwrap_or(end);
            }
            [b'@', ..] if self.read_mailbox(end) => return end,
            // Most words are plain ones.
            _ if word.len() < DIGEST_LENGTHS[0] && !word.bytes().any(|byte| byte == b'.') => return end,
            _ if self.is_version(start, word) => return end,
            _ => {}
        }

        let Some(host) = self.report_word(word) else { return end };

        // A number after an address and a slash is a port or the length of a prefix.
        let is_path = |path| take_word(path).contains(char::is_alphabetic) || !is_ipv4(host);
        let after_port = self.after(end).trim_start_matches(|c: char| c == ':' || c.is_ascii_digit());
        if after_port.strip_prefix(['/']).is_some_and(is_path) {
            self.report_url(&["http://", self.url_at(start)].concat());
            self.skip_field(start);
        } else if start >= self.field_end {
            self.hosts.push(host);
        }
        end
    }

    /// Whether a word follows a product's name, as in `Chrome/131.0.0.0`. Before an address, programs write capitals
    /// (`HIER_DIRECT/`) or a host's name, and OpenVPN adds a port.
    fn is_version(&self, start: usize, word: &str) -> bool {
        let Some(before) = self.before(start).strip_suffix(['/']) else { return false };
        if !is_ipv4(word) {
            return false;
        }

        let name = before.rsplit(|c| !is_word_character(c)).next().unwrap_or_default();
        let is_product = name.ends_with(char::is_lowercase) && !self.after(start + word.len()).starts_with(':');
        let is_name = name.starts_with(char::is_uppercase) && name.chars().all(char::is_alphabetic);
        is_name && (is_product || word.ends_with(".0.0"))
    }

    /// Reports a word that is a digest, an IPv4 address or a name. Returns it if it can be a host.
    fn report_word(&mut self, written: &'a str) -> Option<&'a str> {
        let word = trim_marks(written);
        let (stem, ending) =
            word.split_at(word.as_bytes().iter().rposition(|byte| *byte == b'.').unwrap_or(word.len()));
        let is_at_arrow = || {
            self.after(self.position + written.len()).starts_with(" > ") || self.before(self.position).ends_with(" > ")
        };
        let host = match ending.as_bytes() {
            [] => None,
            [_, first, _, ..] if !first.is_ascii_digit() && word.len() <= NAME_BYTES_MAX => Some(word),
            _ if is_ipv4(word) => Some(word),
            // tcpdump and pf write `address.port > address.port`.
            _ if is_ipv4(stem) && is_at_arrow() => Some(stem),
            _ => None,
        };

        // Sandboxes and scanners also name a file after its hash.
        if is_digest(stem) {
            self.report(stem);
        }
        host.inspect(|host| self.report(host))
    }

    /// Reports the URL that begins at `start`, and goes on with its host.
    fn read_url(&mut self, start: usize, host_start: usize) -> usize {
        self.path_end = start + self.report_url(self.url_at(start));
        self.field_end = self.path_end;

        // Credentials are no mailbox.
        let authority = take_while(self.window(host_start, NAME_BYTES_MAX), |c| {
            !matches!(c, '/' | '?' | '#' | ',' | ' ' | '\t' | '"')
        });
        let host_start = host_start + authority.rfind('@').map_or(0, |at| at + 1);
        let host = take_word(self.after(host_start));
        if host.is_empty() {
            self.read_ipv6(host_start + 1);
        }
        self.report_word(host);
        host_start + host.len()
    }

    /// Remembers a field that begins with a slash. Its words are still read, since it may be the path of a file.
    fn read_separate_path(&mut self, at: usize) -> Option<usize> {
        let is_inside_text = self.before(at).ends_with(|c| is_word_character(c) || matches!(c, '/' | '<' | '*'));
        if is_inside_text || at < self.field_end {
            return None;
        }

        self.path_starts.push(at);
        self.skip_field(at);
        Some(at + 1)
    }

    fn skip_field(&mut self, start: usize) {
        self.field_end = start + take_while(self.window(start, URL_BYTES_MAX), is_field_character).len();
    }

    /// Nothing says which of a line's hosts was asked for a path, so each is tried.
    fn pair_hosts_with_paths(&mut self) {
        if self.path_starts.is_empty() {
            return;
        }

        let path_starts = std::mem::take(&mut self.path_starts);
        for host in std::mem::take(&mut self.hosts) {
            // No URL at a private address is an indicator, and each client would multiply the values to look up.
            if self.url_bytes_left == 0 || host.parse().is_ok_and(|address: Ipv4Addr| address.is_private()) {
                continue;
            }

            for &start in &path_starts {
                self.position = start;
                let path = self.url_at(start);
                // W3C logs have the query in the next field.
                let next = start + path.len() + 1;
                let query = if self.after(next).starts_with(['?']) { self.url_at(next) } else { "" };
                self.report_url(&["http://", host, path, query].concat());
            }
        }
    }

    /// A comma may belong to a URL or end its field, so both readings are reported. Returns the length of the shorter.
    fn report_url(&mut self, url: &str) -> usize {
        let field = take_while(url, is_field_character);
        for url in [field].into_iter().chain((field.len() < url.len()).then_some(url)) {
            let url = if url.len() < URL_BYTES_MAX { url } else { take_while(url, |c| c != '?') };
            self.url_bytes_left = self.url_bytes_left.saturating_sub(url.len());
            if url.len() < URL_BYTES_MAX && self.url_bytes_left > 0 {
                self.report(url);
            }
        }
        field.len()
    }

    /// Reports the mailbox around the `@` at `at`, if there is one.
    fn read_mailbox(&mut self, at: usize) -> bool {
        let domain = take_word(self.after(at + 1));
        if !trim_marks(domain).contains('.') || domain.len() > NAME_BYTES_MAX {
            return false;
        }

        let start = self.before(at).trim_end_matches(|c| is_word_character(c) || c == '+').len();
        self.field_end = at + 1 + domain.len();
        if at - start <= LOCAL_PART_BYTES_MAX {
            self.report(trim_marks(self.line.get(start..self.field_end).unwrap_or_default()));
        }
        true
    }

    /// Reports the IPv6 address that begins at `start`, and returns its end.
    fn read_ipv6(&mut self, start: usize) -> Option<usize> {
        let run = take_while(self.window(start, IPV6_BYTES_MAX), |c| c.is_ascii_hexdigit() || matches!(c, ':' | '.'));
        let end = start + run.len();

        // Most runs are times of day.
        let may_be_address =
            run.as_bytes().array_windows().any(|pair| pair == b"::") || run.matches([':']).count() >= 6;
        if !may_be_address || start < self.path_end {
            return None;
        }

        let is_letter_or_digit = |c: char| c.is_ascii_alphanumeric();
        let before = self.before(start);
        if self.after(end).starts_with(is_letter_or_digit)
            || before.ends_with(is_letter_or_digit)
            || before.ends_with("::")
        {
            return None;
        }

        // A port or a punctuation mark may follow.
        let address: Ipv6Addr = run.parse().ok().or_else(|| run.rsplit_once([':', '.'])?.0.parse().ok())?;
        self.report(&address.to_canonical().to_string());
        Some(end)
    }

    /// Reports a certificate's digest that is written as `6a:ff:ac:…`, and returns its end.
    fn read_fingerprint(&mut self, start: usize) -> Option<usize> {
        let run = take_while(self.window(start, FINGERPRINT_BYTES_MAX), |c| c.is_ascii_hexdigit() || c == ':');
        let is_pairs = run.as_bytes().chunks(3).all(|pair| matches!(pair, [_, _] | [_, _, b':']));
        if !is_pairs || !DIGEST_LENGTHS.contains(&(2 * run.len().div_ceil(3))) {
            return None;
        }

        self.report(&run.replace(':', ""));
        Some(start + run.len())
    }

    /// Reports a name as Windows' DNS server logs it, such as `(3)www(7)example(3)org(0)`, and returns its end.
    fn read_counted_name(&mut self, start: usize) -> Option<usize> {
        let mut labels = Vec::new();
        let mut rest = self.window(start, COUNTED_NAME_BYTES_MAX);
        let end = start + rest.len();
        while !rest.starts_with("(0)") {
            let (length, after) = rest.strip_prefix('(')?.split_once(')')?;
            let (label, after) = after.split_at_checked(length.parse().ok()?)?;
            labels.push(label);
            rest = after;
        }

        if labels.len() > 1 {
            self.report(&labels.join("."));
        }
        Some(end - rest.len() + "(0)".len())
    }

    /// The digits of an escape such as `%20` would stick to the next word.
    fn skip_percent_escape(&self, at: usize) -> Option<usize> {
        matches!(self.after(at).as_bytes(), [_, b'2' | b'3', last, ..] if last.is_ascii_hexdigit()).then_some(at + 3)
    }
}

#[inline]
pub(crate) fn is_word_character(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '.' | '-' | '_')
}

#[inline]
fn is_url_character(c: char) -> bool {
    c > ' ' && (c.is_ascii() || !c.is_whitespace()) && !matches!(c, '"' | '<' | '>' | '|' | '\\' | '`')
}

/// Whether a character belongs to a URL, and can be neither the end of its field nor a quotation mark.
#[inline]
fn is_field_character(c: char) -> bool {
    c.is_alphanumeric() || c.is_ascii() && is_url_character(c) && !matches!(c, ',' | ';' | '\'' | ')')
}

#[inline]
fn take_while(text: &str, keep: impl Fn(char) -> bool) -> &str {
    let mut length = 0;
    loop {
        // Logs are mostly ASCII, which need not be decoded.
        let next = match text.as_bytes().get(length) {
            Some(byte @ ..0x80) if keep(char::from(*byte)) => 1,
            Some(0x80..) => text.split_at(length).1.chars().next().filter(|c| keep(*c)).map_or(0, char::len_utf8),
            _ => 0,
        };
        if next == 0 {
            return text.split_at(length).0;
        }
        length += next;
    }
}

#[inline]
pub(crate) fn take_word(text: &str) -> &str {
    take_while(text, is_word_character)
}

/// Removes full stops and dashes around a word. A name may begin with an underscore, as `_dmarc` does.
fn trim_marks(word: &str) -> &str {
    word.trim_start_matches(['.', '-']).trim_end_matches(['.', '-', '_'])
}

fn is_digest(word: &str) -> bool {
    DIGEST_LENGTHS.contains(&word.len()) && word.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_ipv4(word: &str) -> bool {
    word.parse::<Ipv4Addr>().is_ok()
}
