//! Durations as people write them: `90s`, `5m`, `24h`, `7d`.

use jiff::SignedDuration;
use serde::{Deserialize, Deserializer};

/// Parses a duration into seconds.
pub fn parse_seconds(text: &str) -> Result<u64, String> {
    if text == "0" {
        return Ok(0);
    }
    if let Some(days) = text.strip_suffix('d').and_then(|days| days.parse::<u32>().ok()) {
        return Ok(u64::from(days) * 86_400);
    }

    let duration: Option<SignedDuration> = text.parse().ok();
    let seconds = duration.and_then(|duration| u64::try_from(duration.as_secs()).ok());
    seconds.ok_or_else(|| format!("`{text}` is not a valid duration; use a form like 90s, 5m or 24h"))
}

/// [`parse_seconds`] for a configuration value.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    parse_seconds(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_they_are_written() {
        let read = ["0", "0s", "90s", "5m", "24h", "1h 30m", "7d"].map(|text| parse_seconds(text).unwrap());
        assert_eq!(read, [0, 0, 90, 300, 86_400, 5_400, 604_800]);
        for text in ["", "5", "-5m", "soon"] {
            let error = parse_seconds(text).unwrap_err();
            assert!(error.starts_with(&format!("`{text}` is not a valid duration")), "{error}");
        }
    }
}
