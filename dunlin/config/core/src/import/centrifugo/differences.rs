//! What differs from Centrifugo on purpose. The manual has the same list, and the comparison with
//! Centrifugo excuses nothing else.

use serde_json::Value;

/// A difference.
#[derive(Debug, Clone, Copy)]
pub struct Difference {
    /// A key of the configuration without which it does not matter, or `all`.
    key: &'static str,
    pub text: &'static str,
}

/// All differences. Each line has a name for tests, the key and the text.
pub fn all() -> impl Iterator<Item = Difference> {
    include_str!("differences.txt").lines().map(|line| {
        let mut parts = line.splitn(3, ' ').skip(1);
        let [key, text] = [(); 2].map(|()| parts.next().expect("each line has three parts"));
        Difference { key, text }
    })
}

/// Those that matter with a configuration.
pub(super) fn of(config: &Value) -> Vec<&'static str> {
    let matters =
        |it: &Difference| it.key == "all" || it.key.split('|').any(|key| has(config, key));
    all().filter(matters).map(|it| it.text).collect()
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
