//! Why a packet, or a file that stands in for one, cannot be used.

use cresset_protocol::codec::CodecError;
use thiserror::Error;

#[derive(Debug, Error)]
pub(crate) enum PacketError {
    #[error("the packet is damaged or incomplete")]
    Damaged(#[source] CodecError),
    #[error("it is {0}, not a packet or a part of one")]
    WrongKind(&'static str),
    #[error("the consortium id is missing")]
    NoConsortium,
    #[error("the signed roster is missing")]
    NoRoster,
    #[error("the founding plan is missing")]
    NoPlan,
    #[error("the request that `{role}` decided on is missing (digest {digest})")]
    NoRequest { role: String, digest: String },
    #[error("the proposal that `{0}` signed is missing, or the signature is damaged")]
    NoProposal(String),
    #[error("it belongs to a founding with a different plan")]
    OtherPlan,
    #[error("its founding step of `{0}` differs from the one that you have")]
    OtherStep(String),
    #[error("the packet has {0} open proposals; this command needs exactly one")]
    ProposalCount(usize),
}

impl PacketError {
    pub(crate) fn hint(&self) -> &'static str {
        match self {
            Self::Damaged(_) => "ask the sender for the file again",
            Self::WrongKind(_) => "`cresset-pki inspect FILE` shows what a file contains; acts go after --evidence",
            Self::NoConsortium => "ask an officer to read it to you, and repeat the command with --consortium ID",
            Self::NoRoster => "also pass the packet of the officer who signed last, or that of the issuing CA",
            Self::NoPlan | Self::NoRequest { .. } | Self::NoProposal(_) => {
                "also pass that file, or ask the sender for the packet that `cresset-pki continue` writes"
            }
            Self::OtherPlan | Self::OtherStep(_) => {
                "compare your files with the sender's by telephone; `cresset-pki inspect FILE` shows them"
            }
            Self::ProposalCount(_) => "`cresset-pki continue PACKET` shows what is open",
        }
    }
}
