//! Durations as people write them: `90s`, `5m`, `24h`, `7d`.

use jiff::{Span, SpanRelativeTo};

/// Parses a duration into seconds.
pub fn parse_seconds(text: &str) -> Result<u64, String> {
    if text == "0" {
        return Ok(0);
    }

    let seconds = parse_signed_seconds(text).and_then(|seconds| u64::try_from(seconds).ok());
    seconds.ok_or_else(|| format!("`{text}` is not a valid duration; use a form like 90s, 5m or 24h"))
}

/// The seconds of `1h 30m`, `2 weeks` or `P7D`. They are negative for `7 days ago`.
pub fn parse_signed_seconds(text: &str) -> Option<i64> {
    let span: Span = text.parse().ok()?;
    Some(span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_they_are_written() {
        let read = ["0", "0s", "90s", "5m", "24h", "1h 30m", "7d", "1w"].map(|text| parse_seconds(text).unwrap());
        assert_eq!(read, [0, 0, 90, 300, 86_400, 5_400, 604_800, 604_800]);
        for text in ["", "5", "-5m", "1mo", "soon"] {
            let error = parse_seconds(text).unwrap_err();
            assert!(error.starts_with(&format!("`{text}` is not a valid duration")), "{error}");
        }
    }
}
