//! What a process reports when it may not open a file.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

use anyhow::Result;
use cluster_tests::nats::Folder;
use cluster_tests::process::{binary, command, command_of, run_command};
use cluster_tests::services::hand_over;
use rustix::process::{getegid, geteuid};
use tokio::process::Command;

/// The binary, without the right of root to ignore permissions.
fn unprivileged() -> Command {
    if !geteuid().is_root() {
        return command::<&str>([]);
    }
    let mut setpriv = command_of(
        "setpriv".as_ref(),
        ["--bounding-set=-all", "--inh-caps=-all"],
    );
    setpriv.arg(binary());
    setpriv
}

#[tokio::test]
async fn a_missing_permission_is_reported_with_user_owner_and_mode() -> Result<()> {
    let folder = Folder::new()?;
    for name in ["volume", "closed"] {
        fs::create_dir_all(folder.path(name))?;
    }
    folder.file("secret", "")?;
    symlink("closed/secret", folder.path("link"))?;
    for (name, mode) in [("volume", 0o555), ("closed", 0o600), ("secret", 0o100)] {
        fs::set_permissions(folder.path(name), Permissions::from_mode(mode))?;
        hand_over(&folder.path(name))?;
    }
    let root = fs::canonicalize(folder.path(""))?;
    let serve = "server --listen 127.0.0.1:0 --admin 127.0.0.1:0 --app a:b:c --data";
    for (words, exit, name, mode) in [
        (format!("{serve} volume"), 74, "volume", 555),
        (format!("{serve} volume/below/it"), 74, "volume", 555),
        (format!("{serve} new --config secret"), 78, "secret", 100),
        (
            format!("{serve} new --admin-token-file link"),
            78,
            "closed",
            600,
        ),
        (
            format!("{serve} new --tls-cert secret --tls-key secret"),
            78,
            "secret",
            100,
        ),
        ("certs init volume/certs".into(), 74, "volume", 555),
        (
            "token admin --scope metrics:read --file secret".into(),
            74,
            "secret",
            100,
        ),
    ] {
        let mut dunlin = unprivileged();
        dunlin.args(words.split(' ')).current_dir(&root);
        let ended = run_command(dunlin, "").await?;
        let path = root.join(name);
        let found = fs::metadata(&path)?;
        let expected = format!(
            "Permission denied (os error 13); this process has user id {} and group id {}; {} has owner {}, group {} and mode {mode}",
            geteuid().as_raw(),
            getegid().as_raw(),
            path.display(),
            found.uid(),
            found.gid(),
        );
        assert!(ended.stderr.contains(&expected), "{words}: {ended:?}");
        assert_eq!(ended.status.code(), Some(exit), "{words}");
    }
    Ok(())
}
