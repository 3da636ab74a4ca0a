//! `dunlin inspect user`, `connection`, `subscribers`, `lagging`, `largest` and `errors`.

use admin_core::console::subscribers::Subscribers;
use admin_core::routes;
use admin_core::wire::api::console::{Clients, Errors};
use clap::Args;
use dunlin_config::exit::Failure;
use dunlin_config::{app_argument, values};
use proto::channel::ChannelKey;
use proto::id::{AppId, ConnectionId};

use super::text::{self, note_unanswered, time, word};
use super::{AdminTarget, show};
use crate::cli::inspect::yes_or_no;
use crate::cli::table::Table;
use crate::cli::url::Url;
use crate::terminal::{note, one_line};

#[derive(Debug, Args)]
pub(crate) struct AppFilter {
    /// Show only this app.
    #[arg(long, value_name = "ID", value_parser = values::by(app_argument::id))]
    app: Option<AppId>,
    #[command(flatten)]
    at: AdminTarget,
}

pub(super) fn user(at: &AdminTarget, app: &AppId, id: &str) -> Result<(), Failure> {
    let route = Url::of(&routes::INSPECT_USER)
        .with("app", app)
        .with("id", id);
    let none = format!("no open connection of this user was found in app {app}\n");
    find(at, &route, &none)
}

pub(super) fn connection(at: &AdminTarget, id: ConnectionId) -> Result<(), Failure> {
    let route = Url::of(&routes::INSPECT_CONNECTION).with("id", &id);
    find(at, &route, "no open connection with this id was found\n")
}

fn find(at: &AdminTarget, route: &Url<Clients>, none: &str) -> Result<(), Failure> {
    let found: Clients = route.get(at)?;
    show(at, &found, |found| {
        let heading = if found.connections.is_empty() {
            none
        } else {
            ""
        };
        let restrictions = found.restrictions.map(text::restrictions);
        restrictions.unwrap_or_default()
            + heading
            + &text::evidence(&found.connections, &found.events)
    })?;
    note_left_out(found.left_out);
    note_unanswered(&found.unanswered);
    Ok(())
}

fn subscribers_of(at: &AdminTarget, key: &ChannelKey) -> Result<Subscribers, Failure> {
    let route = Url::of(&routes::INSPECT_SUBSCRIBERS).with("app", &key.app);
    route.with("channel", &key.channel).get(at)
}

fn rule_lines(found: &Subscribers) -> String {
    let lines = found.rules.iter().map(|rule| match rule.source.as_str() {
        // A process of 0.2.0 names no source.
        "" => format!("{}: {}", rule.name, rule.text),
        source => format!("{}: {} ({source})", rule.name, rule.text),
    });
    lines.map(|line| one_line(&line) + "\n").collect()
}

/// A paragraph with the rules of a channel, or with the reason why they are not known.
pub(in crate::cli) fn rules(at: &AdminTarget, key: &ChannelKey) -> String {
    match subscribers_of(at, key) {
        Ok(found) => {
            note_unanswered(&found.unanswered);
            format!("\n{}\n{}", one_line(&found.split), rule_lines(&found))
        }
        Err(failure) => format!(
            "\nIts rules are not known: {}\n",
            one_line(&failure.error.to_string())
        ),
    }
}

pub(super) fn subscribers(at: &AdminTarget, key: &ChannelKey) -> Result<(), Failure> {
    let found = subscribers_of(at, key)?;
    let mut text = one_line(&found.split) + "\n" + &rule_lines(&found);
    if found.subscribers > 0 {
        let mut gateways = Table::new(&["gateway", "subscribers"]);
        for (name, subscribers) in &found.gateways {
            gateways.row([name, subscribers]);
        }
        let mut table = Table::new(&[
            "connection",
            "user",
            "gateway",
            "protocol",
            "address",
            "state",
        ]);
        for client in &found.connections {
            table.row([
                &client.id,
                &word(&client.users),
                &client.gateway,
                &client.protocol,
                &word(&client.address),
                &word(&client.channels.first().map(|channel| channel.state)),
            ]);
        }
        text += &format!("\n{gateways}\n{table}");
    }
    show(at, &found, |_| text)?;
    note_left_out(
        found
            .subscribers
            .saturating_sub(found.connections.len() as u64),
    );
    note_unanswered(&found.unanswered);
    Ok(())
}

pub(super) fn largest(AppFilter { app, at }: &AppFilter) -> Result<(), Failure> {
    let found: Clients = Url::of(&routes::INSPECT_LARGEST)
        .with_optional("app", app.as_ref())
        .get(at)?;
    let mut table = Table::new(&[
        "connection",
        "app",
        "user",
        "gateway",
        "address",
        "channels",
        "for example",
    ]);
    for client in &found.connections {
        let example = client.channels.first().map(|channel| &channel.name);
        table.row([
            &client.id,
            &client.app,
            &word(&client.users),
            &client.gateway,
            &word(&client.address),
            &client.subscriptions(),
            &word(&example),
        ]);
    }
    show(at, &found, |_| {
        table.or("no connection with ten or more channels was found")
    })?;
    note_left_out(found.left_out);
    note_unanswered(&found.unanswered);
    Ok(())
}

pub(super) fn lagging(AppFilter { app, at }: &AppFilter) -> Result<(), Failure> {
    let found: Clients = Url::of(&routes::INSPECT_LAGGING)
        .with_optional("app", app.as_ref())
        .get(at)?;
    let mut table = Table::new(&[
        "connection",
        "app",
        "user",
        "gateway",
        "address",
        "queued bytes",
        "limit",
        "resumes",
    ]);
    for client in &found.connections {
        table.row([
            &client.id,
            &client.app,
            &word(&client.users),
            &client.gateway,
            &word(&client.address),
            &client.queued_bytes,
            &client.queue_bytes_max,
            &yes_or_no(client.can_resume),
        ]);
    }
    show(at, &found, |_| table.or("no lagging client was found"))?;
    note_left_out(found.left_out);
    note_unanswered(&found.unanswered);
    Ok(())
}

pub(super) fn errors(AppFilter { app, at }: &AppFilter) -> Result<(), Failure> {
    let found: Errors = Url::of(&routes::INSPECT_ERRORS)
        .with_optional("app", app.as_ref())
        .get(at)?;
    let mut table = Table::new(&[
        "app",
        "kind",
        "operation",
        "reason",
        "count",
        "first",
        "last",
    ]);
    let mut examples = String::new();
    for group in &found.groups {
        table.row([
            &word(&group.app),
            &word(&group.kind),
            &word(&group.operation),
            &word(&group.reason),
            &group.count,
            &time(group.first_at),
            &time(group.last_at),
        ]);
        examples += if examples.is_empty() {
            "\nExamples:\n"
        } else {
            "\n"
        };
        examples.extend(group.examples.iter().map(|event| text::event(event) + "\n"));
    }
    show(at, &found, |_| {
        table.or("no recent error was found") + &examples
    })?;
    note_left_out(found.left_out);
    note_unanswered(&found.unanswered);
    Ok(())
}

fn note_left_out(count: u64) {
    if count > 0 {
        note(format_args!("the server has left out {count} more"));
    }
}
