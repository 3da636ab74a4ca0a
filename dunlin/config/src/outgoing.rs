//! The variables that other programs read too, for all outgoing connections: certificate
//! authorities and proxies.

use std::collections::BTreeMap;
use std::path::PathBuf;

use node::Proxies;
use runtime::outgoing::Trust;

use super::{Server, environment};

const UNVERIFIED: &str = "NODE_TLS_REJECT_UNAUTHORIZED";

/// Sets the certificate authorities of this process. `server` is `None` in a tool.
#[must_use = "the warnings must be shown"]
pub fn install_trust(server: Option<&Server>) -> Vec<String> {
    let instance = server.and_then(|server| server.instance.as_ref());
    let trust = instance.map_or_else(
        || trust(&environment::all()),
        |instance| instance.trust.clone(),
    );
    let unverified = trust.mastodon_unverified.then(|| match instance {
        Some(_) => format!(
            "{UNVERIFIED}=0: the certificates of PostgreSQL and Redis are not verified, so others \
             in the network can read and change the traffic; name their authority in \
             NODE_EXTRA_CA_CERTS instead"
        ),
        None => format!(
            "{UNVERIFIED}=0 has no effect here, and certificates are verified; name a private \
             authority or a self-signed certificate in NODE_EXTRA_CA_CERTS"
        ),
    });
    let problems = trust
        .install()
        .into_iter()
        // A server reports them as conditions.
        .filter(|_| server.is_none())
        .map(|problem| problem.to_string());
    problems.chain(unverified).collect()
}

/// The proxies for webhooks and ACME.
pub fn proxies() -> Proxies {
    Proxies::of(&environment::all())
}

pub(super) fn trust(variables: &BTreeMap<String, String>) -> Trust {
    let get = |name: &str| variables.get(name).filter(|value| !value.is_empty());
    let directories = get("SSL_CERT_DIR")
        .into_iter()
        .flat_map(|list| list.split(':'));
    Trust {
        file: get("SSL_CERT_FILE").map(PathBuf::from),
        directories: directories
            .filter(|path| !path.is_empty())
            .map(PathBuf::from)
            .collect(),
        extra: get("NODE_EXTRA_CA_CERTS").map(PathBuf::from),
        mastodon_unverified: get(UNVERIFIED).is_some_and(|value| value == "0"),
    }
}
