//! The settings of Centrifugo that have no key in Dunlin.

use crate::import::Verdict;
use Outcome::{Outdated, Refusal};

/// What happens if a setting is neither off nor at its default.
pub(super) enum Outcome {
    Note(Verdict),
    /// The import fails, because access would be wider without the setting.
    Refusal,
    /// Only versions before 4 have it. The text says what replaces it.
    Outdated,
}

/// Keys with spaces between them, their outcome, and why. A key can end with `*` or `=DEFAULT`.
pub(super) type Explanation = (&'static str, Outcome, &'static str);

const NOT_NEEDED: Outcome = Outcome::Note(Verdict::NotNeeded);
const DIFFERENT: Outcome = Outcome::Note(Verdict::Different);
const NOT_SUPPORTED: Outcome = Outcome::Note(Verdict::NotSupported);

const IS_UNUSED: &str = "it belongs to something that is off or left out";
const NO_FORMAT: &str = "the format of data is not checked; JSON clients get binary data as base64";
const POSITION: &str = "a client whose position is too old gets `recovered: false`";

pub(super) const UNUSED: &[Explanation] = &[("*", NOT_NEEDED, IS_UNUSED)];

pub(super) const OF_TLS: &[Explanation] = &[(
    "http_server.tls.client_ca_pem 5:tls_client_ca",
    Refusal,
    "Dunlin does not check the certificates of clients; let a proxy do that, and remove this setting",
)];

pub(super) const OF_TOKENS: &[Explanation] = &[
    (
        "audience_regex issuer_regex",
        Refusal,
        "Dunlin compares exact values; set audience or issuer instead, and add further providers as [[apps.issuers]]",
    ),
    (
        "insecure_skip_jwks_endpoint_safety_check",
        NOT_SUPPORTED,
        "the address of a key set has no placeholders",
    ),
];

pub(super) const OF_PROXY: &[Explanation] = &[
    (
        "http.tls.enabled",
        Refusal,
        "Dunlin verifies a backend with the authorities of the system, and shows no certificate; remove this setting if that is enough",
    ),
    ("http.tls.* grpc.* grpc_metadata", NOT_NEEDED, IS_UNUSED),
];

pub(super) const OF_NAMESPACE: &[Explanation] = &[
    (
        "allowed_delta_types delta_publish",
        DIFFERENT,
        "deltas are declined, so SDKs get whole publications",
    ),
    ("history_meta_ttl", DIFFERENT, POSITION),
    ("publication_data_format", NOT_SUPPORTED, NO_FORMAT),
    (
        "map_clients_presence_channel_prefix map_users_presence_channel_prefix",
        NOT_SUPPORTED,
        "maps are another data model; use presence",
    ),
    (
        "map.* shared_poll.* subscribe_stream_proxy_bidirectional",
        NOT_NEEDED,
        IS_UNUSED,
    ),
];

/// The options of channels in the files of versions 2 and 3.
pub(super) const OF_OLD_NAMESPACE: &[Explanation] = &[
    ("anonymous", Outdated, "use allow_subscribe_for_anonymous"),
    (
        "publish subscribe_to_publish",
        Outdated,
        "use allow_publish_for_client or allow_publish_for_subscriber",
    ),
    ("recover history_recover", Outdated, "use force_recovery"),
    ("position", Outdated, "use force_positioning"),
    ("history_lifetime", Outdated, "use history_ttl"),
    (
        "protected server_side presence_disable_for_client history_disable_for_client",
        Outdated,
        "that is the default now",
    ),
];

pub(super) const OF_SERVER: &[Explanation] = &[
    (
        "channel.private_prefix=$ channel.user_boundary=# channel.user_separator=, rpc.namespace_boundary=:",
        Refusal,
        "Dunlin has only the default, so names with this mark would lose their protection",
    ),
    (
        "client.insecure_skip_token_signature_verify",
        NOT_SUPPORTED,
        "signatures are always checked; give Dunlin the secret of the tokens",
    ),
    (
        "admin.insecure",
        NOT_SUPPORTED,
        "the dashboard needs no token on a loopback address",
    ),
    ("5:secret", Outdated, "rename it to token_hmac_secret_key"),
    (
        "5:client_anonymous",
        Outdated,
        "use allow_anonymous_connect_without_token",
    ),
    (
        "5:v3_use_offset 5:use_unlimited_history_by_default",
        Outdated,
        "update the SDKs",
    ),
    (
        "client.user_id_http_header",
        NOT_SUPPORTED,
        "pass the header to a connect proxy, which names the user",
    ),
    (
        "client.subscribe_to_user_personal_channel.single_connection",
        NOT_SUPPORTED,
        "a new connection does not end the user's other ones; the API method disconnect closes them",
    ),
    (
        "grpc_api.enabled uni_grpc.enabled webtransport.enabled http_server.http3.enabled 5:sockjs",
        NOT_SUPPORTED,
        "it is a second way to do the same; use the HTTP API, WebSocket or an HTTP transport",
    ),
    (
        "consumers",
        NOT_SUPPORTED,
        "let a backend read the queue, and publish with an idempotency key",
    ),
    (
        "5:use_client_protocol_v1_by_default",
        NOT_SUPPORTED,
        "version 1 of the protocol is not served; update the SDK",
    ),
    (
        "broker.nats.raw_mode.enabled broker.nats.allow_wildcards 5:nats_raw_mode.enabled 5:nats_allow_wildcards",
        NOT_SUPPORTED,
        "subjects of NATS are not channels; publish with the server API",
    ),
    (
        "client.connect_code_to_unidirectional_disconnect.enabled uni_sse.connect_code_to_http_response.enabled \
         uni_http_stream.connect_code_to_http_response.enabled 5:client_connect_code_to_unidirectional_disconnect.enabled \
         5:uni_sse_connect_code_to_http_response.enabled 5:uni_http_stream_connect_code_to_http_response.enabled \
         uni_websocket.disable_closing_handshake uni_websocket.disable_disconnect_push uni_websocket.join_push_messages",
        NOT_SUPPORTED,
        "unidirectional clients get the default codes and messages",
    ),
    (
        "health.handler_prefix=/health",
        NOT_SUPPORTED,
        "the path is always /health",
    ),
    (
        "rpc.ping.enabled init.enabled",
        NOT_SUPPORTED,
        "let your backend answer this",
    ),
    ("channel.publication_data_format", NOT_SUPPORTED, NO_FORMAT),
    (
        "opentelemetry.enabled graphite.enabled debug.enabled swagger.enabled",
        NOT_SUPPORTED,
        "use Dunlin's dashboard, metrics and manual",
    ),
    (
        "websocket.message_size_limit=65536 uni_websocket.message_size_limit=65536 websocket.decompressed_message_size_limit \
         uni_websocket.decompressed_message_size_limit sse.max_request_body_size=65536 http_stream.max_request_body_size=65536 \
         uni_sse.max_request_body_size=65536 uni_http_stream.max_request_body_size=65536 emulation.max_request_body_size=65536",
        DIFFERENT,
        "a message of a client has at most 64 KiB",
    ),
    (
        "channel.max_length=255",
        DIFFERENT,
        "a name has at most 255 bytes; channel_regex can set less",
    ),
    ("channel.history_meta_ttl=720h0m0s", DIFFERENT, POSITION),
    (
        "client.recovery_max_publication_limit=300",
        DIFFERENT,
        "a client can recover all that the history has",
    ),
    (
        "websocket.disabled",
        DIFFERENT,
        "all transports are served, with the same access rules",
    ),
    (
        "engine.type=memory broker.enabled broker.type=memory",
        DIFFERENT,
        "several processes form a cluster over NATS; see docs/operating/first-cluster.md",
    ),
    (
        "admin.enabled prometheus.enabled http_server.internal_port http_server.internal_address http_server.internal_tls.enabled",
        DIFFERENT,
        "metrics and the dashboard are at the address `admin`; see also metrics_listen",
    ),
    (
        "health.enabled",
        DIFFERENT,
        "/health is always served at the client address; /ready also fails during a shutdown",
    ),
    (
        "log.level=info log.file",
        DIFFERENT,
        "the log goes to standard error; RUST_LOG sets its level",
    ),
    (
        "shutdown.timeout=30s 5:shutdown_termination_delay",
        DIFFERENT,
        "see drain_delay_s and drain_window_s",
    ),
    (
        "sse.enabled http_stream.enabled uni_sse.enabled uni_http_stream.enabled uni_websocket.enabled http_server.h2c_external client.connect_include_server_time",
        NOT_NEEDED,
        "it is always on",
    ),
    (
        "engine.* broker.* presence_manager.* controller.* 5:redis_* 5:nats_* 5:tarantool_* 5:global_* \
         client.presence_update_interval client.channel_position_*",
        NOT_NEEDED,
        "nodes keep the history and the members themselves",
    ),
    (
        "websocket.compression_* websocket.read_buffer_size websocket.write_* websocket.use_write_buffer_pool \
         uni_websocket.compression_* uni_websocket.read_buffer_size uni_websocket.write_* uni_websocket.use_write_buffer_pool \
         node.name node.info_metrics_aggregate_interval pid_file enable_unreleased_features 5:gomaxprocs",
        NOT_NEEDED,
        "it tunes the process of Centrifugo",
    ),
    (
        "usage_stats.disabled",
        NOT_NEEDED,
        "Dunlin sends no statistics",
    ),
    ("var.*", NOT_NEEDED, "its value is written where it is used"),
    (
        "admin.* prometheus.* health.* swagger.* debug.* init.* opentelemetry.* graphite.* grpc_api.* uni_grpc.* webtransport.* \
         consumers.* map_broker.* shared_poll.* rpc.ping.* http_api.external http_server.tls* http_server.internal_tls.* \
         channel.proxy.subscribe_stream.* channel.proxy.map_* channel.proxy.shared_poll_refresh.* \
         client.connect_code_* uni_sse.connect_code_* uni_http_stream.connect_code_* 5:sockjs_* 5:proxy_grpc_* 5:proxy_http_* \
         5:proxy_static_http_headers* 5:proxy_binary_encoding 5:proxy_include_connection_meta \
         5:connect_proxy_name 5:refresh_proxy_name 5:rpc_proxy_name 5:rpc_namespaces",
        NOT_NEEDED,
        IS_UNUSED,
    ),
];
