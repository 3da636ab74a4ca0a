//! `dunlin inspect channels`, `members` and `history`. Each joins the pages of the server into one.

use admin_core::routes;
use admin_core::text::words::counted;
use admin_core::wire::api::channels::{ChannelList, History, LIMIT_MAX, MemberList};
use clap::Args;
use dunlin_config::exit::Failure;
use dunlin_config::values;

use super::text::{time, word};
use super::{AdminTarget, AppChoice, ChannelChoice, show};
use crate::cli::table::Table;
use crate::cli::url::Url;
use crate::terminal::note;

/// Characters of data in a table.
const DATA_SHOWN: usize = 200;

#[derive(Debug, Args)]
pub(crate) struct ListOptions {
    /// List only the channels whose names begin with this text.
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    #[command(flatten)]
    app: AppChoice,
    #[command(flatten)]
    pages: Pages,
}

#[derive(Debug, Args)]
pub(crate) struct MemberOptions {
    #[command(flatten)]
    channel: ChannelChoice,
    #[command(flatten)]
    pages: Pages,
}

#[derive(Debug, Args)]
pub(crate) struct HistoryOptions {
    #[command(flatten)]
    channel: ChannelChoice,
    /// List only messages with this text in their event, data, user or tags, in any case.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// List only messages with exactly this event.
    #[arg(long, value_name = "NAME")]
    event: Option<String>,
    #[command(flatten)]
    pages: Pages,
}

#[derive(Debug, Args)]
struct Pages {
    /// Most rows to print.
    #[arg(long, value_name = "N", default_value = "1000", value_parser = values::within(values::count::<u32>, 1..=u32::MAX))]
    limit: u32,
    #[command(flatten)]
    at: AdminTarget,
}

impl Pages {
    /// Requests pages up to the limit. `cursor` is the parameter that continues a page, `state`
    /// returns the rows so far and its value, and `append` adds a page.
    fn read<T: serde::de::DeserializeOwned>(
        &self,
        route: Url<T>,
        cursor: &str,
        state: fn(&T) -> (usize, &Option<String>),
        append: fn(&mut T, T),
    ) -> Result<T, Failure> {
        let limit = self.limit as usize;
        let page_after = |rows: usize| route.with("limit", &(limit - rows).min(LIMIT_MAX));
        let mut all = page_after(0).get(&self.at)?;
        while let (rows, Some(next)) = state(&all) {
            if rows >= limit {
                note("the list ends at --limit, and may go on");
                break;
            }
            let page = page_after(rows).with(cursor, next).get(&self.at)?;
            append(&mut all, page);
        }
        Ok(all)
    }
}

pub(super) fn list(ListOptions { prefix, app, pages }: &ListOptions) -> Result<(), Failure> {
    let route = Url::of(&routes::LIST_CHANNELS)
        .with("app", &app.id(&pages.at))
        .with_optional("prefix", prefix.as_ref());
    let mut found = pages.read::<ChannelList>(
        route,
        "after",
        |all| (all.channels.len(), &all.next),
        |all, page| {
            all.channels.extend(page.channels);
            (all.next, all.complete) = (page.next, all.complete && page.complete);
        },
    )?;
    found
        .channels
        .sort_by(|this, other| this.name.cmp(&other.name));
    let mut table = Table::new(&["channel", "users", "subscribers"]);
    for channel in &found.channels {
        // A channel without members does not know its users.
        let users = word(&Some(channel.users).filter(|users| *users > 0));
        table.row([&channel.name, &users, &word(&channel.subscribers)]);
    }
    note_unless_complete(found.complete);
    let holder = Url::of(&routes::WHOAMI).get(&pages.at)?;
    if !holder.scopes.iter().any(|scope| scope == "content:read") {
        note("without the scope content:read, channels whose names contain users are left out");
    }
    show(&pages.at, &found, |_| {
        table.or("no such channel has subscribers")
    })
}

pub(super) fn members(MemberOptions { channel, pages }: &MemberOptions) -> Result<(), Failure> {
    let route = route_of(channel, &routes::MEMBERS, &pages.at)?;
    let found = pages.read::<MemberList>(
        route,
        "after",
        |all| (all.members.len(), &all.next),
        |all, page| {
            all.members.extend(page.members);
            (all.next, all.count) = (page.next, page.count);
            all.complete &= page.complete;
        },
    )?;
    let mut table = Table::new(&["user", "connection", "info"]);
    for member in &found.members {
        table.row([&member.user, &word(&member.connection), &word(&member.info)]);
    }
    note_unless_complete(found.complete);
    show(&pages.at, &found, |_| {
        table.or("the channel lists no members")
    })
}

pub(super) fn history(options: &HistoryOptions) -> Result<(), Failure> {
    let route = route_of(&options.channel, &routes::HISTORY, &options.pages.at)?
        .with_optional("search", options.search.as_ref())
        .with_optional("event", options.event.as_ref());
    let found = options.pages.read::<History>(
        route,
        "before",
        |all| (all.messages.len(), &all.next),
        |all, page| {
            all.messages.extend(page.messages);
            all.searched += page.searched;
            (all.next, all.gap) = (page.next, page.gap.or(all.gap));
        },
    )?;
    if found.messages.iter().any(|message| message.data.is_none()) {
        note("data and users need a token with the scope content:read");
    }
    if found.gap.is_some() {
        note(format_args!(
            "older messages are not kept ({})",
            word(&found.gap)
        ));
    }
    show(&options.pages.at, &found, messages)
}

fn messages(found: &History) -> String {
    let mut table = Table::new(&["position", "at", "event", "user", "bytes", "data"]);
    for message in &found.messages {
        let mut data = message.data.clone().unwrap_or_default();
        if let Some((end, _)) = data.char_indices().nth(DATA_SHOWN) {
            data.replace_range(end.., "… (--json has all)");
        }
        if message.is_base64 && !data.is_empty() {
            data.insert_str(0, "base64: ");
        }
        table.row([
            &message.position,
            &time(message.at),
            &message.event,
            &word(&message.user),
            &message.bytes,
            &data,
        ]);
    }
    match found.searched {
        0 => "the history has no messages\n".into(),
        searched => table.or(&format!("no match in {}", counted(searched, "message"))),
    }
}

fn route_of<R>(
    channel: &ChannelChoice,
    route: &'static routes::Route<R>,
    at: &AdminTarget,
) -> Result<Url<R>, Failure> {
    let key = channel.key(at)?;
    Ok(Url::of(route)
        .with("app", &key.app)
        .with("name", &key.channel))
}

fn note_unless_complete(is_complete: bool) {
    if !is_complete {
        note(
            "the list may be incomplete, because an owner or a gateway has just changed; ask again",
        );
    }
}
