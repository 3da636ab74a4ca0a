//! The help pages: commands in groups, and examples. The flags of servers have their groups from
//! the configuration.

use std::fmt::Write;

use clap::Command;

pub(crate) mod mistakes;

/// The commands by purpose, with the usual ones first.
const GROUPS: [(&str, &str); 7] = [
    ("Run", "dev init server gateway node mastodon"),
    ("Publish and subscribe", "pub sub history channels token"),
    ("Observe", "status top inspect support-bundle"),
    (
        "Support users",
        "explain trace test-event disconnect revoke",
    ),
    ("Configure", "config apps import certs completions"),
    ("Maintain", "upgrade nodes shards jobs"),
    ("Test a deployment", "verify bench"),
];

/// Paragraphs of a comment and a command.
const EXAMPLES: &str = include_str!("help/examples.txt");

const FIRST_STEPS: &str = "Begin with `dunlin dev`. In other terminals, run `dunlin sub news` and `dunlin pub news hello`.\n\
    `dunlin COMMAND -h` shows the flags of a command with examples, and `--help` explains them.";

/// Adds groups and examples to the command line.
pub(crate) fn extend(dunlin: Command) -> Command {
    let styles = dunlin.get_styles();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    // clap has one heading for all commands.
    let mut template = String::from("{about}\n\n{usage-heading} {usage}\n");
    for (heading, names) in GROUPS {
        let _ = writeln!(template, "\n{header}{heading}:{header:#}");
        for name in names.split(' ') {
            let about = dunlin.find_subcommand(name).and_then(Command::get_about);
            let about = about.cloned().unwrap_or_default();
            let _ = writeln!(template, "  {literal}{name:14}{literal:#}  {about}");
        }
    }
    let _ = write!(
        template,
        "\n{header}Options:{header:#}\n{{options}}{{after-help}}"
    );
    dunlin
        .help_template(template)
        .after_help(FIRST_STEPS)
        .mut_subcommands(|command| with_examples(command, &[]))
}

/// A command shows its own examples, and those of its subcommands.
fn with_examples(mut command: Command, parents: &[&str]) -> Command {
    let name = command.get_name().to_owned();
    let path = [parents, &[name.as_str()]].concat();
    let own =
        examples().filter(|example| arguments(example).take(path.len()).eq(path.iter().copied()));
    let own = Vec::from_iter(own.map(|example| example.replace('\n', "\n  ")));
    if !own.is_empty() {
        let header = *command.get_styles().get_header();
        let text = own.join("\n\n  ");
        command = command.after_help(format!("{header}Examples:{header:#}\n  {text}"));
    }
    command.mut_subcommands(|command| with_examples(command, &path))
}

fn examples() -> impl Iterator<Item = &'static str> {
    EXAMPLES.trim_end().split("\n\n")
}

/// The arguments that an example gives to `dunlin`.
fn arguments(example: &str) -> impl Iterator<Item = &str> {
    let words = example.lines().skip(1).flat_map(str::split_whitespace);
    words
        .skip_while(|word| *word != "dunlin")
        .skip(1)
        .take_while(|word| !["<", ">"].contains(word))
        .filter(|word| *word != "\\")
        .map(|word| word.trim_matches('\''))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line;

    #[test]
    fn every_command_is_in_one_group_and_has_an_example() {
        let dunlin = command_line();
        let shown = Vec::from_iter(dunlin.get_subcommands().filter(|sub| !sub.is_hide_set()));
        let mut grouped = Vec::from_iter(GROUPS.iter().flat_map(|(_, names)| names.split(' ')));
        let mut names = Vec::from_iter(shown.iter().map(|sub| sub.get_name()));
        grouped.sort_unstable();
        names.sort_unstable();
        assert_eq!(grouped, names);
        for command in shown {
            assert!(command.get_after_help().is_some(), "{command}");
        }
    }

    #[test]
    fn every_example_is_a_valid_command() {
        for example in examples() {
            let line = ["dunlin"].into_iter().chain(arguments(example));
            if let Err(error) = command_line().try_get_matches_from(line) {
                panic!("{example}\n{error}");
            }
        }
    }

    /// clap would break a longer example in two, and does not break the list of commands.
    #[test]
    fn examples_and_the_list_of_commands_fit_the_page() {
        let list = command_line().render_help().to_string();
        for line in EXAMPLES.lines() {
            assert!(line.len() <= 78, "{line}");
        }
        for line in list.lines() {
            assert!(line.len() <= 100, "{line}");
        }
    }
}
