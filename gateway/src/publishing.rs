//! Publishes for a backend, whatever its protocol: applies the app's rate, sends the orders to
//! their owners, and combines the results. This is not a transaction: some orders can fail.

use std::sync::Arc;

use proto::app::App;
use proto::channel::ChannelName;
use proto::error::ErrorCode;
use proto::time::UnixTime;
use serde::Deserialize;

use crate::context::Context;
use crate::core::uplink::{Accepted, OwnerRequest};
use crate::core::work::Party;
use crate::metrics::PublishCount;
use crate::problem::Problem;
use crate::work::NoRoom;

/// The result of each order of a request, in the request's order.
#[derive(Debug)]
pub(crate) struct Receipt {
    pub(crate) results: Vec<(ChannelName, Result<Accepted, ErrorCode>)>,
    /// Set if all have failed for this reason.
    pub(crate) no_room: Option<NoRoom>,
}

impl Receipt {
    /// The smallest number of processes that have one of the publications, or the most uncertain
    /// error. For example, if one outcome is unknown, "nothing was published" would be wrong.
    pub(crate) fn copies(&self) -> Result<u8, ErrorCode> {
        let results = self.results.iter().map(|(_, result)| result.as_ref());
        // Reversed, so that the first of equal errors is chosen.
        let errors = results.clone().filter_map(Result::err).rev();
        match errors.max_by_key(|code| uncertainty(**code)) {
            Some(code) => Err(*code),
            None => Ok(results
                .flatten()
                .fold(u8::MAX, |least, accepted| least.min(accepted.copies))),
        }
    }
}

/// Publishes the orders of one app, in order within each channel. An error means that nothing was
/// published.
pub(crate) async fn publish(
    context: &Context,
    app: &App,
    party: Party,
    orders: Vec<OwnerRequest>,
    count: &Arc<PublishCount>,
) -> Result<Receipt, Problem> {
    debug_assert!(
        orders.iter().all(|order| order.key().app == app.id),
        "the orders belong to the app whose rate they use"
    );
    check_rate(context, app, party, orders.len())?;
    Ok(publish_unlimited(context, party, orders, count).await)
}

/// Counts this many publications against the rate of the app.
pub(crate) fn check_rate(
    context: &Context,
    app: &App,
    party: Party,
    publications: usize,
) -> Result<(), Problem> {
    let message =
        "publish rate limit of this app exceeded (publishes_per_s); nothing was published";
    let checked = context.admission.check_publish(app, party, publications);
    checked.map_err(|refusal| context.too_often(refusal, message))
}

/// Publishes like [`publish`], but ignores the rate of the app.
pub(crate) async fn publish_unlimited(
    context: &Context,
    party: Party,
    mut orders: Vec<OwnerRequest>,
    count: &Arc<PublishCount>,
) -> Receipt {
    // Not earlier, because the time of an app's proxy is no delay of Dunlin.
    let now = UnixTime::now();
    orders.iter_mut().for_each(|order| order.accepted_at = now);
    let channels: Vec<_> = orders
        .iter()
        .map(|order| order.key().channel.clone())
        .collect();
    let (results, no_room) = match context.mesh.publish_all(party, orders, Some(count)).await {
        Ok(results) => (results, None),
        Err(no_room) => (vec![Err(no_room.code()); channels.len()], Some(no_room)),
    };
    assert_eq!(results.len(), channels.len(), "each order has one result");
    Receipt {
        results: channels.into_iter().zip(results).collect(),
        no_room,
    }
}

/// The channel in the JSON of a refused publish, if it names exactly one. All APIs use these
/// members. A large request is not read again.
pub(crate) fn only_channel(json: &[u8]) -> Option<String> {
    const BYTES_MAX: usize = 1 << 20;
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Named {
        channel: Option<String>,
        channels: Vec<String>,
        batch: Vec<Self>,
    }
    let json = Some(json).filter(|json| json.len() <= BYTES_MAX)?;
    let mut named: Named = serde_json::from_slice(json).ok()?;
    let events = std::mem::take(&mut named.batch).into_iter().chain([named]);
    let mut names = events.flat_map(|event| event.channel.into_iter().chain(event.channels));
    let first = names.next()?;
    names.all(|name| name == first).then_some(first)
}

/// Higher for errors that leave more open. A retry never resolves a mismatch.
fn uncertainty(code: ErrorCode) -> u8 {
    match code {
        ErrorCode::IdempotencyMismatch => 3,
        ErrorCode::UnknownOutcome => 2,
        ErrorCode::Unprotected => 1,
        _ => 0,
    }
}
