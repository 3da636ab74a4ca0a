//! Follows a shell script without running it: assignments, `export`, `source`, and the commands
//! that start the old server or a container. What depends on a condition is unknown.

use std::collections::BTreeSet;

use super::service::{Service, is_command_of};
use super::{Context, File, docker_run, words};
use crate::import::variables::{Scope, Values, assignment, is_name, unknown, why_unknown};

/// Ends scripts that include each other.
const INCLUDES_MAX: usize = 32;

struct Shell<'a> {
    context: &'a Context<'a>,
    /// Its values are all that have been assigned, also those that are not exported.
    state: Service,
    exported: BTreeSet<String>,
    exports_all: bool,
    /// The number of open conditions, loops and functions.
    depth: usize,
    started: Vec<Service>,
}

pub(super) fn services(context: &Context, file: &File) -> Result<Vec<Service>, String> {
    run(context, Service::new("", file), &file.text)
}

/// Follows the command of a service if it is `sh -c`, `env` or `docker run`.
pub(super) fn launch(context: &Context, mut service: Service) -> Result<Vec<Service>, String> {
    let is_shell = |word: &str| {
        matches!(
            word.rsplit('/').next(),
            Some("sh" | "bash" | "ash" | "dash")
        )
    };
    let is_option =
        |word: &str| word.starts_with('-') && !word.starts_with("--") && word.contains('c');
    let mut windows = service.command.windows(3);
    let script = windows.find(|window| is_shell(&window[0]) && is_option(&window[1]));
    let script = script.map(|window| window[2].clone());
    if let Some(container) = docker_run::container(context, &service) {
        return launch(context, container);
    }
    if let Some(script) = script {
        service.command.clear();
        return run(context, service, &script);
    }
    let is_env = |word: &String| word.rsplit('/').next() == Some("env");
    if let Some(at) = service.command.iter().position(is_env) {
        let words = service.command[at + 1..].iter();
        let words = words.skip_while(|word| word.starts_with('-'));
        service
            .values
            .extend(words.map_while(|word| assignment(word)));
    }
    Ok(vec![service])
}

/// The lines `set NAME=value` of a script for Windows.
pub(super) fn of_batch_file(file: &File) -> Service {
    let variable = |line: &str| {
        let (command, rest) = line.trim_start().split_once(' ')?;
        let rest = rest.trim_start();
        let inner = rest
            .strip_prefix('"')
            .and_then(|inner| inner.rsplit_once('"'));
        let (name, mut value) = assignment(inner.map_or(rest, |(inner, _)| inner))?;
        if value.contains('%') || inner.is_none() && value.contains(['^', '&', '|', '<', '>']) {
            value = unknown("it has characters with a meaning for cmd");
        }
        command.eq_ignore_ascii_case("set").then_some((name, value))
    };
    Service {
        values: file.text.lines().filter_map(variable).collect(),
        ..Service::new("", file)
    }
}

/// The services that a script starts. One that starts none stands for its variables.
fn run(context: &Context, state: Service, script: &str) -> Result<Vec<Service>, String> {
    let mut shell = Shell {
        context,
        exported: state.values.keys().cloned().collect(),
        state,
        exports_all: false,
        depth: 0,
        started: Vec::new(),
    };
    shell.follow(script)?;
    if shell.started.is_empty() {
        shell.started.push(shell.state);
    }
    Ok(shell.started)
}

impl Shell<'_> {
    fn scope(&self) -> Scope {
        self.context.scope.with(&self.state.values)
    }

    fn follow(&mut self, mut rest: &str) -> Result<(), String> {
        let mut is_conditional = false;
        while !rest.is_empty() {
            let (words, operator) = words::command(&mut rest, &self.scope());
            let mut words = &words[..];
            while let [first, others @ ..] = words {
                match first.as_str() {
                    "if" | "case" | "for" | "while" | "until" | "{" => self.depth += 1,
                    "fi" | "esac" | "done" | "}" => self.depth = self.depth.saturating_sub(1),
                    "then" | "else" | "elif" | "do" | "!" => {}
                    "function" if others.last().is_some_and(|word| word == "{") => self.depth += 1,
                    _ => break,
                }
                words = others;
            }
            self.execute(words, is_conditional || self.depth > 0)?;
            let is_test = words
                .first()
                .is_some_and(|word| ["[", "[[", "test", "grep"].contains(&word.as_str()));
            if !words.is_empty() || operator != "\n" {
                is_conditional =
                    operator == "||" || operator == "&&" && (is_test || is_conditional);
            }
        }
        Ok(())
    }

    fn assign(&mut self, (name, mut value): (String, String), is_conditional: bool) {
        if is_conditional && self.state.values.get(&name) != Some(&value) {
            value = unknown(format!("{} sets it under a condition", self.state.place()));
        }
        self.exported.extend(self.exports_all.then(|| name.clone()));
        self.state.values.insert(name, value);
    }

    fn execute(&mut self, words: &[String], is_conditional: bool) -> Result<(), String> {
        let own: Vec<_> = words.iter().map_while(|word| assignment(word)).collect();
        let command = &words[own.len()..];
        let Some((program, arguments)) = command.split_first() else {
            for variable in own {
                self.assign(variable, is_conditional);
            }
            return Ok(());
        };
        let has = |word: &str| arguments.iter().any(|argument| argument == word);
        match program.as_str() {
            "export" | "declare" | "readonly" => {
                for argument in arguments {
                    let name = argument.split('=').next().unwrap_or_default();
                    if program == "export" || has("-x") {
                        self.exported.insert(name.into());
                    }
                    if let Some(variable) = assignment(argument) {
                        self.assign(variable, is_conditional);
                    } else if why_unknown(argument).is_some() {
                        let source = "the output of a command";
                        self.state.add_gap(self.context.server, source, false);
                    }
                }
            }
            "unset" => {
                for name in arguments.iter().filter(|argument| is_name(argument)) {
                    self.assign((name.clone(), String::new()), is_conditional);
                }
            }
            "set" => {
                for argument in arguments.iter().filter(|argument| argument.contains('a')) {
                    let is_option = argument.starts_with('-');
                    self.exports_all = is_option || argument == "allexport" && has("-o");
                }
            }
            "source" | "." if !arguments.is_empty() => {
                self.source(&arguments[0], is_conditional)?
            }
            "echo" | "printf" => {}
            _ => self.start(own.into_iter().collect(), command)?,
        }
        Ok(())
    }

    fn source(&mut self, path: &str, is_conditional: bool) -> Result<(), String> {
        if self.state.includes.len() >= INCLUDES_MAX {
            return Err(format!("{}: it includes itself", self.state.place()));
        }
        // A folder such as `$(dirname "$0")` is usually that of the script.
        let name = path.rsplit_once("\0/").map_or(path, |(_, name)| name);
        let Some(file) = self.state.include(self.context, name, !is_conditional) else {
            let names = self.state.values.iter();
            let unknown = names.filter(|(_, value)| why_unknown(value).is_some());
            self.exported.extend(unknown.map(|(name, _)| name.clone()));
            return Ok(());
        };
        // The usual condition is that the file exists.
        let depth = std::mem::take(&mut self.depth);
        self.follow(&file.text)?;
        self.depth = depth;
        Ok(())
    }

    fn start(&mut self, own: Values, command: &[String]) -> Result<(), String> {
        let mut service = self.state.clone();
        service
            .values
            .retain(|name, _| self.exported.contains(name));
        service.values.extend(own);
        service.command = command.to_vec();
        let server = self.context.server;
        // Other programs may start the server in turn, such as `npm start`.
        let has_own = has_own_variables(command, &service, &self.state, server.prefix());
        for service in launch(self.context, service)? {
            let is_new_container = service.image != self.state.image;
            if is_new_container || has_own || is_command_of(server, &service.command) {
                self.started.push(service);
            }
        }
        Ok(())
    }
}

/// Whether a command has variables of the server before it, or among its words.
fn has_own_variables(command: &[String], own: &Service, shell: &Service, prefix: &str) -> bool {
    let mut values = own.values.iter();
    values.any(|(name, value)| name.starts_with(prefix) && shell.values.get(name) != Some(value))
        || command.iter().any(|word| word.starts_with(prefix))
}
