//! The rules for events that clients publish to each other.

use proto::app::App;
use proto::channel::{ChannelKind, ChannelName};

use super::message::ClientEvent;
use crate::protocol::has_control;

/// The prefix of the names of such events.
pub(super) const PREFIX: &str = "client-";

/// Checks an event. Returns its channel.
///
/// # Errors
/// The message for the client.
pub(super) fn check(
    client_event: &ClientEvent,
    app: &App,
    is_subscribed: impl Fn(&ChannelName) -> bool,
) -> Result<ChannelName, String> {
    let ClientEvent {
        event,
        channel,
        data,
    } = client_event;
    if !app.client_events {
        return Err("client events are disabled for this app; see its client_events".into());
    }
    if has_control(event) {
        return Err("the name of an event cannot have control characters".into());
    }
    let (bytes, most) = (event.len(), app.bounds.event_bytes_max);
    if bytes > most {
        return Err(format!(
            "the name of an event has at most {most} bytes; this one has {bytes}"
        ));
    }
    let channel = app
        .bounds
        .channel(channel)
        .map_err(|invalid| format!("channel: {invalid}"))?;
    match channel.kind() {
        ChannelKind::Private | ChannelKind::Presence => {}
        ChannelKind::Public => {
            return Err(format!(
                "{channel}: clients can only publish to private and presence channels"
            ));
        }
        ChannelKind::User => {
            return Err(format!("{channel}: clients cannot publish to users"));
        }
        ChannelKind::Encrypted => {
            return Err(format!(
                "{channel}: clients cannot publish to encrypted channels"
            ));
        }
    }
    if !is_subscribed(&channel) {
        return Err(format!("{channel}: subscribe to it first"));
    }
    let (bytes, most) = (data.len(), app.payload_bytes_max);
    if bytes > most {
        return Err(format!(
            "the data of an event has at most {most} bytes; this one has {bytes}"
        ));
    }
    Ok(channel)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::content::EVENT_BYTES_MAX;

    fn check(change: impl Fn(&mut App, &mut ClientEvent)) -> Result<String, String> {
        let mut app = App::new("a".parse().unwrap(), "key", "secret");
        app.client_events = true;
        let mut event = ClientEvent {
            event: "client-x".into(),
            channel: "private-a".into(),
            data: "{}".into(),
        };
        change(&mut app, &mut event);
        let has = |channel: &ChannelName| channel.as_str().ends_with("-a");

        super::check(&event, &app, has).map(|channel| channel.to_string())
    }

    #[test]
    fn subscribers_may_publish_only_to_private_and_presence_channels() {
        assert_eq!(check(|_, _| {}), Ok("private-a".into()));
        let refused = |change: &dyn Fn(&mut App, &mut ClientEvent)| check(change).unwrap_err();
        let in_channel = |name: &str| refused(&|_, event| event.channel = name.into());
        assert!(in_channel("private-b").contains("subscribe to it first"));
        assert!(in_channel("public-a").contains("private and presence"));
        assert!(in_channel("private-encrypted-a").contains("encrypted"));
        assert!(in_channel("private a").starts_with("channel: "));
        assert!(refused(&|app, _| app.client_events = false).contains("are disabled"));
        assert!(refused(&|app, _| app.payload_bytes_max = 1).contains("at most 1 bytes"));
        let forged = |event: &mut ClientEvent| event.event = "client-x\ndata: 1\n\n".into();
        assert!(refused(&|_, event| forged(event)).contains("control characters"));
        let long = format!("{PREFIX}{}", "x".repeat(EVENT_BYTES_MAX));
        assert!(
            refused(&|_, event| event.event = long.as_str().into()).contains("name of an event")
        );
    }
}
