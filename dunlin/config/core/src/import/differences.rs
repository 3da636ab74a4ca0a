//! What differs from each server on purpose. The manual has the same lists, and the comparison with
//! Centrifugo excuses nothing else.

use serde_json::Value;

use super::Server;

/// Those that matter with a configuration. A line has a name for tests, the keys of the configuration
/// without which it does not matter or `all`, and the text.
pub(super) fn of(server: Server, config: &Value) -> Vec<&'static str> {
    let of_pusher = include_str!("differences/pusher.txt");
    let files = match server {
        Server::Centrifugo => [include_str!("differences/centrifugo.txt"), ""],
        Server::Reverb => [include_str!("differences/reverb.txt"), of_pusher],
        Server::Sockudo => [include_str!("differences/sockudo.txt"), of_pusher],
        Server::Soketi => [include_str!("differences/soketi.txt"), of_pusher],
    };
    let text = |line: &'static str| {
        let mut parts = line.splitn(3, ' ').skip(1);
        let [keys, text] = [(); 2].map(|()| parts.next().expect("each line has three parts"));
        (keys == "all" || keys.split('|').any(|key| has(config, key))).then_some(text)
    };
    files
        .into_iter()
        .flat_map(str::lines)
        .filter_map(text)
        .collect()
}

fn has(value: &Value, wanted: &str) -> bool {
    match value {
        Value::Array(all) => all.iter().any(|value| has(value, wanted)),
        Value::Object(all) => all
            .iter()
            .any(|(key, value)| key == wanted && *value != false || has(value, wanted)),
        _ => false,
    }
}
