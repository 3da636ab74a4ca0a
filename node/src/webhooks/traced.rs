//! The requests of webhooks, as events of live traces.

use proto::console::{Event, Kind};
use proto::webhook::Response;
use runtime::traces::SharedTraces;

use crate::core::webhooks::ChannelEvent;
use crate::core::webhooks::dispatcher::Request;

/// Adds each event of a request that has ended. The URL and the answer's body can have secrets, so
/// they are left out.
pub(super) fn offer(traces: &SharedTraces, request: &Request, failure: Option<&Response>) {
    if !traces.is_active() {
        return;
    }
    let name = &request.target.name;
    let (reason, message) = match failure.map(|response| response.status) {
        None => ("delivered", format!("endpoint {name} has accepted it")),
        Some(None) => ("failed", format!("endpoint {name} has not answered")),
        Some(Some(status)) => (
            "failed",
            format!("endpoint {name} has answered with status {status}"),
        ),
    };
    for sent in &request.events {
        let mut event = Event::in_channel(Kind::Webhook, &sent.key).because(reason, &message);
        event.event = Some(sent.what.kind().as_str().into());
        match &sent.what {
            ChannelEvent::Added(user) | ChannelEvent::Removed(user) => {
                event.users.push(user.clone())
            }
            ChannelEvent::Client(publication) => {
                if let Some(publisher) = publication
                    .content()
                    .and_then(|content| content.publisher())
                {
                    event.connection = publisher.connection;
                    event.users.extend(publisher.user.clone());
                }
            }
            _ => {}
        }
        traces.offer(&mut event);
    }
}
