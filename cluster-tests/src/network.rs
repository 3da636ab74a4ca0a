//! Simulates two machines: two network namespaces with a virtual cable between them.
//! Packets can be lost silently in one direction.

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

use crate::namespace::Namespace;

/// Address of the server.
pub const SERVER: &str = "10.77.0.1";
const CLIENT: &str = "10.77.0.2";
/// An address without a machine.
const NOBODY: &str = "02:00:00:00:00:99";

/// Two network namespaces and the cable between them.
#[derive(Debug)]
pub struct Network {
    server: Namespace,
    /// Process that keeps the other namespace alive.
    client: u32,
}

impl Network {
    /// Creates the network. Returns `None` if tests may not create namespaces on this
    /// machine.
    pub async fn make() -> Result<Option<Self>> {
        let client = format!(
            "ip link set lo up && ip addr add {CLIENT}/24 dev dunlin1 && ip link set dunlin1 up"
        );
        // The client's namespace must exist before its end of the cable is moved there.
        let script = format!(
            "ip link set lo up && ip link add dunlin0 type veth peer name dunlin1 \
             && {{ unshare --net sleep infinity & output=$!; }} \
             && until [ \"$(readlink /proc/$output/ns/net)\" != \"$(readlink /proc/self/ns/net)\" ]; do sleep 0.01; done \
             && ip link set dunlin1 netns $output \
             && ip addr add {SERVER}/24 dev dunlin0 && ip link set dunlin0 up \
             && nsenter --target $output --net sh -c '{client}'"
        );
        let Some(server) = Namespace::make("--net", &script, "sh").await? else {
            return Ok(None);
        };
        let client = server.output.parse().context("a process id")?;
        Ok(Some(Self { server, client }))
    }

    /// The same command, run on the server's machine.
    pub fn at_server(&self, command: &Command) -> Result<Command> {
        self.server.within(command)
    }

    /// The same command, run on the client's machine.
    pub fn at_client(&self, command: &Command) -> Command {
        self.server.within_that_of(self.client, command)
    }

    /// Drops everything that the server sends from now on.
    pub async fn drop_server_traffic(&self) -> Result<()> {
        let mut misled = Command::new("ip");
        misled.args(["neigh", "replace", CLIENT, "lladdr", NOBODY]);
        misled.args(["dev", "dunlin0", "nud", "permanent"]);
        let ended = self.at_server(&misled)?.output().await?;
        ensure!(ended.status.success(), "{ended:?}");
        Ok(())
    }

    /// Number of open connections at a port of the server.
    pub fn established(&self, port: u16) -> Result<usize> {
        const ESTABLISHED: &str = "01";
        let table = std::fs::read_to_string(format!("/proc/{}/net/tcp", self.server.pid()?))?;
        let port = format!(":{port:04X}");
        let counts = |line: &&str| {
            let mut fields = line.split_whitespace().skip(1);
            let (local, state) = (fields.next(), fields.nth(1));
            local.is_some_and(|local| local.ends_with(&port)) && state == Some(ESTABLISHED)
        };
        Ok(table.lines().filter(counts).count())
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Only this value waits for its child process, so the id cannot have been reused.
        if let Some(client) = rustix::process::Pid::from_raw(self.client as i32) {
            let _ = rustix::process::kill_process(client, rustix::process::Signal::KILL);
        }
    }
}
