//! Secrets that a file names instead of containing them: `{ env = "NAME" }` and
//! `{ file = "PATH" }`.
//!
//! References are replaced in the parsed TOML, before any key is read. So they exist only in the
//! configuration file: an app of a database or of the admin API cannot make a server read its
//! files or variables.

use std::fmt;
use std::path::{Path, PathBuf};

use runtime::files::WatchedFiles;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::environment;
use super::file::read_text;
use super::values::trim;

/// The keys whose value can be a reference, in addition to those of proxies and the headers of
/// webhooks.
const KEYS: [&str; 18] = [
    "apps[].id",
    "apps[].key",
    "apps[].secret",
    "apps[].previous_secret",
    "apps[].centrifuge.api_key",
    "apps[].centrifuge.tokens.secret",
    "apps[].centrifuge.tokens.previous_secret",
    "apps[].centrifuge.tokens.public_keys[]",
    "apps[].centrifuge.subscription_tokens.secret",
    "apps[].centrifuge.subscription_tokens.previous_secret",
    "apps[].centrifuge.subscription_tokens.public_keys[]",
    "apps[].issuers[].public_key",
    "apps[].issuers[].secret",
    "apps[].webhooks[].url",
    "apps_database",
    "bus",
    "bus_password",
    "bus_user",
];
const HEADERS: &str = "apps[].webhooks[].headers.";

/// Where a secret is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reference {
    Variable(String),
    File(PathBuf),
}

impl Reference {
    /// `kind` is `env` or `file`.
    pub(crate) fn new(kind: &str, name: &str) -> Option<Self> {
        match kind {
            "env" => Some(Self::Variable(name.into())),
            "file" => Some(Self::File(name.into())),
            _ => None,
        }
    }

    fn of(value: &DeValue<'_>) -> Option<Self> {
        let table = value.as_table().filter(|table| table.len() == 1)?;
        let (kind, name) = table.iter().next()?;
        Self::new(kind.get_ref(), name.get_ref().as_str()?)
    }

    /// The secret, without line ends at its end. No error contains it.
    fn read_or_empty(&self) -> Result<String, String> {
        let text = match self {
            Self::Variable(name) => environment::secret(name),
            Self::File(path) => read_text(path),
        };
        let text = text.map_err(|error| format!("could not read {self}: {error}"))?;
        Ok(text.trim_end_matches(['\n', '\r']).to_owned())
    }

    /// Reads a secret that is required.
    pub(crate) fn read(&self) -> Result<String, String> {
        let text = self.read_or_empty()?;
        if trim(&text).is_empty() {
            return Err(format!("{self} is empty"));
        }
        Ok(text)
    }

    pub(crate) fn into_file(self) -> Option<PathBuf> {
        match self {
            Self::Variable(_) => None,
            Self::File(path) => Some(path),
        }
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Variable(name) => write!(f, "the variable {name}"),
            Self::File(path) => write!(f, "the file {}", path.display()),
        }
    }
}

/// A table in the place of a text, and its key.
type ReferenceSite<'a, 'i> = (String, &'a mut Spanned<DeValue<'i>>);

fn is_secret(key: &str) -> bool {
    let of_proxy = key.strip_prefix("apps[].centrifuge.proxies.");
    KEYS.contains(&key)
        || key.starts_with(HEADERS)
        || of_proxy.is_some_and(|key| key.ends_with(".url") || key.contains(".static_headers."))
}

fn find<'a, 'i>(key: String, value: &'a mut Spanned<DeValue<'i>>) -> Vec<ReferenceSite<'a, 'i>> {
    if value.get_ref().is_table() && is_secret(&key) {
        return vec![(key, value)];
    }
    match value.get_mut() {
        DeValue::Table(table) => table
            .iter_mut()
            .flat_map(|(name, inner)| find(format!("{key}.{}", name.get_ref()), inner))
            .collect(),
        DeValue::Array(items) => items
            .iter_mut()
            .flat_map(|item| find(format!("{key}[]"), item))
            .collect(),
        _ => Vec::new(),
    }
}

/// Replaces the references by their secrets, and returns these. A top-level key with references
/// is removed if the command does not use it, so that a node needs no secrets of apps.
///
/// # Errors
/// The place in the text, and the message.
pub(super) fn resolve(
    table: &mut DeTable<'_>,
    is_used: &dyn Fn(&str) -> bool,
) -> Result<Vec<String>, (usize, String)> {
    let mut unused = Vec::new();
    for (name, value) in table.iter_mut() {
        if !is_used(name.get_ref()) && !find(name.get_ref().to_string(), value).is_empty() {
            unused.push(name.clone());
        }
    }
    for name in unused {
        table.remove(&name);
    }
    let all = table.iter_mut();
    let all = all.flat_map(|(name, value)| find(name.get_ref().to_string(), value));
    all.map(|(key, value)| {
        let read = match Reference::of(value.get_ref()) {
            Some(reference) if key.ends_with("previous_secret") => reference.read_or_empty(),
            Some(reference) => reference.read(),
            None => Err(r#"expected a text, { env = "NAME" } or { file = "PATH" }"#.into()),
        };
        let secret = read.map_err(|why| (value.span().start, format!("{key}: {why}")))?;
        *value.get_mut() = DeValue::String(secret.clone().into());
        Ok(secret)
    })
    .collect()
}

/// The files that a configuration file refers to.
pub(super) fn files(text: &str) -> Vec<PathBuf> {
    let parsed = text.contains("file").then(|| DeTable::parse(text).ok());
    let Some(mut table) = parsed.flatten() else {
        return Vec::new();
    };
    let all = table.get_mut().iter_mut();
    all.flat_map(|(name, value)| find(name.get_ref().to_string(), value))
        .filter_map(|(_, value)| Reference::of(value.get_ref())?.into_file())
        .collect()
}

/// Notices changes of a file, and of the files that it refers to.
pub(crate) struct FileWatcher {
    path: PathBuf,
    /// Finds the references in the text of the file.
    list: fn(&str) -> Vec<PathBuf>,
    files: Vec<PathBuf>,
    watched: WatchedFiles,
}

impl FileWatcher {
    /// Call this before the files are read.
    pub(crate) fn new(path: &Path, list: fn(&str) -> Vec<PathBuf>) -> Self {
        let mut followed = Self {
            path: path.to_owned(),
            list,
            files: Vec::new(),
            watched: WatchedFiles::new([path.to_owned()]),
        };
        followed.update();
        followed
    }

    /// Returns after a change. Can be cancelled.
    pub(crate) async fn changed(&mut self) {
        self.watched.changed().await;
        self.update();
    }

    fn update(&mut self) {
        // A pipe can be read only once. The next reader of the file reports errors.
        let text = self.path.is_file().then(|| read_text(&self.path).ok());
        let files = (self.list)(&text.flatten().unwrap_or_default());
        if files != self.files {
            self.watched = WatchedFiles::new(files.iter().chain([&self.path]).cloned());
            self.files = files;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::app::AppConfig;
    use crate::file::File;

    const MISSING: &str = "[[apps]]\nid = \"a\"\nkey = \"k\"\nsecret = { file = \"/no/secret\" }\n";

    #[test]
    fn references_are_found_only_in_the_place_of_secrets() {
        let text = format!(
            "{MISSING}[[apps.webhooks]]\nurl.file = \"/url\"\nheaders = {{ file = \"plain\" }}\n\
             [[apps.webhooks]]\nurl.env = \"URL\"\n[apps.webhooks.headers.Token]\nfile = \"/token\"\n"
        );
        let mut found = files(&text);
        found.sort();
        assert_eq!(found, ["/no/secret", "/token", "/url"].map(PathBuf::from));
    }

    #[test]
    fn a_missing_secret_stops_only_the_commands_that_use_it() {
        let problem = File::parse(MISSING).expect_err("refused");
        assert_eq!(problem.line, Some(4));
        let expected = "apps[].secret: could not read the file /no/secret";
        assert!(problem.message.starts_with(expected), "{problem:?}");
        let file = File::parse_for(MISSING, &|key| key != "apps").expect("accepted");
        assert_eq!(file.sections.apps, []);
    }

    #[test]
    fn stored_apps_cannot_refer_to_anything() {
        let app = serde_json::json!({ "id": "a", "key": "k", "secret": { "env": "PATH" } });
        assert!(AppConfig::from_json(app).is_err());
    }
}
