//! Logs of common programs, with invented values.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::{LogError, LogScanner, LogStatistics, Occurrences};

struct Scan {
    values: Vec<String>,
    hits: Vec<Occurrences>,
    statistics: LogStatistics,
    error: Option<LogError>,
}

/// Every value is a hit of its own.
fn scan(log: &[u8]) -> Scan {
    let mut scanner = LogScanner::open(Box::new(log)).unwrap();
    let mut values = Vec::new();
    loop {
        let result = scanner.read_block();
        let first = values.len() as u32;
        values.extend_from_slice(scanner.pending_values());
        scanner.settle(&Vec::from_iter((first..values.len() as u32).map(Some)));
        if !matches!(result, Ok(true)) {
            return Scan { values, statistics: scanner.statistics(), hits: scanner.into_hits(), error: result.err() };
        }
    }
}

fn gzip(text: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(text).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn values_are_found_in_the_fields_of_any_layout() {
    let md5 = "D41D8CD98F00B204E9800998ECF8427E";
    for (line, expected) in [
        (
            "1700000000.123456\tCab\t192.0.2.1\t80\tGET\ta.example\t/gate?x\t1.1",
            "192.0.2.1 a.example http://192.0.2.1/gate?x http://a.example/gate?x",
        ),
        (r#"{"dest_ip":"2001:db8::7","hostname":"a.example","url":"\/p"}"#, "2001:db8::7 a.example http://a.example/p"),
        ("12:00:01 client 192.0.2.1#5353 (a.example): query: a.example. IN A", "192.0.2.1 a.example"),
        ("PACKET UDP Rcv 192.0.2.1 Q A (3)www(10)heron-mail(3)org(0)", "192.0.2.1 www.heron-mail.org"),
        (
            "TCP_MISS/200 GET http://a.example/b.example - DIRECT/192.0.2.1",
            "http://a.example/b.example a.example 192.0.2.1",
        ),
        ("CONNECT a.example:443 HTTP/1.1", "a.example"),
        ("srcip=192.0.2.1 dstip=192.0.2.2:443", "192.0.2.1 192.0.2.2"),
        ("for outside:192.0.2.1/443 to inside:2001:db8::7/1234", "192.0.2.1 2001:db8::7"),
        ("rule 3: 192.0.2.1.1234 > 192.0.2.2.80: Flags", "192.0.2.1 192.0.2.2"),
        ("from [2001:db8::7]:443 and ::ffff:192.0.2.1", "2001:db8::7 192.0.2.1"),
        (&format!("Hashes: MD5={md5},IMPHASH=0"), md5),
        (r#""Address:\t192.0.2.1\r\n\\\\tool.example\\share""#, "192.0.2.1 tool.example"),
        ("fingerprint=D4:1D:8C:D9:8F:00:B2:04:E9:80:09:98:EC:F8:42:7E", md5),
        ("Address:#011192.0.2.1#015", "192.0.2.1"),
        ("from=<ann+x@a.example>", "ann+x@a.example a.example"),
        ("1,https://a.example/x,192.0.2.1", "https://a.example/x https://a.example/x,192.0.2.1 a.example 192.0.2.1"),
        ("ftp://ann:secret@a.example/", "ftp://ann:secret@a.example/ a.example"),
        ("a[.]example/x", "a.example http://a.example/x"),
    ] {
        assert_eq!(scan(line.as_bytes()).values.join(" "), expected, "{line}");
    }
}

fn assert_values(cases: &[(&str, &str)]) {
    for (line, expected) in cases {
        assert_eq!(scan(line.as_bytes()).values.join(" "), *expected, "{line}");
    }
}

#[test]
fn escapes_are_decoded_by_their_form() {
    assert_values(&[
        (r#"{"to":"Ann \u003cann@a.example\u003E"}"#, "ann@a.example a.example"),
        (r"ping \u0027b\u00fccher.example\u0027 \ud83d\ude00192.0.2.1", "bücher.example 192.0.2.1"),
        (r#""Client:\t2001:db8::7\r\nPeer:\n::ffff:192.0.2.1""#, "2001:db8::7 192.0.2.1"),
        (r"[\x22192.0.2.1\x22,\xE2\x80\x9E192.0.2.2\xE2\x80\x9C]", "192.0.2.1 192.0.2.2"),
        (r"request=http://a.example/p?q\=1&r\=2 msg=x\|192.0.2.1", "http://a.example/p?q=1&r=2 a.example 192.0.2.1"),
        ("<D>get &quot;http://a.example/p?q=1&amp;r&#61;2&#x26;s&quot;</D>", "http://a.example/p?q=1&r=2&s a.example"),
        ("http://a.example/p?q&r;200", "http://a.example/p?q&r http://a.example/p?q&r;200 a.example"),
        ("\x1b[1;32mto\x1b[0m=\x1b[38:5:2m192.0.2.1 www.\x1b[01m\x1b[Ka\x1b[m.example", "192.0.2.1 www.a.example"),
        (
            r"\u001b[0m192.0.2.1 \x1B[0m192.0.2.2 \033[0m192.0.2.3 #033[0m192.0.2.4",
            "192.0.2.1 192.0.2.2 192.0.2.3 192.0.2.4",
        ),
        (r#""{\"u\":\"\\u003chttp:\\\/\\\/a.example\\\/p\\u003e\"}""#, "http://a.example/p a.example"),
        (r#""C:\\Temp\\\n192.0.2.1""#, "192.0.2.1"),
        (r"\u12 \xZ \09 &#; &é; [ a.example \", "a.example"),
    ]);
}

#[test]
fn only_letters_and_digits_of_any_script_continue_a_word() {
    assert_values(&[
        ("Ziel „192.0.2.1“ ist «a.example»", "192.0.2.1 a.example"),
        ("hôte\u{a0}:\u{a0}192.0.2.1\u{202f}→2001:db8::7…", "192.0.2.1 2001:db8::7"),
        ("«http://a.example/p»\u{a0}ok", "http://a.example/p http://a.example/p» a.example"),
        ("büro.example пример.example", "büro.example пример.example"),
    ]);
}

#[test]
fn a_windows_path_keeps_its_names() {
    let md5 = "012d8cd98f00b204e9800998ecf8427e";
    for name in ["tool.exe", "run.exe", "x64dbg.exe", "x264.exe", "xcacls.exe", "update.exe", "_a.exe", md5] {
        for line in
            [format!(r"\\a.example\x64\{name}"), format!(r"\\\\a.example\\{name}"), format!(r"\\a.example\{name}")]
        {
            let values = scan(line.as_bytes()).values;
            assert!(values.iter().any(|value| value == name) && values[0] == "a.example", "{line}: {values:?}");
        }
    }
}

#[test]
fn a_path_is_paired_with_each_host_field_and_with_no_other_host() {
    for (line, expected) in [
        (r#"{"path":"/d/e.bin","vhost":"a.example"}"#, "a.example/d/e.bin"),
        (r#"host=a.example ua="Mozilla/5.0 Edg/120.0.0.0" uri=/p"#, "a.example/p"),
        ("10.0.0.4 a.example 192.0.2.1:8080 /p", "a.example/p 192.0.2.1/p"),
        ("a.example http://b.example/ c.example/q ann@d.example /p", "b.example/ c.example/q a.example/p"),
        ("a.example /go?to=b.example&next=/p", "a.example/go?to=b.example&next=/p"),
        ("GET a.example 80 /p ?q=1 -", "a.example/p?q=1"),
        ("<Host>a.example</Host><Path>/p</Path>", "a.example/p"),
        ("{'host': 'a.example', 'path': '/p'}", "a.example/p a.example/p'}"),
        ("url=a.example/2027/p", "a.example/2027/p"),
    ] {
        let values = scan(line.as_bytes()).values;
        let urls = Vec::from_iter(values.iter().filter_map(|value| value.strip_prefix("http://")));
        assert_eq!(urls.join(" "), expected, "{line}");
    }
}

#[test]
fn the_version_of_a_product_is_no_address() {
    assert_values(&[
        ("Mozilla/5.0 (X11) Chrome/131.0.0.0 OPR/116.0.0.0 Firefox/2.0.0.1", ""),
        ("HIER_DIRECT/198.18.0.0 DIRECT/192.0.2.1 TERMSRV/192.0.2.2", "198.18.0.0 192.0.2.1 192.0.2.2"),
        ("Ann/192.0.2.1:1194 gateway/192.0.2.2", "192.0.2.1 192.0.2.2"),
        ("Connection from /192.0.2.1", "192.0.2.1"),
    ]);
}

#[test]
fn many_hosts_and_paths_cost_little_and_hide_no_host() {
    let line = String::from_iter((0..5_000).map(|number| format!("h{number}.example,/p{number},")));
    let values = scan(line.as_bytes()).values;
    assert!(values.concat().len() < 20 * line.len() && values.contains(&"h4999.example".to_owned()));
}

#[test]
fn a_part_of_a_word_is_no_value() {
    let line = "1192.0.2.1 192.0.2.1000 1.192.0.2.1 192.0.2.1.5 v192.0.2.1 std::face::d 12:30:59 00:1a:2b:3c:4d:5e \
                0d41d8cd98f00b204e9800998ecf8427e nota.example a.example.org";
    assert_eq!(scan(line.as_bytes()).values, ["nota.example", "a.example.org"]);
}

#[test]
fn lines_are_counted_across_blocks_and_the_first_is_kept() {
    let log = "nothing\n".to_owned() + &"from 192.0.2.1 to 192.0.2.1\r\n".repeat(30_000) + "a.example";
    let found = scan(log.as_bytes());
    let hits = Vec::from_iter(found.hits.iter().map(|hit| (hit.lines, hit.first_line, hit.excerpt.as_str())));
    assert_eq!(hits, [(30_000, 2, "from 192.0.2.1 to 192.0.2.1"), (1, 30_002, "a.example")]);
    assert_eq!(found.statistics, LogStatistics { lines: 30_002, ..LogStatistics::default() });
}

#[test]
fn invalid_bytes_and_long_lines_are_counted_and_searched() {
    let long = String::from_iter((0..60_000).map(|number| format!("h{number}.example ")));
    let found = scan(&[b"caf\xe9 \xffa.example\0\0\n", long.as_bytes(), b"\nb.example\n"].concat());
    assert_eq!(found.statistics, LogStatistics { lines: 3, invalid_lines: 1, long_lines: 1, unread_lines: 0 });
    assert_eq!(found.values.len(), 60_002);
    assert!(found.values[1..=60_000].iter().eq(long.split_whitespace()));
    assert!(found.hits[30_001].excerpt.contains("h30000.example"));
    assert_eq!((found.values[0].as_str(), found.hits[60_001].first_line), ("a.example", 3));
}

#[test]
fn gzip_and_utf16_give_the_same_values() {
    let text = "a.example é 😀\r\n192.0.2.1\r\n";
    let little = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    let big = Vec::from_iter(format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes));
    for log in [gzip(&little), little, big, [gzip(b"a.example\n"), gzip(b"192.0.2.1")].concat()] {
        let found = scan(&log);
        assert!(found.values == ["a.example", "192.0.2.1"] && found.error.is_none(), "{:?}", found.values);
    }
}

#[test]
fn a_cut_off_archive_is_an_error_after_its_whole_values() {
    let log = String::from_iter((1_000..3_000).map(|number| format!("h{number}.example\n")));
    let archive = gzip(log.as_bytes());
    for length in (archive.len() / 2..archive.len()).step_by(97) {
        let found = scan(&archive[..length]);
        assert!(matches!(found.error, Some(LogError::Archive(_))), "{length}");
        assert!(!found.values.is_empty() && found.values.iter().eq(log.lines().take(found.values.len())), "{length}");
    }
}

#[test]
fn other_archives_and_documents_are_refused() {
    for file in [b"PK\x03\x04....".to_vec(), gzip(b"%PDF-1.7"), gzip(&gzip(b"a.example"))] {
        assert!(matches!(LogScanner::open(Box::new(file.as_slice())), Err(LogError::NotText(_))));
    }
}

#[test]
fn overlapping_urls_cost_little_and_hide_no_host() {
    let line = format!("a.example {} b.example", "=/x".repeat(1_300));
    let values = scan(line.as_bytes()).values;
    assert!(values.concat().len() < 20 * line.len() && values.contains(&"b.example".to_owned()));
}

#[test]
fn what_is_not_text_counts_as_unread() {
    let ascii = b"query a.example\n".as_slice();
    let utf16 = Vec::from_iter("query b.example\r\n".encode_utf16().flat_map(u16::to_le_bytes));
    let tar_header = [b"log/a.log.2.gz".as_slice(), &[0; 86], b"0000644\0"].concat();
    for (name, log) in [
        ("archive", gzip(&[tar_header, gzip(ascii)].concat())),
        ("UTF-16 after ASCII", [ascii, &utf16].concat()),
        ("ASCII after UTF-16", [&utf16, ascii].concat()),
        ("gzip after ASCII", [ascii, &gzip(ascii)].concat()),
        ("database", b"SQLite format 3\0\x10\0\x01\x01".to_vec()),
        ("event log", b"ElfFile\0\0\0\x01".to_vec()),
    ] {
        assert!(scan(&log).statistics.unread_lines > 0, "{name}");
    }
}

#[test]
fn the_nul_bytes_of_a_rotation_or_crash_hide_nothing() {
    let found = scan(&[&[0; 600_000][..], b"query a.example\n\0\0\0query b.example\0\r\n"].concat());
    assert_eq!((found.values.join(" ").as_str(), found.statistics.unread_lines), ("a.example b.example", 0));
}
