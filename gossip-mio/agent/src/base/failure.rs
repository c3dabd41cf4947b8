//! The errors that end the program.

use std::fmt::{self, Display, Formatter};
use std::io;

use gossip_mio::SpawnError;
use gossip_mio::gossip_core::CommandError;
use gossip_net::AdvertiseError;

/// Why the program exits unsuccessfully. Each message says how to fix the problem.
#[derive(Debug)]
pub(crate) enum Failure {
    /// A usage or configuration error: exit code 2.
    Usage(String),
    /// Like `Usage`, with a line for each of two remedies.
    Choice([String; 2]),
    /// A runtime error: exit code 1.
    Runtime(String),
    /// No agent is reachable: exit code 3.
    NoAgent(String),
    /// The requested condition is not met: exit code 4.
    Unmet(String),
    /// Like `Unmet`, but the result has already been printed.
    UnmetReported,
    /// Standard output was closed, for example by `head`. No error is printed.
    StdoutClosed,
}

impl Display for Failure {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Usage(sentence) | Self::Runtime(sentence) => f.write_str(sentence),
            Self::NoAgent(sentence) | Self::Unmet(sentence) => f.write_str(sentence),
            Self::Choice([first, second]) => write!(f, "{first}; {second}"),
            Self::UnmetReported => Ok(()),
            Self::StdoutClosed => Ok(()),
        }
    }
}

impl From<SpawnError> for Failure {
    fn from(error: SpawnError) -> Self {
        match error {
            SpawnError::Tls(_)
            | SpawnError::Config(_)
            | SpawnError::Identity(_)
            | SpawnError::Seed(_)
            | SpawnError::Transport(_) => Self::Usage(error.to_string()),
            SpawnError::Unprotected { address } => Self::Usage(format!(
                "any host that reaches {address} could read and change the cluster's data: pass --key-file FILE with a key from gossip keygen, or use TLS; on a trusted network, or with --encryption below require, pass --allow-plaintext"
            )),
            SpawnError::UnnamedCluster => Self::Usage(
                "this cluster has no name, and would merge with any other that uses the same CA: pass --cluster NAME or --tls-name NAME; if it already runs without a name, pass --cluster='' or set GOSSIP_ALLOW_UNNAMED_CLUSTER=true".to_owned(),
            ),
            // A lookup or a system call may succeed at the next attempt.
            SpawnError::Advertise(
                AdvertiseError::Unresolved(..) | AdvertiseError::Interfaces(_),
            ) => Self::Runtime(error.to_string()),
            SpawnError::Advertise(_) => Self::Usage(error.to_string()),
            _ => Self::Runtime(error.to_string()),
        }
    }
}

impl From<CommandError> for Failure {
    fn from(error: CommandError) -> Self {
        Self::Usage(error.to_string())
    }
}

impl From<io::Error> for Failure {
    /// Treats an I/O error without context as a failed write to standard output, its only source.
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::StdoutClosed,
            _ => Self::Runtime(format!("cannot write to standard output: {error}")),
        }
    }
}
