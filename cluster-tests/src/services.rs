//! Real database servers, each with its own folder and loopback port.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::{Signal, geteuid};
use tokio::time::{Instant, sleep};

use crate::nats::{Folder, free_address};
use crate::{SETTLES, repository, signals};

/// The user `nobody`. Databases refuse to run as root.
const NOBODY: u32 = 65_534;
const MISSING: &str = "is it installed? `scripts/prerequisites` installs it";

/// A server. Dropping it ends the process.
#[derive(Debug)]
pub struct Service {
    pub port: String,
    pub url: String,
    pub folder: Folder,
    server: Vec<String>,
    /// The command that performs its last arguments, and a request that succeeds when ready.
    client: (Vec<String>, &'static str),
    /// Ends the server and its children at once.
    signal: Signal,
    child: Option<Child>,
}

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(String::from).collect()
}

impl Service {
    /// PostgreSQL with the user and database `postgres`.
    pub async fn postgres() -> Result<Self> {
        let versions = fs::read_dir("/usr/lib/postgresql")
            .into_iter()
            .flatten()
            .flatten();
        let debians = versions
            .map(|version| version.path().join("bin/"))
            .filter(|folder| folder.join("initdb").exists())
            .max();
        let bin = debians.unwrap_or_default().display().to_string();
        let mut it = Self::new(Signal::QUIT)?;
        it.run(&words(&format!(
            "{bin}initdb -D data -U postgres -A trust -E UTF8 --no-locale --no-sync"
        )))?;
        it.url = format!("postgres://postgres@127.0.0.1:{}/postgres", it.port);
        it.server = words(&format!(
            "{bin}postgres -D data -h 127.0.0.1 -p {} -F -c unix_socket_directories=",
            it.port
        ));
        it.client = (words(&format!("{bin}psql {} -XAtq -c", it.url)), "SELECT 1");
        it.restart().await?;
        Ok(it)
    }

    /// MariaDB with the database `main`. Its new files would not survive SIGKILL.
    pub async fn mariadb() -> Result<Self> {
        let mut it = Self::new(Signal::TERM)?;
        it.run(&words("mkdir -p data/main"))?;
        it.url = format!("mysql://root@127.0.0.1:{}/main", it.port);
        it.server = words(&format!(
            "/usr/sbin/mariadbd --no-defaults --skip-grant-tables --socket=socket --innodb-log-file-size=4M --bind-address=127.0.0.1 --port={}",
            it.port
        ));
        it.server
            .push(format!("--datadir={}", it.path("data").display()));
        it.client = (
            words(&format!(
                "mariadb --no-defaults -h 127.0.0.1 -P {} main -e",
                it.port
            )),
            "SELECT 1",
        );
        it.restart().await?;
        Ok(it)
    }

    /// MySQL with these further options, and the user `root`. `None` if it is not installed.
    pub async fn mysql(options: &str) -> Result<Option<Self>> {
        let Ok(program) = repository().join("target/tools/mysqld").canonicalize() else {
            return Ok(None);
        };
        let mut it = Self::new(Signal::KILL)?;
        it.url = format!("mysql://root@127.0.0.1:{}", it.port);
        it.server = vec![program.display().to_string()];
        it.server.extend(words(&format!(
            "--no-defaults --user=root --datadir={} --socket={} --bind-address=127.0.0.1 \
             --port={} --auto-generate-certs=OFF --performance-schema=OFF \
             --innodb-redo-log-capacity=32M --innodb-flush-method=nosync --skip-innodb-doublewrite",
            it.path("data").display(),
            it.path("socket").display(),
            it.port
        )));
        it.run(&[it.server.clone(), words("--initialize-insecure")].concat())?;
        it.server
            .extend(words(&format!("--mysqlx=OFF --skip-log-bin {options}")));
        it.client = (
            words("mariadb --no-defaults -u root -S socket -e"),
            "SELECT 1",
        );
        it.restart().await?;
        Ok(Some(it))
    }

    /// PgBouncer in transaction mode, in front of this PostgreSQL.
    pub async fn pgbouncer(&self) -> Result<Self> {
        let mut it = Self::new(Signal::KILL)?;
        let config = format!(
            "[databases]\npostgres = host=127.0.0.1 port={} user=postgres\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {}\nunix_socket_dir =\nauth_type = any\npool_mode = transaction\n",
            self.port, it.port
        );
        hand_over(&it.folder.file("pgbouncer.ini", &config)?)?;
        it.url = format!("postgres://postgres@127.0.0.1:{}/postgres", it.port);
        it.server = words("/usr/sbin/pgbouncer pgbouncer.ini");
        it.client = self.client.clone();
        it.client.0[1].clone_from(&it.url);
        it.restart().await?;
        Ok(it)
    }

    /// Redis, or a sentinel, with these lines of configuration.
    pub async fn redis(config: &str) -> Result<Self> {
        let mut it = Self::new(Signal::KILL)?;
        hand_over(&it.folder.file(
            "redis.conf",
            &format!("bind 127.0.0.1\nport {}\nsave \"\"\n{config}\n", it.port),
        )?)?;
        it.url = format!("redis://127.0.0.1:{}", it.port);
        it.server = words("redis-server redis.conf");
        it.server
            .extend(config.starts_with("sentinel").then(|| "--sentinel".into()));
        it.client = (words(&format!("redis-cli -e -p {}", it.port)), "PING");
        it.restart().await?;
        Ok(it)
    }

    /// A file in the server's folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path(name)
    }

    /// Runs SQL or a command of Redis, and returns the result as text.
    pub fn ask(&self, request: &[&str]) -> Result<String> {
        let request = request.iter().map(|word| (*word).to_owned());
        self.run(
            &self
                .client
                .0
                .iter()
                .cloned()
                .chain(request)
                .collect::<Vec<_>>(),
        )
    }

    /// Ends the server without notice to its clients.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = signals::send(child.id(), self.signal);
            let _ = child.wait();
        }
    }

    /// Sends a signal, for example to freeze the server.
    pub fn send(&self, signal: Signal) -> Result<()> {
        let child = self.child.as_ref().context("the server does not run")?;
        signals::send(child.id(), signal)
    }

    /// Starts the server with the same port and data.
    pub async fn restart(&mut self) -> Result<()> {
        self.kill();
        let log = File::create(self.path("log"))?;
        let child = self
            .command(&self.server)
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn();
        self.child = Some(child.with_context(|| format!("{}: {MISSING}", self.server[0]))?);
        let deadline = Instant::now() + SETTLES;
        while let Err(error) = self.ask(&[self.client.1]) {
            ensure!(
                Instant::now() < deadline,
                "{error}\n{}",
                fs::read_to_string(self.path("log"))?
            );
            sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    fn new(signal: Signal) -> Result<Self> {
        let folder = Folder::new()?;
        hand_over(&folder.path(""))?;
        let port = free_address()?.replace("127.0.0.1:", "");
        Ok(Self {
            port,
            url: String::new(),
            folder,
            server: Vec::new(),
            client: (Vec::new(), ""),
            signal,
            child: None,
        })
    }

    fn command(&self, words: &[String]) -> Command {
        let mut command = Command::new(&words[0]);
        command
            .args(&words[1..])
            .current_dir(self.path(""))
            .env("HOME", self.path(""));
        // MySQL is in the repository, which `nobody` may be unable to read.
        if geteuid().is_root() && !words[0].ends_with("mysqld") {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }

    fn run(&self, words: &[String]) -> Result<String> {
        let output = self
            .command(words)
            .output()
            .with_context(|| format!("{}: {MISSING}", words[0]))?;
        ensure!(output.status.success(), "{}: {output:?}", words[0]);
        Ok(String::from_utf8(output.stdout)?.trim().into())
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Gives a file to the user who runs the servers.
pub fn hand_over(path: &Path) -> Result<()> {
    let owner = geteuid().is_root().then_some(NOBODY);
    Ok(std::os::unix::fs::chown(path, owner, owner)?)
}
