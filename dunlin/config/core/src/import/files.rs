//! Finds the settings of the old server in the files with which it was deployed.
//!
//! Each file is read by the rules of its format, and the order of the files does not matter.
//! From the lowest precedence to the highest, as the server saw them:
//!
//! 1. its configuration, in JSON or TOML, and for Centrifugo also in YAML;
//! 2. `.env` files that it read itself;
//! 3. the Dockerfile of its image;
//! 4. the service that ran it: Compose, Kubernetes, systemd, Supervisor or a script;
//! 5. its arguments.

mod compose;
mod configuration;
mod docker_run;
mod dockerfile;
mod env_file;
mod format;
mod kubernetes;
mod manifest;
mod own_env;
mod script;
mod service;
mod supervisor;
mod systemd;
#[cfg(test)]
mod tests;
mod words;
mod yaml;

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use super::variables::{Scope, Values, merge, unknown, why_unknown};
use super::{Import, Server, Settings, Version};
use format::Format;
use service::Service;

#[derive(Debug, Clone)]
pub struct File {
    pub path: PathBuf,
    pub text: String,
}

/// What the user gives to an import.
#[derive(Debug, Default)]
pub struct Sources {
    pub files: Vec<File>,
    /// Variables to which files can refer.
    pub environment: Values,
    /// Variables that take precedence over all files.
    pub overrides: Values,
    /// The service that ran the old server, if there are several.
    pub service: Option<String>,
    /// The version of Centrifugo, if its settings do not show it.
    pub version: Option<Version>,
}

/// Reads a file that another one names. `Ok(None)`: it does not exist.
pub type FileReader<'a> = &'a dyn Fn(&Path) -> Result<Option<String>, String>;

/// What the reader of a format needs in addition to its file.
struct Context<'a> {
    server: Server,
    files: &'a [(Format, File)],
    open: FileReader<'a>,
    scope: Scope,
}

impl Server {
    /// Imports files.
    ///
    /// # Errors
    /// A file that is not valid, or the settings whose values are unknown or cannot be used.
    pub fn import_files(self, sources: &Sources, open: FileReader) -> Result<Import, String> {
        let mut files = Vec::new();
        for file in &sources.files {
            let file = File::new(&file.path, &file.text);
            files.push((Format::of(&file).map_err(|why| file.error(why))?, file));
        }
        files.sort_by(|(_, a), (_, b)| a.path.cmp(&b.path));
        files.dedup_by(|(_, a), (_, b)| a.path == b.path);
        let mut context = Context {
            server: self,
            files: &files,
            open,
            scope: Scope::default(),
        };
        let settings = context.settings(sources)?;
        let mut import = self.import_settings(&settings).map_err(|why| {
            let warnings = settings
                .warnings
                .iter()
                .map(|warning| format!("{warning}\n"));
            warnings.collect::<String>() + &why
        })?;
        import.warnings.splice(..0, settings.warnings);
        import.add_defaults(self);
        Ok(import)
    }
}

impl File {
    fn new(path: &Path, text: &str) -> Self {
        let mut normal = PathBuf::new();
        for part in path.components() {
            match part {
                Component::CurDir => {}
                Component::ParentDir if normal.file_name().is_some() => drop(normal.pop()),
                part => normal.push(part),
            }
        }
        Self {
            path: normal,
            text: text.replace("\r\n", "\n").replace('\r', "\n"),
        }
    }

    fn name(&self) -> &str {
        let name = self.path.file_name().and_then(|name| name.to_str());
        name.unwrap_or_default()
    }

    fn place(&self) -> String {
        self.path.display().to_string()
    }

    fn error(&self, why: impl AsRef<str>) -> String {
        format!("{}: {}", self.place(), why.as_ref())
    }
}

/// The path that a file means by a path in it.
fn resolve_path(file: &Path, path: &str) -> PathBuf {
    File::new(&file.parent().unwrap_or(file).join(path), "").path
}

impl Context<'_> {
    fn of(&self, format: Format) -> impl Iterator<Item = &File> {
        let files = self.files.iter().filter(move |(other, _)| *other == format);
        files.map(|(_, file)| file)
    }

    /// The file at a path. A given file of that name stands for one that is on another machine.
    fn find(&self, path: &Path) -> Result<Option<File>, String> {
        let given = || self.files.iter().map(|(_, file)| file);
        if let Some(file) = given().find(|file| file.path == path) {
            return Ok(Some(file.clone()));
        }
        let copies = given().filter(|file| file.path.file_name() == path.file_name());
        let copy = match copies.collect::<Vec<_>>()[..] {
            [copy] => Some(copy.clone()),
            _ => None,
        };
        if path.is_absolute() && copy.as_ref().is_some_and(|file| file.path.is_relative()) {
            return Ok(copy);
        }
        let text = (self.open)(path).map_err(|why| format!("{}: {why}", path.display()))?;
        // Each folder of a project can have its own `.env`.
        let copy = copy.filter(|file| file.name() != ".env" || path.is_absolute());
        Ok(text.map(|text| File::new(path, &text)).or(copy))
    }

    fn services(&self) -> Result<Vec<Service>, String> {
        let mut all = manifest::services(self)?;
        all.extend(systemd::services(self)?);
        for file in self.of(Format::Supervisor) {
            all.extend(supervisor::services(self, file));
        }
        for file in self.of(Format::Script) {
            all.extend(script::services(self, file)?);
        }
        all.extend(self.of(Format::Batch).map(script::of_batch_file));
        let mut launched = Vec::new();
        for service in all {
            launched.extend(script::launch(self, service)?);
        }
        let included = included(&launched);
        launched.retain(|service| {
            !included.contains(&service.file) || service.includes.contains(&service.file)
        });
        Ok(launched)
    }

    /// Sets the variables to which files refer, as Compose does: the environment over `.env`.
    fn set_scope(&mut self, files: &[File], environment: &Values) {
        self.scope = Scope {
            values: environment.clone(),
            has_env_file: !files.is_empty(),
        };
        let read = |file: &File| env_file::of_compose(&file.text, &self.scope);
        let mut values = merge(files.iter().map(|file| (file.place(), read(file))));
        values.extend(environment.clone());
        self.scope.values = values;
    }

    fn settings(&mut self, sources: &Sources) -> Result<Settings, String> {
        // Only the services can tell which of the given files are their own.
        let mut loose: Vec<_> = self.of(Format::Env).cloned().collect();
        self.set_scope(&loose, &sources.environment);
        let included = included(&self.services()?);
        loose.retain(|file| file.name() == ".env" || !included.contains(&file.path));
        let of_project = match &loose[..] {
            [] => compose::env_files(self)?,
            given => given.to_vec(),
        };
        self.set_scope(&of_project, &sources.environment);

        let services = self.services()?;
        let mut service = service::choose(self.server, services, sources.service.as_deref())?;
        if loose.is_empty() {
            let read = |file: &File| format!("{} was read too, as Compose does", file.place());
            service.warnings.extend(of_project.iter().map(read));
        }
        dockerfile::apply(self, &mut service)?;
        loose.retain(|file| !service.includes.contains(&file.path));
        let mut variables = own_env::read(self, &loose, &sources.environment, &mut service);
        variables.extend(service.values.clone());
        variables.values_mut().for_each(reject_leftovers);
        variables.extend(sources.overrides.clone());
        Ok(Settings {
            file: configuration::read(self, &variables, &mut service)?,
            variables,
            arguments: service.arguments(self.server),
            command: service.flags(self.server).to_vec(),
            version: sources.version,
            image: service.image,
            gaps: service.gaps,
            warnings: service.warnings,
            fills_from_application: false,
        })
    }
}

fn included(services: &[Service]) -> BTreeSet<PathBuf> {
    services
        .iter()
        .flat_map(|service| service.includes.clone())
        .collect()
}

/// Makes a value unknown that a tool or a word processor has left in a file.
fn reject_leftovers(value: &mut String) {
    let is_template = value
        .split_once("{{")
        .is_some_and(|halves| halves.1.contains("}}"));
    let why = if why_unknown(value).is_some() {
        return;
    } else if is_template || value.contains(yaml::TEMPLATE) {
        "it is set by a template; import the rendered file, such as the output of `helm template`"
    } else if value.starts_with("ENC[") || value.starts_with("encrypted:") {
        "it is encrypted"
    } else if value.starts_with(['“', '„', '‘']) {
        "it has typographic quotes; replace them with plain ones"
    } else {
        return;
    };
    *value = unknown(why);
}
