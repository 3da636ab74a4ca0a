//! What an operator sees when the memory budget is used up.

use anyhow::Result;

use cluster_tests::flood::{self, Flood};
use cluster_tests::process::{Dev, run};
use cluster_tests::single::Single;
use cluster_tests::{WAIT_TIMEOUT, eventually_within};

use crate::observation::node_conditions::{status_says, status_until};

#[tokio::test]
async fn status_names_the_app_that_fills_the_memory_budget() -> Result<()> {
    let place = Single::new()?;
    let mut command = place.command("")?;
    command.args(["--memory-budget", "16MiB", "--app", flood::APP]);
    let server = Dev::start_command(command).await?;
    let admin = server.admin.as_str();

    let mut flood = Flood::new(&place.clients);
    assert!(flood.followed(16).await? > 0, "{flood:?}");
    let texts = [
        "A node refuses requests for lack of memory",
        "with a budget of 16.0 MiB",
        "the app flood, with the kind \"repair\"",
    ];
    let status = status_says(admin, &texts).await;
    assert_eq!(status.status.code(), Some(1), "{status:?}");

    // After ten seconds the publications leave the repair log, and can be evicted.
    status_until(admin, "the node has memory again", |status| {
        status.stdout.contains("Is everything served?") && !status.stdout.contains(texts[0])
    })
    .await;
    // If a slow flood ends with a whole second of refusals, these are an outage for twenty seconds.
    eventually_within(2 * WAIT_TIMEOUT, "everything is served again", async || {
        let status = run(["status", "--admin", admin]).await.ok()?;
        status.status.success().then_some(())
    })
    .await;
    let accepted = flood.accepted;
    flood.large(32).await?;
    assert!(flood.accepted > accepted, "{flood:?}");
    status_says(
        admin,
        &[
            "History is shorter than configured",
            "the app flood has the most history",
        ],
    )
    .await;
    Ok(())
}
