//! The flags and variables of a server command. They overrule the file.

use std::marker::PhantomData;
use std::path::PathBuf;

use clap::{Arg, ArgMatches, Args, Command, Error, FromArgMatches};
use serde::Serialize;

use crate::app::AppConfig;
use crate::exit::{Exit, Failure};
use crate::file::File;
use crate::key::{self, Layout};
use crate::keys::{self, TopLevel};

/// The configuration of a server command.
pub trait Config: Clone + Serialize + Send + Sync + 'static {
    const COMMAND: key::Command;

    /// Combines and checks the file, the environment and the flags.
    fn resolve(flags: &Flags<Self>) -> Result<Self, Failure>;

    /// The value of `bus` with its passwords.
    fn bus(&self) -> Option<&str> {
        None
    }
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
    pub(super) fn file(&self) -> Option<PathBuf> {
        self.matches.get_one("config").cloned().flatten()
    }

    /// Reads the file, and replaces its values by flags and variables.
    pub(super) fn over_file(&self) -> Result<File, Failure> {
        let subjects = keys::top_level();
        let is_used = |name: &str| {
            let mut all = subjects.iter().flat_map(Layout::in_file);
            all.any(|key| key.name == name && key.scope.includes(C::COMMAND))
        };
        let mut file = File::read(self.file().as_deref(), &is_used)?;
        let overruled = file.keys.read_flags(&self.matches, C::COMMAND);
        overruled.map_err(|why| Exit::Config.because(why))?;
        file.stated
            .extend(self.matches.ids().map(ToString::to_string));
        file.memory_limit = crate::memory::read_limit(file.keys.resources.memory_limit);
        if let Err(error) = &file.keys.cluster.bus.0 {
            return Err(Exit::Usage.because(format!("--bus: {error}")));
        }
        let basics = &file.keys.basics;
        if basics.app.is_empty() {
            file.are_client_events_ignored = basics.client_events;
            return Ok(file);
        }
        file.are_apps_replaced = !file.sections.apps.is_empty();
        let apps = basics.app.iter().map(AppConfig::from_text);
        file.sections.apps = apps.collect::<Result<Vec<_>, _>>()?.concat();
        for app in &mut file.sections.apps {
            app.client_events = basics.client_events;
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
        TopLevel::layouts()
            .into_iter()
            .fold(command, |command, subject| {
                let heading = subject.heading().to_owned();
                let keys = subject
                    .keys
                    .into_iter()
                    .filter(|key| key.scope.includes(C::COMMAND));
                command.args(keys.map(|key| key.flag.help_heading(heading.clone())))
            })
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}
