//! `multipart/form-data` as browsers write it (RFC 7578).

/// One field.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Part<'a> {
    pub(super) field: &'a str,
    pub(super) file_name: Option<&'a str>,
    pub(super) content: &'a [u8],
}

/// Longest boundary (RFC 2046 section 5.1.1). It also bounds the cost of the search.
const BOUNDARY_BYTES_MAX: usize = 70;

/// The boundary of a multipart content type.
pub(super) fn boundary(content_type: &str) -> Option<&str> {
    let (_, boundary) = content_type.strip_prefix("multipart/form-data")?.split_once("boundary=")?;
    Some(boundary.trim_matches('"')).filter(|boundary| boundary.len() <= BOUNDARY_BYTES_MAX)
}

/// `None` if the body is malformed or has too many parts.
pub(super) fn parse<'a>(boundary: &str, body: &'a [u8], parts_max: usize) -> Option<Vec<Part<'a>>> {
    let delimiter = format!("\r\n--{boundary}");
    let mut rest = body.strip_prefix(delimiter.trim_start().as_bytes())?;
    let mut parts = Vec::new();
    while !rest.starts_with(b"--") {
        if parts.len() == parts_max {
            return None;
        }
        let (headers, after) = split(rest, b"\r\n\r\n")?;
        let (content, after) = split(after, delimiter.as_bytes())?;
        let headers = str::from_utf8(headers).ok()?;
        // Browsers percent-encode quotation marks in both.
        let quoted = |start: &str| Some(headers.split_once(start)?.1.split_once('"')?.0);
        parts.push(Part { field: quoted("; name=\"")?, file_name: quoted("; filename=\""), content });
        rest = after;
    }
    Some(parts)
}

fn split<'a>(bytes: &'a [u8], at: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let start = bytes.windows(at.len()).position(|window| window.first() == at.first() && window == at)?;
    Some((bytes.get(..start)?, bytes.get(start + at.len()..)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BODY: &[u8] = b"--x\r\nContent-Disposition: form-data; name=\"to\"\r\n\r\nEE\r\n\
        --x\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a.json\"\r\nContent-Type: text/plain\r\n\r\n\
        {\r\n\r\n}\r\n--x--\r\n";

    #[test]
    fn fields_and_files_are_read() {
        let expected = [
            Part { field: "to", file_name: None, content: b"EE" },
            Part { field: "file", file_name: Some("a.json"), content: b"{\r\n\r\n}" },
        ];
        assert_eq!(parse(boundary("multipart/form-data; boundary=x").unwrap(), BODY, 2).unwrap(), expected);
    }

    #[test]
    fn truncated_and_overlong_bodies_are_refused() {
        assert!((0..BODY.len() - 2).all(|length| parse("x", &BODY[..length], 2).is_none()));
        assert_eq!(parse("x", BODY, 1), None);
    }
}
