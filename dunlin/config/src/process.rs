//! What every server command needs of the configuration.

use std::net::SocketAddr;

use proto::app::Secret;

use crate::file::File;
use crate::keys::operations::Operations;
use crate::keys::resources::Resources;
use crate::{environment, mastodon, tokens};

#[derive(Debug, Clone)]
pub struct Server {
    pub admin: SocketAddr,
    /// The only token of an admin address that other machines can reach, if there is no token file.
    pub admin_token: Option<Secret>,
    pub operations: Operations,
    pub resources: Resources,
    /// The bytes of memory that the budget and the limits of this process assume.
    pub sized_for: Option<usize>,
    /// `Some`: the process serves Mastodon.
    pub instance: Option<mastodon::Instance>,
}

impl Server {
    /// `port`: the default of the admin address.
    pub(crate) fn from_file(file: &mut File, port: u16) -> Result<Self, String> {
        let keys = &mut file.keys;
        let admin = keys.operations.admin_or(port);
        // The tools read the same variable, so it must not change who may use any other address.
        let admin_token = (keys.operations.admin_token_file.is_none() && !admin.ip().is_loopback())
            .then(|| tokens::only_token(admin, environment::admin_token()))
            .transpose()?;
        Ok(Self {
            admin,
            admin_token,
            operations: keys.operations.clone(),
            resources: keys.resources.clone(),
            sized_for: file.memory_limit.as_ref().map(|limit| limit.bytes),
            instance: keys
                .sources
                .mastodon
                .then(mastodon::Instance::read)
                .transpose()?,
        })
    }
}
