//! The services of Compose files.

use std::collections::BTreeMap;

use serde_json::Value;

use super::format::Format;
use super::service::{self, Build, Service};
use super::yaml::{self, items, scalar};
use super::{Context, File, env_file, manifest, resolve_path};
use crate::import::variables::{Scope, Syntax, Values, assignment, is_name, merge, unknown};

const EXTENDS_MAX: usize = 16;

/// A service in one file. `environment` takes precedence over `env_file` across all files.
#[derive(Clone, Default)]
struct Definition {
    /// Its values are those of `env_file`.
    service: Service,
    environment: Values,
    entrypoint: Option<Vec<String>>,
    command: Option<Vec<String>>,
    has_volumes: bool,
}

pub(super) fn is_project(document: &Value) -> bool {
    document["services"].is_object()
}

/// The `.env` files beside the Compose files.
pub(super) fn env_files(context: &Context) -> Result<Vec<File>, String> {
    let mut found = BTreeMap::new();
    for file in context.of(Format::Yaml) {
        if yaml::documents(&file.text)?.iter().any(is_project) {
            let path = resolve_path(&file.path, ".env");
            found.insert(path.clone(), context.find(&path)?);
        }
    }
    Ok(found.into_values().flatten().collect())
}

pub(super) fn services(
    context: &Context,
    projects: &[(&File, Value)],
) -> Result<Vec<Service>, String> {
    let mut by_name = BTreeMap::<&str, [Vec<Definition>; 2]>::new();
    for (file, document) in projects {
        let is_override = file.name().contains(".override.");
        for name in document["services"]
            .as_object()
            .into_iter()
            .flat_map(|services| services.keys())
        {
            let mut definition = read(context, file, document, name, 0)?;
            let unread = unread(context, file, document);
            definition.service.warnings.extend(unread);
            by_name.entry(name).or_default()[usize::from(is_override)].push(definition);
        }
    }
    let service = |layers: [Vec<Definition>; 2]| {
        let layers = layers.iter().filter_map(|equals| merge_unordered(equals));
        layers
            .reduce(Definition::replaced_by)
            .map(Definition::finish)
    };
    Ok(by_name.into_values().filter_map(service).collect())
}

/// Warnings about files that Compose may have read as well.
fn unread(context: &Context, file: &File, document: &Value) -> Vec<String> {
    let path = resolve_path(&file.path, &file.name().replace(".y", ".override.y"));
    let is_given = context.files.iter().any(|(_, given)| given.path == path);
    let mut names = Vec::new();
    if !is_given && matches!((context.open)(&path), Ok(Some(_))) {
        names.push(path.display().to_string());
    }
    let path_of = |item: &Value| scalar(item).or(scalar(&item["path"]));
    names.extend(items(&document["include"]).iter().filter_map(path_of));
    let warning = |name| format!("{name} is only read if you name it too");
    names.into_iter().map(warning).collect()
}

/// Joins definitions whose order only the command line of Compose knew.
fn merge_unordered(all: &[Definition]) -> Option<Definition> {
    let mut joined = all.iter().cloned().reduce(Definition::replaced_by)?;
    let merged = |values: fn(&Definition) -> &Values| {
        merge(
            all.iter()
                .map(|definition| (definition.service.place(), values(definition).clone())),
        )
    };
    joined.environment = merged(|definition| &definition.environment);
    joined.service.values = merged(|definition| &definition.service.values);
    let mut commands = all.iter().filter(|definition| definition.command.is_some());
    if let Some(other) = commands.find(|definition| definition.command != joined.command) {
        let (first, second) = (other.service.place(), joined.service.place());
        let why = unknown(format!("the commands of {first} and {second} differ"));
        let both =
            [&other.command, &joined.command].map(|command| command.clone().unwrap_or_default());
        let mut command = both.concat();
        for option in ["--host", "--port", "--config", "-c", "-a", "-p"] {
            let values = both.clone().map(|command| {
                Service {
                    command,
                    ..Service::default()
                }
                .option(option)
            });
            command.extend((values[0] != values[1]).then(|| format!("{option}={why}")));
        }
        joined.command = Some(command);
    }
    Some(joined)
}

impl Definition {
    fn replaced_by(mut self, later: Self) -> Self {
        let (own, other) = (&mut self.service, later.service);
        (own.name, own.file) = (other.name, other.file);
        if !other.image.is_empty() {
            own.image = other.image;
        }
        own.build = other.build.or(own.build.take());
        own.values.extend(other.values);
        own.volumes.extend(other.volumes);
        own.mounted.extend(other.mounted);
        own.working_dir = other.working_dir.or(own.working_dir.take());
        own.includes.extend(other.includes);
        own.gaps.extend(other.gaps);
        own.warnings.extend(other.warnings);
        self.environment.extend(later.environment);
        self.entrypoint = later.entrypoint.or(self.entrypoint);
        self.command = later.command.or(self.command);
        self.has_volumes |= later.has_volumes;
        self
    }

    fn finish(self) -> Service {
        let mut service = self.service;
        service.values.extend(self.environment);
        service.command = self
            .entrypoint
            .into_iter()
            .chain(self.command)
            .flatten()
            .collect();
        service.is_container = true;
        service.is_isolated = !self.has_volumes && service.build.is_none();
        service
    }
}

fn read(
    context: &Context,
    file: &File,
    document: &Value,
    name: &str,
    depth: usize,
) -> Result<Definition, String> {
    let (keys, scope) = (&document["services"][name], &context.scope);
    let text = |value: &Value| scalar(value).map(|text| scope.expand(&text, Syntax::Compose));
    let command = |value: &Value| match value {
        Value::Null => None,
        Value::Array(words) => Some(words.iter().filter_map(text).collect()),
        line => Some(manifest::command(&text(line)?.into())),
    };
    let mut service = Service::new(name, file);
    service.image = text(&keys["image"]).unwrap_or_default();
    service.working_dir = text(&keys["working_dir"]);
    add_mounts(&mut service, document, keys, &text);
    let build = &keys["build"];
    service.build = (!build.is_null()).then(|| {
        let folder = text(build)
            .or(text(&build["context"]))
            .unwrap_or(".".into());
        let name = text(&build["dockerfile"]).unwrap_or("Dockerfile".into());
        Build {
            dockerfile: resolve_path(&file.path, &format!("{folder}/{name}")),
            arguments: variables(&build["args"], scope),
            stage: text(&build["target"]),
        }
    });
    for entry in items(&keys["env_file"]) {
        let path = text(entry).or(text(&entry["path"])).unwrap_or_default();
        if let Some(file) = service.include(context, &path, entry["required"] != false) {
            let scope = Scope {
                has_env_file: true,
                ..scope.with(&service.values)
            }
            .with(&scope.values);
            service.values.extend(match entry["format"].as_str() {
                Some("raw") => env_file::of_docker(&file.text, &scope),
                _ => env_file::of_compose(&file.text, &scope),
            });
        }
    }
    let own = Definition {
        service,
        environment: variables(&keys["environment"], scope),
        entrypoint: command(&keys["entrypoint"]),
        command: command(&keys["command"]),
        has_volumes: !keys["volumes"].is_null() || !keys["configs"].is_null(),
    };
    let extends = &keys["extends"];
    let Some(base) = text(extends).or(text(&extends["service"])) else {
        return Ok(own);
    };
    let (base_file, base_document) = match text(&extends["file"]) {
        None => (file.clone(), document.clone()),
        Some(path) => {
            let missing =
                || file.error(format!("{name} extends a file that is not among the files"));
            let other = context
                .find(&resolve_path(&file.path, &path))?
                .ok_or_else(missing)?;
            let mut documents = yaml::documents(&other.text).map_err(|why| other.error(why))?;
            (other, documents.pop().unwrap_or_default())
        }
    };
    if depth == EXTENDS_MAX || base_document["services"][&base].is_null() {
        return Err(file.error(format!(
            "{name} extends itself, or a service that does not exist"
        )));
    }
    Ok(read(context, &base_file, &base_document, &base, depth + 1)?.replaced_by(own))
}

/// Adds the `volumes`, `configs` and `secrets` of a service. A named volume is no path of this machine.
fn add_mounts(
    service: &mut Service,
    document: &Value,
    keys: &Value,
    text: &dyn Fn(&Value) -> Option<String>,
) {
    let mut mounts = Vec::new();
    for volume in items(&keys["volumes"]) {
        let short = text(volume).and_then(|line| service::volume(&line));
        mounts.extend(short.or(text(&volume["source"]).zip(text(&volume["target"]))));
    }
    for (kind, folder) in [("configs", "/"), ("secrets", "/run/secrets/")] {
        for entry in items(&keys[kind]) {
            let name = text(entry).or(text(&entry["source"])).unwrap_or_default();
            let (source, target) = (
                &document[kind][&name],
                text(&entry["target"]).unwrap_or(name.clone()),
            );
            let base = target.rsplit('/').next().unwrap_or_default().to_owned();
            service
                .mounted
                .extend(text(&source["content"]).map(|content| (base, content)));
            let target = if target.starts_with('/') {
                target
            } else {
                format!("{folder}{target}")
            };
            mounts.extend(text(&source["file"]).map(|file| (file, target)));
        }
    }
    for (source, target) in mounts {
        service.mount(&source, target);
    }
}

/// Reads a mapping, or a list of `NAME=value`. A name without a value is passed on from the scope.
fn variables(list: &Value, scope: &Scope) -> Values {
    if let Some(all) = list.as_object() {
        let value = |name, value: &Value| match scalar(value) {
            Some(text) => scope.expand(&text, Syntax::Compose),
            None if value.is_null() => scope.get(name),
            None => unknown("YAML reads it as a list or a mapping; put it into quotes"),
        };
        return all
            .iter()
            .map(|(name, given)| (name.clone(), value(name, given)))
            .collect();
    }
    let variable = |item: &Value| {
        // `- NAME=a: b` and `- NAME: b` are mappings, which Compose refuses.
        if let Some(key) = item.as_object().and_then(|object| object.keys().next()) {
            let why = "YAML reads its line as a mapping; write \"NAME=value\" in quotes";
            return Some((key.split('=').next()?.into(), unknown(why)));
        }
        match scope.expand(&scalar(item)?, Syntax::Compose) {
            name if is_name(&name) => Some((name.clone(), scope.get(&name))),
            text => assignment(&text),
        }
    };
    items(list).iter().filter_map(variable).collect()
}
