//! The remedy for a key that is misspelt, is in the wrong table, or has the wrong shape.

use crate::keys;

/// What to do instead of giving `log` a level.
pub const LOG_LEVEL: &str = "the variable RUST_LOG sets the level of the log, as in RUST_LOG=debug";

/// The top-level keys of all commands.
pub(crate) fn top_level_keys() -> Vec<&'static str> {
    let subjects = keys::top_level();
    let all = subjects.iter().flat_map(|subject| subject.in_file());
    let mut names = Vec::from_iter(all.map(|key| key.name));
    names.sort_unstable();
    names
}

fn headers() -> impl Iterator<Item = &'static str> {
    keys::tables().into_iter().map(|(header, _)| header)
}

/// The headers of the tables that have a key.
fn homes(key: &str) -> Vec<&'static str> {
    let tables = keys::tables().into_iter();
    let tables = tables.filter(|(_, table)| table.keys.iter().any(|known| known.name == key));
    tables.map(|(header, _)| header).collect()
}

/// What to write instead of a key that is not among the `known` ones of its table.
pub(crate) fn about_unknown_key(key: &str, known: &[&str]) -> String {
    let mut places = Vec::new();
    if let Some(header) = headers().find(|header| header.trim_matches(['[', ']']) == key) {
        places.push(format!("in no other table; write {header}"));
    } else if top_level_keys().contains(&key) {
        places.push("at the top of the file, before the first table".to_owned());
    }
    places.extend(homes(key).iter().map(|header| format!("in {header}")));

    let spelt = key.to_lowercase().replace('-', "_");
    let likeness = |known: &str| strsim::normalized_damerau_levenshtein(&spelt, known);
    let similar = known.iter().filter(|known| likeness(known) > 0.7);
    let nearest = similar.max_by(|a, b| likeness(a).total_cmp(&likeness(b)));

    let is_in_table = known.contains(&"ping_interval_s") || known.contains(&"force_recovery");
    let ordinary = for_ordinary_app(key).filter(|_| !is_in_table);
    match (of_other_servers(key).map(Into::into).or(ordinary), nearest) {
        (Some(advice), _) => advice,
        (_, Some(nearest)) if places.is_empty() => format!("did you mean `{nearest}`?"),
        (_, None) if places.is_empty() => format!("expected one of `{}`", known.join("`, `")),
        (_, Some(nearest)) => format!(
            "did you mean `{nearest}`? `{key}` belongs {}",
            places.join(", or ")
        ),
        (_, None) => format!("it belongs {}", places.join(", or ")),
    }
}

/// The advice for a key of an app from Centrifugo that stands elsewhere. Adding that table would change
/// who may connect, so it must not be the first remedy.
fn for_ordinary_app(key: &str) -> Option<String> {
    let homes = homes(key);
    let header = homes.first()?;
    if !homes
        .iter()
        .all(|header| header.contains("apps.centrifuge"))
    {
        return None;
    }
    let remedy = match key {
        "channels_max" => "set `subscriptions_max` in [limits]",
        "history_limit" => {
            "clients read as much as their `limit` asks for; see `history_publications` in [[namespaces]]"
        }
        "allow_tags_filter" => "every client may use filters",
        "api_key" => "the server API is at /apps/ID/api, with the app's secret as its key",
        _ => "an ordinary app does not need it",
    };
    Some(format!(
        "{remedy}. Only in an app from Centrifugo it belongs in {header}, which replaces the app's rules of access"
    ))
}

/// Keys that people know from other servers.
fn of_other_servers(key: &str) -> Option<&'static str> {
    Some(match key {
        "history_size" => "set `history_publications` in [[namespaces]]",
        "history_ttl" => "set `history_age_s` in [[namespaces]]",
        "port" | "host" => {
            "the address for clients is `listen = \"IP:PORT\"`, at the top of the file"
        }
        "log_level" | "debug" => LOG_LEVEL,
        _ => return None,
    })
}

/// Replaces serde's message about the value at a path, such as `apps[0].key`, if there is a better one.
pub(crate) fn reword(path: &str, message: &str) -> String {
    let mut quoted = message.split('`').skip(1).step_by(2);
    if message.starts_with("unknown field `")
        && let Some(key) = quoted.next()
    {
        let advice = about_unknown_key(key, &Vec::from_iter(quoted));
        return format!("unknown field `{key}`; {advice}");
    }
    let names = path.split('.').filter_map(|part| part.split('[').next());
    let key = Vec::from_iter(names).join(".");
    let is_list = |header| header == format!("[[{key}]]");
    match (key.as_str(), message) {
        // The message of a wrong type repeats the value.
        _ if key.ends_with("secret") || (key == "bus" && message.starts_with("invalid type")) => {
            "expected a text in quotes".into()
        }
        _ if key.contains(".centrifuge") && message.starts_with("invalid type: string") => {
            "expected a table or a list, not a text".into()
        }
        (_, "invalid type: map, expected a sequence") if headers().any(is_list) => {
            format!(
                "each entry begins with the line [[{key}]], with two brackets; its keys and its \
                 own tables follow that line"
            )
        }
        ("log", _) => format!("expected \"text\" or \"json\"; {LOG_LEVEL}"),
        ("namespaces.presence", _) => "expected \"list\" or \"count\". Every channel whose name \
                                       begins with presence- has members; `presence = true` \
                                       belongs in [[apps.centrifuge.namespaces]], for an app from \
                                       Centrifugo"
            .into(),
        _ => message.into(),
    }
}

#[cfg(test)]
mod tests {
    use crate::file::File;

    #[test]
    fn a_mistake_in_the_file_gets_its_remedy() {
        let app = "[[apps]]\nid = 'a'\nkey = 'k'\nsecret = 's'\n";
        let chat = "[[apps.centrifuge.namespaces]]\nname = 'chat'\n";
        let namespace = "[[namespaces]]\nmatch = 'a'\n";
        for (before, mistake, remedy) in [
            (app, "durable = true", "belongs at the top of the file"),
            (app, "allowed_origin = []", "mean `allowed_origins`?"),
            (app, "Client-Events = true", "mean `client_events`?"),
            (app, "ack = 'disk'", "it belongs in [[namespaces]]"),
            (app, "[apps.webhooks]", "the line [[apps.webhooks]]"),
            (app, "[apps.limits]", "in no other table; write [limits]"),
            (app, "channels_max = 200", "set `subscriptions_max`"),
            (app, "anonymous = 'always'", "replaces the app's rules"),
            (app, "colour = 1", "expected one of `id`, `key`"),
            ("", "client_events = true", "it belongs in [[apps]]"),
            ("", "connections_max = 1", "in [[apps]], or in [limits]"),
            ("", "[[app]]", "did you mean `apps`?"),
            ("", "[apps.centrifuge]", "the line [[apps]]"),
            ("", "[namespaces]", "the line [[namespaces]]"),
            ("", "port = 6001", "`listen = "),
            ("", "log = 'debug'", "RUST_LOG=debug"),
            (namespace, "presence = true", "begins with presence-"),
            (
                &format!("{app}{chat}"),
                "history_size = 5",
                "`history_publications` in [[namespaces]]",
            ),
        ] {
            let problem = File::parse(&format!("{before}{mistake}\n")).unwrap_err();
            assert!(problem.message.contains(remedy), "{mistake}: {problem:?}");
            assert_eq!(problem.line, Some(before.lines().count() + 1), "{mistake}");
        }
    }
}
