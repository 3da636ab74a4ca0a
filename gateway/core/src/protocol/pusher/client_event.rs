//! The form of events that clients publish to each other.

use proto::app::App;
use proto::channel::ChannelName;
use proto::error::ErrorCode;
use proto::outcome::Outcome;

use super::message::ClientEvent;
use crate::access::check_payload;
use crate::protocol::has_control;

/// The prefix of the names of such events.
pub(super) const PREFIX: &str = "client-";

/// The outcome of an event that is not valid, or not allowed.
pub(super) const REJECTED: Outcome = Outcome::of_status(400, "client_event_rejected");

/// Checks an event. Returns its channel.
///
/// # Errors
/// The outcome, and the message for the client.
pub(super) fn check(
    client_event: &ClientEvent,
    app: &App,
) -> Result<ChannelName, (Outcome, String)> {
    let too_large = |why| Err((ErrorCode::TooLarge.into(), why));
    let ClientEvent {
        event,
        channel,
        data,
    } = client_event;
    if has_control(event) {
        return Err((
            REJECTED,
            "the name of an event cannot have control characters".into(),
        ));
    }
    let (bytes, most) = (event.len(), app.bounds.event_bytes_max);
    if bytes > most {
        return too_large(format!(
            "the name of an event has at most {most} bytes; this one has {bytes}"
        ));
    }
    let channel = app
        .bounds
        .channel(channel)
        .map_err(|invalid| (REJECTED, format!("channel: {invalid}")))?;
    check_payload(app.payload_bytes_max, data.len())
        .map_err(|rule| (rule.code().into(), format!("{channel}: {rule}")))?;
    Ok(channel)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::content::EVENT_BYTES_MAX;

    fn check(change: impl Fn(&mut App, &mut ClientEvent)) -> Result<String, String> {
        let mut app = App::new("a".parse().unwrap(), "key", "secret");

        let mut event = ClientEvent {
            event: "client-x".into(),
            channel: "private-a".into(),
            data: "{}".into(),
        };
        change(&mut app, &mut event);
        let channel = super::check(&event, &app).map_err(|(_, why)| why)?;
        Ok(channel.to_string())
    }

    #[test]
    fn an_event_needs_valid_names_and_limited_data() {
        assert_eq!(check(|_, _| {}), Ok("private-a".into()));
        let refused = |change: &dyn Fn(&mut App, &mut ClientEvent)| check(change).unwrap_err();
        let in_channel = |name: &str| refused(&|_, event| event.channel = name.into());
        assert!(in_channel("private a").starts_with("channel: "));

        assert!(refused(&|app, _| app.payload_bytes_max = 1).contains("allows 1 ("));
        let forged = |event: &mut ClientEvent| event.event = "client-x\ndata: 1\n\n".into();
        assert!(refused(&|_, event| forged(event)).contains("control characters"));
        let long = format!("{PREFIX}{}", "x".repeat(EVENT_BYTES_MAX));
        assert!(
            refused(&|_, event| event.event = long.as_str().into()).contains("name of an event")
        );
    }
}
