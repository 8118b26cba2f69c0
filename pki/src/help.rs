//! The groups and examples of `--help`. The examples assume a working directory.

use cresset_cli::HelpLayout;

pub(crate) const HELP: HelpLayout = HelpLayout {
    groups: &[
        ("Every day, in your working directory", &["init", "status", "continue", "connect"]),
        ("Found a consortium", &["token", "ceremony"]),
        ("Admit members", &["review", "approve", "reject", "officer", "associate"]),
        ("Change the roster", &["roster", "policy", "suspend", "reinstate"]),
        ("Certificates", &["issue", "crl", "desk", "issuing", "root"]),
        ("Look at files", &["inspect"]),
    ],
    examples: &[
        "cresset-pki init plan.toml --role officer-1 --module /usr/lib/softhsm/libsofthsm2.so",
        "cresset-pki init --role issuing --consortium consortium.id",
        "cresset-pki status",
        "cresset-pki connect https://hub-at.example:8443 --key-file hub.key --ca certificate.pem",
        "cresset-pki continue officer-1.packet --evidence act-at.pdf act-ee.pdf",
        "cresset-pki token init --module /usr/lib/softhsm/libsofthsm2.so --label cresset",
        "cresset-pki token doctor --module /usr/lib/softhsm/libsofthsm2.so --label cresset",
        "cresset-pki token check officer-1.packet",
        "cresset-pki ceremony found --plan plan.toml --root r.toml --issuing i.toml --officer 1.toml --officer 2.toml --out public",
        "cresset-pki ceremony keys exchange --officer holder.toml",
        "cresset-pki ceremony draft exchange --root holder.toml",
        "cresset-pki ceremony sign exchange --officer holder.toml",
        "cresset-pki ceremony status exchange",
        "cresset-pki ceremony finish exchange",
        "cresset-pki ceremony verify exchange/transcript.cbor --consortium consortium.id",
        "cresset-pki ceremony id consortium.id",
        "cresset-pki review exchange/hub-at.request --evidence act-at.pdf",
        "cresset-pki approve exchange/hub-at.request --vet-again 2030-12-31",
        "cresset-pki reject exchange/hub-at.request --reason \"not designated\"",
        "cresset-pki officer offer -o exchange/officer-4.offer",
        "cresset-pki associate request --role auditor --jurisdiction EU --evidence mandate.pdf -o exchange/court.request",
        "cresset-pki associate open contacts.copy",
        "cresset-pki associate openings bundle-ee --hub AT -o bundle-at",
        "cresset-pki roster next --remove EE",
        "cresset-pki roster next --recovery exchange/hub-at.recovery",
        "cresset-pki roster next --group energy=AT,LU",
        "cresset-pki roster sign exchange/officer-1.body",
        "cresset-pki roster assemble exchange/officer-1.body --signature exchange/officer-1.*.signature",
        "cresset-pki roster show exchange/roster.cbor",
        "cresset-pki roster verify exchange/roster.cbor --consortium consortium.id",
        "cresset-pki roster diff exchange/roster.cbor --from 1 --to 3",
        "cresset-pki roster history exchange/roster.cbor",
        "cresset-pki roster groups",
        "cresset-pki roster endorse exchange/rescue.body --root holder.toml -o exchange/root.endorsement",
        "cresset-pki policy bundle agreement/ --version 2 -o agreement.bundle",
        "cresset-pki suspend EE --reason \"token reported lost\" -o exchange/ee.suspension",
        "cresset-pki reinstate exchange/ee.suspension -o exchange/ee.lifted",
        "cresset-pki issue --issuing holder.toml --request exchange/hub-at.renewal --welcome exchange/hub-at.welcome",
        "cresset-pki crl --issuing holder.toml --revoke LU --reason key-compromise",
        "cresset-pki desk --issuing holder.toml --listen 0.0.0.0:7480",
        "cresset-pki issuing request --issuing holder.toml -o exchange/issuing.request",
        "cresset-pki issuing certify exchange/issuing.request --root holder.toml -o exchange/issuing.pem",
        "cresset-pki root offer --root holder.toml -o exchange/root.offer",
        "cresset-pki root hand-over exchange/root.offer --root holder.toml -o exchange/root.handover",
        "cresset-pki inspect exchange/hub-at.request",
    ],
};

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;
    use crate::workdir::Workdir;

    #[test]
    fn every_command_has_a_group_and_an_example_that_parses() {
        let workdir: Workdir = toml::from_str("role = \"officer-1\"\nexchange = \"exchange\"").unwrap();
        assert_eq!(HELP.find_problems(&workdir.with_defaults(Cli::command(), true)), [""; 0]);
    }
}
