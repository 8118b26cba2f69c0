//! `cresset lookup`, `cresset object related`, `cresset reference` and `cresset reference exploited`.

pub mod exploited;
pub mod lookup;
pub mod reference;
pub mod related;

/// The examples that `--help` shows.
pub const EXAMPLES: &[&str] = &[
    "cresset lookup 203.0.113.7",
    "cresset lookup --topic actor:APT28",
    "cresset lookup --file dns.log.gz",
    "cresset object related 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e",
    "cresset lookup --topic actor:Turla --navigator-layer",
    "cresset reference import enterprise-attack.json",
    "cresset reference list",
    "cresset reference remove galaxy-threat-actor",
    "cresset reference alias add actor:APT28 UAC-9999",
    "cresset reference alias reject actor:Turla Snake",
    "cresset reference alias reset actor:Turla Snake",
    "cresset reference exploited import known_exploited_vulnerabilities.json",
    "cresset reference exploited show CVE-2021-44228",
    "cresset reference exploited list --since 2026-12-01",
];
