//! Connections to real databases, and the rows of their tables.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use anyhow::Result;
use cluster_tests::certificate::Certificate;
use cluster_tests::eventually;
use cluster_tests::nats::free_address;
use cluster_tests::process::{Dev, run};
use cluster_tests::receiver::{Behaviour, Receiver};
use cluster_tests::services::{Service, hand_over};
use cluster_tests::skipped;

use crate::configuration::stored_apps::greeted;
use crate::protocols::mastodon::{Instance, follow};

const ADMITTED: u64 = 0;
const DISABLED: u64 = 4003;
const TABLE: &str = "CREATE TABLE apps AS SELECT 1 AS id, 'one' AS key, 's' AS secret";

/// The paths of the certificate and its key, which a database may read.
fn files(certificate: &Certificate) -> Result<[String; 2]> {
    let paths = ["tls.crt", "tls.key"].map(|name| certificate.folder.path(name));
    hand_over(&paths[1])?;
    fs::set_permissions(&paths[1], Permissions::from_mode(0o600))?;
    Ok(paths.map(|path| path.display().to_string()))
}

/// Starts a server, and waits until it serves the app `one` of the table.
async fn serves(url: &str) -> Result<Dev> {
    let server = Dev::start_with(["--apps-database", url]).await?;
    greeted(&server, "one", ADMITTED).await;
    Ok(server)
}

/// Waits for a line of the log with both texts.
async fn logs(server: &Dev, message: &str, cause: &str) {
    let fits = |line: &str| line.contains(message) && line.contains(cause);
    eventually(cause, async || server.log().lines().any(fits).then_some(())).await;
}

/// Starts a server that cannot read the table, and expects the cause in its log.
async fn fails(url: &str, cause: &str) -> Result<()> {
    let server = Dev::start_with(["--app", "a:b:c", "--apps-database", url]).await?;
    logs(&server, "cannot be read", cause).await;
    Ok(())
}

#[tokio::test]
async fn postgresql_is_reached_with_the_tls_that_is_asked_for() -> Result<()> {
    let (mut instance, certificate) = (Instance::start().await?, Certificate::new()?);
    let [crt, key] = files(&certificate)?;
    let database = &mut instance.database;
    database.ask(&[
        &format!("{TABLE}; CREATE USER u SUPERUSER PASSWORD 'p@ss'"),
        "-c",
        "CREATE USER localhost SUPERUSER",
    ])?;
    fails(
        &format!("{}?ssl=true", database.url),
        "the server offers none",
    )
    .await?;

    let settings = format!(
        "ssl = on\nssl_cert_file = '{crt}'\nssl_key_file = '{key}'\nssl_ca_file = '{crt}'\n"
    );
    database
        .folder
        .file("data/postgresql.auto.conf", &settings)?;
    let logins = "host all postgres all trust\nhost all u all scram-sha-256\nhostssl all localhost all trust clientcert=verify-ca\n";
    database.folder.file("data/pg_hba.conf", logins)?;
    database.restart().await?;
    let database = &instance.database;
    let url = |name: &str, query: &str| {
        let port = &database.port;
        format!("postgres://u:p%40ss@localhost:{port}/postgres?application_name={name}&{query}")
    };
    let is_encrypted = |name: &str| {
        database.ask(&[&format!(
            "SELECT DISTINCT ssl FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE \
             application_name = '{name}'"
        )])
    };

    let inline: String = fs::read(&crt)?
        .iter()
        .map(|byte| format!("%{byte:02x}"))
        .collect();
    for (name, query, expected) in [
        ("default", "sslpassword=hunter2", "t"),
        ("off", "sslmode=disable", "f"),
        (
            "full",
            &format!("sslmode=verify-full&sslrootcert={crt}"),
            "t",
        ),
        ("inline", &format!("ssl=true&sslrootcert={inline}"), "t"),
        (
            "client",
            &format!("user=localhost&sslcert={crt}&sslkey={key}"),
            "t",
        ),
    ] {
        let server = serves(&url(name, query)).await?;
        assert_eq!(is_encrypted(name)?, expected, "{name}");
        let log = server.log();
        assert_eq!(log.contains("sslpassword"), name == "default", "{log}");
        assert!(!log.contains("hunter2"), "{log}");
    }
    fails(&url("untrusted", "sslaccept=strict"), "certificate").await?;

    for (name, query, variable, expected) in [
        ("plain", "", ("DB_POOL", "1"), "f"),
        ("file", &format!("sslrootcert={crt}"), ("DB_POOL", "1"), "t"),
        ("variable", "", ("PGSSLMODE", "no-verify"), "t"),
        (
            "libpq",
            "sslmode=require&uselibpqcompat=true",
            ("DB_POOL", "1"),
            "t",
        ),
    ] {
        let server = instance
            .serve(&[("DATABASE_URL", &url(name, query)), variable])
            .await?;
        follow(&server, 1, "user").await?;
        assert_eq!(is_encrypted(name)?, expected, "{name}");
    }
    Ok(())
}

#[tokio::test]
async fn a_refusing_database_is_named_with_its_address() -> Result<()> {
    let address = free_address()?;
    let cause = format!("cannot connect to {address}: Connection refused");
    fails(&format!("mysql://u@{address}/main"), &cause).await?;
    fails(&format!("postgres://u@{address}/main"), &cause).await?;

    let redis = Service::redis("").await?;
    let mut command = cluster_tests::process::command(["mastodon", "--admin", "127.0.0.1:0"]);
    let url = format!("postgres://u@{address}/main");
    command.envs([
        ("PORT", "0"),
        ("REDIS_URL", &redis.url),
        ("DATABASE_URL", &url),
    ]);
    let server = Dev::start_command(command).await?;
    assert!(follow(&server, 1, "user").await.is_err());
    logs(&server, "PostgreSQL", &cause).await;

    let refused = run([
        "dev",
        "--apps-database",
        &format!("{url}?sslidentity=hunter2"),
    ])
    .await?;
    assert_eq!(refused.status.code(), Some(78), "{refused:?}");
    assert!(
        refused.stderr.contains("sslidentity") && !refused.stderr.contains("hunter2"),
        "{refused:?}"
    );
    Ok(())
}

#[tokio::test]
async fn apps_with_flawed_webhooks_are_served_through_pgbouncer() -> Result<()> {
    let receiver = Receiver::start(Behaviour::Accepts).await?;
    let database = Service::postgres().await?;
    let url = &receiver.url;
    database.ask(&[&format!(
        r#"{TABLE}, '{{"1":{{"url":"nowhere"}},"2":{{"url":"{url}","event_types":["channel_occupied"]}}}}'::json AS webhooks"#
    )])?;
    let bouncer = database.pgbouncer().await?;
    let server = serves(&bouncer.url).await?;
    let mut client = greeted(&server, "one", ADMITTED).await;
    client.subscribe("a").await?;
    receiver.expect(&["a".into()], &["occupied"]).await;
    logs(&server, "served without a webhook", "webhooks[0].url").await;
    database.ask(&["UPDATE apps SET key = 'two', webhooks = '1'"])?;
    greeted(&server, "two", ADMITTED).await;
    Ok(())
}

#[tokio::test]
async fn mariadb_has_flags_of_bits_and_is_not_read_without_the_tls_asked_for() -> Result<()> {
    let database = Service::mariadb().await?;
    database.ask(&["CREATE TABLE apps (id int, `key` text, secret text, enabled bit(1), enable_client_messages enum('Y','N'));
        INSERT INTO apps VALUES (1, 'one', 's', 1, 'Y'), (2, 'two', 's', 0, 'N')"])?;
    let server = serves(&database.url).await?;
    greeted(&server, "two", DISABLED).await;
    let url = format!(r#"{}?ssl={{"rejectUnauthorized":true}}"#, database.url);
    fails(&url, "TLS").await
}

#[tokio::test]
async fn the_first_login_at_mysql_works_with_and_without_tls() -> Result<()> {
    let certificate = Certificate::new()?;
    let [crt, key] = files(&certificate)?;
    let Some(database) = Service::mysql(&format!("--ssl-cert={crt} --ssl-key={key}")).await? else {
        skipped("MySQL is not installed");
        return Ok(());
    };
    database.ask(&["CREATE DATABASE main; CREATE TABLE main.apps AS SELECT 1 id, 'one' `key`, 's' secret, b'1' enabled"])?;
    let socket = database.path("socket").display().to_string();
    let url = |user: &str, query: &str| {
        format!(
            "mysql://{user}:p%40ss@localhost:{}/main?{query}",
            database.port
        )
    };
    for (user, method, demand, query) in [
        ("plain", "caching_sha2", "NONE", "ssl-mode=DISABLED"),
        ("offered", "caching_sha2", "SSL", ""),
        (
            "verified",
            "caching_sha2",
            "SSL",
            &format!("ssl=true&ssl-ca={crt}"),
        ),
        (
            "socket",
            "caching_sha2",
            "NONE",
            &format!("ssl=false&socket={socket}"),
        ),
        ("older", "sha256", "SSL", "useSSL=true"),
    ] {
        database.ask(&[&format!(
            "CREATE USER `{user}` IDENTIFIED WITH {method}_password BY 'p@ss' REQUIRE {demand}; \
             GRANT SELECT ON main.* TO `{user}`"
        )])?;
        serves(&url(user, query)).await?;
    }
    // The server has cached this user now.
    serves(&url("offered", "")).await?;
    fails(
        &url("offered", "").replace("p%40ss", "wrong"),
        "Access denied",
    )
    .await?;
    fails(&url("offered", "tls=true"), "certificate").await
}
