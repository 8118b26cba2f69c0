//! The labels and values of metrics.

pub(crate) type Labels = Vec<(&'static str, String)>;

pub(crate) fn saturate_to_i64(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
