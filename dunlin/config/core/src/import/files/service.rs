//! A program with its variables, as a file describes it, and the choice of the one that ran the old server.

use std::path::{Path, PathBuf};

use super::{Context, File, resolve_path};
use crate::import::variables::{Values, merge, unknown, why_unknown};
use crate::import::{Server, credentials, rules};

#[derive(Clone, Default)]
pub(super) struct Service {
    pub name: String,
    pub file: PathBuf,
    /// A container, as opposed to a process that may run inside one.
    pub is_container: bool,
    /// It sees no file of the project, so it cannot read `.env` itself.
    pub is_isolated: bool,
    pub image: String,
    pub build: Option<Build>,
    pub command: Vec<String>,
    pub values: Values,
    /// The keys of ConfigMaps and Secrets, which it may see as files.
    pub mounted: Values,
    /// The paths in its container at which it sees files or folders of this machine.
    pub volumes: Vec<(String, PathBuf)>,
    pub working_dir: Option<String>,
    /// Files from which it takes variables.
    pub includes: Vec<PathBuf>,
    /// Sources of its settings that could not be read.
    pub gaps: Vec<String>,
    pub warnings: Vec<String>,
}

/// How the image of a container is built.
#[derive(Clone, Default)]
pub(super) struct Build {
    pub dockerfile: PathBuf,
    pub arguments: Values,
    pub stage: Option<String>,
}

/// How much suggests that a service is the old server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    Nothing,
    ApplicationVariables,
    OwnVariables,
    Name,
    Program,
}

impl Service {
    pub(super) fn new(name: &str, file: &File) -> Self {
        Self {
            name: name.into(),
            file: file.path.clone(),
            ..Self::default()
        }
    }

    pub(super) fn place(&self) -> String {
        match self.name.as_str() {
            "" => self.file.display().to_string(),
            name => format!("{}:{name}", self.file.display()),
        }
    }

    /// Notes a source that could not be read. If it is required, it may have replaced the credentials.
    pub(super) fn add_gap(&mut self, server: Server, source: &str, is_required: bool) {
        let place = self.place();
        let why = format!("{place} takes settings from {source}, which is not among the files");
        if is_required {
            let names = credentials::FIELDS.map(|field| server.variable_of(field));
            self.values.extend(names.map(|name| (name, unknown(&why))));
        }
        self.warnings.push(why.clone());
        self.gaps.push(why);
    }

    /// The file from which the service takes variables. A missing one is a gap.
    pub(super) fn include(
        &mut self,
        context: &Context,
        path: &str,
        is_required: bool,
    ) -> Option<File> {
        if why_unknown(path).is_some() {
            self.add_gap(context.server, "a file of unknown name", is_required);
            return None;
        }
        let found = context.find(&resolve_path(&self.file, path));
        let found = found.unwrap_or_else(|why| {
            self.warnings.push(why);
            None
        });
        match &found {
            Some(file) => self.includes.push(file.path.clone()),
            None => self.add_gap(context.server, path, is_required),
        }
        found
    }

    pub(super) fn mount(&mut self, source: &str, target: String) {
        self.volumes
            .push((target, resolve_path(&self.file, source)));
    }

    /// The files of this machine that it may see at a path, the most specific mount first. A relative path
    /// can be in any mount, because the image may set the working directory.
    pub(super) fn mounted_at(&self, path: &str) -> Vec<PathBuf> {
        let path = File::new(
            &Path::new(self.working_dir.as_deref().unwrap_or_default()).join(path),
            "",
        )
        .path;
        let local = |(target, source): &(String, PathBuf)| match path.strip_prefix(target) {
            Ok(rest) => Some((
                usize::MAX - rest.components().count(),
                source.join(rest).components().collect(),
            )),
            Err(_) if path.is_absolute() => None,
            Err(_) if Path::new(target).ends_with(&path) => Some((1, source.clone())),
            Err(_) => Some((0, source.join(&path))),
        };
        let mut all = Vec::from_iter(self.volumes.iter().filter_map(local));
        all.sort_by_key(|(rank, _)| *rank);
        all.into_iter().rev().map(|(_, file)| file).collect()
    }

    /// The value of the last `--name VALUE` or `--name=VALUE`.
    pub(super) fn option(&self, name: &str) -> Option<String> {
        let mut words = self.command.iter().enumerate().rev();
        words.find_map(|(at, word)| match word.strip_prefix(name)? {
            "" => self.command.get(at + 1).cloned(),
            rest => rest.strip_prefix('=').map(Into::into),
        })
    }

    /// The options of `reverb:start`, each with the variable that it replaces and its value.
    pub(super) fn arguments(&self, server: Server) -> Vec<(&'static str, &'static str, String)> {
        if server != Server::Reverb || !is_command_of(server, &self.command) {
            return Vec::new();
        }
        let options = [
            ("--host", "REVERB_SERVER_HOST"),
            ("--port", "REVERB_SERVER_PORT"),
            ("--path", "REVERB_SERVER_PATH"),
            ("--hostname", "REVERB_HOST"),
        ];
        let argument = |(option, name)| Some((option, name, self.option(option)?));
        options.into_iter().filter_map(argument).collect()
    }

    /// The arguments of Centrifugo, whose flags are settings.
    pub(super) fn flags(&self, server: Server) -> &[String] {
        let is_program = |word: &String| word.rsplit('/').next() == Some("centrifugo");
        match self.command.iter().position(is_program) {
            _ if server != Server::Centrifugo => &[],
            Some(at) => &self.command[at + 1..],
            None if self.evidence(server) >= Evidence::Name => &self.command,
            None => &[],
        }
    }

    fn evidence(&self, server: Server) -> Evidence {
        let program = format!("{server:?}").to_lowercase();
        let image = self.image.rsplit('/').next().unwrap_or_default();
        let has = |prefix| self.values.keys().any(|name| name.starts_with(prefix));
        if is_command_of(server, &self.command)
            || server != Server::Reverb && image.split([':', '@']).next() == Some(&program)
        {
            Evidence::Program
        } else if self.name.to_lowercase() == program
            || has(server.prefix()) && format!("{} {image}", self.name).contains(&program)
        {
            Evidence::Name
        } else if has(server.prefix()) {
            Evidence::OwnVariables
        } else if has("PUSHER_APP_") {
            Evidence::ApplicationVariables
        } else {
            Evidence::Nothing
        }
    }

    fn has_settings_of(&self, other: &Self, server: Server) -> bool {
        let settings = |service: &Self| {
            let mut values = service.values.clone();
            values.retain(|name, _| rules::find(server, name, false).is_some());
            (
                values,
                service.arguments(server),
                service.flags(server).to_vec(),
                service.option("--config"),
            )
        };
        settings(self) == settings(other)
    }
}

/// The two paths of `SOURCE:TARGET:OPTIONS`. An unknown beginning, such as `$(pwd)`, is left out.
pub(super) fn volume(text: &str) -> Option<(String, String)> {
    let known = text
        .rsplit_once('\0')
        .map(|(_, rest)| rest.trim_start_matches('/'));
    let text = known.unwrap_or(text);
    let (source, rest) = text.split_once(':')?;
    Some((source.into(), rest.split(':').next()?.into()))
}

pub(super) fn is_command_of(server: Server, command: &[String]) -> bool {
    let has = |programs: &[&str]| {
        let mut names = command.iter().filter_map(|word| word.rsplit('/').next());
        names.any(|name| programs.contains(&name))
    };
    match server {
        Server::Soketi => {
            let is_script = |word: &String| word.contains("soketi") && word.ends_with("server.js");
            has(&["start"]) && (has(&["soketi", "soketi-pm2"]) || command.iter().any(is_script))
        }
        Server::Sockudo | Server::Centrifugo => {
            let is_wrapper = |word: &&String| {
                word.contains('=') || ["exec", "env", "nohup", "sudo"].contains(&word.as_str())
            };
            let program = command.iter().find(|word| !is_wrapper(word));
            let name = format!("{server:?}").to_lowercase();
            program.is_some_and(|program| program.rsplit('/').next() == Some(&name))
        }
        Server::Reverb => has(&["reverb:start"]),
    }
}

/// The service that ran the old server. Without one, it has no settings.
pub(super) fn choose(
    server: Server,
    mut all: Vec<Service>,
    wanted: Option<&str>,
) -> Result<Service, String> {
    if let Some(wanted) = wanted {
        let known = places(&all);
        all.retain(|service| {
            service.name == wanted || service.place() == wanted || service.file.ends_with(wanted)
        });
        if all.is_empty() {
            return Err(format!("no service is named {wanted}; there are: {known}"));
        }
    }
    let count = all.len();
    if count > 1 {
        let before = places(&all);
        all.retain(|service| service.evidence(server) > Evidence::Nothing);
        if all.is_empty() {
            let warning =
                format!("none of {before} seems to run {server:?}; choose one with --service");
            return Ok(Service {
                warnings: vec![warning],
                ..Service::default()
            });
        }
    }
    let (containers, processes) = all.into_iter().partition(|service| service.is_container);
    let mut chosen = match (best(server, containers)?, best(server, processes)?) {
        (Some(container), Some(process)) => combine(server, container, process),
        (container, process) => container.or(process).unwrap_or_default(),
    };
    if count > 1 && wanted.is_none() {
        let place = chosen.place();
        let warning = format!("{place} was taken for {server:?}; choose another with --service");
        chosen.warnings.insert(0, warning);
    }
    Ok(chosen)
}

fn places(services: &[Service]) -> String {
    let places: Vec<_> = services.iter().map(Service::place).collect();
    places.join(", ")
}

fn best(server: Server, mut all: Vec<Service>) -> Result<Option<Service>, String> {
    let most = all.iter().map(|service| service.evidence(server)).max();
    all.retain(|service| Some(service.evidence(server)) == most);
    if all
        .iter()
        .any(|service| !service.has_settings_of(&all[0], server))
    {
        return Err(format!(
            "several services may be {server:?}, with different settings: {}; choose one with --service",
            places(&all)
        ));
    }
    Ok(all.into_iter().next())
}

/// A process inherits the variables of its container. If both claim to be the server, they must agree.
fn combine(server: Server, container: Service, mut process: Service) -> Service {
    let is_server = |service: &Service| service.evidence(server) == Evidence::Program;
    if is_server(&process) && !is_server(&container) {
        let own = std::mem::replace(&mut process.values, container.values);
        process.values.extend(own);
    } else {
        process.values =
            merge([&container, &process].map(|service| (service.place(), service.values.clone())));
    }
    if !is_command_of(server, &process.command) {
        process.command = container.command;
    }
    (process.build, process.image) = (container.build, container.image);
    (process.volumes, process.working_dir) = (container.volumes, container.working_dir);
    process.includes.extend(container.includes);
    process.gaps.extend(container.gaps);
    process.warnings.extend(container.warnings);
    process
}
