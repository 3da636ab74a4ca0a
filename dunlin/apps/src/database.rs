//! Reads apps from a table in Soketi's layout. The whole table is read every few seconds, so no
//! client waits for the database, and the apps stay while it is away.

use std::collections::HashMap;
use std::time::Duration;

use config_core::import::{self, Verdict};
use dunlin_config::app::AppConfig;
use dunlin_config::webhook::SecretUrl;
use serde_json::Value;
use sqlx::{
    AssertSqlSafe, Column, ColumnIndex, Connection, Decode, MySqlConnection, PgConnection, Row,
};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::Mail;

const POLL: Duration = Duration::from_secs(2);
/// Longest time to connect and to read the table.
const PATIENCE: Duration = Duration::from_secs(10);

enum Database {
    Postgres(PgConnection),
    MySql(MySqlConnection),
}

/// Runs until the process ends. The configuration has checked the name of the table.
pub(super) async fn follow(url: SecretUrl, table: String, follower: mpsc::Sender<Mail>) {
    let (mut connection, mut known, mut apps, mut is_away) =
        (None, None, Vec::<AppConfig>::new(), false);
    loop {
        let read = timeout(PATIENCE, read(connection.take(), &url, &table)).await;
        match read.unwrap_or_else(|late| Err(sqlx::Error::Io(late.into()))) {
            Ok((open, rows)) => {
                connection = Some(open);
                if std::mem::take(&mut is_away) {
                    tracing::info!(database = ?url, "the table of apps can be read again");
                }
                if known.as_ref() != Some(&rows) {
                    let before = apps.iter().map(|app| (app.id.as_str(), app)).collect();
                    apps = rows.iter().filter_map(|row| app(row, &before)).collect();
                    known = Some(rows);
                    let _ = follower.send(Mail::Database(apps.clone())).await;
                }
            }
            Err(error) if !std::mem::replace(&mut is_away, true) => {
                tracing::warn!(database = ?url, %error, "the table of apps cannot be read; the apps stay as they are");
            }
            Err(_) => {}
        }
        sleep(POLL).await;
    }
}

async fn read(
    open: Option<Database>,
    url: &SecretUrl,
    table: &str,
) -> sqlx::Result<(Database, Vec<Value>)> {
    let mut database = match open {
        Some(open) => open,
        None if url.0.scheme().starts_with("postgres") => {
            Database::Postgres(PgConnection::connect(url.0.as_str()).await?)
        }
        None => Database::MySql(MySqlConnection::connect(url.0.as_str()).await?),
    };
    // Not a prepared statement: values then arrive as text, whatever the types of the columns are.
    let query = |quote: &str| {
        let table = table.replace('.', &format!("{quote}.{quote}"));
        sqlx::raw_sql(AssertSqlSafe(format!(
            "SELECT * FROM {quote}{table}{quote} ORDER BY id"
        )))
    };
    let rows = match &mut database {
        Database::Postgres(it) => objects(&query("\"").fetch_all(it).await?),
        Database::MySql(it) => objects(&query("`").fetch_all(it).await?),
    };
    Ok((database, rows))
}

fn objects<R: Row>(rows: &[R]) -> Vec<Value>
where
    usize: ColumnIndex<R>,
    for<'r> String: Decode<'r, R::Database>,
{
    let object = |row: &R| {
        let text = |at: usize| {
            row.try_get_unchecked::<Option<String>, _>(at)
                .ok()
                .flatten()
        };
        row.columns()
            .iter()
            .map(|column| (column.name(), text(column.ordinal())))
            .collect()
    };
    rows.iter().map(object).collect()
}

/// The app of a row. If the row has become invalid, the app stays as it was.
fn app(row: &Value, before: &HashMap<&str, &AppConfig>) -> Option<AppConfig> {
    let id = row["id"].as_str().unwrap_or_default();
    let known = before.get(id).copied();
    match import::from_row(row)
        .and_then(|(app, import)| Ok((AppConfig::from_json(app)?, import.notes)))
    {
        Ok((app, notes)) => {
            for (column, (verdict, why)) in notes {
                if known != Some(&app)
                    && matches!(verdict, Verdict::Different | Verdict::NotSupported)
                {
                    tracing::info!(app = %id, %column, "{}: {why}", verdict.as_str());
                }
            }
            Some(app)
        }
        Err(why) => {
            tracing::error!(app = %id, %why, "a row in the table of apps is not valid, so it is ignored");
            known.cloned()
        }
    }
}
