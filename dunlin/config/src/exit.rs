//! Exit codes, which follow sysexits(3) except for 1, and errors with an exit code.

use std::process::ExitCode;

/// The exit code of a failed command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// `dunlin verify` found a broken guarantee, or `dunlin status` a problem.
    Broken = 1,
    /// The command line is invalid.
    Usage = 64,
    /// Some of the input was refused.
    Data = 65,
    /// A server is unreachable or refused the request.
    Unavailable = 69,
    /// A bug.
    Software = 70,
    /// Reading or writing failed.
    Io = 74,
    /// The configuration is invalid.
    Config = 78,
}

impl Exit {
    pub const ALL: [Self; 7] = [
        Self::Broken,
        Self::Usage,
        Self::Data,
        Self::Unavailable,
        Self::Software,
        Self::Io,
        Self::Config,
    ];

    pub fn meaning(self) -> &'static str {
        match self {
            Self::Broken => {
                "`dunlin verify` found a broken guarantee, or the answer of `dunlin status` or `dunlin nodes check` is no."
            }
            Self::Usage => "The command line is invalid.",
            Self::Data => {
                "Some of the input was refused; the messages name the lines and the reasons."
            }
            Self::Unavailable => "A server is unreachable or refused the request.",
            Self::Software => "A bug in Dunlin.",
            Self::Io => {
                "Reading or writing failed, an address is in use, or a data directory is damaged or in use."
            }
            Self::Config => {
                "The configuration is invalid; the message names the file, the line and the key. Or another gateway has the same name."
            }
        }
    }

    /// An error that ends the command with this code.
    pub fn with(self, error: impl Into<anyhow::Error>) -> Failure {
        Failure {
            exit: self,
            error: error.into(),
        }
    }

    /// Like [`Exit::with`], with a message instead of an error.
    pub fn because(self, message: impl std::fmt::Display) -> Failure {
        Failure {
            exit: self,
            error: anyhow::anyhow!("{message}"),
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// An error that ends the command, with its exit code.
#[derive(Debug)]
pub struct Failure {
    pub exit: Exit,
    pub error: anyhow::Error,
}
