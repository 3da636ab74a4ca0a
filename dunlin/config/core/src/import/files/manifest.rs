//! Files of YAML, JSON or TOML that describe a deployment. Compose and Kubernetes have their own
//! readers. In all others, each mapping with a list of variables is a service: `fly.toml`, the
//! values of a Helm chart, a task of ECS, the output of `docker inspect`.

use serde_json::Value;

use super::format::Format;
use super::service::{Service, is_command_of};
use super::yaml::{items, scalar};
use super::{Context, File, compose, configuration, kubernetes, words};
use crate::import::plain;
use crate::import::variables::{Scope, Values, assignment, is_name, unknown};

const LISTS: [&str; 8] = [
    "env",
    "Env",
    "environment",
    "extraEnv",
    "extraEnvVars",
    "envs",
    "envVars",
    "secrets",
];

/// Whether a document is the configuration of the server itself.
pub(super) fn is_configuration(document: &Value) -> bool {
    let mut keys = document
        .as_object()
        .into_iter()
        .flat_map(|object| object.keys());
    if keys.any(|key| plain(key).starts_with("appmanager")) {
        return true;
    }
    let mut found = Vec::new();
    holders("", document, &mut found);
    let is_fly = document["app"].is_string();
    document.is_object()
        && found.is_empty()
        && !(is_fly || compose::is_project(document) || kubernetes::is_object(document))
}

pub(super) fn services(context: &Context) -> Result<Vec<Service>, String> {
    let (mut all, mut projects, mut objects) = (Vec::new(), Vec::new(), Vec::new());
    for (format, file) in context.files {
        let documents = match format {
            Format::Yaml => configuration::split_yaml(context, file)?.1,
            Format::Json | Format::Toml => {
                let document = configuration::parse(file, &context.scope)?;
                Vec::from_iter((!is_configuration(&document)).then_some(document))
            }
            _ => continue,
        };
        for document in documents {
            if kubernetes::is_object(&document) {
                objects.push((file, document));
            } else if compose::is_project(&document) {
                projects.push((file, document));
            } else if *format == Format::Toml && document["app"].is_string() {
                all.push(of_fly(context, file, &document));
            } else {
                all.extend(of_other(context, file, &document));
            }
        }
    }
    all.extend(compose::services(context, &projects)?);
    all.extend(kubernetes::services(context, &objects));
    Ok(all)
}

fn is_variable(name: &str) -> bool {
    is_name(name) && name == name.to_uppercase()
}

/// Collects the mappings that hold variables, each with its key.
fn holders<'a>(key: &'a str, value: &'a Value, found: &mut Vec<(&'a str, &'a Value)>) {
    match value {
        Value::Array(all) => all.iter().for_each(|item| holders(key, item, found)),
        Value::Object(all) => {
            let is_list = |key: &&str| value[key].is_array() || value[key].is_object();
            if LISTS.iter().any(is_list)
                || all.keys().any(|key| key.contains('_') && is_variable(key))
            {
                return found.push((key, value));
            }
            for (key, inner) in all.iter().filter(|(key, _)| !key.ends_with("headers")) {
                holders(key, inner, found);
            }
        }
        _ => {}
    }
}

/// Reads a mapping, or a list of `NAME=value` or of mappings with a name and a value.
fn variables(list: &Value, scope: &Scope) -> Values {
    let value = |value: &Value| match scalar(value) {
        Some(text) => scope.fill_placeholder(&text),
        None if value.is_array() => value.to_string(),
        None => unknown("its value is not in the file"),
    };
    if let Some(all) = list.as_object() {
        let all = all.iter().filter(|(name, _)| is_variable(name));
        return all
            .map(|(name, given)| (name.clone(), value(given)))
            .collect();
    }
    let variable = |item: &Value| match item.as_str() {
        Some(text) => assignment(text).map(|(name, text)| (name, scope.fill_placeholder(&text))),
        None => Some((
            scalar(&item["name"]).or(scalar(&item["key"]))?,
            value(&item["value"]),
        )),
    };
    items(list).iter().filter_map(variable).collect()
}

/// A command as one text, or as a list of words.
pub(super) fn command(value: &Value) -> Vec<String> {
    match value.as_str() {
        Some(text) => words::split(text, None),
        None => items(value).iter().filter_map(scalar).collect(),
    }
}

fn of_fly(context: &Context, file: &File, document: &Value) -> Service {
    let mut service = Service::new(document["app"].as_str().unwrap_or_default(), file);
    service.is_container = true;
    service.add_gap(context.server, "`fly secrets`", false);
    service.values = variables(&document["env"], &context.scope);
    service.image = scalar(&document["build"]["image"]).unwrap_or_default();
    let processes = document["processes"].as_object().into_iter().flatten();
    let commands = processes
        .map(|(_, process)| process)
        .chain([&document["experimental"]["cmd"]]);
    let is_server =
        |words: &Vec<String>| is_command_of(context.server, &command(&words.join(" ").into()));
    service.command = commands.map(command).find(is_server).unwrap_or_default();
    service
}

fn of_other(context: &Context, file: &File, document: &Value) -> Vec<Service> {
    let mut found = Vec::new();
    holders("", document, &mut found);
    // A list of variables that was copied from a larger file.
    let fragment = serde_json::json!({ "env": document });
    if found.is_empty() && document.is_array() {
        found.push(("", &fragment));
    }
    let service = |(key, holder): (&str, &Value)| {
        let mut service = Service::new(holder["name"].as_str().unwrap_or(key), file);
        service.is_container = true;
        service.image = scalar(&holder["image"])
            .or(scalar(&holder["Image"]))
            .unwrap_or_default();
        for list in [holder].into_iter().chain(LISTS.map(|key| &holder[key])) {
            service.values.extend(variables(list, &context.scope));
        }
        for key in ["Entrypoint", "Cmd", "script", "command", "args"] {
            service.command.extend(command(&holder[key]));
        }
        service
    };
    found.into_iter().map(service).collect()
}
