//! Turns events into orders, and the results of these into the API's response.

use std::sync::Arc;

use proto::content::Content;
use proto::error::ErrorCode;
use proto::message::Digest;
use proto::time::UnixTime;

use crate::context::Context;
use crate::core::access::{Caller, Denial, Proof, PublishQuestion};
use crate::core::uplink::OwnerRequest;
use crate::core::{access, idempotency};
use crate::problem::Problem;
use crate::protocol::pusher::event::{Event, Item};
use crate::publishing::Receipt;

/// The idempotency key of a request and the digest of its body, with which each channel accepts
/// the request's events once.
#[derive(Clone, Copy)]
pub(crate) struct RequestKey<'a> {
    pub(super) key: idempotency::Key<'a>,
    pub(super) digest: Digest,
}

/// One order for each channel of an event, without a time and an idempotency key. A publish proxy may have to
/// admit it, and can change its data.
pub(crate) async fn orders(
    context: &Context,
    caller: Caller<'_>,
    event: &Event,
) -> Result<Vec<OwnerRequest>, Problem> {
    let mut orders = Vec::with_capacity(event.channels.len());
    for channel in &event.channels {
        let (authorization, data) = match caller.decide::<access::Publish>(channel) {
            Err(Denial::AskProxy(proxy)) => {
                let (key, data) = (caller.app.channel(channel.clone()), Arc::clone(&event.data));
                let user = caller.grant.and_then(|grant| grant.user.clone());
                let question = PublishQuestion {
                    proxy,
                    key,
                    connection: None,
                    user,
                    data,
                };
                let approved = Box::pin(context.backends.approve(&question)).await;
                let data = approved
                    .map_err(|(code, why)| Problem::of_proxy(code, format!("{channel}: {why}")))?;
                (
                    Caller {
                        proof: Proof::Approval,
                        ..caller
                    }
                    .require(channel),
                    data,
                )
            }
            Err(Denial::Refused(rule)) => (Err(rule), Arc::default()),
            Ok(authorization) => (Ok(authorization), Arc::clone(&event.data)),
        };
        let content = Content::new(Arc::clone(&event.name), data).excluding(event.exclude);
        let order = authorization.and_then(|it| it.order(content, UnixTime(0)));
        orders.push(order.map_err(|rule| Problem::of_rule(channel, rule))?);
    }
    Ok(orders)
}

/// Adds the idempotency keys to the orders of one event. `at`: its place in a batch, where it has its own
/// key, or one that is derived from the key of the request.
pub(super) fn add_keys(
    orders: &mut [OwnerRequest],
    Item { event, key }: &Item,
    at: Option<usize>,
    request: Option<RequestKey<'_>>,
) -> Result<(), Problem> {
    let own = key
        .as_ref()
        .map(|own| idempotency::Key::parse(own.as_bytes()))
        .transpose();
    let own = own.map_err(|error| {
        Problem::new(
            ErrorCode::BadRequest,
            format!("batch[{}]: {error}", at.unwrap_or_default()),
        )
    })?;
    for order in orders {
        order.idempotency = match (own, at) {
            (Some(own), _) => {
                let body = format!("{}\n{}", event.name, event.data);
                Some(own.in_channel(order.key(), idempotency::body_digest(body.as_bytes())))
            }
            (None, Some(at)) => {
                request.map(|request| request.key.of_event(at, order.key(), request.digest))
            }
            (None, None) => {
                request.map(|request| request.key.in_channel(order.key(), request.digest))
            }
        };
    }
    Ok(())
}

/// The smallest number of processes that have one of the publications. An error lists the channels
/// that accepted the event and the others.
pub(crate) fn copies(receipt: &Receipt, has_key: bool) -> Result<u8, Problem> {
    receipt.copies().map_err(|code| {
        let what = if receipt.results.len() == 1 {
            "the channel did not accept the event"
        } else {
            "not all channels accepted the event"
        };
        let mut message = format!(
            "{what}. {}",
            receipt
                .no_room
                .map_or(code.meaning().trim(), |no_room| no_room.message())
        );
        if has_key && code.http_status() == 503 {
            message.push_str(
                " Repeat the request with the same Idempotency-Key: it publishes only to the \
                 channels that do not have the event.",
            );
        }
        let channels = |is_ok: bool| -> Vec<&str> {
            let results = receipt.results.iter();
            let chosen = results.filter(|(_, result)| result.is_ok() == is_ok);
            chosen.map(|(channel, _)| channel.as_str()).collect()
        };
        Problem::new(code, message)
            .with("accepted", channels(true))
            .with("failed", channels(false))
    })
}

/// The places of the failed events in a batch. Their channels do not identify them, because
/// several events can have the same one.
pub(super) fn failed_events(receipt: &Receipt) -> Vec<usize> {
    let results = receipt.results.iter().enumerate();
    let failed = results.filter(|(_, (_, result))| result.is_err());
    failed.map(|(at, _)| at).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::uplink::Accepted;
    use proto::channel::ChannelName;
    use proto::position::{Epoch, Offset, Position};
    use serde_json::json;

    fn response(results: &[Result<u8, ErrorCode>], has_key: bool) -> Result<u8, Problem> {
        let channels: Vec<ChannelName> = (0..results.len())
            .map(|number| format!("c{number}").parse().unwrap())
            .collect();
        let position = Position {
            epoch: Epoch(1),
            offset: Offset(1),
        };
        let results: Vec<_> = results
            .iter()
            .map(|result| result.map(|copies| Accepted { position, copies }))
            .collect();
        let results = channels.into_iter().zip(results).collect();
        copies(
            &Receipt {
                results,
                no_room: None,
            },
            has_key,
        )
    }

    #[test]
    fn partial_failure_lists_channels_and_the_least_certain_error() {
        use ErrorCode::{
            IdempotencyMismatch, Overloaded, Unavailable, UnknownOutcome, Unprotected,
        };
        assert_eq!(response(&[Ok(2), Ok(1), Ok(2)], true), Ok(1));
        for (results, expected, accepted, failed) in [
            (
                vec![Ok(2), Err(Overloaded), Err(Unavailable)],
                Overloaded,
                vec!["c0"],
                vec!["c1", "c2"],
            ),
            (
                vec![Err(Overloaded), Err(UnknownOutcome), Ok(2)],
                UnknownOutcome,
                vec!["c2"],
                vec!["c0", "c1"],
            ),
            (
                vec![Err(Overloaded), Err(Unprotected)],
                Unprotected,
                vec![],
                vec!["c0", "c1"],
            ),
            (
                vec![Err(UnknownOutcome), Err(IdempotencyMismatch)],
                IdempotencyMismatch,
                vec![],
                vec!["c0", "c1"],
            ),
        ] {
            let problem = response(&results, true).unwrap_err();
            assert_eq!(problem.code, expected, "{results:?}");
            assert_eq!(problem.details["accepted"], json!(accepted));
            assert_eq!(problem.details["failed"], json!(failed));
        }
    }

    #[test]
    fn retry_is_advised_only_with_a_reusable_key() {
        let says = |code, has_key| {
            let problem = response(&[Err(code)], has_key).unwrap_err();
            problem.message.contains("same Idempotency-Key")
        };
        assert!(says(ErrorCode::UnknownOutcome, true));
        assert!(says(ErrorCode::Overloaded, true));
        assert!(!says(ErrorCode::UnknownOutcome, false));
        assert!(!says(ErrorCode::IdempotencyMismatch, true));
    }
}
