//! The form of a [`Command`] in format 1: a publish with a reserved event name.
//!
//! A probe has the name of a cache miss, which owners never publish. An owner that does not know
//! probes therefore answers `skipped`, and keeps no channel. No client can cause a miss in the
//! channel of probes, because that is not a cache channel.

use super::TERMINATE;
use crate::content::Content;
use crate::message::{Command, CommandKind, Publish, Request, Requests};
use crate::probe;

const CACHE_MISS: &str = "dunlin:cache_miss";

/// The requests for a cluster of format 1. `None`: they have no commands.
pub(crate) fn write(requests: &Requests) -> Option<Requests> {
    let is_command = |request: &Request| matches!(request, Request::Command(_));
    let has_commands = requests.requests.iter().any(is_command);
    let mut requests = has_commands.then(|| requests.clone())?;
    for request in &mut requests.requests {
        if let Request::Command(command) = request
            && let Some(publish) = as_publish(command)
        {
            *request = Request::Publish(publish);
        }
    }
    Some(requests)
}

/// Replaces the publishes that are commands.
pub(crate) fn read(requests: &mut Requests) {
    for request in &mut requests.requests {
        if let Request::Publish(publish) = request
            && let Some(command) = as_command(publish)
        {
            *request = Request::Command(command);
        }
    }
}

/// `None`: format 1 has no such command, and gateways do not admit it.
fn as_publish(command: &Command) -> Option<Publish> {
    Some(Publish {
        place: command.place,
        key: command.key.clone(),
        content: match command.kind {
            CommandKind::Disconnect => Content::new(TERMINATE, ""),
            CommandKind::CacheMiss => Content::new(CACHE_MISS, ""),
            CommandKind::Probe(number) => Content::new(CACHE_MISS, number.to_string()),
            CommandKind::ClearHistory | CommandKind::Revoke(_) => return None,
        },
        accepted_at: command.accepted_at,
        idempotency: None,
    })
}

fn as_command(publish: &Publish) -> Option<Command> {
    let kind = match &*publish.content.event {
        TERMINATE => CommandKind::Disconnect,
        CACHE_MISS => match publish.content.data.to_text().parse() {
            Ok(number) if publish.key == *probe::key() => CommandKind::Probe(number),
            _ => CommandKind::CacheMiss,
        },
        _ => return None,
    };
    Some(Command {
        place: publish.place,
        key: publish.key.clone(),
        kind,
        accepted_at: publish.accepted_at,
    })
}
