use clap::{Command, CommandFactory};

use crate::Cli;

/// Each flag with a variable, in each command that has it.
#[test]
fn flags_and_variables_are_read_without_what_stands_around_them() {
    let samples = [
        ("acme", "a.example"),
        ("acme-directory", "https://127.0.0.1:1/dir"),
        ("acme-email", "a@b.example"),
        ("admin", "9601"),
        ("api-listen", "127.0.0.1:1"),
        ("app", "a:b:c"),
        ("bootstrap-expect", "3"),
        ("bus", "nats://a"),
        ("listen", "127.0.0.1:1"),
        ("quic", "127.0.0.1:1"),
        ("quic-advertise", "a:1"),
        ("join", "a:1,\nb:1"),
        ("log", "json"),
        ("trusted-proxies", "none"),
        ("url", "http://a:1"),
        ("witness", "yes"),
        ("compression", "yes"),
        ("http2", "requests"),
        ("durable", "yes"),
        ("client-events", "yes"),
        ("mastodon", "yes"),
        ("metrics-listen", "127.0.0.1:1"),
        ("metrics-names", "soketi"),
        ("metrics-sum-shards", "yes"),
        ("bus-tls-first", "1"),
        ("bus-password-encoded", "1"),
        ("script", "{}"),
        ("plan", "{}"),
        ("rebalance", "all"),
        ("outbox-bytes-max", "64k"),
        ("memory-budget", "64MiB"),
        ("memory-limit", "64MiB"),
        ("outbox-bytes-total-max", "64MB"),
    ];
    fn try_all(command: &Command, path: &[&str], samples: &[(&str, &str)]) -> usize {
        let mut tried = 0;
        for argument in command
            .get_arguments()
            .filter(|argument| argument.get_env().is_some())
        {
            let flag = argument.get_long().expect("a long flag");
            let sample = samples.iter().find(|(name, _)| *name == flag);
            let sample = sample.map_or("12", |(_, sample)| sample);
            for (before, behind) in [("", "\n"), (" ", "\r\n"), ("\"", "\""), ("\u{feff}", "")] {
                let given = format!("--{flag}={before}{sample}{behind}");
                let arguments = path.iter().copied().chain([given.as_str()]);
                let parsed = Cli::command().try_get_matches_from(arguments);
                // Other arguments that the command requires do not matter here.
                let wrong = parsed.err().filter(|error| {
                    use clap::error::ErrorKind as E;
                    ![E::MissingRequiredArgument, E::MissingSubcommand].contains(&error.kind())
                        && error.kind() != E::DisplayHelpOnMissingArgumentOrSubcommand
                });
                assert!(wrong.is_none(), "{path:?} {given:?}: {}", wrong.unwrap());
                tried += 1;
            }
        }
        for command in command.get_subcommands() {
            let path: Vec<&str> = path.iter().copied().chain([command.get_name()]).collect();
            tried += try_all(command, &path, samples);
        }
        tried
    }
    assert!(try_all(&Cli::command(), &["dunlin"], &samples) > 200);
}
