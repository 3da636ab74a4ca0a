//! Settings that have no effect, or a dangerous one, are named in the log. The process starts anyway.

use anyhow::Result;
use cluster_tests::cluster::Cluster;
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
async fn each_role_names_the_keys_of_namespaces_that_belong_in_the_other_file() -> Result<()> {
    let (mut cluster, folder) = (Cluster::empty(&["n1"]).await?, Folder::new()?);
    let file = folder.file("both.toml", NAMESPACES)?;
    let config = ["--config", &file.to_string_lossy()];
    cluster.add_node("n1", &config).await?;
    cluster.add_gateway("g1", &config).await?;
    cluster.add_gateway("g2", &[]).await?;
    for (log, file, keys) in [
        (
            cluster.node("n1").log(),
            "the gateways' configuration file",
            ": client_history (support-*), presence (live-*), slow (support-*, live-*)",
        ),
        (
            cluster.gateway("g1").log(),
            "the nodes' configuration file",
            ": ack (support-*), history_age_s (support-*), history_bytes (live-*), history_publications (live-*), standby (live-*)",
        ),
    ] {
        let lines = lines_with(&log, "[[namespaces]]");
        let is_right = |line: &String| line.contains(file) && line.ends_with(keys);
        assert!(matches!(&lines[..], [line] if is_right(line)), "{log}");
    }
    assert!(!cluster.gateway("g2").log().contains("[[namespaces]]"));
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
