//! The app of one row, whose values are texts. Other programs write the table, so it is read as
//! they write it. A flaw in a webhook costs only that webhook, because Soketi serves such an app.

use config_core::import::{self, Import};
use dunlin_config::app::AppConfig;
use serde_json::{Map, Value};

const FLAGS: [&str; 3] = [
    "enabled",
    "enableclientmessages",
    "enableuserauthentication",
];

pub(super) struct ImportedRow {
    pub(super) app: AppConfig,
    pub(super) import: Import,
    /// Why webhooks are left out. No text contains a value.
    pub(super) flaws: Vec<String>,
}

/// Fails only for a flaw outside the webhooks.
pub(super) fn read(row: &Value) -> Result<ImportedRow, String> {
    let (mut columns, mut listed) = (Map::new(), Some(Vec::new()));
    for (name, value) in row.as_object().into_iter().flatten() {
        match name.replace('_', "").to_ascii_lowercase().as_str() {
            "webhooks" => listed = list(value.clone()),
            plain if FLAGS.contains(&plain) => drop(columns.insert(name.clone(), flag(value))),
            _ => drop(columns.insert(name.clone(), value.clone())),
        }
    }
    let with = |webhooks: &[Value]| {
        let mut row = columns.clone();
        row.insert("webhooks".into(), webhooks.into());
        let (app, import) = import::from_row(&row.into())?;
        Ok::<_, String>((AppConfig::from_json(app)?, import))
    };
    let Some(listed) = listed else {
        let flaws = vec!["webhooks: expected a list in JSON".into()];
        return with(&[]).map(|(app, import)| ImportedRow { app, import, flaws });
    };
    let (mut valid, mut flaws) = (Vec::new(), Vec::new());
    for (at, item) in listed.into_iter().enumerate() {
        let checked =
            webhook(item).and_then(|webhook| with(std::slice::from_ref(&webhook)).map(|_| webhook));
        match checked {
            Ok(webhook) => valid.push(webhook),
            Err(why) => flaws.push(format!(
                "webhooks[{at}]{}",
                why.trim_start_matches("webhooks[0]")
            )),
        }
    }
    with(&valid).map(|(app, import)| ImportedRow { app, import, flaws })
}

/// Any number but 0 is true, as in SQL, and `enum('Y','N')` is usual in MySQL.
fn flag(value: &Value) -> Value {
    let text = value.as_str().unwrap_or_default().trim();
    match (text, text.parse::<f64>()) {
        ("Y" | "y", _) => true.into(),
        ("N" | "n", _) => false.into(),
        (_, Ok(number)) if number.is_finite() => (number != 0.0).into(),
        _ => value.clone(),
    }
}

/// The value in a text of JSON, however often it was encoded.
fn decoded(mut value: Value) -> Value {
    while let Some(Ok(inner)) = value.as_str().map(serde_json::from_str) {
        value = inner;
    }
    value
}

/// The items of a list. PHP writes one with a missing index as an object.
fn list(value: Value) -> Option<Vec<Value>> {
    let mut items = match decoded(value) {
        Value::Null => Vec::new(),
        Value::String(text) if text.trim().is_empty() => Vec::new(),
        Value::Array(items) => items,
        Value::Object(one) if one.contains_key("url") => vec![one.into()],
        Value::Object(items) => {
            let mut items: Vec<_> = items.into_iter().collect();
            items.sort_by_key(|(index, _)| index.parse::<u64>().ok());
            items.into_iter().map(|(_, item)| item).collect()
        }
        _ => return None,
    };
    items.retain(|item| !item.is_null());
    Some(items)
}

/// A webhook in the form that the import reads. An error continues its name.
fn webhook(item: Value) -> Result<Value, String> {
    let mut fields = match decoded(item) {
        Value::Object(fields) if fields.get("url").is_some_and(Value::is_string) => fields,
        _ => {
            return Err(
                ": expected an object with a url; give a Lambda function a function URL".into(),
            );
        }
    };
    if let Some(events) = fields
        .get_mut("event_types")
        .filter(|events| !events.is_null())
    {
        *events = list(events.take())
            .ok_or(".event_types: expected a list")?
            .into();
    }
    for name in ["headers", "filter"] {
        match fields.remove(name).map(decoded) {
            Some(Value::Object(object)) => drop(fields.insert(name.into(), object.into())),
            // PHP writes an empty object as `[]`.
            Some(other) if list(other.clone()) != Some(Vec::new()) => {
                return Err(format!(".{name}: expected an object"));
            }
            _ => {}
        }
    }
    Ok(fields.into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const HOOK: &str = r#"{"url":"http://a/","event_types":["channel_occupied"]}"#;

    /// The number of webhooks, and the flaws.
    fn webhooks(column: &str) -> (usize, Vec<String>) {
        let read =
            read(&json!({"id": "1", "key": "k", "secret": "s", "webhooks": column})).unwrap();
        let count = read
            .app
            .webhooks()
            .map_or(0, |webhooks| webhooks.endpoints.len());
        (count, read.flaws)
    }

    #[test]
    fn webhooks_are_read_as_php_writes_them() {
        for empty in ["", " ", "null", "{}", "[]", r#""""#, r#""[]""#, "[null]"] {
            assert_eq!(webhooks(empty), (0, Vec::new()), "{empty}");
        }
        for one in [
            format!("[{HOOK}]"),
            format!(r#"{{"1":{HOOK}}}"#),
            json!(format!("[{HOOK}]")).to_string(),
            json!([HOOK]).to_string(),
            HOOK.into(),
            r#"[{"url":"http://a/","event_types":{"2":"member_added"},"headers":[],"filter":null}]"#.into(),
        ] {
            assert_eq!(webhooks(&one), (1, Vec::new()), "{one}");
        }
    }

    #[test]
    fn a_flawed_webhook_is_named_and_left_out() {
        assert_eq!(
            webhooks("[{"),
            (0, vec!["webhooks: expected a list in JSON".into()])
        );
        for (flawed, place) in [
            (r#""hunter2""#, ":"),
            (r#"{"lambda_function":"hunter2"}"#, ":"),
            (r#"{"url":"hunter2"}"#, ".url"),
            (r#"{"url":"ftp://hunter2/"}"#, ".url"),
            (r#"{"url":"http://b/","event_types":1}"#, ".event_types"),
            (r#"{"url":"http://b/","headers":"hunter2"}"#, ".headers"),
            (
                r#"{"url":"http://b/","headers":{"Content-Type":"hunter2"}}"#,
                ".headers",
            ),
        ] {
            let (count, flaws) = webhooks(&format!("[{HOOK},{flawed}]"));
            assert_eq!((count, flaws.len()), (1, 1), "{flawed}");
            assert!(
                flaws[0].starts_with(&format!("webhooks[1]{place}")),
                "{flaws:?}"
            );
            assert!(!flaws[0].contains("hunter2"), "{flaws:?}");
        }
    }

    #[test]
    fn flags_have_any_usual_type() {
        let enabled = |text: &str| {
            let read = read(&json!({"id": "1", "key": "k", "secret": "s", "enabled": text}));
            read.ok().map(|read| read.app.app().enabled)
        };
        assert_eq!(
            ["1", "t", "Y", "-1", "1.00", "00000001"].map(enabled),
            [Some(true); 6]
        );
        assert_eq!(["0", "f", "N", "0.0"].map(enabled), [Some(false); 4]);
        assert_eq!(enabled("perhaps"), None);
    }
}
