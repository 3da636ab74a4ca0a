use std::time::Duration;

use clap::{Args, Command, FromArgMatches};
use proto::namespace::{HistoryLimits, Presence, Standby};

use super::*;
use crate::address::TrustedProxies;
use crate::file::File;
use crate::flags::{Config, Flags};
use crate::open_files::FileQuota;
use crate::values::LogFormat;

fn problem(text: &str) -> (Option<usize>, String) {
    let file::Problem { line, message } = File::parse(text).expect_err("refused");
    (line, message)
}

const APP: &str = "[[apps]]\nid = \"a\"\nkey = \"k\"\nsecret = \"hunter2\"\n";
const NODE: &str = "name = \"n\"\ndata = \"d\"\ncerts = \"c\"\n";

fn node(more: &str) -> Result<Node, String> {
    Node::from_file(&File::parse(&format!("{NODE}{more}")).expect("a file"))
}

#[test]
fn problems_name_line_key_and_what_was_expected() {
    for (text, at, words) in [
        (
            "\nlisten = \"nowhere\"\n",
            2,
            ["listen", "expected IP:PORT"],
        ),
        (
            "listen = \"127.0.0.1:1\"\nlisten_adress = 7\n",
            2,
            ["listen_adress", "expected one of"],
        ),
        (
            &format!("{APP}colour = \"red\"\n"),
            5,
            ["colour", "expected"],
        ),
        (
            "[[apps]]\nid = \"a\"\nkey = 7.5\n",
            3,
            ["apps[0].key", "in quotes"],
        ),
        (
            "[[apps]]\nid = \"a.b\"\nkey = \"k\"\nsecret = \"s\"\n",
            2,
            ["apps[0].id", "not a valid id"],
        ),
        (
            "\nquic_advertise = \"a\"",
            2,
            ["quic_advertise", "HOST:PORT"],
        ),
        ("join = [\"a:1\",\n\"b\"]", 1, ["join", "HOST:PORT"]),
        ("\nbootstrap_expect = 8", 2, ["bootstrap_expect", "1 to 7"]),
        ("zone = \"a b\"", 1, ["zone", "A-Z a-z 0-9 _ -"]),
        ("name = \"a.b\"", 1, ["name", "A-Z a-z 0-9 _ -"]),
        ("bus = \"a:4222\"", 1, ["bus", "nats://HOST:PORT"]),
        (
            "\noutbox_bytes_max = \"10s\"",
            2,
            ["outbox_bytes_max", "64k"],
        ),
        (
            "\ndrain_window_s = \"9x\"",
            2,
            ["drain_window_s: \"9x\"", "30s"],
        ),
        (
            "admin = \"host:9601\"",
            1,
            ["admin", "a port of this machine"],
        ),
    ] {
        let (line, message) = problem(text);
        assert!(
            words.iter().all(|word| message.contains(word)),
            "{text}: {message}"
        );
        // For an item of a list, the parser may know only the line where the list begins.
        assert!(line.is_some_and(|line| line >= at), "{text}: {line:?}");
    }
    assert_eq!(problem("listen = ").0, Some(1));
    let (line, message) = problem("\nzone = “a”\n");
    assert_eq!(line, Some(2));
    assert!(message.contains("typographic quotes"), "{message}");
}

#[test]
fn contradictions_are_found() {
    let (line, message) = problem(&format!("{APP}{APP}"));
    assert_eq!(line, Some(6));
    assert!(
        message.contains("apps[1].id") && message.contains("already"),
        "{message}"
    );
    let other = APP.replace("\"a\"", "\"b\"");
    let (line, message) = problem(&format!("{APP}{other}"));
    assert_eq!(line, Some(7));
    assert!(message.contains("apps[1].key"), "{message}");
    assert!(problem("activity_timeout_s = 0").1.contains("1 to 3600"));
    assert!(problem("drain_timeout_s = 3601").1.contains("0 to 3600"));
    assert!(problem("drain_window_s = 3601").1.contains("0 to 3600"));
    assert!(problem("outbox_age_max_s = 0").1.contains("1 to 3600"));
    assert!(problem("send_buffer_bytes = 1").1.contains("4096 to"));
    let zero = problem("[limits]\nconnections_max = 0\nmessages_per_s = 0");
    assert_eq!(zero.0, Some(3));
    assert!(zero.1.contains("limits.messages_per_s"), "{}", zero.1);
    assert!(problem("drain_per_s = 0").1.contains("at least 1"));
    assert!(problem("rebalance_per_s = 0").1.contains("at least 1"));
    assert!(problem("rebalance = 'some'").1.contains("`resuming`"));
    assert!(problem("workers = 65").1.contains("0 to 64"));
    assert!(problem("outbox_bytes_max = 1").1.contains("65536"));
    assert!(
        problem(&format!("{APP}payload_bytes_max = 9000000"))
            .1
            .contains("payload_bytes_max")
    );
}

#[test]
fn proxies_are_networks_or_none() {
    let networks = |text: &str| {
        let proxies = text.parse::<TrustedProxies>();
        proxies.map(|proxies| (proxies.0.len(), String::from(proxies)))
    };
    assert_eq!(networks("none"), Ok((0, "none".into())));
    let several = "10.0.0.0/8,fd00::1/128".to_owned();
    for text in ["10.0.0.0/8, fd00::1", "10.0.0.0/8\n fd00::1,\n"] {
        assert_eq!(networks(text), Ok((2, several.clone())));
    }
    assert!(networks("").is_err());
    for wrong in ["10.0.0.0/33", "proxy.example", "0.0.0.0/0", "::/0"] {
        let (line, message) = problem(&format!("\ntrusted_proxies = \"{wrong}\""));
        assert_eq!(line, Some(2));
        assert!(message.contains("ADDRESS/BITS"), "{message}");
    }
}

#[test]
fn tls_needs_certificate_and_key() {
    let dev = |text: &str| Dev::from_file(&File::parse(text).expect("a file"));
    let both = "tls_cert = \"a.crt\"\ntls_key = \"a.key\"\n";
    let clients = dev(both).unwrap().clients;
    assert_eq!((clients.tls.is_some(), clients.scheme()), (true, "https"));
    let plain = dev("").unwrap().clients;
    assert_eq!((plain.tls.is_some(), plain.scheme()), (false, "http"));
    for clients in [&plain, &clients] {
        let limits = clients.limits(Some(3_000)).admission;
        let others = FileQuota::RESERVED_FILES + FileQuota::of(3_000).requests;
        assert_eq!(limits.connections_max + limits.refusals_max + others, 3_000);
    }
    let limits = clients.limits(None).admission;
    assert_eq!(limits.files_max, limits.connections_max, "memory counts");
    for (one, lacks) in [("tls_cert", "tls_key"), ("tls_key", "tls_cert")] {
        let problem = dev(&format!("{one} = \"a\"")).map(drop).unwrap_err();
        assert!(problem.contains(&format!("{lacks} is not")), "{problem}");
    }
}

#[test]
fn limits_by_address_are_off_until_proxies_are_known() {
    let limits = |text: &str| {
        let file = File::parse(text).expect("a file");
        let dev = Dev::from_file(&file).unwrap();
        dev.clients.limits(Some(1_024)).admission
    };
    assert_eq!(limits("").of_address, None);
    let on = limits("trusted_proxies = \"none\"\n[limits]\nconnects_per_ip_per_s = 7\n");
    let of_address = on.of_address.expect("on");
    assert_eq!(
        (of_address.connections_max, of_address.connects.burst),
        (2_000, 70)
    );
    // There are enough files for the maximum of all kinds of connections.
    let room = on.connections_max + on.refusals_max + FileQuota::of(1_024).requests;
    assert!(room < 1_024 && on.connections_max > 800, "{on:?}");
    assert_eq!(limits("[limits]\nconnections_max = 7\n").connections_max, 7);
    let many = limits("[limits]\nconnections_max = 1000000\n");
    assert_eq!(many.connections_max, on.connections_max, "files count");
}

#[test]
fn patterns_that_cannot_match_are_refused() {
    let origin = |origin: &str| format!("{APP}allowed_origins = [\"{origin}\"]\n");
    let (line, message) = problem(&origin("https://example.com/app"));
    assert_eq!(line, Some(5));
    assert!(message.contains("allowed_origins"), "{message}");
    assert!(message.contains("https://example.com/app"), "{message}");
    assert!(File::parse(&origin("https://example.com:8443/")).is_ok());
    for key in ["a/b", "a?b", "a#b"] {
        let (line, message) = problem(&APP.replace("\"k\"", &format!("{key:?}")));
        assert_eq!(line, Some(3));
        assert!(message.contains("/app/KEY"), "{message}");
    }
    // Browsers encode these in the path.
    for key in ["a b", "ä"] {
        let file = APP.replace("\"k\"", &format!("{key:?}"));
        assert!(File::parse(&file).is_ok(), "{key}");
    }
    for pattern in ["", "private-chat-*", "presence-x"] {
        let (line, message) = problem(&format!("\n[[namespaces]]\nmatch = \"{pattern}\"\n"));
        assert_eq!(
            (line, message.contains("namespaces[0].match")),
            (Some(3), true),
            "{message}"
        );
    }
    let stranger = format!("{APP}[[namespaces]]\nmatch = \"*\"\napp = \"nobody\"\n");
    assert!(problem(&stranger).1.contains("nobody"));
}

#[test]
fn contradictory_standby_settings_are_refused() {
    let namespace = |settings: &str| format!("\n[[namespaces]]\nmatch = \"x-*\"\n{settings}");
    let both = namespace("standby = \"require\"\nack = \"owner\"\n");
    let (line, message) = problem(&both);
    assert_eq!(line, Some(5));
    assert!(message.contains("leave out one"), "{message}");
    let standby = |settings: &str| {
        let file = File::parse(&format!("{APP}{}", namespace(settings)));
        let namespaces = Dev::from_file(&file.expect("accepted"))
            .unwrap()
            .namespaces();
        namespaces
            .rules(&proto::channel::ChannelKey {
                app: "a".parse().unwrap(),
                channel: "x-1".parse().unwrap(),
            })
            .standby
    };
    assert_eq!(standby("ack = \"owner\""), Standby::None);
    assert_eq!(
        standby("ack = \"owner\"\nstandby = \"prefer\""),
        Standby::None
    );
    assert_eq!(standby("standby = \"require\""), Standby::Require);
    assert_eq!(standby("ack = \"standby\""), Standby::Prefer);
}

#[test]
fn a_namespace_can_count_members() {
    let text =
        |presence: &str| format!("[[namespaces]]\nmatch = \"live-*\"\npresence = \"{presence}\"\n");
    let presence = |value: &str| {
        let file = File::parse(&text(value)).expect("accepted");
        let namespaces = Dev::from_file(&file).unwrap().namespaces();
        namespaces
            .rules(&proto::channel::ChannelKey {
                app: "a".parse().unwrap(),
                channel: "presence-live-1".parse().unwrap(),
            })
            .presence
    };
    assert_eq!(presence("count"), Some(Presence::Count));
    assert_eq!(presence("list"), Some(Presence::List));
    let (line, message) = problem(&text("number"));
    assert_eq!(line, Some(3));
    assert!(message.contains("count"), "{message}");
}

#[test]
fn secrets_appear_in_no_message_and_no_printout() {
    for broken in [
        format!("{APP}x"),
        format!("{APP}x = 1"),
        format!("{APP}{APP}"),
        APP.replace("\"hunter2\"", "\"hunter2"),
        APP.replace("\"hunter2\"", "hunter2"),
        APP.replace("\"hunter2\"", "[\"hunter2\"]"),
        "bus = \"nats://u:hunter2\"".into(),
        "bus = \"hunter2@a\"".into(),
        "bus = [[\"nats://u:hunter2@a\"]]".into(),
        "bus = [\"nats://u:hunter2\"]".into(),
        "bus = 1.5".into(),
        "bus = { url = \"nats://u:hunter2@a\" }".into(),
    ] {
        let (_, message) = problem(&broken);
        assert!(!message.contains("hunter2"), "{message}");
    }
    for broken in [
        APP.replace("\"hunter2\"", "998877.5"),
        APP.replace("\"hunter2\"", "998_877"),
        "\n\n\nbus = 998877".into(),
    ] {
        let (line, message) = problem(&broken);
        assert_eq!(
            (line, message.contains("998877")),
            (Some(4), false),
            "{message}"
        );
    }
    let text = format!("bus = \"nats://u:hunter2@a,nats://b\"\n{APP}");
    let config = Gateway::from_file(&File::parse(&text).expect("accepted")).unwrap();
    let printed = to_toml(&config).unwrap();
    assert!(!printed.contains("hunter2"), "{printed}");
    assert!(!format!("{config:?}").contains("hunter2"), "{config:?}");
    assert!(
        printed.contains("secret = \"***\"") && printed.contains("bus = \"nats://***@a,nats://b\""),
        "{printed}"
    );
    assert_eq!(config.bus.servers.expose(), "nats://u:hunter2@a,nats://b");
}

/// A number can be in quotes, a text can be a number, and values can have units and white
/// space.
#[test]
fn values_are_read_as_people_write_them() {
    let text = "\u{feff}listen = \" 127.0.0.1:1 \"\r\nadmin = 9602\r\nworkers = \"2\"\r\nlog = \"JSON\"\r\n\
        activity_timeout_s = \"2m\"\r\noutbox_age_max_s = 30.0\r\noutbox_bytes_max = \"128k\"\r\n\
        tls_cert = \" a.crt\\n\"\r\ntls_key = \"a.key \"\r\nadmin_token_file = \"\"\r\nname = 7\r\n\
        witness = \"yes\"\r\njoin = \"a:1, b:2\"\r\ntrusted_proxies = [\"10.0.0.0/8\", \"fd00::1\"]\r\n\
        bus = [\"nats://a\", \"nats://b\"]\r\n\
        [[apps]]\r\nid = 12\r\nkey = 12345\r\nsecret = 998877\r\nclient_events = 1\r\n\
        allowed_origins = \"https://a.example, b.example\"\r\npayload_bytes_max = \"64 KiB\"\r\n\
        [[apps]]\r\nid = \"b\"\r\nkey = \"k\"\r\nsecret = \"s3cret\\n\"\r\n";
    let file = File::parse(text).unwrap_or_else(|problem| panic!("{problem:?}"));
    let gateway = Gateway::from_file(&file).unwrap();
    assert_eq!(gateway.name.as_str(), "7");
    assert_eq!(gateway.bus.servers.expose(), "nats://a,nats://b");
    assert_eq!(gateway.server.admin, "127.0.0.1:9602".parse().unwrap());
    assert_eq!(gateway.server.operations.admin_token_file, None);
    assert_eq!(gateway.server.operations.log, LogFormat::Json);
    let clients = &gateway.clients;
    assert_eq!((clients.listen.port(), clients.workers), (1, 2));
    assert_eq!(
        (
            clients.connections.activity_timeout_s,
            clients.outbox.age_max.as_secs()
        ),
        (120, 30)
    );
    assert_eq!(clients.outbox.bytes_max, 131_072);
    assert_eq!(file.keys.tls.tls_cert, Some("a.crt".into()));
    assert_eq!(clients.proxies.as_ref().unwrap().0.len(), 2);
    assert_eq!(
        (file.keys.cluster.witness, file.keys.cluster.join.len()),
        (true, 2)
    );
    let [first, second] = &clients.apps[..] else {
        panic!("two apps")
    };
    assert_eq!((first.id.as_str(), &*first.key), ("12", "12345"));
    assert_eq!(first.secret.expose(), "998877");
    assert!(first.client_events);
    assert_eq!(first.allowed_origins.len(), 2);
    assert_eq!(first.payload_bytes_max, 65_536);
    assert_eq!(second.secret.expose(), "s3cret");
}

/// Helm's `toToml` writes all numbers in this form.
#[test]
fn whole_numbers_may_have_a_decimal_point() {
    let text = format!(
        "workers = 3.0\ndrain_per_s = 2e3\noutbox_bytes_total_max = 2.68435456e+08\n{APP}connections_max = 10000.0\n\
         [limits]\nmessages_per_s = 30.0\n[[namespaces]]\nmatch = \"x\"\nhistory_age_s = 60.0\n"
    );
    let file = File::parse(&text).unwrap_or_else(|problem| panic!("{problem:?}"));
    let gateway = Gateway::from_file(&file).unwrap();
    let clients = &gateway.clients;
    assert_eq!((clients.workers, gateway.stopping.drain_per_s), (3, 2_000));
    assert_eq!(clients.outbox.total_bytes_max, 268_435_456);
    assert_eq!(clients.apps[0].connections_max, 10_000);
    assert_eq!(clients.limits.messages_per_s, 30);
    assert_eq!(file.sections.namespaces[0].history_age_s, 60);
    for (text, key) in [
        ("\nworkers = 30.5", "workers"),
        ("\nactivity_timeout_s = 30.5", "activity_timeout_s"),
        ("[limits]\nmessages_per_s = 30.5", "limits.messages_per_s"),
    ] {
        let (line, message) = problem(text);
        let start = format!("{key}: \"30.5\": expected a whole number");
        assert!(message.starts_with(&start), "{message}");
        assert_eq!(line, Some(2));
    }
}

/// Flags as they are typed.
fn flags<C: Config>(typed: &[&str]) -> Flags<C> {
    let command = Flags::<C>::augment_args(Command::new("dunlin").no_binary_name(true));
    let matches = command.try_get_matches_from(typed).expect("valid flags");
    Flags::from_arg_matches(&matches).expect("valid flags")
}

#[test]
fn the_main_runtime_has_threads_by_workers_and_cores() {
    let cores = workers(0);
    assert_eq!((threads(1), threads(2)), (1, 1));
    let of_cores = if cores > 2 { cores } else { 1 };
    assert_eq!((threads(0), threads(64)), (of_cores, of_cores.min(64)));
    assert_eq!(
        (threads_beside_workers(1), threads_beside_workers(2)),
        (1, 1)
    );
    assert_eq!(threads_beside_workers(0), (cores / 2).max(1));
}

#[test]
fn dev_apps_from_flags_get_the_dev_defaults() {
    let typed = ["--app", "shop:k:s\nchat:l:t"];
    let apps = Dev::resolve(&flags(&typed)).unwrap().clients.apps;
    assert_eq!(apps.len(), 2);
    assert!(apps.iter().all(|app| app.client_events));
    let apps = Gateway::resolve(&flags(&typed)).unwrap().clients.apps;
    assert!(apps.iter().all(|app| !app.client_events));
}

#[test]
fn flags_overrule_the_file_and_replace_its_apps() {
    let file = std::env::temp_dir().join(format!("dunlin-config-{}.toml", std::process::id()));
    let text = format!(
        "listen = \"127.0.0.1:1\"\nadmin = \"127.0.0.1:2\"\nbus = \"nats://b\"\njoin = [\"a:1\"]\n\
         witness = true\n{NODE}{APP}"
    );
    std::fs::write(&file, text).unwrap();
    let config = ["--config", file.to_str().unwrap()];
    let clients = ["--listen", "127.0.0.1:3", "--app", "b:l:t"];
    let bus = ["--cluster", "c"];
    let dev = Dev::resolve(&flags(&[&config[..], &clients].concat()));
    let of_gateway = [&config[..], &clients, &bus, &["--drain-per-s", "7"]];
    let gateway = Gateway::resolve(&flags(&of_gateway.concat()));
    let of_node = [&config[..], &bus, &["--join", "b:2", "--witness=false"]];
    let node = Node::resolve(&flags(&of_node.concat()));
    std::fs::remove_file(file).unwrap();
    let gateway = gateway.unwrap();
    assert_eq!(
        (
            gateway.stopping.drain_window_s,
            gateway.stopping.drain_per_s
        ),
        (10, 7)
    );
    for clients in [dev.unwrap().clients, gateway.clients] {
        assert_eq!(clients.listen.port(), 3);
        assert_eq!(clients.apps.len(), 1);
        assert_eq!(clients.apps[0].id.as_str(), "b");
    }
    let node = node.unwrap();
    assert_eq!(node.server.admin.port(), 2);
    assert_eq!(node.bus.cluster.as_str(), "c");
    assert_eq!(node.bus.servers.expose(), "nats://b");
    assert_eq!(node.cluster.join, ["b:2".parse().unwrap()]);
    assert!(!node.cluster.witness);
}

#[test]
fn an_open_admin_address_needs_tokens() {
    let dev = |admin: &str| {
        let failure = Dev::resolve(&flags(&["--admin", admin])).unwrap_err();
        assert_eq!(failure.exit, Exit::Config);
        failure.error.to_string()
    };
    assert!(dev("0.0.0.0:9601").contains("--admin-token-file"));
    assert!(dev("127.0.0.1:6001").contains("both"));
    assert!(
        node("admin = \"0.0.0.0:1\"")
            .unwrap_err()
            .contains("--admin-token-file")
    );
}

#[test]
fn each_command_has_its_own_defaults() {
    let file = File::parse(&format!("{NODE}{APP}")).expect("one file for all");
    let dev = Dev::from_file(&file).unwrap();
    assert_eq!(dev.clients.listen, Dev::default_listen());
    assert_eq!(dev.server.admin, "127.0.0.1:9601".parse().unwrap());
    let gateway = Gateway::from_file(&file).unwrap();
    assert_eq!(gateway.clients.listen, "0.0.0.0:6001".parse().unwrap());
    assert_eq!(gateway.server.admin, "127.0.0.1:9601".parse().unwrap());
    assert_eq!(gateway.bus.servers.expose(), "nats://127.0.0.1:4222");
    assert_eq!(gateway.bus.cluster.as_str(), "dunlin");
    assert_eq!(gateway.name.as_str(), "n");
    let node = Node::from_file(&file).unwrap();
    assert_eq!(node.server.admin, "127.0.0.1:9611".parse().unwrap());
    assert_eq!(node.cluster.quic, "127.0.0.1:7601".parse().unwrap());
    assert_eq!(
        node.cluster.quic_advertise.unwrap().to_string(),
        "127.0.0.1:7601",
        "as quic"
    );
    assert_eq!(
        (node.cluster.zone.as_str(), node.cluster.witness),
        ("", false)
    );
    assert_eq!(node.stopping.drain_timeout_s, 20);
}

#[test]
fn processes_are_named_after_their_host() {
    let gateway = |listen: &str| {
        let file = File::parse(&format!("listen = \"127.0.0.1:{listen}\"\n{APP}"));
        let gateway = Gateway::from_file(&file.expect("accepted")).unwrap();
        gateway.name.as_str().to_owned()
    };
    let host = environment::node_name().expect("this host has a name");
    assert_eq!(gateway("7000"), format!("{host}-7000"));
    assert_eq!(gateway("0"), format!("{host}-{}", std::process::id()));
    let file = File::parse("data = \"d\"\ncerts = \"c\"").expect("accepted");
    assert_eq!(Node::from_file(&file).unwrap().name, host);
}

#[test]
fn missing_setting_is_reported_with_its_flag() {
    let missing = |text: &str| {
        let file = File::parse(text).expect("accepted");
        Node::from_file(&file).unwrap_err()
    };
    assert!(missing("certs = \"c\"").contains("--data"));
    assert!(missing("data = \"d\"").contains("--certs"));
    assert!(missing("data = \"\"\ncerts = \"c\"").contains("--data"));
    let long = File::parse(&NODE.replace("\"n\"", "\"n-\"")).expect("accepted");
    assert!(Node::from_file(&long).unwrap_err().contains("certificate"));
}

#[test]
fn advertised_address_is_reachable() {
    let any = node("quic = \"0.0.0.0:7601\"").unwrap_err();
    assert!(any.contains("--quic-advertise"), "{any}");
    assert!(node("quic = \"[::]:0\"").is_err());
    assert!(node("quic_advertise = \"0.0.0.0:7601\"").is_err());
    let named = node("quic = \"0.0.0.0:7601\"\nquic_advertise = \"n.example:1\"").unwrap();
    assert_eq!(
        named.cluster.quic_advertise.unwrap().to_string(),
        "n.example:1"
    );
    let bound = node("quic = \"127.0.0.1:0\"").unwrap();
    assert_eq!(bound.cluster.quic_advertise, None, "known when it is bound");
}

/// Reading the output of `dunlin config` gives the same configuration, except for masked
/// secrets.
#[test]
fn printouts_are_configuration_files() {
    let text = format!(
        "join = [\"a:1\", \"[::1]:2\"]\nbootstrap_expect = 3\nzone = \"z\"\nquic = \"127.0.0.1:0\"\n\
         {NODE}{APP}[[namespaces]]\nmatch = \"x\"\n"
    );
    let file = File::parse(&text).expect("accepted");
    let again =
        |text: &str| File::parse(text).unwrap_or_else(|problem| panic!("{problem:?}: {text}"));
    let printed = to_toml(&Dev::from_file(&file).unwrap()).unwrap();
    assert_eq!(
        to_toml(&Dev::from_file(&again(&printed)).unwrap()).unwrap(),
        printed
    );
    let printed = to_toml(&Gateway::from_file(&file).unwrap()).unwrap();
    assert_eq!(
        to_toml(&Gateway::from_file(&again(&printed)).unwrap()).unwrap(),
        printed
    );
    let printed = to_toml(&Node::from_file(&file).unwrap()).unwrap();
    assert_eq!(
        to_toml(&Node::from_file(&again(&printed)).unwrap()).unwrap(),
        printed
    );
}

/// Each key is used by a command, has a description, and has the flag that the page
/// describes.
#[test]
fn every_key_is_explained_and_used() {
    let page = reference::page();
    for key in advice::top_level_keys() {
        let start = format!("| `{key}` | ");
        let row = page.lines().find(|line| line.starts_with(&start));
        let cells: Vec<&str> = row
            .unwrap_or_else(|| panic!("{key} has a row"))
            .split(" | ")
            .collect();
        assert_eq!(cells.len(), 6, "{cells:?}");
        assert!(cells[1..5].iter().any(|cell| *cell != "–"), "{cells:?}");
        assert!(cells[5].len() > 5, "{cells:?}");
        for (command, cell) in ["dev", "server", "gateway", "node"]
            .into_iter()
            .zip(&cells[1..5])
        {
            assert_eq!(
                has_flag(command, key),
                *cell != "–" && !["limits", "namespaces"].contains(&key),
                "{command}: {key}"
            );
        }
    }
}

/// Whether a command has the flag and the variable for a key.
fn has_flag(command: &str, key: &str) -> bool {
    let add_flags = match command {
        "dev" => Flags::<Dev>::augment_args,
        "server" => Flags::<Single>::augment_args,
        "gateway" => Flags::<Gateway>::augment_args,
        _ => Flags::<Node>::augment_args,
    };
    let command = add_flags(Command::new("dunlin"));
    let flag = match key {
        "apps" => "app".to_owned(),
        key => key.replace('_', "-"),
    };
    let variable = format!("DUNLIN_{}", key.to_ascii_uppercase());
    command.get_arguments().any(|argument| {
        argument.get_long() == Some(flag.as_str())
            && argument.get_env() == Some(std::ffi::OsStr::new(&variable))
    })
}

#[test]
fn namespaces_have_the_documented_defaults() {
    let file = File::parse(&format!(
        "{APP}[[namespaces]]\nmatch = \"chat-*\"\nhistory_age_s = 60\n"
    ));
    let namespaces = Dev::from_file(&file.expect("accepted"))
        .unwrap()
        .namespaces();
    let key = |channel: &str| proto::channel::ChannelKey {
        app: "a".parse().unwrap(),
        channel: channel.parse().unwrap(),
    };
    assert_eq!(
        namespaces.rules(&key("private-chat-1")).history.age,
        Duration::from_secs(60)
    );
    assert_eq!(
        namespaces
            .rules(&key("private-chat-1"))
            .history
            .publications,
        256
    );
    assert_eq!(
        namespaces.rules(&key("news")).history,
        &HistoryLimits::default()
    );
}

#[test]
fn total_outbox_limit_is_at_least_that_of_one_client() {
    let outbox = |text: &str| {
        let dev = Dev::from_file(&File::parse(text).expect("a file"));
        dev.map(|dev| dev.clients.outbox.total_bytes_max)
    };
    assert_eq!(outbox(""), Ok(256 * 1_024 * 1_024));
    assert_eq!(outbox("outbox_bytes_max = 300000000"), Ok(300_000_000));
    let refused = outbox("outbox_bytes_total_max = 100000").unwrap_err();
    assert!(refused.contains("1048576"), "{refused}");
}

#[test]
fn a_flag_outside_its_range_keeps_its_exit_code() {
    for flag in [
        "--workers=65",
        "--activity-timeout-s=0",
        "--outbox-age-max-s=0",
    ] {
        let command = Flags::<Gateway>::augment_args(Command::new("dunlin").no_binary_name(true));
        assert!(command.try_get_matches_from([flag]).is_err(), "{flag}");
    }
    for flag in [
        "--drain-per-s=0",
        "--http-idle-timeout-s=0",
        "--send-buffer-bytes=1",
    ] {
        let failure = Gateway::resolve(&flags(&[flag])).unwrap_err();
        assert_eq!(failure.exit, Exit::Config, "{flag}");
    }
}

#[test]
fn a_stored_app_needs_the_format_of_its_latest_key() {
    let needed = |keys: &str| {
        let file = File::parse(&format!("{APP}{keys}")).expect(keys);
        let (format, key) = file.sections.apps[0].needed_format()?;
        Some((format as u8, key))
    };
    let issuer = "[[apps.issuers]]\nissuer = 'i'\nsecret = 's'\n";
    let proxy = "[apps.centrifuge.proxies.p]\nurl = 'http://a'\n";
    assert_eq!(
        needed("connections_max = 1\nmembers_are_users = false"),
        None
    );
    for (keys, format, key) in [
        (issuer, 2, "issuers"),
        (
            &format!("{issuer}audience = ['a']"),
            3,
            "a list in audience",
        ),
        (proxy, 2, "centrifuge"),
        (&format!("{proxy}direct = true"), 3, "direct"),
        ("centrifuge = false", 3, "a boolean in centrifuge"),
        ("bare_paths = false", 3, "bare_paths"),
        ("revocable_for_s = 1\nlisted_max = 0", 4, "listed_max"),
    ] {
        assert_eq!(needed(keys), Some((format, key)), "{keys}");
    }
}

#[test]
fn an_empty_value_is_not_set_unless_it_would_turn_something_off() {
    let empty = node("drain_timeout_s = ''\nquic = ' '\nlimits = []").unwrap();
    assert_eq!(empty.stopping.drain_timeout_s, 20);
    assert_eq!(empty.cluster.quic.port(), 7601);
    for key in ["durable", "rebalance", "limits"] {
        assert!(problem(&format!("{key} = ''")).1.starts_with(key));
    }
}
