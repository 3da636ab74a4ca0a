//! `dunlin reference PAGE`: generates the pages of docs/reference from the code. A test
//! fails when a page is stale.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::Arc;

use clap::{Args, Command, ValueEnum};
use dunlin_admin::telemetry::{self, Exporter};
use dunlin_config::exit::{Exit, Failure};
use gateway::protocol::CloseReason;
use gateway::protocol::centrifuge::codes::{Code, MEANINGS};
use gateway::protocol::pusher::close;
use prometheus::Registry;
use prometheus::proto::{MetricFamily, MetricType};
use proto::app::{App, Apps};
use proto::error::ErrorCode;
use proto::time::UnixTime;
use runtime::{BusHandle, MemoryBus};

#[derive(Debug, Args)]
pub(crate) struct Options {
    page: Page,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Page {
    Cli,
    Config,
    Metrics,
    Errors,
    Conditions,
}

pub(crate) fn run(options: &Options, command: Command) -> Result<(), Failure> {
    let page = match options.page {
        Page::Cli => cli(command),
        Page::Config => dunlin_config::reference::page(),
        Page::Metrics => metrics().map_err(|error| Exit::Software.with(error))?,
        Page::Errors => errors(),
        Page::Conditions => conditions(),
    };
    print!("{page}");
    Ok(())
}

fn cli(command: Command) -> String {
    let mut page = String::from("# Command line\n");
    let mut command = command.term_width(100);
    command.build();
    help(&mut page, &mut command, "dunlin");
    page.push_str("\n## Exit codes\n\nThe codes follow sysexits(3), except for 1.\n\n| code | meaning |\n|---|---|\n| 0 | Success. |\n");
    for exit in Exit::ALL {
        let _ = writeln!(page, "| {} | {} |", exit as u8, exit.meaning());
    }
    page.push_str("| 128 + n | The command was ended by signal n, for example 130 after Ctrl-C. A server that stops after a signal returns 0. |\n");
    page
}

fn help(page: &mut String, command: &mut Command, path: &str) {
    let text = command.render_long_help().to_string();
    let lines: Vec<&str> = text.lines().map(str::trim_end).collect();
    let _ = write!(
        page,
        "\n## {path}\n\n```text\n{}\n```\n",
        lines.join("\n").trim_end()
    );
    for sub in command.get_subcommands_mut() {
        // The commands of `dunlin config` have the same flags as the server commands.
        if !sub.is_hide_set() && sub.get_name() != "help" && path != "dunlin config" {
            let path = format!("{path} {}", sub.get_name());
            help(page, sub, &path);
        }
    }
}

fn metrics() -> Result<String, prometheus::Error> {
    let bus: BusHandle = Arc::new(MemoryBus::default());
    let id = "app-id"
        .parse()
        .map_err(|_| prometheus::Error::Msg("the example id is valid".into()))?;
    let apps = Apps::new([App::new(id, "app-key", "app-secret")]);
    let registries = [
        telemetry::registry_of("gateway")?,
        telemetry::registry_of("node")?,
    ];
    let gateway = gateway::Metrics::register(&registries[0], bus.name(), &apps)?;
    let node = node::Metrics::register(&registries[1], bus.name())?;
    let workers = [("gateway", 1), ("node", 1)];
    let exporter = Exporter::new(registries.into(), bus, &workers, crate::COMMIT)?;
    let mut page = String::from(
        "# Metrics\n\nThe admin address serves these metrics at `/metrics`, in the Prometheus text format. A new process exposes every metric \
         of this table, with 0 for each value of a closed label set. Metrics with a `shard` label appear when the process owns a shard. \
         The values of `app` and `endpoint` come from the configuration. No label contains a channel, a user or the address of a client. \
         `dunlin server`, `dunlin mastodon` and `dunlin dev`, which are gateway and node in one process, add the label `role`.\n\n\
         | name | type | labels | meaning |\n|---|---|---|---|\n",
    );
    let fresh = exporter.families();
    let of_shards = node::SHARD_FAMILIES.iter().map(|family| {
        (
            family.name,
            row(family.name, family.kind(), "`role`, `shard`", family.help),
        )
    });
    let others = fresh.iter().map(|family| (family.name(), row_of(family)));
    page.extend(BTreeMap::from_iter(of_shards.chain(others)).into_values());
    let cluster = Registry::new();
    node::ClusterMetrics::register(&cluster)?;
    page.push_str(
        "\n## Nodes of a cluster\n\n`dunlin node` also exposes these metrics.\n\n\
         | name | type | labels | meaning |\n|---|---|---|---|\n",
    );
    rows(&mut page, &cluster.gather());
    node.presence_members.with_label_values(&["app-id"]);
    node.jobs.add_endpoint("app-id", "backend");
    gateway.set_certificate_expiry(runtime::pem::Expiry {
        at: UnixTime(0),
        lifetime: std::time::Duration::ZERO,
    });
    gateway.key_set_age.with_label_values(&["app-id", "issuer"]);
    let mut later = exporter.families();
    later.retain(|family| fresh.iter().all(|known| known.name() != family.name()));
    page.push_str(
        "\n## Metrics that appear later\n\nA new process does not expose these metrics. They \
         appear with the first value for an `app` or an `endpoint`, or with the first \
         certificate.\n\n| name | type | labels | meaning |\n|---|---|---|---|\n",
    );
    rows(&mut page, &later);
    let mastodon = Registry::new();
    gateway::protocol::mastodon::Metrics::register(&mastodon)?;
    node::feed::Metrics::register(&mastodon)?;
    page.push_str(
        "\n## Mastodon\n\nWith `--mastodon`, nodes expose the metrics about Redis, and gateways \
         the others. Gateways also expose the lag of their workers as \
         `nodejs_eventloop_lag_seconds`, with p50, p90 and p99.\n\n| name | type | labels | \
         meaning |\n|---|---|---|---|\n",
    );
    rows(&mut page, &mastodon.gather());
    Ok(page)
}

fn rows(page: &mut String, families: &[MetricFamily]) {
    page.extend(families.iter().map(row_of));
}

fn row_of(family: &MetricFamily) -> String {
    row(family.name(), kind(family), &labels(family), family.help())
}

fn row(name: &str, kind: &str, labels: &str, help: &str) -> String {
    format!(
        "| `{name}` | {kind} | {labels} | {} |\n",
        help.replace('|', "\\|")
    )
}

fn kind(family: &MetricFamily) -> &'static str {
    match family.get_field_type() {
        MetricType::COUNTER => "counter",
        MetricType::GAUGE => "gauge",
        MetricType::HISTOGRAM => "histogram",
        MetricType::SUMMARY => "summary",
        MetricType::UNTYPED => "untyped",
    }
}

fn labels(family: &MetricFamily) -> String {
    let metrics = family.get_metric().iter();
    let names: BTreeSet<String> = metrics
        .flat_map(|metric| {
            metric
                .get_label()
                .iter()
                .map(|label| format!("`{}`", label.name()))
        })
        .collect();
    names.into_iter().collect::<Vec<_>>().join(", ")
}

fn conditions() -> String {
    let mut page = String::from(
        "# Conditions\n\nA [condition](../operating/dashboard.md#conditions) is a problem that lasts and needs a person. It is shown when it has lasted for the time in `after`. \
         A condition without an alert is covered by the general ones.\n\n\
         | condition | impact | after | meaning | first step | alert |\n|---|---|---|---|---|---|\n",
    );
    let mut kinds: Vec<_> = runtime::conditions::kinds().collect();
    kinds.sort_by_key(|kind| (kind.impact, kind.name));
    for kind in kinds {
        let _ = writeln!(
            page,
            "| `{}` | {} | {} s | {}. | {} | {} |",
            kind.name,
            kind.impact.as_str(),
            kind.grace.as_secs(),
            kind.summary,
            kind.step,
            kind.alert.unwrap_or_default()
        );
    }
    page
}

fn errors() -> String {
    let mut page = String::from(
        "# Errors\n\n## HTTP\n\nError responses of the client address are JSON with `error` (for people), `code` (for programs) and `status`. If a publication \
         was not accepted for all of its channels, the response also lists the channels in `accepted` and `failed`. For a batch, `failed_events` lists the positions of the failed events. \
         Responses with status 429 and 503 have a `Retry-After` header. Health checks of load balancers get plain text.\n\n\
         | code | status | meaning | what to do |\n|---|---|---|---|\n",
    );
    for code in ErrorCode::ALL {
        let _ = writeln!(
            page,
            "| `{code}` | {} | {} | {} |",
            code.http_status(),
            code.meaning().trim(),
            code.remedy()
        );
    }
    page.push_str(
        "\n## WebSocket\n\nBefore the server closes a connection, it sends a `pusher:error` event \
         with the code, then a close frame with the same code. These `pusher:error` events do not \
         close the connection:\n\n- code `null` or 4301: a message was refused, such as a client \
         event, or a message over the rate limit;\n- code 4009 with the message that signing in \
         was refused;\n- code 4302: the watchlist is too long.\n\nA refused subscription gets a \
         `pusher:subscription_error` event with `type`, `error` and `status`: `AuthError` has \
         status 401, or 403 if a token or a namespace does not allow it; `InvalidChannel`, \
         `InvalidRewind`, `InvalidUser` and `LimitReached` have 400, or 429 if the client \
         subscribes too fast, or 403 if the channel is full.\n\n| code | meaning |\n|---|---|\n",
    );
    for reason in CloseReason::ALL {
        if let Some(meaning) = close::meaning(reason) {
            let _ = writeln!(page, "| {} | {meaning} |", close::code(reason));
        }
    }
    page.push_str(
        "\n## Centrifuge\n\nCodes below 2000 are errors in the reply to a command or a method of \
         the server API. Those below 3000 end a subscription, and the others the connection. SDKs \
         subscribe again from 2500 on, and connect again below 3500. Proxies and the server API \
         can choose further codes.\n\n| code | words | meaning |\n|---|---|---|\n",
    );
    for (Code(code, words), meaning) in MEANINGS {
        let _ = writeln!(page, "| {code} | {words} | {meaning} |");
    }
    page
}
