//! The bars of the Centrifuge protocol. Dunlin and Centrifugo get the same clients and requests,
//! keep the same history, recover all subscriptions, and check the same keys.

use anyhow::Result;
use cluster_tests::process::Dev;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::arguments::Arguments;
use crate::centrifugo::Centrifugo;
use crate::turns::Limit::{LeastTimes, Most, Times};
use crate::turns::{self, CPU, CPU_PER_CLIENT, Load, MEMORY, P99, RATE};

pub(crate) const CONFIG_OF_DUNLIN: &str = include_str!("centrifuge.toml");

/// A server and its clients. Users speak JSON and show a token each; the others are anonymous.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Variant {
    Json,
    CentrifugoJson,
    Protobuf,
    CentrifugoProtobuf,
    Users,
    CentrifugoUsers,
}

use Variant::{CentrifugoJson, CentrifugoProtobuf, CentrifugoUsers, Json, Protobuf, Users};

pub(crate) async fn run(arguments: &Arguments) -> Result<bool> {
    let clients = arguments.clients.unwrap_or(10_000);
    let timed = format!("--seconds {} --no-floor", arguments.seconds.unwrap_or(10));
    let tenth = clients.div_ceil(10);
    let with_users = &[Json, CentrifugoJson, Users, CentrifugoUsers];
    let loads = [
        Load {
            name: "fanout",
            arguments: format!("fanout --subscribers {clients} --rate 5 {timed}"),
            variants: &[Json, CentrifugoJson, Protobuf, CentrifugoProtobuf],
            figures: &[CPU, P99],
            bars: &[
                (CPU, Json, Times(0.6, CentrifugoJson)),
                (CPU, Protobuf, Times(0.6, CentrifugoProtobuf)),
            ],
        },
        Load {
            name: "many",
            arguments: format!("many --channels {tenth} --followers 10 --rate {tenth} {timed}"),
            variants: &[Json, CentrifugoJson],
            figures: &[CPU, P99],
            bars: &[(CPU, Json, Times(0.7, CentrifugoJson))],
        },
        Load {
            name: "idle",
            arguments: format!("idle --connections {clients} --channels {tenth} --wait 0"),
            variants: with_users,
            figures: &[MEMORY],
            bars: &[
                (MEMORY, Json, Most(4_096.0)),
                (MEMORY, Users, Most(4_096.0)),
            ],
        },
        Load {
            name: "recover",
            arguments: format!("recover --connections {clients} --channels {tenth} --missed 20"),
            variants: with_users,
            figures: &[RATE, CPU_PER_CLIENT],
            bars: &[
                (RATE, Json, LeastTimes(1.5, CentrifugoJson)),
                (RATE, Users, LeastTimes(1.5, CentrifugoUsers)),
            ],
        },
    ];
    turns::run(arguments, &loads, "target/bars-centrifuge.json", measure).await
}

async fn measure(mut bench: Command, variant: Variant) -> Result<Option<Value>> {
    match variant {
        Json | CentrifugoJson => bench.arg("--protocol=centrifugo"),
        Protobuf | CentrifugoProtobuf => bench.arg("--protocol=centrifugo-protobuf"),
        Users | CentrifugoUsers => {
            bench.args(["--protocol=centrifugo", "--centrifuge-secret=token-secret"])
        }
    };
    let (dunlin, centrifugo);
    let (address, pid) = match (variant, Centrifugo::program()) {
        (Json | Protobuf | Users, _) => {
            dunlin = Dev::start_configured(CONFIG_OF_DUNLIN, &[]).await?;
            (&dunlin.clients, dunlin.pid())
        }
        (_, Some(program)) => {
            centrifugo = Centrifugo::start(&program, config_of_centrifugo()).await?;
            (&centrifugo.address, centrifugo.pid)
        }
        (_, None) => return Ok(None),
    };
    bench.args(["--url", address, "--pid", &pid.to_string()]);
    turns::report(&mut bench).await.map(Some)
}

pub(crate) fn config_of_centrifugo() -> Value {
    json!({
        "client": {
            "allow_anonymous_connect_without_token": true,
            "token": { "hmac_secret_key": "token-secret" },
        },
        "http_api": { "key": "app-secret" },
        "channel": { "without_namespace": {
            "allow_subscribe_for_client": true,
            "allow_subscribe_for_anonymous": true,
            "force_recovery": true,
        } },
    })
}
