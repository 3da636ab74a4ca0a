//! The queries. All of them only read, and work behind PgBouncer in transaction mode. A query with
//! parameters needs a transaction there, so only tokens are parameters. Other values are numbers,
//! or are written in hexadecimal.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use runtime::conditions::{self, of_gateways::POSTGRES_FAILS};
use serde::de::DeserializeOwned;
use sqlx::postgres::{PgPoolOptions, PgRow};
use sqlx::{AssertSqlSafe, Connection, PgConnection, PgPool, Row};
use tokio::time::timeout;

use super::Metrics;
use crate::database::{Connector, Server};
use crate::protocol::mastodon::audience::Relation;
use crate::protocol::mastodon::keywords::Filter;
use crate::protocol::mastodon::status::Status;
use crate::protocol::mastodon::stream::{Answer, Hidden, Question};
use crate::protocol::mastodon::{AccountId, Refusal, TokenId};

/// Longest wait for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest wait for an answer.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

const TOKENS: &str = "
    SELECT json_build_array(t.token, json_build_object(
        'id', t.id, 'account', u.account_id, 'scopes', t.scopes, 'languages', u.chosen_languages,
        'views_feeds', coalesce(r.permissions, 0) & (1 << 20) <> 0))::text";
/// The tokens `t` with which a client may connect, and stay connected.
const VALID: &str = "
    FROM oauth_access_tokens t
    JOIN users u ON u.id = t.resource_owner_id AND u.disabled IS FALSE
    JOIN accounts a ON a.id = u.account_id AND a.suspended_at IS NULL
    LEFT JOIN user_roles r ON r.id = u.role_id
    WHERE t.revoked_at IS NULL";

#[derive(Clone)]
pub(super) struct Database {
    pool: PgPool,
    connector: Arc<Connector>,
    metrics: Metrics,
    is_away: Arc<AtomicBool>,
}

/// Each row is one JSON text.
enum Query<'a> {
    Tokens(&'a [&'a str]),
    Text(String),
    /// A text that metrics count apart.
    Recheck(String),
}

fn any(ids: impl IntoIterator<Item = impl std::borrow::Borrow<i64>>) -> String {
    let ids: Vec<String> = ids.into_iter().map(|id| id.borrow().to_string()).collect();
    format!("ANY('{{{}}}'::bigint[])", ids.join(","))
}

impl Database {
    pub(super) fn new(server: Server, size: u32, metrics: Metrics) -> std::io::Result<Self> {
        server.warn();
        let connector = Arc::new(Connector::start(server)?);
        let options = connector.server().postgres_options().cloned();
        let options = options.ok_or(std::io::ErrorKind::Unsupported)?;
        let pool = PgPoolOptions::new()
            .max_connections(size)
            .acquire_timeout(CONNECT_TIMEOUT)
            .idle_timeout(Duration::from_secs(10))
            .connect_lazy_with(options);
        metrics.watch(&pool);
        Ok(Self {
            pool,
            connector,
            metrics,
            is_away: Arc::default(),
        })
    }

    /// The users of those tokens that are valid.
    pub(super) async fn viewers(
        &self,
        tokens: &[&str],
    ) -> Result<HashMap<String, serde_json::Value>, Refusal> {
        Ok(self
            .rows(Query::Tokens(tokens))
            .await?
            .into_iter()
            .collect())
    }

    /// Those of the tokens that are no longer valid, in the same order.
    pub(super) async fn revoked(&self, tokens: &[TokenId]) -> Result<Vec<TokenId>, Refusal> {
        let query = format!("SELECT t.id::text {VALID} AND t.id = {}", any(tokens));
        let valid: HashSet<TokenId> = self
            .rows(Query::Recheck(query))
            .await?
            .into_iter()
            .collect();
        Ok(tokens
            .iter()
            .copied()
            .filter(|token| !valid.contains(token))
            .collect())
    }

    pub(super) async fn answer(&self, question: Question) -> Answer {
        match question {
            Question::List(account, id) => {
                let owned = self.rows::<i64>(Query::Text(format!(
                    "SELECT id::text FROM lists WHERE id = {id} AND account_id = {account}"
                )));
                owned
                    .await
                    .is_ok_and(|lists| !lists.is_empty())
                    .then(Hidden::default)
                    .ok_or(Refusal::FOREIGN_LIST)
            }
            Question::Feeds(kind) => {
                let query = format!(
                    r"SELECT (var LIKE 'local%')::text FROM settings
                    WHERE var IN ('local_{kind}_feed_access', 'remote_{kind}_feed_access') AND value = E'--- disabled\n'"
                );
                let are_local: Vec<bool> = self.rows(Query::Text(query)).await?;
                Ok(Hidden {
                    local: are_local.contains(&true),
                    remote: are_local.contains(&false),
                })
            }
        }
    }

    /// All reasons to keep any of the statuses from any of the readers.
    pub(super) async fn relations(
        &self,
        readers: &[AccountId],
        statuses: &[&Status],
    ) -> Result<Vec<Relation>, Refusal> {
        let (readers, authors) = (
            any(readers),
            any(statuses.iter().map(|status| status.author)),
        );
        let involved = any(statuses.iter().flat_map(|status| &status.involved));
        let domains = statuses
            .iter()
            .filter_map(|status| status.domain.as_ref())
            .filter(|domain| !domain.contains('\0'));
        let domains: String = domains
            .map(|domain| {
                format!(
                    ", convert_from(decode('{}', 'hex'), 'UTF8')",
                    hex::encode(domain)
                )
            })
            .collect();
        let query = format!(
            "
            SELECT json_build_object(kind, json_build_array(reader, other))::text FROM (
                SELECT 'avoids' AS kind, account_id AS reader, to_json(target_account_id) AS other
                    FROM blocks WHERE target_account_id = {involved}
                UNION ALL SELECT 'avoids', account_id, to_json(target_account_id)
                    FROM mutes WHERE target_account_id = {involved}
                UNION ALL SELECT 'blocked_by', target_account_id, to_json(account_id)
                    FROM blocks WHERE account_id = {authors}
                UNION ALL SELECT 'blocks_domain', account_id, to_json(domain)
                    FROM account_domain_blocks WHERE domain IN (NULL{domains})
            ) AS relations WHERE reader = {readers}"
        );
        self.rows(Query::Text(query)).await
    }

    /// The custom filters of these accounts.
    pub(super) async fn filters(&self, accounts: &[AccountId]) -> Result<Vec<Filter>, Refusal> {
        let query = format!(
            r#"
            SELECT json_build_object(
                'id', f.id::text, 'account', f.account_id, 'title', f.phrase, 'context', array_remove(f.context, NULL),
                'filter_action', (ARRAY['warn', 'hide', 'blur'])[f.action + 1],
                'expires_at', to_char(f.expires_at, 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"'),
                'expires', (extract(epoch FROM least(f.expires_at, '9999-01-01')) * 1000000)::bigint,
                'keywords', json_agg(json_build_array(k.keyword, k.whole_word) ORDER BY k.id))::text
            FROM custom_filters f JOIN custom_filter_keywords k ON k.custom_filter_id = f.id
            WHERE f.account_id = {} AND (f.expires_at IS NULL OR f.expires_at > now() AT TIME ZONE 'UTC')
            GROUP BY f.id ORDER BY f.id"#,
            any(accounts)
        );
        self.rows(Query::Text(query)).await
    }

    pub(super) fn is_away(&self) -> bool {
        self.is_away.load(Ordering::Relaxed)
    }

    async fn rows<T: DeserializeOwned>(&self, query: Query<'_>) -> Result<Vec<T>, Refusal> {
        let queries = match query {
            Query::Recheck(_) => &self.metrics.rechecks,
            _ => &self.metrics.queries,
        };
        let parse =
            |row: &PgRow| serde_json::from_str(row.try_get(0)?).map_err(sqlx::Error::decode);
        let result: sqlx::Result<Vec<T>> = self
            .fetch(query)
            .await
            .and_then(|rows| rows.iter().map(parse).collect());
        queries
            .with_label_values(&[if result.is_ok() { "ok" } else { "failed" }])
            .inc();
        self.report(result.as_ref().err()).await;
        result.map_err(|_| Refusal::UNEXPECTED)
    }

    async fn report(&self, error: Option<&sqlx::Error>) {
        let was_away = self.is_away.swap(error.is_some(), Ordering::Relaxed);
        let database = || self.connector.server().to_string();
        match error {
            None if !was_away => return,
            None => {}
            // The diagnosis opens a connection, so it is made only once.
            Some(sqlx::Error::PoolTimedOut) if was_away => return,
            Some(error) => {
                let cause = self.connector.diagnose(error).await;
                conditions::raise(POSTGRES_FAILS, &database(), cause);
            }
        }
        // Another query may have succeeded during the diagnosis.
        if !self.is_away() {
            conditions::clear(POSTGRES_FAILS, &database());
        }
    }

    async fn fetch(&self, query: Query<'_>) -> sqlx::Result<Vec<PgRow>> {
        let waiting = self.metrics.wait();
        let mut connection = self.pool.acquire().await?;
        drop(waiting);
        let result = timeout(QUERY_TIMEOUT, run(&mut connection, query)).await;
        result.unwrap_or_else(|late| {
            drop(connection.detach());
            Err(sqlx::Error::Io(late.into()))
        })
    }
}

async fn run(connection: &mut PgConnection, query: Query<'_>) -> sqlx::Result<Vec<PgRow>> {
    match query {
        Query::Text(text) | Query::Recheck(text) => {
            sqlx::raw_sql(AssertSqlSafe(text))
                .fetch_all(connection)
                .await
        }
        Query::Tokens(tokens) => {
            let mut transaction = connection.begin().await?;
            let rows = sqlx::query(AssertSqlSafe(format!(
                "{TOKENS} {VALID} AND t.token = ANY($1)"
            )))
            .bind(tokens)
            .persistent(false)
            .fetch_all(&mut *transaction)
            .await?;
            transaction.commit().await.map(|()| rows)
        }
    }
}
