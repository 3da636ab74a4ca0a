//! What a gateway asks the owners of channels for an operator.

use std::sync::Arc;
use std::time::Duration;

use admin_core::wire::admin_request::{Reply, not_understood};
use admin_core::wire::api::channels::{
    ChannelList, History, HistorySearch, ListCursor, ListedChannel, ListedMember, MemberList,
    TestEvent,
};
use apps_core::edit::Refusal;
use futures_util::{StreamExt, stream};
use gateway::core::access::check_payload;
use gateway::core::protocol::centrifuge::convert::client_info;
use gateway::core::protocol::pusher::event::event_name;
use gateway::core::uplink::{Action, OwnerRequest};
use proto::app::App;
use proto::channel::{Alphabet, ChannelKey, ChannelKind, ChannelName};
use proto::content::Content;
use proto::error::ErrorCode;
use proto::id::AppId;
use proto::inspection::{Answer, Question};
use proto::message::{PAGE_MESSAGES_MAX, QueryAnswer, QueryKind, Read, ReadFrom};
use proto::position::GapReason;
use proto::presence::{Member, User};
use proto::shard::ShardId;
use proto::time::{Timestamp, UnixTime};
use proto::{mastodon, surrogates};
use serde_json::json;

use crate::Admin;
use crate::access::names_user;
use crate::admin_requests::{GatewayHandles, unanswered};
use crate::inspect::answer;
use admin_core::wire::api::channels::Receipt;

/// Shards that are asked at once.
const QUERIES_MAX: usize = 64;
/// After this time, a search returns what it has found, and where to go on.
const SEARCH_TIME: Duration = Duration::from_secs(1);

/// The way to the channels of one app.
pub(crate) struct Owners<'a> {
    admin: &'a Admin,
    inspector: &'a gateway::Inspector,
    id: AppId,
    /// `None`: Mastodon.
    app: Option<Arc<App>>,
}

impl<'a> Owners<'a> {
    pub(crate) fn of(
        admin: &'a Admin,
        gateway: &'a GatewayHandles,
        id: &AppId,
    ) -> Result<Self, Refusal> {
        (admin.ready)().map_err(|why| (503, why))?;
        let app = gateway.app(id);
        if app.is_none() && !(gateway.serves_mastodon && *id == mastodon::app()) {
            return Err((
                404,
                format!(
                    "no app has the id {id}; `dunlin inspect apps` lists them, and --app chooses one"
                ),
            ));
        }
        Ok(Self {
            admin,
            inspector: &gateway.inspector,
            id: id.clone(),
            app,
        })
    }

    pub(crate) async fn channels(
        &self,
        prefix: &str,
        after: Option<ListCursor>,
        limit: usize,
        hides_users: bool,
    ) -> Result<ChannelList, Refusal> {
        if ChannelKind::of(prefix) == ChannelKind::User {
            return Err((
                400,
                "the channels of users are not listed; look up the user instead".into(),
            ));
        }
        let shards = match answer(self.admin, Question::Shards).await {
            Answer::Shards(map) => map.sharding.count,
            other => return Err(unanswered(other)),
        };
        let (first, mut after) = after.map_or((0, None), |cursor| (cursor.0.0, Some(cursor.1)));
        if first >= shards {
            return Err((400, "after: this cluster has no such shard".into()));
        }
        let pages = (first..shards)
            .map(|shard| self.of_shard(ShardId(shard), prefix, after.take(), limit, hides_users));
        let mut pages = stream::iter(pages).buffered(QUERIES_MAX);
        let (mut found, mut complete) = (Vec::new(), true);
        while found.len() <= limit
            && let Some(page) = pages.next().await
        {
            let (channels, is_complete) = page?;
            found.extend(channels);
            complete &= is_complete;
        }
        let has_more = found.len() > limit;
        found.truncate(limit);
        let last = found.last().filter(|_| has_more);
        let next =
            last.map(|(shard, channel)| ListCursor(*shard, channel.name.clone()).to_string());
        let mut channels: Vec<_> = found.into_iter().map(|(_, channel)| channel).collect();
        channels.sort_by(|this, other| this.name.cmp(&other.name));
        Ok(ChannelList {
            channels,
            next,
            complete,
        })
    }

    /// All channels of a shard, or more than `limit`, and whether its owner knows all.
    async fn of_shard(
        &self,
        shard: ShardId,
        prefix: &str,
        mut after: Option<ChannelName>,
        limit: usize,
        hides_users: bool,
    ) -> Result<(Vec<(ShardId, ListedChannel)>, bool), Refusal> {
        // For other apps, gateways do not report changes of the number.
        let are_counted = self.app.as_ref().is_some_and(|app| app.subscription_count);
        let mut found = Vec::new();
        loop {
            let (app, prefix) = (self.id.clone(), prefix.into());
            let what = QueryKind::Channels { app, prefix, after };
            let QueryAnswer::Channels(page) = self.query(Some(shard), what).await? else {
                return Err(not_understood());
            };
            after = page.channels.last().map(|(name, _)| name.clone());
            for (at, (name, users)) in page.channels.into_iter().enumerate() {
                let subscribers = page.subscribers.get(at).copied().filter(|_| are_counted);
                if name.user().is_none() && !(hides_users && names_user(&self.id, name.as_str())) {
                    found.push((
                        shard,
                        ListedChannel {
                            name,
                            users,
                            subscribers,
                        },
                    ));
                }
            }
            if !page.more || found.len() > limit {
                return Ok((found, page.complete));
            }
        }
    }

    pub(crate) async fn members(
        &self,
        key: ChannelKey,
        after: Option<String>,
        limit: usize,
    ) -> Result<MemberList, Refusal> {
        let name = key.channel.clone();
        let what = if name.kind().lists_connections() && !self.admin.format().is_one() {
            let after = after.map(|text| text.parse()).transpose();
            let after = after.map_err(|error| (400, format!("after: {error}")))?;
            QueryKind::Members { key, after }
        } else {
            QueryKind::Roster {
                key,
                after: after.map(Into::into),
            }
        };
        let (members, count, complete, has_more) = match self.query(None, what).await? {
            QueryAnswer::Roster(page) => (
                page.users.iter().map(of_user).collect(),
                page.count,
                page.complete,
                page.more,
            ),
            QueryAnswer::Members(page) => {
                let members = page
                    .members
                    .iter()
                    .map(|member| of_connection(&name, member));
                (
                    members.collect(),
                    page.count,
                    page.is_complete,
                    page.has_more,
                )
            }
            _ => return Err(not_understood()),
        };
        Ok(MemberList {
            members,
            count,
            next: None,
            complete,
        }
        .cut(limit, has_more))
    }

    pub(crate) async fn history(&self, mut search: HistorySearch) -> Result<History, Refusal> {
        if self.admin.format().is_one() {
            return Err(refusal(ErrorCode::UpgradePending));
        }
        let (mut found, key) = (History::default(), search.key.clone());
        // A read would create the channel.
        match answer(self.admin, Question::Channel { key }).await {
            Answer::Channel(info) if info.state.is_some() => {}
            Answer::Channel(_) => {
                found.gap = search.before.map(|_| GapReason::Expired);
                return Ok(found);
            }
            other => return Err(unanswered(other)),
        }
        let until = Timestamp::now() + SEARCH_TIME;
        loop {
            let read = Read {
                key: search.key.clone(),
                from: search.before.map_or(ReadFrom::Newest, ReadFrom::Before),
                limit: PAGE_MESSAGES_MAX,
            };
            let QueryAnswer::History(page) = self.query(None, QueryKind::Read(read)).await? else {
                return Err(not_understood());
            };
            if !search.add(&page, &mut found) || Timestamp::now() >= until {
                return Ok(found);
            }
        }
    }

    /// Checks a test event like that of a backend, except for the app's rate.
    pub(crate) fn order(
        &self,
        TestEvent { key, event, data }: TestEvent,
    ) -> Result<OwnerRequest, Refusal> {
        let app = self
            .app
            .as_ref()
            .ok_or((400, "only Mastodon publishes to its timelines".to_owned()))?;
        if !app.enabled {
            return Err((409, format!("app {} is disabled", app.id)));
        }
        let alphabet = app
            .centrifuge
            .as_ref()
            .map_or(Alphabet::Basic, |_| Alphabet::Wide);
        app.bounds
            .channel_in(alphabet, key.channel.as_str())
            .map_err(|why| (400, format!("name: {why}")))?;
        if key.channel.format() > self.admin.format() {
            return Err(refusal(ErrorCode::UpgradePending));
        }
        let event = event_name(Some(&event), &app.bounds)
            .map_err(|invalid| (400, format!("event {}", invalid.message)))?;
        check_payload(app.payload_bytes_max, data.len()).map_err(|rule| (400, rule.to_string()))?;
        let action = Action::Publish(Content::new(event, &*surrogates::literal(&data)));
        Ok(OwnerRequest::unchecked(key, action, UnixTime::now()))
    }

    pub(crate) async fn publish(&self, event: TestEvent) -> Reply {
        let accepted = self.inspector.publish(self.order(event)?).await;
        let position = accepted.map_err(refusal)?.position;
        Ok(json!(Receipt {
            offset: position.offset.0,
            position: position.to_string()
        }))
    }

    async fn query(&self, shard: Option<ShardId>, what: QueryKind) -> Result<QueryAnswer, Refusal> {
        self.inspector
            .query(shard, what)
            .await
            .map_err(|code| match code {
                ErrorCode::UpgradePending => refusal(code),
                _ => (503, format!("an owner did not answer ({code}); try again")),
            })
    }
}

fn of_user(user: &User) -> ListedMember {
    ListedMember {
        user: user.id.to_string(),
        connection: None,
        info: user.info.as_deref().map(str::to_owned),
    }
}

/// A member of Centrifuge has the info of its connection, and then that of its subscription.
fn of_connection(channel: &ChannelName, Member { connection, user }: &Member) -> ListedMember {
    let client = client_info(channel, Some(*connection), &user.id, user.info.as_deref());
    let infos = [&client.conn_info, &client.chan_info].map(|info| String::from_utf8_lossy(info));
    ListedMember {
        info: user
            .info
            .as_ref()
            .map(|_| infos.join(" ").trim().to_owned()),
        user: client.user,
        connection: Some(client.client),
    }
}

fn refusal(code: ErrorCode) -> Refusal {
    (
        code.http_status(),
        format!("{code}: {} {}", code.meaning().trim(), code.remedy().trim()),
    )
}
