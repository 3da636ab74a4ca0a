//! `dunlin token check`: verifies a token as a gateway would.

use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::{Dev, outgoing};
use gateway::core::token::{self, Error, Grant, Purpose};
use proto::app::App;
use runtime::outgoing::http::Client;

use super::now;
use crate::cli::{AppOption, runtime};
use crate::terminal::{json, note};

#[derive(Debug, Args)]
pub(super) struct Options {
    /// Check it against the apps and issuers in this configuration file, instead of --app.
    #[arg(long, env = "DUNLIN_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    app: AppOption,
}

pub(super) fn run(options: &Options) -> Result<(), Failure> {
    let mut apps = match &options.config {
        Some(path) => dunlin_config::file::apps(path)?,
        None => Vec::new(),
    };
    if apps.is_empty() {
        if let Some(path) = &options.config {
            note(format!("{} has no apps, so --app is used", path.display()));
        }
        let app = options.app.parse()?;
        let id = app.id.parse().map_err(|error| Exit::Usage.with(error))?;
        let (plain, of_dev) = (
            App::new(id, &app.key, app.secret.expose()),
            Dev::app(false)?.app(),
        );
        let is_of_dev = (&plain.key, &plain.secret) == (&of_dev.key, &of_dev.secret);
        apps.push(if is_of_dev { of_dev } else { plain });
    }
    outgoing::install_trust(None).into_iter().for_each(note);
    let token = read_token()?;
    let (runtime, mut refusals) = (runtime()?, Vec::new());
    for app in &apps {
        match runtime.block_on(verify(app, &token)) {
            Ok(_) if !app.enabled => {
                refusals.push((app, "the token is valid, but the app is disabled".into()));
            }
            Ok((grant, uses)) => {
                let mut report = grant.to_json();
                report["app"] = app.id.as_str().into();
                report["accepted_by"] = uses.into();
                println!("{}", json(&report));
                grant.warnings().for_each(note);
                for (rule, _) in app.leniency.iter().flat_map(|leniency| leniency.broken()) {
                    note(format!(
                        "only `dunlin dev` accepts this token; for production, {rule}"
                    ));
                }
                return Ok(());
            }
            Err(why) => refusals.push((app, why)),
        }
    }
    // The apps that know the issuer have the more exact reasons.
    let unknown = Error::UnknownIssuer.to_string();
    if refusals.iter().any(|(_, why)| *why != unknown) {
        refusals.retain(|(_, why)| *why != unknown);
    }
    let lines = refusals.iter().map(|(app, why)| {
        let issuers = app
            .issuers
            .iter()
            .map(|issuer| format!("{:?}", issuer.name));
        match Vec::from_iter(issuers.filter(|_| *why == unknown)).join(", ") {
            issuers if issuers.is_empty() => format!("app {}: {why}", app.id),
            issuers => format!("app {}: {why}; it has {issuers}", app.id),
        }
    });
    Err(Exit::Data.because(Vec::from_iter(lines).join("\n")))
}

/// The token as people paste it: also in quotes, or as a header.
fn read_token() -> Result<String, Failure> {
    let mut bytes = Vec::new();
    let read = std::io::stdin().take(1 << 20).read_to_end(&mut bytes);
    read.map_err(|error| Exit::Io.because(format!("could not read stdin: {error}")))?;
    let text = proto::text::decode(&bytes).map_err(|error| Exit::Usage.with(error))?;
    let words = text
        .split_whitespace()
        .map(|word| word.trim_matches(['"', '\'']));
    let is_header = |word: &&str| ["authorization:", "bearer"].contains(&&*word.to_lowercase());
    let token: String = words.skip_while(is_header).collect();
    if token.is_empty() {
        return Err(Exit::Usage.because("expected a token on stdin"));
    }
    Ok(token)
}

/// The grant of a token with the uses that accept it, or the reason of each use.
async fn verify(app: &App, token: &str) -> Result<(Grant, Vec<&'static str>), String> {
    let (mut grant, mut uses, mut reasons) = (None, Vec::new(), Vec::new());
    for (purpose, name) in [
        (
            Purpose::App,
            "Pusher clients, event streams and the HTTP API",
        ),
        (Purpose::Connection, "Centrifuge connections"),
        (Purpose::Subscription, "Centrifuge subscriptions"),
    ] {
        let verified = verify_for(purpose, app, token).await;
        match verified {
            _ if app.centrifuge.is_none() => return verified.map(|grant| (grant, vec![name])),
            Ok(found) => {
                grant.get_or_insert(found);
                uses.push(name);
            }
            Err(why) => reasons.push((name, why)),
        }
    }
    let why_not = || match &reasons[..] {
        [(_, first), others @ ..] if others.iter().all(|(_, why)| why == first) => first.clone(),
        all => {
            Vec::from_iter(all.iter().map(|(name, why)| format!("for {name}, {why}"))).join("; ")
        }
    };
    Ok((grant.ok_or_else(why_not)?, uses))
}

async fn verify_for(purpose: Purpose, app: &App, token: &str) -> Result<Grant, String> {
    let verified = match token::verify_for(purpose, app, &|_| None, token, now()) {
        Err(Error::UnknownKey(missing)) => {
            let set = gateway::tokens::fetch(&Client::new(outgoing::proxies()), &missing.url).await;
            let set =
                set.map_err(|why| format!("could not fetch the keys of the issuer: {why}"))?;
            let set = Arc::new(set);
            token::verify_for(purpose, app, &|_| Some(Arc::clone(&set)), token, now())
        }
        verified => verified,
    };
    verified.map_err(|error| error.to_string())
}
