//! The commands of the console, and the arguments and requests that they share. They need a token of
//! the admin address, and no secret of an app.

mod apps;
pub mod bundle;
mod channels;
mod clients;
pub mod disconnect;
pub mod explain;
pub mod revoke;
pub mod test_event;
mod text;
pub mod trace;

use admin_core::wire::api::plan::Plan;
use clap::{Args, Subcommand};
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::{app_argument, values};
use proto::channel::{Alphabet, ChannelKey, ChannelName};
use proto::id::{AppId, ConnectionId};
use proto::mastodon;
use serde::Serialize;
use serde_json::{Value, json};

pub(super) use self::clients::rules;
use super::inspect::{AdminTarget, print};
use crate::terminal::{self, note, one_line};

/// Further subcommands of `dunlin inspect`.
#[derive(Debug, Subcommand)]
pub(super) enum Question {
    /// Show the connections of a user, and its recent refusals and closes. Needs content:read.
    User {
        /// Id of the user, from its sign-in, its token or a presence channel.
        #[arg(allow_negative_numbers = true)]
        id: String,
        #[command(flatten)]
        app: AppChoice,
        #[command(flatten)]
        at: AdminTarget,
    },
    /// Show a connection with its channels and its queue, or how it has ended.
    Connection {
        /// Id of the connection: Pusher's socket id, or Centrifuge's client id.
        id: ConnectionId,
        #[command(flatten)]
        at: AdminTarget,
    },
    /// List the clients that read too slowly, the fullest queue first.
    Lagging(clients::AppFilter),
    /// List the connections with the most channels.
    Largest(clients::AppFilter),
    /// List recent refusals, closes and gaps by app and reason, with examples.
    Errors(clients::AppFilter),
    /// List the channels of an app that have subscribers.
    Channels(channels::ListOptions),
    /// Show the subscribers of a channel at each gateway, some of their connections, and its rules.
    Subscribers {
        #[command(flatten)]
        channel: ChannelChoice,
        #[command(flatten)]
        at: AdminTarget,
    },
    /// List the members of a channel. Needs content:read.
    Members(channels::MemberOptions),
    /// List or search the history of a channel, newest first. Data needs content:read.
    History(channels::HistoryOptions),
    /// Show the use, the limits and the errors of each app, at all gateways.
    Apps(apps::Options),
}

pub(super) fn inspect(question: &Question) -> Result<(), Failure> {
    match question {
        Question::User { id, app, at } => clients::user(at, &app.id(at), id),
        Question::Connection { id, at } => clients::connection(at, *id),
        Question::Lagging(filter) => clients::lagging(filter),
        Question::Largest(filter) => clients::largest(filter),
        Question::Errors(filter) => clients::errors(filter),
        Question::Channels(options) => channels::list(options),
        Question::Subscribers { channel, at } => clients::subscribers(at, &channel.key(at)?),
        Question::Members(options) => channels::members(options),
        Question::History(options) => channels::history(options),
        Question::Apps(options) => apps::run(options),
    }
}

#[derive(Debug, Args)]
pub(super) struct AppChoice {
    /// Id of the app [default: the only app, otherwise app-id].
    #[arg(long, value_name = "ID", value_parser = values::by(app_argument::id))]
    app: Option<AppId>,
}

impl AppChoice {
    fn id(&self, at: &AdminTarget) -> AppId {
        let named = self.app.clone().or_else(|| apps::only(at));
        named.unwrap_or_else(|| "app-id".parse().expect("a valid id"))
    }

    fn key(&self, name: &str, at: &AdminTarget) -> Result<ChannelKey, Failure> {
        if let Some(key) = self.timeline(name) {
            return Ok(key);
        }
        let channel =
            ChannelName::new(name, Alphabet::Wide).map_err(|error| Exit::Usage.with(error))?;
        Ok(ChannelKey {
            app: self.id(at),
            channel,
        })
    }

    /// A name in Redis implies Mastodon, unless another app is named: Centrifuge has such names too.
    fn timeline(&self, name: &str) -> Option<ChannelKey> {
        let app = mastodon::app();
        let channel = mastodon::channel(name.strip_prefix("timeline:")?)?;
        self.app
            .as_ref()
            .is_none_or(|named| *named == app)
            .then_some(ChannelKey { app, channel })
    }
}

#[derive(Debug, Args)]
pub(super) struct ChannelChoice {
    /// Name of the channel. For Mastodon, its name in Redis, such as timeline:public.
    name: String,
    #[command(flatten)]
    app: AppChoice,
}

impl ChannelChoice {
    pub(super) fn key(&self, at: &AdminTarget) -> Result<ChannelKey, Failure> {
        self.app.key(&self.name, at)
    }
}

/// Without these flags, a change is done at once.
#[derive(Debug, Args)]
pub(super) struct Confirmation {
    /// Change nothing, and print what would happen.
    #[arg(long, conflicts_with = "expect")]
    plan: bool,
    /// Make the change only if the plan that printed this code still holds.
    #[arg(long, value_name = "CODE")]
    expect: Option<String>,
}

impl Confirmation {
    /// Requests a change, and returns its result. `None`: the plan is printed instead.
    pub(super) fn submit(
        &self,
        at: &AdminTarget,
        path: &str,
        mut body: Value,
    ) -> Result<Option<Value>, Failure> {
        if let Some(key) = ["plan", "expect"]
            .into_iter()
            .find(|key| body.get(key).is_some())
        {
            return Err(Exit::Usage.because(format!("{key} is not a setting; use --{key}")));
        }
        if let Some(code) = &self.expect {
            body["expect"] = code.as_str().into();
        }
        if !self.plan {
            return at.submit(path, &body).map(Some);
        }
        body["plan"] = true.into();
        let plan: Plan = at.parse_answer(&at.submit(path, &body)?.to_string())?;
        show(at, &plan, |plan| {
            plan.says.iter().map(|line| one_line(line) + "\n").collect()
        })?;
        if let Some(why) = plan.blocked {
            return Err(Exit::Unavailable.because(one_line(&why)));
        }
        note(format_args!(
            "nothing is changed yet; to confirm, replace --plan with --expect {}",
            plan.expect
        ));
        Ok(None)
    }
}

/// Prints a result as JSON, or for people.
fn show<T: Serialize>(
    at: &AdminTarget,
    result: &T,
    for_people: impl FnOnce(&T) -> String,
) -> Result<(), Failure> {
    print(&match at.json {
        true => terminal::json(json!(result)) + "\n",
        false => for_people(result),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_channel_of_mastodon_has_its_name_in_redis() {
        let key = |app: &str, name| {
            let choice = AppChoice {
                app: app.parse().ok(),
            };
            choice.timeline(name).map(|key| key.to_string())
        };
        for app in ["", "_mastodon"] {
            assert_eq!(
                key(app, "timeline:public:local").unwrap(),
                "_mastodon/private-public.local"
            );
        }
        assert_eq!(key("", "timeline"), None);
        assert_eq!(key("chat", "timeline:7"), None);
    }
}
