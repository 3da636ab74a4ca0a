//! The table `[limits]`.

use gateway::core::connection;

use crate::key::prelude::*;

table!(
    /// Limits for the clients of a gateway.
    pub struct LimitsConfig {
        /// Maximum connections of clients. 0 allows as many as fit into the memory limit and the limit of open files; the latter is also the upper bound. Further connections are refused with code 4100 or status 503.
        #[key(InFile, Count, default = 0)]
        pub connections_max: u32,
        /// Maximum connections from one IPv4 address or one IPv6 /64 network, which can be a whole office or mobile network. Further connections are refused with code 4100 or status 429.
        #[key(InFile, Count, range = 1.., default = 2_000)]
        pub(crate) connections_per_ip_max: u32,
        /// Maximum new connections per second from one of these, with a burst of ten times as many, because a whole office reconnects at once after an outage. Further connections are refused with status 429.
        #[key(InFile, Count, range = 1.., default = 50)]
        pub(crate) connects_per_ip_per_s: u32,
        /// Maximum connections of one Mastodon account, and of one user in apps that do not set this key themselves. 0 means no limit. Further connections are refused with code 4100, code 3504 or status 429.
        #[key(InFile, Count, default = 0)]
        pub(crate) connections_per_user_max: u32,
        /// Maximum channels of one connection, which is far more than a page usually needs.
        #[key(InFile, Count, range = 1.., default = of_connection().subscriptions_max)]
        pub(crate) subscriptions_max: u32,
        /// Maximum subscriptions per second of one connection, with a burst of `subscriptions_max`. Further subscriptions are refused with status 429.
        #[key(InFile, Count, range = 1.., default = of_connection().subscribes.per_s)]
        pub(crate) subscribes_per_s: u32,
        /// Maximum messages per second from one connection, with a burst of twice `subscriptions_max`. Further messages are ignored; the client receives error 4301 once, and is disconnected with code 4100 after 1000 ignored messages.
        #[key(InFile, Count, range = 1.., default = of_connection().messages.per_s)]
        pub(crate) messages_per_s: u32,
    }
);

fn of_connection() -> connection::Limits {
    connection::Limits::default()
}
