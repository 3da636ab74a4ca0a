//! Reads apps from a table in Soketi's layout. The whole table is read every few seconds, so no
//! client waits for the database, and the apps stay while it is away.

use std::collections::HashMap;
use std::time::Duration;

use config_core::import::Verdict;
use dunlin_config::app::AppConfig;
use dunlin_config::database::server;
use dunlin_config::webhook::SecretUrl;
use gateway::database::{Connection, Connector, explain};
use serde_json::Value;
use sqlx::mysql::MySqlRow;
use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, Column, Row, TypeInfo};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::{Mail, row};

const POLL: Duration = Duration::from_secs(2);
/// Longest time to connect and to read the table.
const PATIENCE: Duration = Duration::from_secs(10);

/// Runs until the process ends. The configuration has checked the URL and the name of the table.
pub(super) async fn follow(url: SecretUrl, table: String, follower: mpsc::Sender<Mail>) {
    let (mut connection, mut known, mut apps) = (None, None, Vec::<AppConfig>::new());
    let mut failure = None;
    if let Ok(server) = server(&url) {
        server.warn();
    }
    loop {
        let read = timeout(PATIENCE, read(connection.take(), &url, &table)).await;
        match read.unwrap_or_else(|_| Err(format!("no answer within {PATIENCE:?}"))) {
            Ok((open, rows)) => {
                connection = Some(open);
                if failure.take().is_some() {
                    tracing::info!(database = ?url, "the table of apps can be read again");
                }
                if known.as_ref() != Some(&rows) {
                    let before = apps.iter().map(|app| (app.id.as_str(), app)).collect();
                    apps = rows.iter().filter_map(|row| app(row, &before)).collect();
                    known = Some(rows);
                    let _ = follower.send(Mail::Database(apps.clone())).await;
                }
            }
            Err(error) if failure.as_ref() != Some(&error) => {
                tracing::warn!(database = ?url, %error, "the table of apps cannot be read; the apps stay as they are");
                failure = Some(error);
            }
            Err(_) => {}
        }
        sleep(POLL).await;
    }
}

async fn read(
    open: Option<Connection>,
    url: &SecretUrl,
    table: &str,
) -> Result<(Connection, Vec<Value>), String> {
    let mut connection = match open {
        Some(open) => open,
        None => {
            let connector = Connector::start(server(url)?).map_err(|error| error.to_string())?;
            connector.connect().await.map_err(|error| explain(&error))?
        }
    };
    // Not a prepared statement: values then arrive as text, whatever the types of the columns are,
    // and PgBouncer may give each query another server.
    let query = |quote: &str| {
        let table = table.replace('.', &format!("{quote}.{quote}"));
        sqlx::raw_sql(AssertSqlSafe(format!(
            "SELECT * FROM {quote}{table}{quote} ORDER BY id"
        )))
    };
    let rows = match &mut connection {
        Connection::Postgres(open) => query("\"")
            .fetch_all(open)
            .await
            .map(|rows| objects(&rows, of_postgres)),
        Connection::MySql(open) => query("`")
            .fetch_all(open)
            .await
            .map(|rows| objects(&rows, of_mysql)),
    };
    Ok((connection, rows.map_err(|error| explain(&error))?))
}

fn objects<R: Row>(rows: &[R], text: fn(&R, usize) -> Option<String>) -> Vec<Value> {
    let object = |row: &R| {
        row.columns()
            .iter()
            .map(|column| (column.name(), text(row, column.ordinal())))
            .collect()
    };
    rows.iter().map(object).collect()
}

fn of_postgres(row: &PgRow, at: usize) -> Option<String> {
    row.try_get_unchecked(at).ok()?
}

/// MySQL sends `bit(n)` as bytes, and not as text.
fn of_mysql(row: &MySqlRow, at: usize) -> Option<String> {
    let bytes = row.try_get_unchecked::<Option<Vec<u8>>, _>(at).ok()??;
    if row.column(at).type_info().name() == "BIT" || matches!(bytes[..], [0 | 1]) {
        let number = bytes
            .iter()
            .fold(0, |number, byte| (number << 8) | u64::from(*byte));
        return Some(number.to_string());
    }
    String::from_utf8(bytes).ok()
}

/// The app of a row. If the row has become invalid, the app stays as it was.
fn app(row: &Value, before: &HashMap<&str, &AppConfig>) -> Option<AppConfig> {
    let id = row["id"].as_str().unwrap_or_default();
    let known = before.get(id).copied();
    match row::read(row) {
        Ok(row::Read { app, import, flaws }) => {
            for why in flaws {
                tracing::error!(app = %id, %why, "a webhook in the table of apps is not valid, so the app is served without it");
            }
            for (column, (verdict, why)) in import.notes {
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
