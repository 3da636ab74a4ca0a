//! The reference pages match the code, and the files and commands in the manual are valid.

use anyhow::{Context, Result};
use cluster_tests::nats::Folder;
use cluster_tests::process::{command, run, run_command};
use cluster_tests::{repository, skipped};

/// `UPDATE_REFERENCE` (`make fix`) writes the pages instead of checking them.
#[tokio::test]
async fn reference_pages_match_the_code() -> Result<()> {
    let update = std::env::var_os("UPDATE_REFERENCE").is_some();
    let mut stale = Vec::new();
    for page in ["cli", "config", "metrics", "errors", "conditions"] {
        let made = run(["reference", page]).await?;
        assert!(made.status.success(), "{made:?}");
        let file = repository().join(format!("docs/reference/{page}.md"));
        if update {
            std::fs::write(&file, &made.stdout)?;
        } else if std::fs::read_to_string(&file).unwrap_or_default() != made.stdout {
            stale.push(file);
        }
    }
    assert!(
        stale.is_empty(),
        "{stale:?} do not match the code; run `make fix`"
    );
    Ok(())
}

const FIRST_CLUSTER: &str = "operating/first-cluster.md";

/// A code block of a page that starts with the name of a file.
struct Block {
    /// Language, such as `toml`.
    language: String,
    /// File name, such as `node.toml`.
    file: String,
    text: String,
}

/// The code blocks of a page. `file` is empty for blocks that are not files below `/etc`.
fn blocks(page: &str) -> Vec<Block> {
    let page = repository().join("docs").join(page);
    let page = std::fs::read_to_string(page).expect("the page is there");
    let blocks = page.split("\n```").skip(1).step_by(2);
    let block = |block: &str| {
        let (language, text) = block.split_once('\n').unwrap_or_default();
        let first = text.lines().next().unwrap_or_default();
        let file = first.strip_prefix("# /etc/").map(|path| {
            let path = path.split([',', ' ']).next().unwrap_or_default();
            path.rsplit('/').next().unwrap_or_default().to_owned()
        });
        Block {
            language: language.to_owned(),
            file: file.unwrap_or_default(),
            text: text.to_owned(),
        }
    };
    blocks.map(block).collect()
}

/// The settings in an environment file.
fn settings<'a>(blocks: &'a [Block], file: &str) -> Vec<(&'a str, &'a str)> {
    let block = blocks.iter().find(|block| block.file == file);
    let text = block.map(|block| block.text.as_str()).unwrap_or_default();
    text.lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split_once('='))
        .collect()
}

#[tokio::test]
async fn the_file_for_laravel_is_accepted() -> Result<()> {
    let blocks = blocks("protocol/laravel.md");
    let mut files = blocks.iter().filter(|block| block.language == "toml");
    let file = files.next().context("a file")?;
    assert!(files.next().is_none());
    let folder = Folder::new()?;
    let file = folder.file("dunlin.toml", &file.text)?;
    for role in ["dev", "gateway"] {
        let mut command = command(["config", role, "--config"]);
        command.arg(&file);
        let printed = run_command(command, "").await?;
        assert!(printed.status.success(), "{printed:?}");
        assert!(printed.stdout.contains("my-app"), "{printed:?}");
    }
    Ok(())
}

#[tokio::test]
async fn files_for_a_first_cluster_are_accepted() -> Result<()> {
    let blocks = blocks(FIRST_CLUSTER);
    let folder = Folder::new()?;
    let mut roles = Vec::new();
    for block in blocks.iter().filter(|block| block.language == "toml") {
        let role = block.file.trim_end_matches(".toml");
        // Additions to a file go to its top, because tables must come last.
        let earlier = blocks.iter().find(|other| other.file == block.file);
        let mut text = block.text.clone();
        if let Some(earlier) = earlier.filter(|earlier| earlier.text != block.text) {
            text.push_str(&earlier.text);
        }
        let file = folder.file(&block.file, &text)?;
        let mut command = command(["config", role, "--config"]);
        command
            .arg(&file)
            .envs(settings(&blocks, &format!("{role}.env")));
        let printed = run_command(command, "").await?;
        assert!(printed.status.success(), "{text}\n{printed:?}");
        roles.push(role);
    }
    assert_eq!(roles, ["node", "gateway", "node", "gateway"]);
    Ok(())
}

/// Unpacks a Debian package into `folder`. Its program is `true`, which is quick to pack.
fn unpack_package(folder: &Folder) -> Result<()> {
    let script = r#"scripts/packages /bin/true "$0" && dpkg-deb --extract "$0"/*.deb "$0""#;
    let output = std::process::Command::new("sh")
        .args(["-c", script])
        .arg(folder.path(""))
        .current_dir(repository())
        .output()?;
    assert!(output.status.success(), "{output:?}");
    Ok(())
}

/// Skipped without dpkg or systemd.
#[test]
fn shipped_units_are_valid_and_read_the_files_of_a_first_cluster() -> Result<()> {
    if std::process::Command::new("dpkg-deb").output().is_err() {
        skipped("dpkg-deb is not installed");
        return Ok(());
    }
    let folder = Folder::new()?;
    unpack_package(&folder)?;
    let page = std::fs::read_to_string(repository().join("docs").join(FIRST_CLUSTER))?;
    let mut files = Vec::new();
    for (place, role) in [
        ("lib/systemd/system", "server"),
        ("lib/systemd/system", "node"),
        ("lib/systemd/system", "gateway"),
        ("usr/share/doc/dunlin/packaging", "nats"),
    ] {
        let name = format!("dunlin-{role}.service");
        let unit = std::fs::read_to_string(folder.path(place).join(&name))?;
        if role != "server" {
            let documented = unit
                .split([' ', '\n', '=', '-'])
                .filter(|word| word.starts_with("/etc/dunlin/") && page.contains(word));
            assert_eq!(documented.count(), 2, "the page has both files of {unit}");
        }
        // The programs in the units need not be installed here.
        let unit = unit
            .replace("/usr/bin/dunlin", "/bin/true")
            .replace("/usr/sbin/nats-server", "/bin/true");
        files.push(folder.file(&name, &unit)?);
    }
    let verify = std::process::Command::new("systemd-analyze")
        .args(["verify", "--man=no", "--recursive-errors=no"])
        .args(&files)
        .output();
    let Ok(output) = verify else {
        skipped("systemd-analyze is not installed");
        return Ok(());
    };
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    for word in ["Unknown", "ailed to parse", "nvalid", "ignoring"] {
        assert!(!errors.contains(word), "{errors}");
    }
    Ok(())
}

/// The arguments of each `dunlin` command in the code of a page.
fn commands(page: &str) -> Vec<Vec<&str>> {
    let code = page.split('`').skip(1).step_by(2);
    let simple = code
        .flat_map(str::lines)
        .filter_map(|line| line.split(" #").next())
        .flat_map(|line| line.split(['|', '&', ';', '(', ')']));
    simple
        .filter_map(|command| {
            Some(
                command
                    .trim()
                    .trim_start_matches("$ ")
                    .trim_start_matches("./")
                    .strip_prefix("dunlin ")?
                    .split_whitespace()
                    .collect(),
            )
        })
        .collect()
}

#[tokio::test]
async fn every_command_of_the_manual_exists_with_its_flags() -> Result<()> {
    let (mut helps, mut wrong) = (std::collections::BTreeMap::new(), Vec::new());
    for path in crate::repository::tidy::files("", ".md")
        .iter()
        .filter(|page| !page.to_string_lossy().contains("docs/adr"))
    {
        let page = std::fs::read_to_string(path)?;
        for words in commands(page.split("## Not built").next().unwrap_or_default()) {
            let mut command: Vec<String> = Vec::new();
            for word in &words {
                if !helps.contains_key(&command) {
                    let help = run(command.iter().map(String::as_str).chain(["--help"])).await?;
                    helps.insert(command.clone(), help.stdout);
                }
                let (help, flag) = (&helps[&command], word.split('=').next().unwrap_or_default());
                let is_command = (command.is_empty() || help.contains("\nCommands:"))
                    && !word.starts_with('-')
                    && word.chars().all(|c| c.is_lowercase() || c == '-')
                    && words[command.len()] == *word;
                if is_command && help.contains(&format!("\n  {word} ")) {
                    command.push((*word).into());
                } else if is_command
                    || (flag.starts_with("--")
                        && !help.split([' ', '\n', '[', '=']).any(|word| word == flag))
                {
                    wrong.push(format!(
                        "{}: {word} in `dunlin {}`",
                        path.display(),
                        words.join(" ")
                    ));
                }
            }
        }
    }
    assert!(wrong.is_empty() && helps.len() > 20, "{wrong:#?}");
    Ok(())
}
