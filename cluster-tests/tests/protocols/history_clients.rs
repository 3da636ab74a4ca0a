//! Histories, with client libraries and in a browser.

use anyhow::Result;
use cluster_tests::process::Dev;

use crate::protocols::clients::{across_gateways, run_node_test, while_processes_are_killed};

#[tokio::test]
async fn positions_pages_and_clearing() -> Result<()> {
    across_gateways("history/pages.test.mjs").await
}

#[tokio::test]
async fn rewinding_and_subscribing_from_a_position() -> Result<()> {
    across_gateways("history/rewind.test.mjs").await
}

#[tokio::test]
async fn long_short_and_closed_histories() -> Result<()> {
    let namespaces = include_str!("../../clients/history/namespaces.toml");
    let server = Dev::start_configured(namespaces, &[]).await?;
    let places = [
        ("DUNLIN_URL", server.url()),
        ("HISTORY_NAMESPACES", "1".to_owned()),
    ];
    run_node_test("history/namespaces.test.mjs", &places, || server.log()).await
}

#[tokio::test]
async fn loading_the_state_then_subscribing_misses_nothing_in_a_failover() -> Result<()> {
    while_processes_are_killed("history/state.test.mjs").await
}

#[tokio::test]
async fn a_streamed_answer_survives_a_reload_and_the_death_of_a_node() -> Result<()> {
    while_processes_are_killed("history/answer.test.mjs").await
}
