//! Shell: one order, from the account to the certificate.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeType, Error, Identifier,
    NewOrder, Order, OrderStatus, Problem, RetryPolicy,
};
use rcgen::{CertificateParams, CustomExtension, KeyPair};
use rustls::crypto::ring::sign::any_ecdsa_type;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::sign::CertifiedKey;
use serde_json::Value;

use super::Config;
use super::client::Client;
use super::store::{AccountKey, Issued};
use crate::core::acme::{Cause, Failure};
use crate::tls::Certificates;

/// Timeout of a whole order.
const ORDER_TIMEOUT: Duration = Duration::from_secs(300);
/// How the results of the checks, and then the certificate, are awaited.
const POLLING: RetryPolicy = RetryPolicy::new()
    .backoff(1.5)
    .timeout(Duration::from_secs(120));

/// Orders a certificate, in place of the one that `replaced` names. The proofs are in `certificates`
/// meanwhile.
pub(super) async fn place(
    config: &Config,
    client: &Client,
    key: &AccountKey,
    replaced: Option<&CertificateIdentifier<'_>>,
    certificates: &Certificates,
) -> Result<Issued, Failure> {
    let (domains, directory) = (config.scope.domains.join(", "), &config.scope.directory);
    tracing::info!(domains, directory, "ordering a certificate");
    client.take_retry_after();
    let steps = async {
        let account = open_account(config, client, key).await?;
        let order = new_order(config, &account, replaced).await;
        issue(config, order.map_err(classify)?, certificates).await
    };
    // instant-acme panics at some invalid answers, which must not end the server.
    let steps = AssertUnwindSafe(steps).catch_unwind();
    let result = match tokio::time::timeout(ORDER_TIMEOUT, steps).await {
        Ok(Ok(result)) => result,
        Ok(Err(_)) => Err(unusable("an answer is invalid")),
        Err(_) => Err(unusable("the order takes too long")),
    };
    certificates.clear_proofs();
    result.map_err(|failure| Failure {
        retry_after: client.take_retry_after(),
        ..failure
    })
}

/// Finds the account of the key, or creates it. So another authority needs no other file.
async fn open_account(
    config: &Config,
    client: &Client,
    key: &AccountKey,
) -> Result<Account, Failure> {
    let directory = &config.scope.directory;
    if let Some(terms) = read_directory(client, directory).await?["meta"]["termsOfService"].as_str()
    {
        tracing::info!(terms, "the setting `acme` accepts the terms of service");
    }
    let key = key.parse().map_err(unusable)?;
    let builder = Account::builder_with_http(Box::new(client.clone()));
    let created = builder.create_from_key(key, directory.clone()).await;
    let (account, _) = created.map_err(classify)?;
    if let Some(email) = &config.email {
        let contact = format!("mailto:{email}");
        let updated = account.update_contacts(&[&contact]).await;
        updated.map_err(classify)?;
    }
    Ok(account)
}

/// Reads the directory. instant-acme would hide the terms, and report a refusal as invalid JSON.
pub(super) async fn read_directory(client: &Client, directory: &str) -> Result<Value, Failure> {
    let answer = client.get(directory).await?;
    let json: Value = serde_json::from_slice(answer.body()).unwrap_or_default();
    if json["newOrder"].is_string() {
        return Ok(json);
    }
    Err(match serde_json::from_value(json) {
        Ok(problem) if !answer.status().is_success() => of_problem(&problem, None),
        _ => unusable(format!("{directory} is not an ACME directory")),
    })
}

/// Rate limits do not apply to an order that replaces a certificate. The authority refuses such an
/// order if it does not know the certificate, or if another account or order has it.
async fn new_order(
    config: &Config,
    account: &Account,
    replaced: Option<&CertificateIdentifier<'_>>,
) -> Result<Order, Error> {
    let domains = config.scope.domains.iter().cloned();
    let identifiers: Vec<Identifier> = domains.map(Identifier::Dns).collect();
    if let Some(replaced) = replaced {
        let order = NewOrder::new(&identifiers).replaces(replaced.clone());
        match account.new_order(&order).await {
            Ok(order) => {
                tracing::info!(certificate = %replaced, "the order replaces a certificate");
                return Ok(order);
            }
            Err(Error::Unsupported(_)) => {}
            Err(Error::Api(problem)) if of_problem(&problem, None).cause == Cause::RateLimit => {
                return Err(Error::Api(problem));
            }
            Err(error) => {
                tracing::info!(%error, "ordering without naming the previous certificate")
            }
        }
    }
    account.new_order(&NewOrder::new(&identifiers)).await
}

async fn issue(
    config: &Config,
    mut order: Order,
    certificates: &Certificates,
) -> Result<Issued, Failure> {
    begin_checks(&mut order, certificates).await?;
    match order.poll_ready(&POLLING).await {
        Ok(OrderStatus::Ready) => {}
        Ok(_) => {
            let invalid = || Failure::new(Cause::Refused, "the order is invalid");
            return Err(failed_check(&mut order).await.unwrap_or_else(invalid));
        }
        Err(Error::Api(problem)) if order.state().status == OrderStatus::Invalid => {
            let failure = failed_check(&mut order).await;
            return Err(failure.unwrap_or_else(|| of_problem(&problem, None)));
        }
        Err(error) => return Err(classify(error)),
    }
    let key = order.finalize().await.map_err(classify)?;
    let chain = order.poll_certificate(&POLLING).await.map_err(classify)?;
    let issued = Issued::new(&config.scope.directory, &key, &chain);
    let issued =
        issued.map_err(|why| unusable(format!("its certificate cannot be used: {why}")))?;
    match config.scope.lacking_in(&issued.certificate) {
        Some(domain) => Err(unusable(format!("its certificate lacks {domain}"))),
        None => Ok(issued),
    }
}

/// Offers a proof for each domain that the authority has not checked recently.
async fn begin_checks(order: &mut Order, certificates: &Certificates) -> Result<(), Failure> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization.map_err(classify)?;
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }
        let domain = authorization.identifier().to_string();
        let Some(mut challenge) = authorization.challenge(ChallengeType::TlsAlpn01) else {
            let detail = format!("it does not offer the challenge tls-alpn-01 for {domain}");
            return Err(Failure::new(Cause::Refused, detail));
        };
        let proof = proof(&domain, challenge.key_authorization().digest().as_ref());
        certificates.add_proof(domain.clone(), proof.map_err(unusable)?);
        challenge.set_ready().await.map_err(|error| match error {
            Error::Api(problem) => of_problem(&problem, Some(domain)),
            error => classify(error),
        })?;
    }
    Ok(())
}

/// The self-signed certificate that answers a check (RFC 8737, 3).
fn proof(
    domain: &str,
    digest: &[u8],
) -> Result<CertifiedKey, Box<dyn std::error::Error + Send + Sync>> {
    let key = KeyPair::generate()?;
    let mut params = CertificateParams::new([domain.to_owned()])?;
    params.custom_extensions = vec![CustomExtension::new_acme_identifier(digest)];
    let chain = vec![params.self_signed(&key)?.der().clone()];
    let key = any_ecdsa_type(&PrivatePkcs8KeyDer::from(key.serialize_der()).into())?;
    // `from_der` would refuse the critical extension.
    Ok(CertifiedKey::new(chain, key))
}

/// The first check that has failed. The order itself does not name the domain.
async fn failed_check(order: &mut Order) -> Option<Failure> {
    let mut authorizations = order.authorizations();
    while let Some(Ok(mut authorization)) = authorizations.next().await {
        let state = authorization.refresh().await.ok()?;
        let mut challenges = state.challenges.iter();
        if let Some(problem) = challenges.find_map(|challenge| challenge.error.as_ref()) {
            return Some(of_problem(problem, Some(state.identifier().to_string())));
        }
    }
    None
}

fn classify(error: Error) -> Failure {
    match error {
        Error::Api(problem) => of_problem(&problem, None),
        Error::Other(error) => error.downcast().map_or_else(unusable, |failure| *failure),
        error => unusable(error),
    }
}

fn of_problem(problem: &Problem, domain: Option<String>) -> Failure {
    let [r#type, detail] =
        [&problem.r#type, &problem.detail].map(|text| text.as_deref().unwrap_or_default());
    Failure::of_problem(r#type, detail, domain)
}

pub(super) fn unusable(why: impl std::fmt::Display) -> Failure {
    Failure::new(Cause::NoAnswer, why.to_string())
}
