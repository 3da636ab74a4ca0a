//! `dunlin channels`: lists the occupied channels of an app.

use clap::Args;
use dunlin_config::exit::Failure;
use hyper::Method;
use serde_json::{Map, json};

use super::ServerArguments;
use super::backend::{Backend, print};
use crate::terminal::{self, note, printable};

#[derive(Debug, Args)]
pub struct Options {
    /// List only the channels whose names begin with this text.
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true
    )]
    prefix: String,
    /// Print each channel as a JSON object.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    server: ServerArguments,
}

pub fn run(options: &Options) -> Result<(), Failure> {
    let target = options.server.target()?;
    super::runtime()?.block_on(async {
        let mut backend = Backend::connect(target).await?;
        let (mut cursor, mut is_complete) = (None::<String>, true);
        loop {
            let mut parameters = vec![("filter_by_prefix", &*options.prefix), ("limit", "1000")];
            parameters.extend(cursor.as_deref().map(|cursor| ("cursor", cursor)));
            let page = backend.ask(Method::GET, "channels", &parameters).await?;
            is_complete &= page["complete"] == true;
            for name in page["channels"].as_object().into_iter().flat_map(Map::keys) {
                let line = match options.json {
                    true => terminal::json(json!({ "channel": name })),
                    false => printable(name),
                };
                if !print(line)? {
                    return Ok(());
                }
            }
            cursor = page["cursor"].as_str().map(str::to_owned);
            if cursor.is_none() {
                break;
            }
        }
        if !is_complete {
            note("the list may lack channels, because an owner has just changed; ask again");
        }
        Ok(())
    })
}
