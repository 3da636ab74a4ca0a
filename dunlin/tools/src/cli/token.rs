//! `dunlin token`: creates tokens. A token for the admin address is printed once, and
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
use proto::time::UnixTime;

use super::AppOption;

#[derive(Debug, Args)]
pub struct Options {
    #[command(subcommand)]
    of: TokenKind,
}

#[derive(Debug, Subcommand)]
enum TokenKind {
    /// Create a token for the admin address. The server needs its hash in a file.
    Admin(AdminOptions),
    /// Create a token of an app, to subscribe to private channels with an event stream, or to publish
    /// without the app's secret.
    App(AppOptions),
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
#[command(group = ArgGroup::new("channels").required(true).multiple(true).args(["subscribe", "publish"]))]
struct AppOptions {
    #[command(flatten)]
    app: AppOption,
    /// Channels that the token may subscribe to; `*` matches any characters. Can be repeated.
    #[arg(long, value_name = "PATTERN")]
    subscribe: Vec<String>,
    /// Channels that the token may publish to; `*` matches any characters. Can be repeated.
    #[arg(long, value_name = "PATTERN")]
    publish: Vec<String>,
    /// Seconds until the token expires, or a time such as 12h.
    #[arg(long, value_name = "SECONDS", default_value = "3600", value_parser = values::within(values::seconds::<u32>, 1..=u32::MAX))]
    valid: u32,
}

pub fn run(options: &Options) -> Result<(), Failure> {
    match &options.of {
        TokenKind::Admin(options) => admin(options),
        TokenKind::App(options) => app(options),
    }
}

fn app(options: &AppOptions) -> Result<(), Failure> {
    let app = options.app.parse()?;
    for (flag, patterns) in [
        ("--subscribe", &options.subscribe),
        ("--publish", &options.publish),
    ] {
        if patterns.len() > PATTERNS_MAX {
            let message = format!("{flag}: at most {PATTERNS_MAX} patterns");
            return Err(Exit::Usage.because(message));
        }
    }
    let exp = now().secs() + u64::from(options.valid);
    let claims = Claims {
        exp,
        nbf: None,
        subscribe: options.subscribe.clone(),
        publish: options.publish.clone(),
    };
    println!("{}", token::issue(&app.key, &app.secret, &claims));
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
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut open, 0o600);
    let explain = |error| proto_bus::permissions::explain(file, error);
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
