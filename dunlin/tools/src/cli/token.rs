//! `dunlin token`: creates and checks tokens. A token for the admin address is printed once, and
//! the token file stores only its hash. Tokens of an app are not stored.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::PathBuf;

use anyhow::Context;
use clap::{ArgGroup, Args, Subcommand};
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::tokens::{Scope, Token};
use dunlin_config::values;
use gateway::core::token::{self, Claims, PATTERNS_MAX};
use proto::channel::ChannelName;
use proto::time::UnixTime;
use serde_json::value::RawValue;

use super::AppOption;
use crate::terminal::note;

mod check;

#[derive(Debug, Args)]
pub struct Options {
    #[command(subcommand)]
    of: TokenKind,
}

#[derive(Debug, Subcommand)]
enum TokenKind {
    /// Create a token for the admin address. The server needs its hash in a file.
    Admin(AdminOptions),
    /// Create a token of an app, to subscribe, read and publish without the app's secret.
    App(AppOptions),
    /// Read a token from stdin, and print what it allows or why it is refused.
    Check(check::Options),
}

#[derive(Debug, Args)]
struct AdminOptions {
    /// Permissions of the token, separated by commas.
    #[arg(long, value_enum, value_delimiter = ',', required = true)]
    scope: Vec<Scope>,
    /// Name of the token's user. Events show it for the actions of this token.
    #[arg(long, default_value = "unnamed")]
    name: String,
    /// Append the hash to this file, which the server reads with --admin-token-file.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("channels").required(true).multiple(true).args(["subscribe", "publish", "user"]))]
struct AppOptions {
    #[command(flatten)]
    app: AppOption,
    /// Channels that the token may subscribe to; `*` matches any characters. Can be repeated.
    #[arg(long, value_name = "PATTERN")]
    subscribe: Vec<String>,
    /// Channels that the token may publish to; `*` matches any characters. Can be repeated.
    #[arg(long, value_name = "PATTERN")]
    publish: Vec<String>,
    /// Channels in which the token may send client events. Can be repeated.
    #[arg(long, value_name = "PATTERN", requires = "subscribe")]
    client_events: Vec<String>,
    /// Id of the token's user, for presence channels and for signing in.
    #[arg(long, value_name = "ID", value_parser = |id: &str| ChannelName::of_user(id).map(|_| id.to_owned()))]
    user: Option<String>,
    /// What other members of a presence channel learn about the user.
    #[arg(long, value_name = "JSON", requires = "user", value_parser = |json: &str| serde_json::from_str::<Box<RawValue>>(json))]
    info: Option<Box<RawValue>>,
    /// Seconds until the token expires, or a time such as 12h.
    #[arg(long, value_name = "SECONDS", default_value = "3600", value_parser = values::within(values::seconds::<u32>, 1..=u32::MAX))]
    valid: u32,
}

pub fn run(options: &Options) -> Result<(), Failure> {
    match &options.of {
        TokenKind::Admin(options) => admin(options),
        TokenKind::App(options) => app(options),
        TokenKind::Check(options) => check::run(options),
    }
}

fn app(options: &AppOptions) -> Result<(), Failure> {
    let app = options.app.parse()?;
    for (flag, patterns) in [
        ("--subscribe", &options.subscribe),
        ("--publish", &options.publish),
        ("--client-events", &options.client_events),
    ] {
        if patterns.len() > PATTERNS_MAX {
            let message = format!("{flag}: at most {PATTERNS_MAX} patterns");
            return Err(Exit::Usage.because(message));
        }
    }
    if app.secret.expose() == "app-secret" {
        note(
            "this token is for the app of `dunlin dev`; choose another with --app ID:KEY:SECRET or DUNLIN_APP",
        );
    }
    let issued_at = now().secs();
    let claims = Claims {
        exp: issued_at + u64::from(options.valid),
        iat: Some(issued_at),
        sub: options.user.clone(),
        info: options.info.clone(),
        subscribe: options.subscribe.clone(),
        publish: options.publish.clone(),
        client_events: options.client_events.clone(),
    };
    let token = token::issue(&app.key, &app.secret, &claims);
    if token.len() > token::TOKEN_BYTES_MAX {
        let (bytes, most) = (token.len(), token::TOKEN_BYTES_MAX);
        let message = format!("the token would have {bytes} bytes; servers accept {most}");
        return Err(Exit::Usage.because(message));
    }
    println!("{token}");
    Ok(())
}

#[expect(
    clippy::disallowed_methods,
    reason = "shell: tokens expire by the wall clock"
)]
fn now() -> UnixTime {
    UnixTime::now()
}

fn admin(options: &AdminOptions) -> Result<(), Failure> {
    if options.name.is_empty() || options.name.contains(char::is_whitespace) {
        return Err(Exit::Usage.because("--name: expected one word without white space"));
    }
    let token = Token::create().map_err(|error| Exit::Software.with(error))?;
    let line = token.line(&options.scope, &options.name);
    match &options.file {
        Some(file) => {
            append(file, &line).map_err(|error| Exit::Io.with(error))?;
            eprintln!(
                "added the hash to {}; a running server reads it within a few seconds",
                file.display()
            );
        }
        None => eprintln!("add this line to the file of --admin-token-file:\n{line}"),
    }
    println!("{}", token.expose());
    Ok(())
}

fn append(file: &PathBuf, line: &str) -> anyhow::Result<()> {
    let context = || format!("could not append to {}", file.display());
    let mut open = OpenOptions::new();
    open.create(true).append(true);
    std::os::unix::fs::OpenOptionsExt::mode(&mut open, 0o600);
    let explain = |error| runtime::permissions::explain(file, error);
    let mut open = open.open(file).map_err(explain).with_context(context)?;
    // The last line may have no line end.
    let text = std::fs::read_to_string(file)
        .map_err(explain)
        .with_context(context)?;
    let end = if text.is_empty() || text.ends_with('\n') {
        ""
    } else {
        "\n"
    };
    writeln!(open, "{end}{line}").with_context(context)
}
