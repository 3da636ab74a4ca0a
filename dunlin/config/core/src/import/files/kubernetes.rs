//! The containers of Kubernetes objects, with the ConfigMaps and Secrets among the given files.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;

use super::service::Service;
use super::yaml::{TEMPLATE, items, scalar};
use super::{Context, File};
use crate::import::variables::{Values, is_name, merge, unknown};

/// A ConfigMap or a Secret.
struct Store<'a> {
    object: &'a Value,
    file: &'a File,
    values: Values,
}

pub(super) fn is_object(document: &Value) -> bool {
    document["kind"].is_string()
}

pub(super) fn services(context: &Context, documents: &[(&File, Value)]) -> Vec<Service> {
    let mut objects = Vec::new();
    for (file, document) in documents {
        let listed = document["items"].as_array().map(Vec::as_slice);
        objects.extend(
            listed
                .unwrap_or(items(document))
                .iter()
                .map(|object| (*file, object)),
        );
    }
    let is_store = |object: &Value| object["kind"] == "ConfigMap" || object["kind"] == "Secret";
    let stores = objects.iter().filter(|(_, object)| is_store(object));
    let stores: Vec<_> = stores
        .map(|(file, object)| Store::new(context, file, object))
        .collect();
    let mut all = Vec::new();
    for (file, object) in objects {
        let pod = object
            .pointer("/spec/template/spec")
            .unwrap_or(&object["spec"]);
        let containers = items(&pod["containers"]);
        let namespace = &object["metadata"]["namespace"];
        for container in containers {
            let mut name = scalar(&object["metadata"]["name"]).unwrap_or_default();
            if containers.len() > 1 {
                name = format!("{name}/{}", scalar(&container["name"]).unwrap_or_default());
            }
            let mut service = Service::new(&name.replace(TEMPLATE, "…"), file);
            let visible = stores.iter().filter(|store| {
                let other = &store.object["metadata"]["namespace"];
                other == namespace || other.is_null() || namespace.is_null()
            });
            read(
                context,
                &mut service,
                container,
                &visible.collect::<Vec<_>>(),
            );
            all.push(service);
        }
    }
    // Without containers, the objects stand for the variables in them.
    if all.is_empty()
        && let Some(first) = stores.first()
    {
        let values = merge(
            stores
                .iter()
                .map(|store| (store.place(), store.values.clone())),
        );
        all.push(Service {
            is_container: true,
            mounted: values.clone(),
            values,
            ..Service::new("", first.file)
        });
    }
    all
}

impl<'a> Store<'a> {
    fn new(context: &Context, file: &'a File, object: &'a Value) -> Self {
        let entries = |key: &str| {
            let all = object[key].as_object().into_iter().flatten();
            all.map(|(name, value)| (name.clone(), scalar(value).unwrap_or_default()))
        };
        let mut values: BTreeMap<_, _> = entries("data").collect();
        if object["kind"] == "Secret" {
            values.values_mut().for_each(|value| *value = decode(value));
        }
        values.extend(entries("stringData"));
        for value in values.values_mut() {
            *value = context.scope.fill_placeholder(value);
        }
        Self {
            object,
            file,
            values,
        }
    }

    fn place(&self) -> String {
        let name = scalar(&self.object["metadata"]["name"]).unwrap_or_default();
        format!("{}:{name}", self.file.place())
    }
}

fn decode(text: &str) -> String {
    if text.contains(TEMPLATE) || text.starts_with("ENC[") {
        return text.into();
    }
    let bytes = BASE64_STANDARD.decode(text.replace(['\n', '\r'], "")).ok();
    let decoded = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
    decoded.unwrap_or_else(|| unknown("its Secret has no valid base64 of a text"))
}

/// The values of the object that a reference names, or the name of the missing object.
fn lookup(stores: &[&Store], kind: &str, reference: &Value) -> Result<Values, String> {
    let name = scalar(&reference["name"]).unwrap_or_default();
    let is_named = |store: &&&Store| {
        store.object["kind"] == kind && store.object["metadata"]["name"] == reference["name"]
    };
    let found: Vec<_> = stores.iter().filter(is_named).collect();
    if found.is_empty() {
        return Err(format!("the {kind} {}", name.replace(TEMPLATE, "…")));
    }
    Ok(merge(
        found
            .iter()
            .map(|store| (store.place(), store.values.clone())),
    ))
}

fn read(context: &Context, service: &mut Service, container: &Value, stores: &[&Store]) {
    service.is_container = true;
    service.image = scalar(&container["image"]).unwrap_or_default();
    service.mounted = merge(
        stores
            .iter()
            .map(|store| (store.place(), store.values.clone())),
    );
    for source in items(&container["envFrom"]) {
        let prefix = scalar(&source["prefix"]).unwrap_or_default();
        let (kind, reference) = match &source["secretRef"] {
            Value::Null => ("ConfigMap", &source["configMapRef"]),
            reference => ("Secret", reference),
        };
        match lookup(stores, kind, reference) {
            Ok(values) => {
                let prefixed = values
                    .into_iter()
                    .map(|(name, value)| (format!("{prefix}{name}"), value));
                service.values.extend(prefixed);
            }
            Err(object) => service.add_gap(context.server, &object, reference["optional"] != true),
        }
    }
    for variable in items(&container["env"]) {
        let from = &variable["valueFrom"];
        let value = match (&from["secretKeyRef"], &from["configMapKeyRef"]) {
            _ if from.is_null() => {
                let text = scalar(&variable["value"]).unwrap_or_default();
                Some(expand(&context.scope.fill_placeholder(&text), service))
            }
            (Value::Null, Value::Null) => Some(unknown("it is a field of the running pod")),
            (Value::Null, reference) => key(stores, "ConfigMap", reference),
            (reference, _) => key(stores, "Secret", reference),
        };
        service.values.extend(scalar(&variable["name"]).zip(value));
    }
    let words = items(&container["command"])
        .iter()
        .chain(items(&container["args"]));
    service.command = words
        .filter_map(scalar)
        .map(|word| expand(&word, service))
        .collect();
}

/// `None`: an optional key is not set.
fn key(stores: &[&Store], kind: &str, reference: &Value) -> Option<String> {
    let key = scalar(&reference["key"]).unwrap_or_default();
    match lookup(stores, kind, reference).map(|mut values| values.remove(&key)) {
        Ok(None) if reference["optional"] != true => {
            Some(unknown(format!("its {kind} has no key {key}")))
        }
        Ok(value) => value,
        Err(object) => Some(unknown(format!(
            "it is in {object}, which is not among the files"
        ))),
    }
}

/// Replaces `$(NAME)` by an earlier variable, and `$$` by `$`. Other references stay as they are.
fn expand(mut rest: &str, service: &Service) -> String {
    let mut done = String::new();
    while let Some((before, after)) = rest.split_once('$') {
        done += before;
        let reference = after
            .strip_prefix('(')
            .and_then(|inner| inner.split_once(')'));
        let value = reference.and_then(|(name, after)| match service.values.get(name) {
            Some(value) if done.len() < 1 << 20 => Some((value.clone(), after)),
            Some(_) => Some((unknown("it is too long"), after)),
            None => {
                let gap = service.gaps.first().filter(|_| is_name(name));
                gap.map(|why| (unknown(why), after))
            }
        });
        let (value, after) =
            value.unwrap_or(("$".into(), after.strip_prefix('$').unwrap_or(after)));
        done += &value;
        rest = after;
    }
    done + rest
}
