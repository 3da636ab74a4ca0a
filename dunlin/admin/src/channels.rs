//! `/admin/channels` and `/admin/channel/…`: lists, members, histories and test events. Only
//! gateways can query owners and publish, so each request becomes an admin request for one of them.

pub(super) mod owners;

use admin_core::routes;
use admin_core::wire::admin_request::AdminRequest;
use admin_core::wire::admin_request::Inquiry;
use admin_core::wire::api::channels::{
    ChannelList, History, HistorySearch, MemberList, Receipt, TestEvent,
};
use apps_core::edit::Refusal;
use proto::channel::ChannelKey;
use proto::content::EVENT_BYTES_MAX;
use proto::id::AppId;
use proto::inspection::Question;
use serde::de::DeserializeOwned;

use super::access::names_user;
use super::actions::ChangeRequest;
use super::admin_requests::{QUICK, ask, ask_all, gateway_of, parse, peers};
use super::parameters::Call;
use super::router::{EarlyResponse, Routes};
use super::{Admin, NOT_A_NODE, Role};

pub(super) fn add_to(router: &mut Routes) {
    router.json(&routes::LIST_CHANNELS, list);
    router.json(&routes::MEMBERS, members);
    router.json(&routes::HISTORY, history);
    router.json(&routes::PUBLISH, publish);
}

async fn list(call: Call) -> Result<ChannelList, Refusal> {
    let given = call.query()?;
    let app: AppId = given.required("app")?;
    // Timelines are named after accounts.
    if app == proto::mastodon::app() {
        call.check_content("the list of Mastodon's timelines")?;
    }
    let hides_users = !call.may_read();
    let admin_request = AdminRequest::Channels {
        app: app.clone(),
        prefix: given.optional("prefix")?.unwrap_or_default(),
        after: given.optional("after")?,
        limit: given.limit()?,
        hides_users,
    };
    let mut list: ChannelList = ask_for(&call.admin, &app, admin_request).await?;
    // A gateway of 0.3.0 leaves nothing out.
    let mut names = list.channels.iter().map(|listed| listed.name.as_str());
    if hides_users && names.any(|name| names_user(&app, name)) {
        call.check_content("until all gateways are upgraded, this list")?;
    }
    count_subscribers(&call.admin, &app, &mut list).await;
    Ok(list)
}

/// An owner knows the numbers only for an app with `subscription_count`.
async fn count_subscribers(admin: &Admin, app: &AppId, list: &mut ChannelList) {
    if list
        .channels
        .iter()
        .all(|listed| listed.subscribers.is_some())
    {
        return;
    }
    let Ok(gateways) = peers(admin, Question::Gateways).await else {
        return;
    };
    let keys = list.channels.iter().map(|listed| ChannelKey {
        app: app.clone(),
        channel: listed.name.clone(),
    });
    let admin_request = AdminRequest::Inquiry(Inquiry::Counts(keys.collect()));
    let (counts, missing) = ask_all::<Vec<u32>>(admin, gateways, admin_request, QUICK).await;
    for (at, listed) in list.channels.iter_mut().enumerate() {
        let at_gateways = counts.values().map(|counts| counts.get(at).copied());
        listed.subscribers = at_gateways
            .sum::<Option<u32>>()
            .filter(|_| missing.is_empty());
    }
}

async fn members(call: Call) -> Result<MemberList, Refusal> {
    call.check_content("the list of members")?;
    let given = call.query()?;
    let admin_request = AdminRequest::Members {
        key: given.key()?,
        after: given.optional("after")?,
        limit: given.limit()?,
    };
    ask_for(&call.admin, &given.required("app")?, admin_request).await
}

async fn history(call: Call) -> Result<History, Refusal> {
    let given = call.query()?;
    let search = HistorySearch {
        key: given.key()?,
        text: given.optional("search")?,
        event: given.optional("event")?,
        before: given.optional("before")?,
        limit: given.limit()?,
        shows_content: call.may_read(),
        bytes: 0,
    };
    // The matches would reveal the content.
    if search.text.is_some() {
        call.check_content("a search in a history")?;
    }
    ask_for(
        &call.admin,
        &given.required("app")?,
        AdminRequest::History(search),
    )
    .await
}

async fn publish(mut request: ChangeRequest) -> Result<Receipt, EarlyResponse> {
    let step = request.take_step()?;
    let admin = &request.call.admin;
    // A gateway cannot record an event for the cluster.
    if admin.role == Role::Gateway {
        return Err((404, NOT_A_NODE.into()).into());
    }
    let given = request.call.parameters_in(&request.body)?;
    let event = TestEvent {
        key: given.key()?,
        event: given.required("event")?,
        data: given.optional("data")?.unwrap_or_default(),
    };
    for (name, text, most) in [
        ("event", &event.event, EVENT_BYTES_MAX),
        ("data", &event.data, TestEvent::DATA_BYTES_MAX),
    ] {
        if text.len() > most {
            return Err((
                400,
                format!("{name}: a test event has at most {most} bytes here"),
            )
                .into());
        }
    }
    let app = event.key.app.clone();
    let gateway = gateway_of(admin, &app).await?;
    ask(admin, &gateway, AdminRequest::Check(event.clone())).await?;
    step.check(event.plan())?;
    // The event names no channel, because a name can contain the id of a user.
    match ask(admin, &gateway, AdminRequest::Publish(event)).await {
        Ok(receipt) => {
            request.record(format!("published a test event in app {app}"));
            Ok(parse(receipt)?)
        }
        Err((status, why)) => {
            request.record(format!("sent an unconfirmed test event in app {app}"));
            Err((
                status,
                format!(
                    "the event is not confirmed, so check the history before you repeat it: {why}"
                ),
            )
                .into())
        }
    }
}

/// The reply of a gateway that serves the app.
async fn ask_for<T: DeserializeOwned>(
    admin: &Admin,
    app: &AppId,
    admin_request: AdminRequest,
) -> Result<T, Refusal> {
    parse(ask(admin, &gateway_of(admin, app).await?, admin_request).await?)
}
