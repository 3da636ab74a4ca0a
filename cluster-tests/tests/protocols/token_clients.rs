//! Tokens with real clients, signed by another library. The tests are in `clients/tokens`.

use anyhow::Result;

use crate::protocols::clients::{across_gateways, run_node_test};

#[tokio::test]
async fn pusher_clients_use_tokens_across_gateways() -> Result<()> {
    across_gateways("tokens/clients.test.mjs").await
}

#[tokio::test]
async fn tokens_of_issuers_are_accepted() -> Result<()> {
    with_own_servers("tokens/issuers.test.mjs").await
}

#[tokio::test]
async fn invalid_tokens_are_refused_on_every_route() -> Result<()> {
    with_own_servers("tokens/invalid.test.mjs").await
}

#[tokio::test]
async fn a_failing_provider_refuses_no_valid_token_for_good() -> Result<()> {
    with_own_servers("tokens/key-sets.test.mjs").await
}

#[tokio::test]
async fn token_check_names_the_reason() -> Result<()> {
    with_own_servers("tokens/check.test.mjs").await
}

/// The shared scripts require an address, which these tests do not use.
pub(crate) async fn with_own_servers(file: &str) -> Result<()> {
    let places = [("DUNLIN_URL", "http://127.0.0.1:0".to_owned())];
    run_node_test(file, &places, String::new).await
}
