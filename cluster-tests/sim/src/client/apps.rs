//! The settings with which a gateway admits clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proto::app::centrifuge::{Anonymous, Options, Policy, Right, Settings, TokenKeys};
use proto::app::issuer::Key;
use proto::app::{App, Secret};

use super::tokens::GRACE;
use super::{KEY, SECRET};

/// The app for clients without tokens. `counts`: whether it counts subscribers.
pub fn app(counts: bool) -> App {
    let mut app = App::new("app".parse().expect("a valid id"), KEY, SECRET);
    app.subscription_count = counts;
    app
}

/// The app for clients with tokens. It serves Centrifuge and has no open channel, so these clients
/// need their tokens for the channels that the others read.
pub fn protected_app(counts: bool) -> App {
    let tokens = TokenKeys {
        keys: vec![Key::Secret(Secret::new(SECRET))],
        user_claim: "sub".into(),
        ..TokenKeys::default()
    };
    let options = Options {
        presence: true,
        join_leave: true,
        force_recovery: true,
        allow_subscribe_for_client: true,
        read_presence: Right {
            for_client: true,
            ..Right::default()
        },
        ..Options::default()
    };
    let mut app = app(counts);
    app.centrifuge = Some(Arc::new(Settings {
        api: proto::app::centrifuge::Api::Off,
        paths: Vec::new(),
        backend_checks_origin: false,
        api_errors_as_status: false,
        policy: Policy::Centrifugo { app_tokens: false },
        anonymous: Anonymous::Never,
        ping_interval: Duration::from_secs(5),
        pong_timeout: Duration::from_secs(3),
        connect_timeout: Duration::from_secs(10),
        expiry_grace: GRACE,
        channels_max: None,
        client_concurrency: None,
        refresh_outage: Duration::from_secs(3600),
        history_limit: 300,
        namespace_boundary: ':',
        personal_prefix: None,
        subscription_tokens: tokens.clone(),
        tokens,
        connect_proxy: None,
        refresh_proxy: None,
        rpc_proxies: BTreeMap::new(),
        kept_headers: Vec::new(),
        emulated_headers: Vec::new(),
        namespaces: [(String::new(), options)].into(),
    }));
    app
}
