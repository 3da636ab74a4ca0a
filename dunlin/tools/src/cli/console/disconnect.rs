//! `dunlin disconnect`: closes the connections of a user.

use admin_core::routes;
use admin_core::wire::api::console::Disconnected;
use clap::Args;
use dunlin_config::exit::{Exit, Failure};
use serde_json::json;

use super::text::note_unanswered;
use super::{AdminTarget, AppChoice, show};

#[derive(Debug, Args)]
pub struct Options {
    /// Id of the user, as `dunlin inspect user` takes it.
    user: String,
    #[command(flatten)]
    app: AppChoice,
    #[command(flatten)]
    at: AdminTarget,
}

pub fn run(Options { user, app, at }: &Options) -> Result<(), Failure> {
    let body = json!({ "app": app.id(at), "user": user });
    let done: Disconnected = at.parse_answer(
        &at.submit(routes::DISCONNECT_USER.path(), &body)?
            .to_string(),
    )?;
    show(at, &done, |done| match done.connections {
        1 => "closed 1 connection\n".into(),
        count => format!("closed {count} connections\n"),
    })?;
    note_unanswered(&done.unanswered);
    match done.unanswered.is_empty() {
        true => Ok(()),
        false => Err(Exit::Unavailable.because("not all gateways have confirmed it")),
    }
}
