//! Reads environment variables that are not flags, and the name of the host.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};

use clap::Command;
use clap::builder::Resettable;
use proto::app::Secret;
use proto::format::Format;
use proto::id::{ID_BYTES_MAX, NodeId};
use proto::shard::SHARDS_DEFAULT;
use sha2::{Digest, Sha256};

use super::values::clean;

/// The token of the tools for an admin address. It is not a flag, because every user of
/// the machine can read command lines.
const ADMIN_TOKEN: &str = "DUNLIN_ADMIN_TOKEN";
/// The log filter.
const LOG_FILTER: &str = "RUST_LOG";
/// Set by `cargo run`, because the build sets it for the compiler.
const COMMIT: &str = "DUNLIN_COMMIT";
/// Seconds by which a test shifts the wall clock.
#[cfg(debug_assertions)]
const CLOCK_OFFSET: &str = "DUNLIN_TEST_CLOCK_OFFSET_S";
/// The format with which a test begins a cluster or a data directory.
const FIRST_FORMAT: &str = "DUNLIN_TEST_FORMAT";
/// The number of shards with which a test founds a cluster.
const SHARDS: &str = "DUNLIN_TEST_SHARDS";

/// Makes clap ignore empty variables, which Compose (`${X:-}`) and Helm charts set.
pub fn without_empty_variables(command: Command) -> Command {
    let is_empty = |name: &OsStr| std::env::var_os(name).is_some() && variable(name).is_none();
    without(command, &is_empty)
}

/// Removes some variables from a command and its subcommands.
fn without(command: Command, is_left_out: &impl Fn(&OsStr) -> bool) -> Command {
    command
        .mut_args(|argument| {
            if argument.get_env().is_some_and(is_left_out) {
                argument.env(Resettable::Reset)
            } else {
                argument
            }
        })
        .mut_subcommands(|command| without(command, is_left_out))
}

/// The cleaned value of a variable that is not empty.
fn variable(name: impl AsRef<OsStr>) -> Option<OsString> {
    let value = std::env::var_os(name)?;
    let value = value
        .to_str()
        .map(|text| clean(text).into())
        .unwrap_or(value);
    (!value.is_empty()).then_some(value)
}

/// A variable that the configuration names, unchanged.
pub(super) fn secret(name: &str) -> Result<String, String> {
    let value = std::env::var_os(name).ok_or("it is not set")?;
    value.into_string().map_err(|_| "it is not UTF-8".into())
}

pub(super) fn text(name: &str) -> Option<String> {
    variable(name).map(|value| value.to_string_lossy().into_owned())
}

/// The port that a hosting platform has assigned.
pub fn platform_port() -> Option<u16> {
    text("PORT")?.parse().ok()
}

/// An unknown variable that begins with `DUNLIN_`.
#[derive(Debug, PartialEq, Eq)]
pub struct UnknownVariable {
    pub name: String,
    /// A known variable with a similar name.
    pub meant: Option<String>,
}

/// The names of all variables that Dunlin reads.
pub struct Variables(BTreeSet<String>);

impl Variables {
    /// The variables of a command line, and the ones that are no flags.
    pub fn of(command: &Command) -> Self {
        fn add(command: &Command, names: &mut BTreeSet<String>) {
            let own = command
                .get_arguments()
                .filter_map(|argument| argument.get_env());
            names.extend(own.map(|name| name.to_string_lossy().into_owned()));
            for sub in command.get_subcommands() {
                add(sub, names);
            }
        }
        let mut names = BTreeSet::from([ADMIN_TOKEN.to_owned(), COMMIT.to_owned()]);
        #[cfg(debug_assertions)]
        names.extend([CLOCK_OFFSET, FIRST_FORMAT, SHARDS].map(String::from));
        add(command, &mut names);
        Self(names)
    }

    /// Variables of the environment that begin with `DUNLIN_` but have no meaning:
    /// probably typing errors.
    pub fn unknown(&self) -> Vec<UnknownVariable> {
        let all = std::env::vars_os().map(|(name, value)| {
            let text = |text: OsString| text.to_string_lossy().into_owned();
            (text(name), text(value))
        });
        all.filter_map(|(name, value)| unknown(name, &value, &self.0))
            .collect()
    }
}

fn unknown(name: String, value: &str, known: &BTreeSet<String>) -> Option<UnknownVariable> {
    let own = name.strip_prefix("DUNLIN_")?;
    if known.contains(&name) || is_of_a_service(own, value) {
        return None;
    }
    let likeness = |other: &&String| {
        let other = other.strip_prefix("DUNLIN_").unwrap_or(other);
        strsim::jaro_winkler(own, other)
    };
    let nearest = known
        .iter()
        .max_by(|a, b| likeness(a).total_cmp(&likeness(b)));
    let meant = nearest
        .filter(|other| likeness(other) > 0.8 && *other != COMMIT)
        .cloned();
    Some(UnknownVariable { name, meant })
}

/// Whether Kubernetes has set the variable for a service whose name starts with
/// `dunlin`: its host, its ports or their addresses.
fn is_of_a_service(own: &str, value: &str) -> bool {
    let is_url = ["tcp://", "udp://", "sctp://"]
        .iter()
        .any(|scheme| value.starts_with(scheme));
    let of_port = |protocol: &str| {
        let mut parts = own.rsplit(protocol);
        let (behind, before) = (parts.next(), parts.next());
        behind.is_some_and(|suffix| ["", "_PROTO", "_PORT", "_ADDR"].contains(&suffix))
            && before.is_some_and(|start| {
                let port = start.trim_end_matches(|c: char| c.is_ascii_digit());
                port.len() < start.len() && port.ends_with("PORT_")
            })
    };
    let in_service = |word: &str| own.starts_with(word) || own.contains(&format!("_{word}"));
    in_service("SERVICE_HOST")
        || in_service("SERVICE_PORT")
        || (is_url && own.ends_with("PORT"))
        || ["_TCP", "_UDP", "_SCTP"].into_iter().any(of_port)
}

/// All variables that are not empty, except those that Kubernetes sets for services.
pub fn all() -> BTreeMap<String, String> {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let all = names.filter_map(|name| text(&name).map(|value| (name, value)));
    all.filter(|(name, value)| !is_of_a_service(name, value))
        .collect()
}

/// All variables as they are, also empty ones.
pub fn exact() -> BTreeMap<String, String> {
    let text = |value: OsString| value.into_string().ok();
    let all = std::env::vars_os().filter_map(|(name, value)| text(name).zip(text(value)));
    all.collect()
}

/// The variables for the settings of another server. Soketi reads `""` and other strings as JSON,
/// so they keep their quotes.
pub fn of_other_servers() -> BTreeMap<String, String> {
    let mut strings = exact();
    strings.retain(|name, value| {
        name.starts_with("SOKETI_") && serde_json::from_str::<String>(value).is_ok()
    });
    all().into_iter().chain(strings).collect()
}

/// The token for an admin address.
pub fn admin_token() -> Option<Secret> {
    text(ADMIN_TOKEN).map(|token| Secret::new(&token))
}

/// The log filter from the environment.
pub fn log_filter() -> Option<String> {
    text(LOG_FILTER)
}

/// Seconds by which a test shifts the wall clock.
#[cfg(debug_assertions)]
pub fn clock_offset_s() -> Result<Option<i64>, String> {
    let Some(text) = text(CLOCK_OFFSET) else {
        return Ok(None);
    };
    text.parse()
        .map(Some)
        .map_err(|_| format!("{CLOCK_OFFSET}: expected a number of seconds"))
}

/// The format of new clusters and data directories. In debug builds, a test can ask for an earlier one.
pub fn first_format() -> Format {
    let number = text(FIRST_FORMAT).and_then(|number| number.parse::<u8>().ok());
    let asked = number.and_then(|number| Format::try_from(number).ok());
    asked
        .filter(|_| cfg!(debug_assertions))
        .unwrap_or(Format::LATEST)
}

/// The number of shards of a new cluster. In debug builds, a test can ask for fewer, which move sooner.
pub fn shards() -> u16 {
    let count = text(SHARDS).and_then(|count| count.parse().ok());
    count
        .filter(|count| cfg!(debug_assertions) && (1..SHARDS_DEFAULT).contains(count))
        .unwrap_or(SHARDS_DEFAULT)
}

fn host() -> String {
    rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned()
}

/// The default name of a node: the name of the host, made valid for a certificate.
pub(super) fn node_name() -> Option<NodeId> {
    // A longer name is cut off. The certificate needs the shortened name.
    let name: String = name_of(&host()).chars().take(NAME_BYTES_MAX).collect();
    name.trim_end_matches('-').parse().ok()
}

/// The default name of a gateway: the name of the host, and a number that distinguishes
/// the gateways of one host.
pub(super) fn gateway_name(number: u32) -> Option<NodeId> {
    numbered(&host(), number)
}

/// The longest label of a DNS name, one less than the longest id.
const NAME_BYTES_MAX: usize = ID_BYTES_MAX - 1;

/// The name of the host, with `-` instead of characters that ids cannot contain, and
/// without `-` at the start and end.
fn name_of(host: &str) -> String {
    let fits = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    host.trim_matches(|c: char| !fits(c) || c == '-')
        .chars()
        .map(|c| if fits(c) { c } else { '-' })
        .collect()
}

fn numbered(host: &str, number: u32) -> Option<NodeId> {
    let name = name_of(host);
    if name.is_empty() {
        return None;
    }
    let whole = format!("{name}-{number}");
    if whole.len() <= NAME_BYTES_MAX {
        return whole.parse().ok();
    }
    // Pods differ in the end of their names, and hosts with a domain in the end of the
    // first part. The hash covers the whole name.
    let hash = hex::encode(&Sha256::digest(host.as_bytes())[..4]);
    let suffix = format!("-{hash}-{number}");
    let first = name_of(host.split('.').next().unwrap_or_default());
    let cut = first.len().saturating_sub(NAME_BYTES_MAX - suffix.len());
    format!("{}{suffix}", first[cut..].trim_start_matches('-'))
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_become_valid_names() {
        for (host, name) in [
            ("web-1", "web-1-6001"),
            ("web-1.example.com", "web-1-example-com-6001"),
            ("-böse.", "b-se-6001"),
        ] {
            assert_eq!(numbered(host, 6_001).unwrap().as_str(), name);
        }
        assert_eq!(numbered("...", 1), None);
    }

    #[test]
    fn gateways_of_pods_with_long_names_have_names_of_their_own() {
        let release = "a-release-with-quite-a-long-name-dunlin-gateway-6b7f9c5d8d";
        let names = ["x7k2p", "q9w4z"].map(|pod| {
            let name = numbered(&format!("{release}-{pod}"), 6_001).unwrap();
            assert!(name.as_str().len() <= 63, "{name}");
            assert!(name.as_str().contains(pod), "{name}");
            name
        });
        assert_ne!(names[0], names[1]);
        let domain = "a-domain-that-is-long.region.compute.internal.example";
        let names = ["ip-1", "ip-2"].map(|host| numbered(&format!("{host}.{domain}"), 1));
        assert_ne!(names[0], names[1]);
        assert!(names[0].as_ref().unwrap().as_str().starts_with("ip-1-"));
    }

    #[test]
    fn an_empty_variable_is_as_if_it_were_not_set() {
        // PATH is set in every test.
        let command = || {
            let argument = clap::Arg::new("path").long("path").env("PATH");
            Command::new("a").subcommand(Command::new("b").arg(argument))
        };
        let value = |is_empty: bool| {
            let matches = without(command(), &|_| is_empty).get_matches_from(["a", "b"]);
            let (_, matches) = matches.subcommand().unwrap();
            matches.get_one::<String>("path").cloned()
        };
        assert!(value(false).is_some());
        assert_eq!(value(true), None);
    }

    #[test]
    fn typing_errors_are_distinguished_from_variables_of_other_programs() {
        let known =
            BTreeSet::from(["DUNLIN_LISTEN", "DUNLIN_ACTIVITY_TIMEOUT_S"].map(str::to_owned));
        let check = |name: &str, value| unknown(name.into(), value, &known);
        for (name, value) in [
            ("DUNLIN_LISTEN", "x"),
            ("PATH", "x"),
            ("DUNLIN_PORT", "tcp://10.0.0.1:6001"),
            ("DUNLIN_SERVICE_HOST", "10.0.0.1"),
            ("DUNLIN_SERVICE_PORT", "6001"),
            ("DUNLIN_SERVICE_PORT_CLIENTS", "6001"),
            ("DUNLIN_PORT_6001_TCP", "tcp://10.0.0.1:6001"),
            ("DUNLIN_PORT_6001_TCP_PROTO", "tcp"),
            ("DUNLIN_PORT_7601_UDP_ADDR", "10.0.0.1"),
            ("DUNLIN_GATEWAY_PORT", "tcp://10.0.0.1:6001"),
            ("DUNLIN_GATEWAY_SERVICE_HOST", "10.0.0.1"),
            ("DUNLIN_GATEWAY_PORT_6001_TCP_PORT", "6001"),
        ] {
            assert_eq!(check(name, value), None, "{name}");
        }
        for (name, meant) in [
            ("DUNLIN_LISTENS", Some("DUNLIN_LISTEN")),
            ("DUNLIN_ACTIVITY_TIMEOUT", Some("DUNLIN_ACTIVITY_TIMEOUT_S")),
            ("DUNLIN_PORT", None),
            ("DUNLIN_COLOUR", None),
        ] {
            let unknown = check(name, "6001").expect("unknown");
            assert_eq!(unknown.meant.as_deref(), meant, "{name}");
        }
    }
}
