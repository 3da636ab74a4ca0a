//! The `.env` files that no service names, which the old server read itself: Soketi with `dotenv`,
//! Reverb with Laravel's rules. The files of Sockudo and Centrifugo follow those of Compose.

use super::service::Service;
use super::{Context, File, env_file};
use crate::import::variables::{Scope, Values, is_name, merge, name_length, unknown};
use crate::import::{Server, dotenv};

pub(super) fn read(
    context: &Context,
    files: &[File],
    environment: &Values,
    service: &mut Service,
) -> Values {
    let prefix = context.server.prefix();
    let mut places = Vec::new();
    for file in files {
        // A file can refer to the others, but its own lines come first.
        let own = dotenv::read(&file.text);
        let mut scope = context.scope.clone();
        scope.values.retain(|name, _| !own.contains_key(name));
        let scope = scope.with(environment).with(&service.values);
        let values = match context.server {
            Server::Soketi => of_soketi(file, own, &scope, &mut service.warnings),
            Server::Sockudo | Server::Centrifugo => env_file::of_compose(&file.text, &scope),
            Server::Reverb => env_file::of_laravel(&file.text, &scope),
        };
        for (number, line) in file.text.lines().enumerate() {
            let line = line.split(['#', '=']).next().unwrap_or_default();
            let start = line.find(prefix).map_or("", |at| &line[at..]);
            let name = &start[..name_length(start)];
            if !name.is_empty() && !values.keys().any(|known| known.ends_with(name)) {
                let (place, number) = (file.place(), number + 1);
                let why = format!("{place}:{number}: this line does not set {name}");
                service.warnings.push(why);
            }
        }
        places.push((file.place(), values));
    }
    let mut values = merge(places);
    if service.is_isolated && context.server != Server::Reverb {
        let mut unseen: Vec<_> = values.keys().map(String::as_str).collect();
        unseen.retain(|name| name.starts_with(prefix) && !service.values.contains_key(*name));
        if !unseen.is_empty() {
            let (place, names) = (service.place(), unseen.join(", "));
            let why = format!("left out, because {place} does not receive them: {names}");
            service.warnings.push(why);
        }
        values.retain(|name, _| name.contains("PUSHER_"));
    }
    values
}

/// Soketi replaces no references. In a file that it shares with Laravel, they mean what they mean there.
fn of_soketi(file: &File, mut values: Values, scope: &Scope, warnings: &mut Vec<String>) -> Values {
    let of_laravel = env_file::of_laravel(&file.text, scope);
    let is_laravels = values.keys().any(|name| {
        ["APP_", "BROADCAST_", "PUSHER_"]
            .iter()
            .any(|start| name.starts_with(start))
    });
    for (name, expanded) in &of_laravel {
        let Some(value) = values.get_mut(name).filter(|_| name.starts_with("SOKETI_")) else {
            values.insert(name.clone(), expanded.clone());
            continue;
        };
        let is_placeholder = scope.fill_placeholder(value) != *value;
        let is_set =
            |name: &&str| of_laravel.contains_key(*name) || scope.values.contains_key(*name);
        if value.contains("${") && value != expanded && (is_laravels || is_placeholder) {
            expanded.clone_into(value);
            warnings.push(format!(
                "${{…}} in {name} was replaced as Laravel does; Soketi itself reads it as text"
            ));
        } else if let Some(other) = value
            .strip_prefix('$')
            .filter(|rest| is_name(rest))
            .filter(is_set)
        {
            *value = unknown(format!(
                "Soketi reads ${other} as text, but Compose and shells replace it"
            ));
        }
    }
    values
}
