//! Settings that have no effect, or a dangerous one, are named in the log. The process starts anyway.

use anyhow::Result;
use cluster_tests::cluster::Cluster;
use cluster_tests::eventually;
use cluster_tests::nats::Folder;
use cluster_tests::process::Dev;

const NAMESPACES: &str = r#"
[[namespaces]]
match = "support-*"
client_history = "none"
slow = "gap"
ack = "disk"
history_age_s = 60

[[namespaces]]
match = "live-*"
presence = "count"
slow = "gap"
history_publications = 1000
history_bytes = 1000000
standby = "require"
"#;

fn lines_with(log: &str, text: &str) -> Vec<String> {
    let lines = log.lines().filter(|line| line.contains(text));
    lines.map(str::to_owned).collect()
}

#[tokio::test]
async fn only_the_keys_that_the_nodes_lack_are_named() -> Result<()> {
    let (mut cluster, folder) = (Cluster::empty(&["n1"]).await?, Folder::new()?);
    let equal = folder.file("equal.toml", NAMESPACES)?;
    let other = folder.file("other.toml", &NAMESPACES.replace("= 60", "= 61"))?;
    let config = ["--config", &equal.to_string_lossy()];
    cluster.add_node("n1", &config).await?;
    cluster.add_gateway("g1", &config).await?;
    cluster
        .add_gateway("g2", &["--config", &other.to_string_lossy()])
        .await?;
    let named = |log: String| lines_with(&log, "[[namespaces]]");
    let lines = eventually("the gateway names its key", async || {
        Some(named(cluster.gateway("g2").log())).filter(|lines| !lines.is_empty())
    })
    .await;
    let is_right =
        |line: &String| line.contains("history_age_s = 61") && line.contains("support-*");
    assert!(matches!(&lines[..], [line] if is_right(line)), "{lines:?}");
    for log in [cluster.node("n1").log(), cluster.gateway("g1").log()] {
        assert_eq!(named(log), [""; 0]);
    }
    Ok(())
}

#[tokio::test]
async fn issuers_whose_subjects_share_channels_or_users_cause_a_warning() -> Result<()> {
    let issuer = |name: &str, user: &str, pattern: &str| {
        format!(
            "[[apps.issuers]]\nissuer = '{name}'\nsecret = 'the secret of {name}'\nuser = '{user}'\nsubscribe = ['news', '{pattern}']\n"
        )
    };
    let config = [
        "[[apps]]\nid = 'shop'\nkey = 'key'\nsecret = 'secret'\n".into(),
        issuer("staff", "staff-{sub}", "private-user.{sub}"),
        issuer("buyers", "buyer-{sub}", "private-user.{uid}"),
        issuer("guests", "buyer-{uid}", "private-guest.{sub}"),
    ];
    let log = Dev::start_configured(&config.concat(), &[]).await?.log();
    let lines = lines_with(&log, "the issuers");
    let expected = [
        r#""staff" and "buyers" share the channel private-user.{uid}:"#,
        r#""buyers" and "guests" share the user buyer-{uid}:"#,
    ];
    assert_eq!(lines.len(), expected.len(), "{log}");
    for (line, expected) in lines.iter().zip(expected) {
        assert!(line.contains("WARN") && line.contains(expected), "{log}");
    }
    Ok(())
}
