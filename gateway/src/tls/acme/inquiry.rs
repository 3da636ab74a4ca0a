//! Shell: asks the authority when it wants a certificate to be renewed (RFC 9773). That needs no account.

use hyper::header::DATE;
use instant_acme::CertificateIdentifier;
use proto::time::UnixTime;
use runtime::outgoing::http::retry_after;
use runtime::pem::unix_time;
use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::{Rfc2822, Rfc3339};

use super::client::Client;
use super::order::{read_directory, unusable};
use crate::core::acme::{Failure, Suggestion};

/// `None`: the authority makes no suggestions.
pub(super) async fn ask(
    client: &Client,
    directory: &str,
    certificate: &CertificateIdentifier<'_>,
) -> Result<Option<Suggestion>, Failure> {
    let directory = read_directory(client, directory).await?;
    let Some(url) = directory["renewalInfo"].as_str() else {
        return Ok(None);
    };
    let url = format!("{}/{certificate}", url.trim_end_matches('/'));
    let answer = client.get(&url).await?;
    let json: Value = serde_json::from_slice(answer.body()).unwrap_or_default();
    let of = |time: OffsetDateTime| unix_time(time.unix_timestamp());
    let edge =
        |name: &str| OffsetDateTime::parse(json["suggestedWindow"][name].as_str()?, &Rfc3339).ok();
    let window = edge("start").zip(edge("end"));
    let Some((start, end)) = window.filter(|(start, end)| start <= end) else {
        return Err(unusable(format!(
            "{url}: status {}, without a valid window",
            answer.status()
        )));
    };
    let (now, date) = (UnixTime::now(), answer.headers().get(DATE));
    let sent_at = date.and_then(|date| OffsetDateTime::parse(date.to_str().ok()?, &Rfc2822).ok());
    if let Some(explanation) = json["explanationURL"].as_str() {
        tracing::info!(explanation, "the authority explains its time of renewal");
    }
    Ok(Some(Suggestion {
        start: of(start),
        end: of(end),
        sent_at: sent_at.map_or(now, of),
        retry_after: retry_after(answer.headers(), now),
    }))
}
