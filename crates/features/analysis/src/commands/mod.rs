//! `cresset lookup`, `cresset related` and `cresset exploited`.

pub mod exploited;
pub mod lookup;
pub mod related;

/// The examples that `--help` shows.
pub const EXAMPLES: &[&str] = &[
    "cresset lookup 203.0.113.7",
    "cresset lookup --topic actor:APT28",
    "cresset related 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e",
    "cresset exploited import known_exploited_vulnerabilities.json",
    "cresset exploited show CVE-2021-44228",
    "cresset exploited list --since 2026-12-01",
];
