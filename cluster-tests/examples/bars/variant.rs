//! What is measured: a program in a shape, and how its clients connect.

use std::fmt;
use std::path::PathBuf;

use clap::ValueEnum;
use cluster_tests::process::{binary, older_binary};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Program {
    Dunlin,
    Older,
    Centrifugo,
}

impl Program {
    pub(crate) const ALL: [Self; 3] = [Self::Dunlin, Self::Older, Self::Centrifugo];

    /// The second program of a [pair](Shape::Pair).
    pub(crate) fn other(self) -> Self {
        if self == Self::Older {
            Self::Dunlin
        } else {
            Self::Older
        }
    }

    /// `None` if its variable is not set.
    pub(crate) fn path(self) -> Option<PathBuf> {
        let path = match self {
            Self::Dunlin => Some(binary().to_owned()),
            Self::Older => older_binary(),
            Self::Centrifugo => std::env::var_os("CENTRIFUGO").map(PathBuf::from),
        };
        path.filter(|path| !path.as_os_str().is_empty())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Shape {
    /// `dunlin dev`
    Dev,
    /// `dunlin server`
    Server,
    /// `dunlin server --durable`
    Durable,
    /// Three nodes; publishers use one gateway, and subscribers another
    Cluster,
    /// A node and a gateway of this program, and the same of the other one
    Pair,
    /// Three nodes, and subscribers at two gateways
    Two,
    /// Three nodes, and subscribers at four gateways
    Four,
    /// Three nodes, and subscribers at eight gateways
    Spread,
}

impl Shape {
    /// The number of processes that serve clients.
    pub(crate) const fn gateways(self) -> usize {
        match self {
            Self::Dev | Self::Server | Self::Durable => 1,
            Self::Cluster | Self::Pair | Self::Two => 2,
            Self::Four => 4,
            // None needs more than 16,384 open files.
            Self::Spread => 8,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Variant {
    pub(crate) shape: Shape,
    pub(crate) has_tls: bool,
    pub(crate) has_compression: bool,
    /// Whether the nodes of a cluster have durable channels.
    pub(crate) has_disks: bool,
    /// Whether the Redis of Centrifugo has a replica.
    pub(crate) has_replica: bool,
    /// Whether the metrics of each process are read twice a second.
    pub(crate) is_scraped: bool,
    /// More arguments for the load.
    pub(crate) arguments: &'static str,
    pub(crate) program: Program,
}

pub(crate) const DEV: Variant = Variant::of(Shape::Dev);
pub(crate) const SERVER: Variant = Variant::of(Shape::Server);
pub(crate) const CLUSTER: Variant = Variant::of(Shape::Cluster);

impl Variant {
    pub(crate) const fn of(shape: Shape) -> Self {
        Self {
            shape,
            has_tls: false,
            has_compression: false,
            has_disks: false,
            has_replica: false,
            is_scraped: false,
            arguments: "",
            program: Program::Dunlin,
        }
    }

    pub(crate) const fn by(self, program: Program) -> Self {
        Self { program, ..self }
    }

    pub(crate) const fn with(self, arguments: &'static str) -> Self {
        Self { arguments, ..self }
    }

    pub(crate) const fn tls(mut self) -> Self {
        self.has_tls = true;
        self
    }

    pub(crate) const fn durable(mut self) -> Self {
        self.has_disks = true;
        self
    }

    pub(crate) const fn replicated(mut self) -> Self {
        self.has_replica = true;
        self
    }

    pub(crate) const fn scraped(mut self) -> Self {
        self.is_scraped = true;
        self
    }

    pub(crate) const fn compressed(mut self) -> Self {
        self.has_compression = true;
        self
    }
}

impl fmt::Display for Variant {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut words = vec![format!("{:?} {:?}", self.program, self.shape).to_lowercase()];
        words.extend(self.has_disks.then(|| "durable".into()));
        words.extend(self.has_replica.then(|| "replica".into()));
        words.extend(self.has_tls.then(|| "tls".into()));
        words.extend(self.has_compression.then(|| "deflate".into()));
        words.extend(self.is_scraped.then(|| "scraped".into()));
        words.extend(self.arguments.split_whitespace().map(str::to_owned));
        formatter.pad(&words.join(" "))
    }
}
