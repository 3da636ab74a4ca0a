//! The keys of Centrifugo 5. The rest of the import uses those of version 6, and writes `5:` before
//! a key that only version 5 has.

use super::Lookup;

/// A major version of Centrifugo. The keys of version 4 are those of version 5.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    Five,
    Six,
}

/// Beginnings of keys in versions 6 and 5. The first match applies.
const RENAMED: [(&str, &str); 24] = [
    ("http_server.tls.cert_pem", "tls_cert"),
    ("http_server.tls.key_pem", "tls_key"),
    ("http_server.", ""),
    ("http_api.", "api."),
    ("client.token.", "token."),
    (
        "client.subscription_token.enabled",
        "separate_subscription_token_config",
    ),
    ("client.subscription_token.", "subscription_token."),
    ("client.allow", "allow"),
    ("client.disallow", "disallow"),
    ("client.ping", "ping"),
    ("client.pong", "pong"),
    (
        "client.subscribe_to_user_personal_channel.enabled",
        "user_subscribe_to_personal",
    ),
    (
        "client.subscribe_to_user_personal_channel.single",
        "user_personal_single",
    ),
    ("client.subscribe_to_user_personal_channel.", "user."),
    ("client.proxy.", "proxy."),
    ("channel.proxy.", "proxy."),
    ("rpc.proxy.", "proxy.rpc."),
    ("channel.without_namespace.", ""),
    ("channel.namespaces", "namespaces"),
    ("channel.history_meta_ttl", "global_history_meta_ttl"),
    ("rpc.without_namespace.", ""),
    ("engine.type", "engine"),
    ("broker.type", "broker"),
    ("node.name", "name"),
];

/// Fields of a namespace or a named proxy in versions 6 and 5.
const FIELDS: [(&str, &str); 7] = [
    ("subscribe_proxy_enabled", "proxy_subscribe"),
    ("publish_proxy_enabled", "proxy_publish"),
    ("sub_refresh_proxy_enabled", "proxy_sub_refresh"),
    ("subscribe_stream_proxy_enabled", "proxy_subscribe_stream"),
    (
        "subscribe_stream_proxy_bidirectional",
        "proxy_subscribe_stream_bidirectional",
    ),
    ("proxy_name", "rpc_proxy_name"),
    ("http.static_headers", "static_http_headers"),
];

/// Ends of keys that grant something in version 6, and that version 5 ignores.
const NEW: [&str; 4] = [
    "hmac_previous_secret_key",
    "allow_tags_filter",
    "auto_cache_recover",
    "emulated_headers",
];

impl Version {
    /// How this version spells a key. `None`: it has no such key.
    pub(super) fn spell(self, key: &str) -> Option<String> {
        match (self, key.strip_prefix("5:")) {
            (Self::Six, None) => Some(key.into()),
            (Self::Six, Some(_)) => None,
            (Self::Five, _) if NEW.iter().any(|end| key.ends_with(end)) => None,
            (Self::Five, Some(own)) => Some(own.into()),
            (Self::Five, None) => Some(in_five(key)),
        }
    }
}

/// The major version in the tag of Centrifugo's image.
pub(super) fn of_image(image: &str) -> Option<u32> {
    let name = image.split('@').next()?.rsplit('/').next()?;
    let tag = name.strip_prefix("centrifugo:")?.trim_start_matches('v');
    tag.split(['.', '-']).next()?.parse().ok()
}

/// Warns if the image or the keys show that the server does not behave as its settings were read.
pub(super) fn check(old: &mut Lookup, of_image: Option<u32>) {
    let evidence = match (of_image, old.outdated.take()) {
        (Some(number @ ..4), _) => format!("the image is Centrifugo {number}"),
        (None, Some(key)) => format!("{key} is a setting of Centrifugo 2 or 3"),
        (Some(number), _) if (number < 6) != (old.version == Version::Five) => {
            return old.warn(&format!(
                "the image is Centrifugo {number}, which ignores these settings of another \
                 version; check that they are the ones in use"
            ));
        }
        (Some(4), _) => {
            return old.warn(
                "the image is Centrifugo 4, whose settings are read like those of version 5; \
                 clients need SDKs for protocol 2",
            );
        }
        _ => return,
    };
    old.warn(&format!(
        "THE RESULT DOES NOT WORK AS IT IS: {evidence}. Its SDKs speak protocol 1, which Dunlin \
         does not serve, so update them. Its channels were open by default, so set \
         allow_subscribe_for_client and the other allow_… options in each namespace"
    ));
}

fn in_five(key: &str) -> String {
    let renamed = RENAMED
        .iter()
        .find_map(|(new, old)| Some(format!("{old}{}", key.strip_prefix(new)?)));
    let key = renamed.as_deref().unwrap_or(key);
    let flat = |key: &str| {
        let field = FIELDS.iter().find(|(new, _)| *new == key);
        let key = field
            .map_or(key, |(_, old)| old)
            .trim_end_matches(".enabled");
        key.replace(".disabled", ".disable").replace('.', "_")
    };
    let of_item = key.split_once('[').and_then(|(list, rest)| {
        let (name, field) = rest.split_once("].")?;
        Some(format!("{}[{name}].{}", flat(list), flat(field)))
    });
    of_item.unwrap_or_else(|| flat(key))
}
