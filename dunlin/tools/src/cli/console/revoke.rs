//! `dunlin revoke`: revokes the tokens of a user, and blocks or unblocks it.

use admin_core::routes;
use admin_core::wire::api::console::Unanswered;
use clap::Args;
use dunlin_config::exit::Failure;
use dunlin_config::values;
use proto::revocation::SECS_MAX;
use serde_json::json;

use super::{AdminTarget, AppChoice, show, text};
use admin_core::wire::api::revoking::Revoked;

#[derive(Debug, Args)]
pub struct Options {
    /// Id of the user, as in its tokens.
    user: String,
    /// Also close all connections of the user, and refuse its new tokens and sign-ins for this time, such as 10m or 24h. At most 30 days.
    #[arg(long, value_name = "TIME", value_parser = length_of_block)]
    block: Option<u64>,
    /// End a block, and revoke nothing. Tokens that are revoked stay so.
    #[arg(long, conflicts_with = "block")]
    unblock: bool,
    #[command(flatten)]
    app: AppChoice,
    #[command(flatten)]
    at: AdminTarget,
}

fn length_of_block(text: &str) -> Result<u64, String> {
    let secs = values::seconds(text)?;
    let is_allowed = (1..=SECS_MAX).contains(&secs);
    is_allowed
        .then_some(secs)
        .ok_or_else(|| "expected 1s to 30d".into())
}

pub fn run(options: &Options) -> Result<(), Failure> {
    let Options { user, app, at, .. } = options;
    let (issued_before, block_s) = match options.unblock {
        true => (Some(0), Some(0)),
        false => (None, options.block),
    };
    let body = json!({ "app": app.id(at), "user": user, "issued_before": issued_before, "block_s": block_s });
    let done: Revoked =
        at.parse_answer(&at.submit(routes::REVOKE_USER.path(), &body)?.to_string())?;
    for Unanswered { name, why } in &done.unanswered {
        eprintln!("dunlin: gateway {name} may still have members with this id: {why}");
    }
    show(at, &done, |done| text::restrictions(done.restrictions))
}
