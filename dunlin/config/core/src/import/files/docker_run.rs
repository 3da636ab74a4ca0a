//! The container that a command line of Docker or Podman starts.

use super::service::{self, Service};
use super::{Context, env_file};
use crate::import::variables::{Values, assignment, is_name, why_unknown};

/// Long options without a value. All others have one.
const SWITCHES: &str = "detach disable-content-trust env-host help http-proxy init interactive no-healthcheck no-hosts oom-kill-disable privileged publish-all quiet read-only replace rm rmi sig-proxy tty use-api-socket";
const SHORT_SWITCHES: [char; 5] = ['d', 'i', 't', 'P', 'q'];

/// `None`: the command of `parent` is another one.
pub(super) fn container(context: &Context, parent: &Service) -> Option<Service> {
    let is_docker = |word: &&String| matches!(word.rsplit('/').next(), Some("docker" | "podman"));
    let mut words = parent
        .command
        .iter()
        .skip_while(|word| !is_docker(word))
        .skip(1);
    let verb = words.find(|word| !["container", "service"].contains(&word.as_str()))?;
    if verb != "run" && verb != "create" {
        return None;
    }
    let scope = context.scope.with(&parent.values);
    let mut service = Service {
        is_container: true,
        is_isolated: true,
        values: Values::new(),
        command: Vec::new(),
        ..parent.clone()
    };
    let mut own = Values::new();
    while let Some(word) = words.next() {
        let (option, attached) = if let Some(long) = word.strip_prefix("--") {
            long.split_once('=')
                .map_or((long, None), |(option, value)| (option, Some(value)))
        } else if let Some(short) = word.strip_prefix('-') {
            let short = short.trim_start_matches(SHORT_SWITCHES);
            let (option, value) = short.split_at_checked(1).unwrap_or_default();
            let value = value.strip_prefix('=').unwrap_or(value);
            (option, Some(value).filter(|value| !value.is_empty()))
        } else if why_unknown(word).is_some() && words.clone().any(|later| later.starts_with("-e"))
        {
            service.add_gap(context.server, "options of unknown value", false);
            continue;
        } else {
            service.image = word.clone();
            break;
        };
        if option.is_empty() || SWITCHES.split(' ').any(|switch| switch == option) {
            continue;
        }
        let value = attached.or_else(|| words.next().map(String::as_str));
        let value = value.unwrap_or_default();
        match option {
            "e" | "env" if is_name(value) => drop(own.insert(value.into(), scope.get(value))),
            "e" | "env" => own.extend(assignment(value)),
            "env-file" => {
                let file = service.include(context, value, true);
                let values = file.map(|file| env_file::of_docker(&file.text, &scope));
                service.values.extend(values.unwrap_or_default());
            }
            "name" if why_unknown(value).is_none() => service.name = value.into(),
            "entrypoint" => service.command = vec![value.into()],
            "w" | "workdir" => service.working_dir = Some(value.into()),
            "v" | "volume" | "mount" => {
                service.is_isolated = false;
                let field = |names: &[&str]| {
                    let mut fields = value.split(',').filter_map(|field| field.split_once('='));
                    Some(fields.find(|(name, _)| names.contains(name))?.1)
                };
                let long = field(&["source", "src"]).zip(field(&["target", "dst", "destination"]));
                let short = long.map(|(source, target)| format!("{source}:{target}"));
                if let Some((source, target)) = service::volume(short.as_deref().unwrap_or(value)) {
                    service.mount(&source, target);
                }
            }
            _ => {}
        }
    }
    service.values.extend(own);
    service.command.extend(words.cloned());
    Some(service)
}
