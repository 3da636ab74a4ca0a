//! `dunlin test-event`: publishes one event with a token of the admin address.

use admin_core::routes;
use clap::Args;
use dunlin_config::exit::Failure;
use serde_json::json;

use super::text::word;
use super::{AdminTarget, ChannelChoice, Confirmation, show};
use crate::terminal::one_line;

#[derive(Debug, Args)]
pub struct Options {
    #[command(flatten)]
    channel: ChannelChoice,
    /// Name of the event.
    #[arg(long, value_name = "NAME", default_value = "test")]
    event: String,
    /// Data of the event, at most 64 KiB.
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "{}",
        allow_negative_numbers = true
    )]
    data: String,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    at: AdminTarget,
}

pub fn run(options: &Options) -> Result<(), Failure> {
    let (key, at) = (options.channel.key(&options.at)?, &options.at);
    let body = json!({ "app": key.app, "name": key.channel, "event": options.event, "data": options.data });
    let Some(receipt) = options
        .confirmation
        .submit(at, routes::PUBLISH.path(), body)?
    else {
        return Ok(());
    };
    let position = one_line(&word(&receipt["position"]));
    show(at, &receipt, |_| {
        format!("published at position {position}\n")
    })
}
