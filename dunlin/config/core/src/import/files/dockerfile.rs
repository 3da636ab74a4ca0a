//! The variables and the command of an image, which a service inherits.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::format::Format;
use super::service::{Build, Service, is_command_of};
use super::{Context, File, resolve_path, script, words};
use crate::import::variables::{Scope, Syntax, Values, assignment, merge};

#[derive(Clone, Default)]
struct Stage {
    values: Values,
    entrypoint: Vec<String>,
    command: Vec<String>,
    /// The files that it copies, after their paths in the image.
    copies: Vec<(String, PathBuf)>,
}

/// Adds what the service does not set itself, from its own Dockerfile or else from the given ones.
pub(super) fn apply(context: &Context, service: &mut Service) -> Result<(), String> {
    let build = service.build.clone().unwrap_or_default();
    let own = service
        .build
        .as_ref()
        .map(|build| context.find(&build.dockerfile));
    let files = match own.transpose()?.flatten() {
        Some(file) => vec![file],
        None => context.of(Format::Dockerfile).cloned().collect(),
    };
    let (mut places, mut commands) = (Vec::new(), Vec::new());
    for file in &files {
        let stage = read(context, file, &build)?;
        service.volumes.splice(..0, stage.copies);
        places.push((file.place(), stage.values));
        commands.push([stage.entrypoint, stage.command].concat());
        service.is_isolated = false;
    }
    let own = std::mem::replace(&mut service.values, merge(places));
    service.values.extend(own);
    if !service.command.is_empty() {
        return Ok(());
    }
    for (command, file) in commands.into_iter().zip(&files) {
        let mut image = service.clone();
        image.command = command;
        image.file.clone_from(&file.path);
        let mut started = script::launch(context, image)?.into_iter();
        if let Some(found) = started.find(|command| is_command_of(context.server, &command.command))
        {
            *service = found;
        }
    }
    Ok(())
}

/// The instructions of a file, without comments, continuations and here-documents.
fn instructions(text: &str) -> Vec<String> {
    let is_content = |line: &&str| !line.trim().is_empty() && !line.trim_start().starts_with('#');
    let (mut lines, mut all) = (text.lines().filter(is_content), Vec::new());
    while let Some(mut line) = lines.next() {
        let mut whole = String::new();
        while let Some(start) = line.trim_end().strip_suffix('\\') {
            whole += start;
            line = lines.next().unwrap_or_default();
        }
        whole += line;
        if (whole.starts_with("RUN") || whole.starts_with("COPY"))
            && let Some((_, after)) = whole.split_once("<<")
            && let Some(end) = words::split(after.trim_start_matches('-'), None).first()
            && lines.clone().any(|line| line.trim() == end)
        {
            lines.find(|line| line.trim() == end);
        }
        all.push(whole.trim().into());
    }
    all
}

fn read(context: &Context, file: &File, build: &Build) -> Result<Stage, String> {
    let mut directives = file.text.lines().take_while(|line| line.starts_with('#'));
    if directives.any(|line| line.replace(' ', "") == "#escape=`") {
        return Err(file.error("only \\ is supported as the escape character"));
    }
    let (mut stages, mut name) = (BTreeMap::<String, Stage>::new(), None);
    let (mut stage, mut arguments) = (Stage::default(), Values::new());
    for instruction in instructions(&file.text) {
        let (verb, rest) = instruction
            .split_once(char::is_whitespace)
            .unwrap_or_default();
        let scope = Scope::default().with(&arguments).with(&stage.values);
        let (rest, references) = (rest.trim_start(), Some((&scope, Syntax::Dockerfile)));
        let all = words::split(rest, references);
        match verb.to_uppercase().as_str() {
            "FROM" if name.is_some() && name == build.stage => break,
            "FROM" => {
                let all: Vec<_> = all.iter().filter(|word| !word.starts_with("--")).collect();
                stages.extend(name.map(|name| (name, stage)));
                let base = all
                    .first()
                    .and_then(|image| stages.get(&image.to_lowercase()));
                stage = base.cloned().unwrap_or_default();
                name = all.get(2).map(|alias| alias.to_lowercase());
            }
            "ARG" => {
                for word in all {
                    let (name, default) = assignment(&word).unwrap_or_else(|| {
                        let earlier = arguments.get(&word).cloned();
                        let value = earlier.unwrap_or_else(|| context.scope.get(&word));
                        (word, value)
                    });
                    let value = build.arguments.get(&name).cloned().unwrap_or(default);
                    arguments.insert(name, value);
                }
            }
            "ENV" => match rest.split_once(char::is_whitespace) {
                Some((name, value)) if !name.contains('=') => {
                    let value = words::word(&mut value.trim_start(), references, |_| false);
                    stage.values.insert(name.into(), value.concat());
                }
                _ => stage
                    .values
                    .extend(all.iter().filter_map(|word| assignment(word))),
            },
            "COPY" | "ADD" if !rest.contains("--from") => {
                if let [.., source, target] = &all[..]
                    && Path::new(target).extension().is_some()
                {
                    stage
                        .copies
                        .push((target.clone(), resolve_path(&file.path, source)));
                }
            }
            "ENTRYPOINT" => stage.entrypoint = command(rest),
            "CMD" => stage.command = command(rest),
            _ => {}
        }
    }
    Ok(stage)
}

fn command(text: &str) -> Vec<String> {
    serde_json::from_str(text).unwrap_or_else(|_| ["sh", "-c", text].map(Into::into).into())
}
