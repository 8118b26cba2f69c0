//! Why a trial ends without a report.

use std::io;
use std::path::PathBuf;

use cresset_api::CommandError;
use cresset_api::client::ClientError;
use thiserror::Error;

use crate::config::ConfigError;

#[derive(Debug, Error)]
pub(crate) enum TrialError {
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("cannot run `{}`", .0.display())]
    Program(PathBuf, #[source] io::Error),
    #[error("the trial's hubs did not start: {0}")]
    Startup(String),
    #[error("--to names `{0}`, which has no stand-in")]
    NoPartner(String),
    #[error("the trial's hub has not adopted the policy")]
    Policy,
    #[error("cannot find the MISP server")]
    MispAddress(#[source] io::Error),
    #[error("cannot read the MISP server")]
    Misp(#[source] ClientError),
    #[error("cannot write the report")]
    Page(#[from] askama::Error),
    #[error("the trial was interrupted")]
    Interrupted,
    #[error("the trial cannot go on")]
    Io(#[from] io::Error),
}

impl From<ClientError> for TrialError {
    fn from(error: ClientError) -> Self {
        Self::Command(error.into())
    }
}

impl TrialError {
    pub(crate) fn hint(&self) -> Option<&'static str> {
        Some(match self {
            Self::Program(..) => "install all of Cresset's programs into one directory",
            Self::NoPartner(_) => "add it to --partners",
            Self::Policy => "correct it; `cresset policy check` finds its mistakes without a trial",
            Self::MispAddress(_) => {
                "give --misp the address that your browser shows, such as https://misp.cert.example"
            }
            Self::Misp(_) => {
                "check --misp and --key-file; if the system does not trust the server, name its CA with --ca"
            }
            _ => return None,
        })
    }
}
