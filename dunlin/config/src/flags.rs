//! The flags and variables of a server command. They overrule the file.

use std::marker::PhantomData;
use std::path::PathBuf;

use clap::{Arg, ArgMatches, Args, Command, Error, FromArgMatches};

use super::app::AppConfig;
use super::file::File;
use super::keys::ServerKeys;
use super::layout;
use crate::exit::{Exit, Failure};

/// A group of keys, read from flags.
pub trait Group {
    fn add_flags(&self, command: Command) -> Command;

    /// Replaces the values for which there is a flag or a variable.
    fn override_with_flags(&mut self, flags: &ArgMatches) -> Result<(), Error>;
}

impl<K: Args> Group for K {
    fn add_flags(&self, command: Command) -> Command {
        K::augment_args(command)
    }

    fn override_with_flags(&mut self, flags: &ArgMatches) -> Result<(), Error> {
        self.update_from_arg_matches(flags)
    }
}

/// The configuration of a server command.
pub trait Config {
    /// The groups of keys that the command has as flags.
    fn groups(file: &mut File) -> Vec<&mut dyn Group>;
}

/// Turns on a boolean flag that its command implies, and hides it from the help.
pub fn implied(flag: Arg) -> Arg {
    flag.default_value("true").hide(true)
}

/// The flags of the command with the configuration `C`.
#[derive(Debug, Clone)]
pub struct Flags<C> {
    matches: ArgMatches,
    config: PhantomData<C>,
}

impl<C: Config> Flags<C> {
    /// The file that `--config` names.
    pub(super) fn file(&self) -> Result<Option<PathBuf>, Failure> {
        let server = ServerKeys::from_arg_matches(&self.matches);
        Ok(server.map_err(|error| Exit::Usage.with(error))?.config)
    }

    /// Reads the file, and replaces its values by flags and variables.
    pub(super) fn over_file(&self) -> Result<File, Failure> {
        let command = Self::augment_args(Command::new("dunlin"));
        let has_flag = |key: &str| {
            let id = if key == "apps" { "app" } else { key };
            command.get_arguments().any(|flag| flag.get_id() == id)
        };
        let mut file = File::read(self.file()?.as_deref(), &has_flag)?;
        for group in C::groups(&mut file) {
            let overruled = group.override_with_flags(&self.matches);
            overruled.map_err(|error| Exit::Usage.with(error))?;
        }
        file.memory_limit = crate::memory::read_limit(file.server.memory_limit);
        if let Some(Err(error)) = &file.bus.bus {
            return Err(Exit::Usage.because(format!("--bus: {error}")));
        }
        if !file.clients.app.is_empty() {
            file.are_apps_replaced = !file.sections.apps.is_empty();
            let apps = file.clients.app.iter().map(AppConfig::from_text);
            file.sections.apps = apps.collect::<Result<Vec<_>, _>>()?.concat();
        }
        if file.clients.client_events == Some(true) {
            file.are_client_events_ignored = file.clients.app.is_empty();
            let of_flag = file
                .sections
                .apps
                .iter_mut()
                .filter(|_| !file.are_client_events_ignored);
            of_flag.for_each(|app| app.client_events = true);
        }
        Ok(file)
    }
}

impl<C> FromArgMatches for Flags<C> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        Ok(Self {
            matches: matches.clone(),
            config: PhantomData,
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        self.matches = matches.clone();
        Ok(())
    }
}

impl<C: Config> Args for Flags<C> {
    fn augment_args(command: Command) -> Command {
        let mut file = File::default();
        let groups = C::groups(&mut file);
        let add = |command, group: &&mut dyn Group| group.add_flags(command);
        by_subject(groups.iter().fold(command, add))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

/// Gives each flag its heading and its place in the help.
fn by_subject(mut command: Command) -> Command {
    for (heading, names) in layout::subjects() {
        for (place, name) in names.enumerate() {
            if command.get_arguments().any(|flag| flag.get_id() == name) {
                // This also moves the flag to the end, which orders the headings.
                command =
                    command.mut_arg(name, |flag| flag.help_heading(heading).display_order(place));
            }
        }
    }
    command
}
