//! The configuration of the old server itself, in JSON, TOML or YAML.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::Value;

use super::format::Format;
use super::service::Service;
use super::{Context, File, manifest, reject_leftovers, resolve_path, yaml};
use crate::import::variables::{Scope, Syntax, Values, why_unknown};
use crate::import::{Server, flatten, plain};

/// Parses a file. An error does not quote it, because it may contain a secret.
pub(super) fn parse(file: &File, scope: &Scope) -> Result<Value, String> {
    let parse = |text: &str| {
        if text.trim_start().starts_with('{') || !file.name().to_lowercase().ends_with(".toml") {
            return serde_json::from_str(text).map_err(|error| format!("not valid JSON: {error}"));
        }
        toml::from_str(text).map_err(|error| {
            let start = error.span().map_or(0, |span| span.start);
            let line = text
                .bytes()
                .take(start)
                .filter(|byte| *byte == b'\n')
                .count()
                + 1;
            format!("not valid TOML in line {line}: {}", error.message())
        })
    };
    // A template for `envsubst` can have references outside of strings.
    let parsed = parse(&file.text).or_else(|why| {
        let expanded = scope.expand(&file.text, Syntax::Braces);
        match why_unknown(&expanded) {
            Some(reference) => Err(format!("{why}; {reference}")),
            None => parse(&expanded),
        }
    });
    parsed.map_err(|why| file.error(why))
}

/// The documents of a YAML file that are the configuration, and those that describe a deployment.
pub(super) fn split_yaml(
    context: &Context,
    file: &File,
) -> Result<(Vec<Value>, Vec<Value>), String> {
    let documents = yaml::documents(&file.text).map_err(|why| file.error(why))?;
    if context.server != Server::Centrifugo {
        return Ok((Vec::new(), documents));
    }
    if documents
        .iter()
        .any(|document| document["config"].is_object())
    {
        return Err(file
            .error("a chart adds settings to these values; import the output of `helm template`"));
    }
    Ok(documents.into_iter().partition(manifest::is_configuration))
}

/// All settings, by their dotted names.
pub(super) fn read(
    context: &Context,
    variables: &Values,
    service: &mut Service,
) -> Result<Value, String> {
    let mut documents = Vec::new();
    for file in context.of(Format::Json).chain(context.of(Format::Toml)) {
        let document = parse(file, &context.scope)?;
        if manifest::is_configuration(&document) {
            documents.push((file.place(), document));
        }
    }
    for file in context.of(Format::Yaml) {
        let (own, _) = split_yaml(context, file)?;
        documents.extend(own.into_iter().map(|document| (file.place(), document)));
    }
    if documents.is_empty()
        && let Some(file) = of_service(context, variables, service)?
    {
        service
            .warnings
            .push(format!("{} was read too", file.place()));
        let own = match Format::of(&file) {
            Ok(Format::Yaml) if context.server == Server::Centrifugo => {
                yaml::documents(&file.text).map_err(|why| file.error(why))?
            }
            _ => vec![parse(&file, &context.scope)?],
        };
        documents.extend(own.into_iter().map(|document| (file.place(), document)));
    }
    let scope = context.scope.with(variables);
    let mut all = BTreeMap::<String, (&str, String, Value)>::new();
    for (place, document) in &documents {
        for (name, mut value) in flatten("", document) {
            if fill(&mut value, &scope) {
                let why = format!("${{…}} in {name} was replaced, as in a template for envsubst");
                service.warnings.push(why);
            }
            let key = match context.server {
                // Its versions differ in their separators.
                Server::Centrifugo => name.to_lowercase(),
                _ => plain(&name),
            };
            match all.insert(key, (place, name.clone(), value.clone())) {
                Some((first, _, other)) if other != value && first != place => {
                    return Err(format!(
                        "{name} has different values in {first} and in {place}"
                    ));
                }
                _ => {}
            }
        }
    }
    Ok(all
        .into_values()
        .map(|(_, name, value)| (name, value))
        .collect())
}

/// The file that `--config` names, from a ConfigMap, a volume, or from beside the file of the service.
fn of_service(
    context: &Context,
    variables: &Values,
    service: &mut Service,
) -> Result<Option<File>, String> {
    let named = service
        .option("--config")
        .or(service
            .option("-c")
            .filter(|_| !service.flags(context.server).is_empty()))
        .or(variables.get("CONFIG_FILE").cloned());
    let name = named.as_deref().map_or("config.json", |path| {
        path.rsplit('/').next().unwrap_or(path)
    });
    if let Some(why) = why_unknown(named.as_deref().unwrap_or_default()) {
        return Err(format!(
            "--config is not known: {why}; name the configuration too"
        ));
    }
    if let Some(text) = service.mounted.get(name) {
        return Ok(Some(File::new(Path::new(name), text)));
    }
    let default = (context.server == Server::Centrifugo).then_some(name);
    let mounted = named
        .as_deref()
        .or(default)
        .map(|path| service.mounted_at(path));
    let mounted = mounted.unwrap_or_default();
    for local in &mounted {
        if let Some(text) =
            (context.open)(local).map_err(|why| format!("{}: {why}", local.display()))?
        {
            return Ok(Some(File::new(local, &text)));
        }
    }
    let Some(path) = &named else {
        return Ok(None);
    };
    // The paths of a container are not those of this machine. A mount can also change the name.
    let outside = mounted.first().and_then(|file| file.file_name()?.to_str());
    let local = if service.is_container {
        outside.unwrap_or(name)
    } else {
        path
    };
    let found = context.find(&resolve_path(&service.file, local))?;
    if found.is_none() {
        service.add_gap(context.server, path, false);
    }
    Ok(found)
}

/// Replaces the references in all strings. Returns whether there was one.
fn fill(value: &mut Value, scope: &Scope) -> bool {
    let each = |found, inner| fill(inner, scope) | found;
    match value {
        Value::Array(all) => all.iter_mut().fold(false, each),
        Value::Object(all) => all.values_mut().fold(false, each),
        Value::String(text) => {
            let has_reference = text
                .split_once("${")
                .is_some_and(|halves| halves.1.contains('}'));
            if has_reference {
                *text = scope.expand(text, Syntax::Braces);
            }
            reject_leftovers(text);
            has_reference && why_unknown(text).is_none()
        }
        _ => false,
    }
}
