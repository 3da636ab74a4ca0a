//! The settings of an app and of its webhooks.

use proto::app::{Bounds, PAYLOAD_BYTES_DEFAULT, PAYLOAD_BYTES_LIMIT};
use proto::presence::USERS_MAX;
use proto::webhook::Kind;
use serde_json::{Value, json};

use super::Verdict::{self, Different, NotNeeded, NotSupported, Taken, Unknown};
use super::{Fields, Import, Server, boolean, flatten, list, number, plain, text};

/// The keys of `[[apps]]` for a row of Soketi's table, with the notes on its columns.
///
/// # Errors
/// The column whose value cannot be used.
pub fn from_row(row: &Value) -> Result<(Value, Import), String> {
    let (mut import, fields) = (Import::default(), fields("", row));
    if let Some(column) = ["key", "secret"]
        .iter()
        .find(|column| !fields.contains_key(**column))
    {
        return Err(format!("the row has no {column}"));
    }
    Ok((convert(Server::Soketi, &fields, &mut import)?, import))
}

pub(super) fn fields(prefix: &str, app: &Value) -> Fields {
    let mut all = flatten("", app);
    all.retain(|(_, value)| !["", "null"].contains(&text(value).as_str()));
    // Sockudo's `policy` takes precedence.
    all.sort_by_key(|(name, _)| name.starts_with("policy."));
    let field = |(name, value): (String, Value)| {
        let groups = [
            "policy.limits.",
            "policy.features.",
            "policy.channels.",
            "policy.",
        ];
        let short = groups
            .iter()
            .find_map(|group| name.strip_prefix(group))
            .unwrap_or(&name);
        let key = plain(short);
        (
            key.strip_prefix("app").unwrap_or(&key).to_owned(),
            (format!("{prefix}{name}"), value),
        )
    };
    all.into_iter().map(field).collect()
}

/// The key for a limit, the factor to its unit, and its highest value if it cannot be unlimited.
fn limit(field: &str) -> Option<(&'static str, f64, Option<usize>)> {
    let most = Bounds::default();
    Some(match field {
        "maxconnections" | "maxconns" => ("connections_max", 1.0, None),
        "maxclienteventspersecond" | "maxclienteventspersec" => ("client_events_per_s", 1.0, None),
        "maxbackendeventspersecond" | "maxbackendeventspersec" => ("publishes_per_s", 1.0, None),
        "maxpresencemembersperchannel" => ("users_max", 1.0, Some(USERS_MAX)),
        "maxpresencemembersizeinkb" => (
            "user_info_bytes_max",
            1_024.0,
            Some(most.user_info_bytes_max),
        ),
        "maxchannelnamelength" => ("channel_bytes_max", 1.0, Some(most.channel_bytes_max)),
        "maxeventchannelsatonce" => ("event_channels_max", 1.0, Some(most.event_channels_max)),
        "maxeventnamelength" => ("event_bytes_max", 1.0, Some(most.event_bytes_max)),
        "maxeventpayloadinkb" => ("payload_bytes_max", 1_024.0, Some(PAYLOAD_BYTES_LIMIT)),
        "maxrequestsize" => ("payload_bytes_max", 1.0, Some(PAYLOAD_BYTES_LIMIT)),
        "maxeventbatchsize" => ("batch_events_max", 1.0, Some(most.batch_events_max)),
        _ => return None,
    })
}

/// The verdict on a setting that has no key of its own.
fn explain(server: Server, field: &str) -> Option<(Verdict, &'static str)> {
    let starts = |beginnings: &[&str]| {
        beginnings
            .iter()
            .any(|beginning| field.starts_with(beginning))
    };
    Some(match field {
        "authenticationtimeout" => (
            Taken,
            "user_authentication_timeout_s, for apps that require it",
        ),
        "batching" | "batchms" | "batchsize" => {
            (Taken, "batch_events_max and batch_ms of each webhook")
        }
        "enablewatchlistevents" => (NotNeeded, "watchlists always work"),
        "maxmessagesize" => (Different, "messages of clients have up to 64 KiB"),
        "activitytimeout" => (
            Different,
            "activity_timeout_s applies to all apps; `dunlin import` writes the lowest",
        ),
        "pinginterval" => (
            Different,
            "the server pings a client that is silent for activity_timeout_s",
        ),
        _ if server == Server::Sockudo && starts(&["maxbackend", "maxread"]) => {
            (NotNeeded, "it has no effect in Sockudo")
        }
        _ if starts(&["maxread"]) => (
            Different,
            "not set, because api_requests_per_s limits publishing too",
        ),
        _ if starts(&["ratelimit", "messagerate", "decay", "terminate"]) => {
            (Different, "limits.messages_per_s applies to all apps")
        }
        _ if starts(&["options", "cluster"]) => {
            (NotNeeded, "your application reads it, not the server")
        }
        _ if starts(&["idempotency", "connectionrecovery", "history"]) => {
            (Different, "Dunlin has its own; see docs/protocol/pusher.md")
        }
        _ if starts(&["channel", "presencehistory", "annotations"]) => {
            (NotSupported, "it is not part of the Pusher protocol")
        }
        _ => return None,
    })
}

fn flag(name: &str, value: &Value) -> Result<bool, String> {
    boolean(&text(value)).ok_or_else(|| format!("{name}: expected true or false"))
}

pub(super) fn convert(
    server: Server,
    fields: &Fields,
    import: &mut Import,
) -> Result<Value, String> {
    let mut app = json!({
        "client_events": false,
        "connections_scope": "cluster",
        "payload_bytes_max": PAYLOAD_BYTES_DEFAULT,
    });
    for (key, value, _) in super::defaults::of_conversion(server) {
        app[key] = value;
    }
    let stated = |field: &str| fields.get(field).map(|(_, value)| text(value));
    let timeout = stated("activitytimeout").and_then(|secs| secs.parse().ok());
    let timeouts = [import.activity_timeout_s, timeout.filter(|secs| *secs > 0)];
    import.activity_timeout_s = timeouts.into_iter().flatten().min();
    import.limits_messages |= stated("ratelimitingenabled")
        .is_some_and(|it| boolean(&it) == Some(true))
        || stated("messageratelimit").is_some_and(|it| it != "0");
    for (field, (name, value)) in fields {
        if let Some((verdict, why)) = explain(server, field) {
            import.note(name, verdict, why);
        } else if let Some((key, unit, most)) = limit(field) {
            let asked = number(name, value, unit)?.min(u32::MAX.into()) as usize;
            let lower = most.filter(|most| asked == 0 || asked > *most);
            app[key] = lower.unwrap_or(asked).into();
            match lower {
                Some(most) => import.note(name, Different, format!("{key} is at most {most}")),
                None => import.note(name, Taken, key),
            }
        } else if let Some((key, value)) = setting(server, fields, field, import)? {
            app[key] = value;
            import.note(name, Taken, key);
        } else {
            import.note(name, Unknown, "not a known setting of an app");
        }
    }
    if let Some((name, _)) = fields
        .get("acceptclienteventsfrom")
        .filter(|(_, value)| value == "all")
    {
        import.note(
            name,
            Different,
            "only subscribers of private and presence channels can send client events",
        );
    }
    if server == Server::Soketi && app["id"].is_null() {
        app["id"] = "app-id".into();
    }
    // Never the default secret, which everybody knows.
    if let Some(key) = ["id", "key", "secret"]
        .into_iter()
        .find(|key| app[key].is_null())
    {
        let other = fields.values().next().map_or("", |(name, _)| name);
        return Err(format!("the app of {other} has no {key}"));
    }
    Ok(app)
}

fn setting<'a>(
    server: Server,
    fields: &Fields,
    field: &'a str,
    import: &mut Import,
) -> Result<Option<(&'a str, Value)>, String> {
    let (name, value) = &fields[field];
    let other = |field: &str, unit, default| {
        fields
            .get(field)
            .map_or(Ok(default), |(name, value)| number(name, value, unit))
    };
    Ok(Some(match field {
        "id" | "key" | "secret" => (field, text(value).into()),
        "enabled" => (field, flag(name, value)?.into()),
        "enableclientmessages" => ("client_events", flag(name, value)?.into()),
        "acceptclienteventsfrom" => (
            "client_events",
            (value == "members" || value == "all").into(),
        ),
        "allowedorigins" => (
            "allowed_origins",
            if *value == json!([]) {
                "*".into()
            } else {
                value.clone()
            },
        ),
        "enableuserauthentication" | "userauthentication" => {
            let (unit, default) = if server == Server::Soketi {
                (0.001, 30)
            } else {
                (1.0, 3_600)
            };
            let seconds = other("authenticationtimeout", unit, default)?;
            (
                "user_authentication_timeout_s",
                (seconds * u64::from(flag(name, value)?)).into(),
            )
        }
        "webhooks" => {
            let batches = fields
                .get("batching")
                .map_or(Ok(server == Server::Sockudo), |(name, value)| {
                    flag(name, value)
                })?;
            let size = if batches {
                other("batchsize", 1.0, 100)?
            } else {
                1
            };
            let base = json!({ "batch_events_max": size, "batch_ms": other("batchms", 1.0, 50)?, "timeout_s": 10 });
            let mut all = Vec::new();
            for (at, old) in list(name, value)?.iter().enumerate() {
                all.extend(webhook(
                    &format!("{name}[{at}]"),
                    old,
                    base.clone(),
                    import,
                )?);
            }
            (field, all.into())
        }
        _ => return Ok(None),
    }))
}

fn webhook(
    prefix: &str,
    old: &Value,
    mut new: Value,
    import: &mut Import,
) -> Result<Option<Value>, String> {
    if old["url"].is_null() {
        import.note(
            prefix,
            NotSupported,
            "only URLs; give a Lambda function a function URL",
        );
        return Ok(None);
    }
    for (field, value) in flatten("", old) {
        let name = format!("{prefix}.{field}");
        let (key, value) = match field.as_str() {
            "url" => ("url", value),
            "filter.channel_name_starts_with" | "filter.channel_prefix" => {
                ("channel_prefix", value)
            }
            "filter.channel_name_ends_with" | "filter.channel_suffix" => ("channel_suffix", value),
            "filter.channel_pattern" => ("channel_pattern", value),
            "request_timeout_ms" => ("timeout_s", number(&name, &value, 0.001)?.into()),
            "retry.max_elapsed_time_ms" => ("retry_for_s", number(&name, &value, 0.001)?.into()),
            "event_types" => {
                let (known, others): (Vec<_>, Vec<_>) = list(&name, &value)?
                    .into_iter()
                    .partition(|event| text(event).parse::<Kind>().is_ok());
                for other in others {
                    import.note(
                        &format!("{name}: {}", text(&other)),
                        NotSupported,
                        "Pusher has no such event",
                    );
                }
                ("events", known.into())
            }
            _ if field.starts_with("headers.") => ("headers", old["headers"].clone()),
            _ => {
                let (verdict, why) = match field.split('.').next() {
                    Some("retry") => (
                        Different,
                        "pauses grow from 1 to 30 s, until retry_for_s is over",
                    ),
                    Some("filter") => (
                        NotSupported,
                        "use channel_prefix, channel_suffix or channel_pattern",
                    ),
                    _ => (NotNeeded, "it has no effect on a webhook with a URL"),
                };
                import.note(&name, verdict, why);
                continue;
            }
        };
        new[key] = value;
        import.note(&name, Taken, key);
    }
    // An empty list would be refused, and has never sent anything.
    Ok((new["events"] != json!([])).then_some(new))
}
