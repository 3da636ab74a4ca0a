//! Reads apps from a table in Soketi's layout. The whole table is read every few seconds, so no
//! client waits for the database, and the apps stay while it is away.

use std::collections::HashMap;
use std::pin::pin;
use std::time::Duration;

use config_core::import::Verdict;
use dunlin_config::app::AppConfig;
use dunlin_config::database::server;
use dunlin_config::webhook::SecretUrl;
use gateway::database::{Connection, Connector, explain};
use runtime::conditions;
use runtime::conditions::of_gateways::{APPS_TABLE_AWAY, APPS_TABLE_NEVER_READ};
use serde_json::Value;
use sqlx::mysql::MySqlRow;
use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, Column, Row, TypeInfo};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::problems::{Problem, State};
use super::{DATABASE, Mail, row};

const POLL: Duration = Duration::from_secs(2);
/// Longest time to connect and to read the table.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// A first reading that takes longer is reported, because the apps are not served meanwhile.
const SLOW: Duration = Duration::from_secs(4);

/// Runs until the process ends. The configuration has checked the URL and the name of the table.
pub(super) async fn follow(url: SecretUrl, table: String, follower: mpsc::Sender<Mail>) {
    let (mut connection, mut known, mut apps) = (None, None, Vec::<AppConfig>::new());
    let mut failure = None;
    let database = server(&url).map_or_else(
        |_| String::new(),
        |server| {
            server.warn();
            server.to_string()
        },
    );
    loop {
        let kind = if known.is_some() {
            APPS_TABLE_AWAY
        } else {
            APPS_TABLE_NEVER_READ
        };
        let mut reading = pin!(timeout(READ_TIMEOUT, read(connection.take(), &url, &table)));
        let read = match timeout(SLOW, &mut reading).await {
            Ok(read) => read,
            Err(_) => {
                if known.is_none() && failure.is_none() {
                    conditions::raise(kind, &database, format!("no answer within {SLOW:?}"));
                }
                reading.await
            }
        };
        match read.unwrap_or_else(|_| Err(format!("no answer within {READ_TIMEOUT:?}"))) {
            Ok((open, rows)) => {
                connection = Some(open);
                failure = None;
                conditions::clear(kind, &database);
                if known.as_ref() != Some(&rows) {
                    let before = apps.iter().map(|app| (app.id.as_str(), app)).collect();
                    let mut problems = Vec::new();
                    let numbered = rows.iter().zip(1..);
                    apps = numbered
                        .filter_map(|(row, number)| app(row, number, &before, &mut problems))
                        .collect();
                    known = Some(rows);
                    let _ = follower.send(Mail::Database(apps.clone(), problems)).await;
                }
            }
            Err(error) if failure.as_ref() != Some(&error) => {
                conditions::raise_again(kind, &database, &error);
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

/// The app of a row with its number. If the row has become invalid, the app stays as it was.
fn app(
    row: &Value,
    number: usize,
    before: &HashMap<&str, &AppConfig>,
    problems: &mut Vec<Problem>,
) -> Option<AppConfig> {
    let mut columns = row.as_object().into_iter().flatten();
    let id = columns.find(|(name, _)| name.eq_ignore_ascii_case("id"));
    let id = id
        .and_then(|(_, id)| id.as_str())
        .unwrap_or_default()
        .trim();
    let known = before.get(id).copied();
    let id = match id {
        "" => format!("in row {number}"),
        id => id.to_owned(),
    };
    match row::read(row) {
        Ok(row::ImportedRow { app, import, flaws }) => {
            problems.extend(flaws.into_iter().map(|reason| Problem {
                id: id.clone(),
                source: DATABASE,
                state: State::Incomplete,
                reason,
            }));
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
            problems.push(Problem::invalid(id, DATABASE, why, known.is_some()));
            known.cloned()
        }
    }
}
