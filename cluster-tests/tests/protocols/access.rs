//! The rules below all protocols: the tables of access and of behaviour, one user, one outcome, and the account of work.
//! The tests are in `clients/access`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use cluster_tests::client::Pusher;
use cluster_tests::cluster::Cluster;
use cluster_tests::memory::{Cgroup, check_peak};
use cluster_tests::nats::{self, Folder, free_address};
use cluster_tests::process::{Dev, binary, command_of, is_debug_build, older_or_skip};
use cluster_tests::single::Single;
use cluster_tests::verify::{is_soak, times};
use cluster_tests::{pace, referee, skipped};

use crate::protocols::clients::run_node_test;
use crate::storage::upgrade::format_of_program;

const APPS: &str = include_str!("../../clients/access/apps.toml");
const REVOCABLE: &str = include_str!("../../clients/access/revocable.toml");
const BEHAVIOUR: &str = include_str!("../../clients/access/behaviour.txt");
const OF_ACCESS: &str = "access/table.test.mjs";
const OF_BEHAVIOUR: &str = "access/behaviour.test.mjs";
const OF_FILE: &str = "plain,events,migrated,proxied";
const NODES: [&str; 3] = ["n1", "n2", "n3"];

fn namespaces_of(file: &str) -> &str {
    file.split("[[apps]]").next().unwrap_or_default()
}

/// The file for both tables. A row of that of behaviour is known by the number of its line.
fn for_both_tables() -> String {
    let mut namespaces = namespaces_of(APPS).to_owned();
    let mut apps = APPS[namespaces.len()..].to_owned();
    for (number, line) in (1..).zip(BEHAVIOUR.lines()) {
        let cells = Vec::from_iter(line.split('|').map(str::trim));
        let settings = cells.get(2).unwrap_or(&"").replace(" & ", "\n");
        match cells.get(1).copied() {
            Some("namespace") => {
                namespaces += &format!("[[namespaces]]\nmatch = '*row{number}.*'\n{settings}\n");
            }
            Some("app") => apps.extend(["pusher", "centrifuge", "stream"].map(|protocol| {
                let id = format!("row{number}-{protocol}");
                format!(
                    "[[apps]]\nid = '{id}'\nkey = '{id}-key'\nsecret = '{id}-secret'\n{settings}\n"
                )
            })),
            _ => {}
        }
    }
    namespaces + &apps
}

/// The command of a test, with another program.
fn of_program(program: &Path, command: &tokio::process::Command) -> tokio::process::Command {
    command_of(program, command.as_std().get_args())
}

/// The value of a variable that tells the tests whether a program is version 0.2.0.
async fn is_0_2_0(program: &Path) -> Result<&'static str> {
    let format = format_of_program(program).await?;
    Ok(if format == 2 { "1" } else { "" })
}

/// The variables that tell the tests which version serves their clients.
async fn version_of(program: &Path) -> Result<[(&'static str, &'static str); 2]> {
    let is_before_0_4_0 = format_of_program(program).await? < 4;
    Ok([
        ("IS_0_2_0", is_0_2_0(program).await?),
        ("IS_BEFORE_0_4_0", if is_before_0_4_0 { "1" } else { "" }),
    ])
}

/// The earlier version, for a test that needs the flaws of 0.2.0.
async fn version_0_2_0_or_skip() -> Result<Option<PathBuf>> {
    match older_or_skip() {
        Some(older) if is_0_2_0(&older).await?.is_empty() => {
            skipped("the earlier version is not 0.2.0");
            Ok(None)
        }
        older => Ok(older),
    }
}

/// Runs a file of tests against a single process. `backend`: where the test answers as its proxies.
async fn against(server: &Dev, file: &str, backend: &str, more: &[(&str, &str)]) -> Result<()> {
    let mut places = vec![
        ("DUNLIN_URL", server.url()),
        ("DUNLIN_ADMIN", server.admin.to_string()),
        ("BACKEND", format!("http://{backend}")),
    ];
    places.extend(more.iter().map(|(name, value)| (*name, value.to_string())));
    run_node_test(file, &places, || server.log()).await
}

/// The programs of a cluster.
#[derive(Clone, Copy)]
struct Programs<'a> {
    nodes: [&'a Path; 3],
    gateways: &'a Path,
}

/// Like [`in_a_cluster_of`], with this version.
async fn in_a_cluster(apps: &str, files: &[&str]) -> Result<()> {
    let programs = Programs {
        nodes: [binary(); 3],
        gateways: binary(),
    };
    in_a_cluster_of(programs, apps, files).await
}

/// Runs files of tests against three nodes and two gateways. If a node is of the earlier version,
/// that version has founded the cluster. Otherwise only the nodes have the namespaces.
async fn in_a_cluster_of(programs: Programs<'_>, apps: &str, files: &[&str]) -> Result<()> {
    let namespaces = namespaces_of(if apps == REVOCABLE { APPS } else { apps });
    let (mut cluster, backend, folder) = (
        Cluster::empty(&NODES).await?,
        free_address()?,
        Folder::new()?,
    );
    let config = folder.file("node.toml", namespaces)?;
    let arguments = ["--config", &config.to_string_lossy()];
    let older = programs.nodes.into_iter().find(|it| *it != binary());
    cluster.binary = older.unwrap_or(binary()).to_owned();
    for name in NODES {
        cluster.add_node(name, &arguments).await?;
    }
    cluster.binary = binary().to_owned();
    for (name, program) in NODES.into_iter().zip(programs.nodes) {
        if older.is_some_and(|older| older != program) {
            cluster.ready().await;
            cluster.protected().await;
            cluster.kill_node(name).await?;
            cluster.add_node(name, &arguments).await?;
        }
    }
    cluster.binary = programs.gateways.to_owned();
    let is_older = older.is_some();
    let apps = apps.replace(namespaces, if is_older { namespaces } else { "" });
    cluster
        .add_gateways_of(&apps.replace("BACKEND", &backend), &["c1", "c2"])
        .await?;
    cluster.protected().await;
    let gateways = ["c1", "c2"].map(|name| cluster.gateway(name));
    let mut places = vec![
        ("DUNLIN_URL", gateways[0].url()),
        ("DUNLIN_URLS", gateways.map(Dev::url).join(",")),
        ("DUNLIN_ADMIN", cluster.node("n1").admin.clone()),
        ("BACKEND", format!("http://{backend}")),
        (
            "APPS",
            if apps == REVOCABLE {
                "revocable"
            } else {
                OF_FILE
            }
            .into(),
        ),
        (
            "HAS_OLDER_NODES",
            is_0_2_0(older.unwrap_or(binary())).await?.into(),
        ),
        ("SHARE", if is_soak() { "" } else { "1" }.into()),
    ];
    let version = version_of(programs.gateways).await?;
    places.extend(version.map(|(name, value)| (name, value.into())));
    for file in files {
        run_node_test(file, &places, || gateways.map(|it| it.log()).concat()).await?;
    }
    Ok(())
}

/// An earlier version has only the table of access.
fn file_for(program: &Path) -> String {
    match program == binary() {
        true => for_both_tables(),
        false => APPS.to_owned(),
    }
}

async fn table_in_a_server(program: &Path, more: &[(&str, &str)]) -> Result<()> {
    let (place, backend) = (Single::new()?, free_address()?);
    let command = place.command(&file_for(program).replace("BACKEND", &backend))?;
    let server = Dev::start_command(of_program(program, &command)).await?;
    // In two runs, so that each stays well within the time of a script.
    for apps in ["plain,events", "migrated,proxied"] {
        let more = [more, &[("APPS", apps)]].concat();
        against(&server, OF_ACCESS, &backend, &more).await?;
    }
    if program == binary() {
        against(&server, OF_BEHAVIOUR, &backend, &[]).await?;
    }
    Ok(())
}

async fn start_dev(program: &Path, folder: &Folder, file: &str) -> Result<Dev> {
    let words = ["dev", "--listen=127.0.0.1:0", "--admin=127.0.0.1:0"];
    let mut command = command_of(program, words);
    command.arg("--config").arg(folder.file("dev.toml", file)?);
    Dev::start_command(command).await
}

async fn table_in_dev(program: &Path, more: &[(&str, &str)]) -> Result<()> {
    let (folder, file, backend) = (Folder::new()?, file_for(program), free_address()?);
    let server = start_dev(program, &folder, namespaces_of(&file)).await?;
    let more = [more, &[("APPS", "app-id")]].concat();
    against(&server, OF_ACCESS, &backend, &more).await?;
    if program == binary() {
        against(&server, OF_BEHAVIOUR, &backend, &[("IS_DEFAULT_APP", "1")]).await?;
        // It has its default app only if the file has none.
        let folder = Folder::new()?;
        let server = start_dev(program, &folder, &file.replace("BACKEND", &backend)).await?;
        against(&server, OF_BEHAVIOUR, &backend, &[]).await?;
    }
    Ok(())
}

#[tokio::test]
async fn the_table_holds_in_a_server() -> Result<()> {
    table_in_a_server(binary(), &[]).await
}

#[tokio::test]
async fn the_table_holds_in_dev() -> Result<()> {
    table_in_dev(binary(), &[("SHARE", if is_soak() { "" } else { "2" })]).await
}

#[tokio::test]
async fn the_table_holds_in_a_cluster() -> Result<()> {
    in_a_cluster(&for_both_tables(), &[OF_ACCESS, OF_BEHAVIOUR]).await
}

#[tokio::test]
async fn the_table_holds_for_revoked_tokens_and_blocked_users() -> Result<()> {
    in_a_cluster(REVOCABLE, &[OF_ACCESS]).await
}

#[tokio::test]
async fn only_the_marked_cells_differ_from_those_of_the_earlier_version() -> Result<()> {
    let Some(older) = older_or_skip() else {
        return Ok(());
    };
    let version = version_of(&older).await?;
    table_in_a_server(&older, &version).await?;
    table_in_dev(&older, &version).await
}

#[tokio::test]
async fn the_table_holds_with_nodes_of_the_earlier_version() -> Result<()> {
    let Some(older) = older_or_skip() else {
        return Ok(());
    };
    let programs = Programs {
        nodes: [&older, &older, binary()],
        gateways: binary(),
    };
    in_a_cluster_of(programs, APPS, &[OF_ACCESS]).await
}

/// An upgrade begins with the nodes. Gateways keep their access holes until they are replaced.
#[tokio::test]
async fn new_nodes_change_no_cell_at_gateways_of_the_earlier_version() -> Result<()> {
    let Some(older) = older_or_skip() else {
        return Ok(());
    };
    let programs = Programs {
        nodes: [binary(), binary(), &older],
        gateways: &older,
    };
    in_a_cluster_of(programs, APPS, &[OF_ACCESS]).await
}

#[tokio::test]
async fn every_way_to_disconnect_ends_a_user_in_all_protocols() -> Result<()> {
    let apps = APPS.replace(
        "id = \"events\"",
        "id = \"events\"\nmembers_are_users = true",
    );
    in_a_cluster(&apps, &["access/users.test.mjs"]).await
}

#[tokio::test]
async fn status_fails_while_all_attempts_at_an_app_are_refused() -> Result<()> {
    crate::protocols::token_clients::with_own_servers("access/outcomes.test.mjs").await
}

#[tokio::test]
async fn a_plain_app_serves_all_protocols_and_says_what_is_off() -> Result<()> {
    crate::protocols::token_clients::with_own_servers("access/plain.test.mjs").await
}

#[tokio::test]
async fn a_passing_failure_of_the_backend_leaves_no_page_deaf() -> Result<()> {
    crate::protocols::token_clients::with_own_servers("tokens/retries.test.mjs").await
}

/// Runs a file of tests that start their own clusters.
async fn with_own_clusters(file: &str, older: Option<&Path>) -> Result<()> {
    let mut places = vec![
        ("DUNLIN_URL", "http://127.0.0.1:0".to_owned()),
        ("NATS_SERVER", nats::binary()?.display().to_string()),
    ];
    places.extend(older.map(|older| ("OLDER_DUNLIN", older.display().to_string())));
    run_node_test(file, &places, String::new).await
}

#[tokio::test]
async fn a_cluster_has_one_table_of_namespaces_and_names_gateways_that_differ() -> Result<()> {
    with_own_clusters("access/cluster.test.mjs", None).await
}

#[tokio::test]
async fn nothing_reaches_a_revoked_token_while_processes_fail() -> Result<()> {
    with_own_clusters("access/revocation-faults.test.mjs", None).await
}

#[tokio::test]
async fn backends_and_operators_revoke_and_clients_return_with_new_tokens() -> Result<()> {
    with_own_clusters("access/revocation.test.mjs", None).await
}

#[tokio::test]
async fn an_upgrade_lists_the_settings_that_will_take_effect() -> Result<()> {
    match version_0_2_0_or_skip().await? {
        Some(older) => with_own_clusters("access/upgrade.test.mjs", Some(&older)).await,
        None => Ok(()),
    }
}

#[tokio::test]
async fn one_chat_runs_in_dev_a_server_a_cluster_and_the_chart() -> Result<()> {
    with_own_clusters("access/shapes.test.mjs", None).await
}

/// The referee's breach while subscribers are refused for 18 s.
async fn breach_with_refused_subscribers(program: &Path) -> Result<Option<String>> {
    let place = Single::new()?;
    let server = Dev::start_command(of_program(program, &place.command("")?)).await?;
    let mut client = Pusher::connect(&server).await?;
    for _ in 0..180 {
        assert!(client.subscribe("private-unsigned").await.is_err());
        pace(Duration::from_millis(100)).await;
    }
    Ok(referee::take_breach())
}

#[tokio::test]
async fn the_referee_accepts_what_status_says_about_refused_subscribers() -> Result<()> {
    assert_eq!(breach_with_refused_subscribers(binary()).await?, None);
    Ok(())
}

#[tokio::test]
async fn the_referee_rejects_the_status_of_the_earlier_version() -> Result<()> {
    if let Some(older) = version_0_2_0_or_skip().await? {
        assert!(breach_with_refused_subscribers(&older).await?.is_some());
    }
    Ok(())
}

#[tokio::test]
async fn random_commands_stay_within_the_memory_and_spare_another_app() -> Result<()> {
    const CAP_MIB: usize = 384;
    /// Half of the 60 clients can have 300 subscriptions, with at most 4 KiB each.
    const SUBSCRIPTIONS_MIB: usize = 30 * 300 * 4 / 1_024;
    const BUDGET_MIB: usize = 64;
    let (place, backend, cgroup) = (Single::new()?, free_address()?, Cgroup::create(CAP_MIB));
    let mut command = place
        .command(&include_str!("../../clients/access/load.toml").replace("BACKEND", &backend))?;
    command.arg(format!("--memory-budget={BUDGET_MIB}MiB"));
    // Without a cgroup, only the peak is checked.
    if let Some(cgroup) = &cgroup {
        command = cgroup.within(&command);
    }
    let server = Dev::start_command(command).await?;
    let seconds = times(20, 200).to_string();
    against(
        &server,
        "access/load.test.mjs",
        &backend,
        &[("SECONDS", &seconds)],
    )
    .await?;
    // The code of a debug build alone takes half of what the guarantee leaves beside the budget.
    let usage = server.usage()?;
    let code_mib = if is_debug_build() {
        (usage.resident_bytes - usage.anonymous_bytes) >> 20
    } else {
        0
    };
    check_peak(
        &server,
        BUDGET_MIB * 3 / 2 + 100 + SUBSCRIPTIONS_MIB + code_mib as usize,
    )
}
