//! What an operator can do to the settings of a stored app.

use serde_json::{Map, Value};

/// The keys of `[[apps]]`.
pub type Settings = Map<String, Value>;

/// A change of an app.
#[derive(Clone)]
#[expect(missing_debug_implementations, reason = "it contains secrets")]
pub enum Edit {
    Add(Settings),
    /// Replaces these keys. `null` restores the default.
    Set(Settings),
    /// This secret replaces the present one, which stays valid.
    Rotate(Value),
    /// The replaced secret is no longer valid.
    Finish,
    Remove,
}

/// An HTTP status with its reason.
pub type Refusal = (u16, String);

impl Edit {
    /// Reads a request. `random` returns this many random bytes in hex.
    ///
    /// # Errors
    /// The request is not valid.
    pub fn of(
        verb: &str,
        mut body: Settings,
        random: impl Fn(usize) -> String,
    ) -> Result<Self, Refusal> {
        let edit = match verb {
            "add" => {
                body.entry("key").or_insert_with(|| random(10).into());
                body.entry("secret").or_insert_with(|| random(24).into());
                return Ok(Self::Add(body));
            }
            "set" if !body.contains_key("id") => return Ok(Self::Set(body)),
            "set" => return Err((400, "the id of an app cannot be changed".into())),
            "enable" | "disable" => Self::Set(Map::from_iter([(
                "enabled".into(),
                (verb == "enable").into(),
            )])),
            "rotate" => Self::Rotate(body.remove("secret").unwrap_or_else(|| random(24).into())),
            "finish-rotation" => Self::Finish,
            "remove" => Self::Remove,
            _ => {
                return Err((
                    404,
                    "expected set, rotate, finish-rotation, enable, disable or remove".into(),
                ));
            }
        };
        body.keys().next().map_or(Ok(edit), |key| {
            Err((400, format!("{verb} does not take {key:?}")))
        })
    }

    /// The new settings. `None`: the app is removed.
    ///
    /// # Errors
    /// The app is not in a state for this change.
    pub fn apply(self, stored: Option<Settings>) -> Result<Option<Settings>, Refusal> {
        let mut settings = match (&self, stored) {
            (Self::Add(_), Some(_)) => {
                return Err((
                    409,
                    "an app with this id exists; change it with `dunlin apps set`".into(),
                ));
            }
            (Self::Add(_), None) => Settings::new(),
            (_, stored) => stored.ok_or((
                404,
                "no app with this id is stored; apps of files, flags, variables and databases are \
                 changed there"
                    .to_owned(),
            ))?,
        };
        match self {
            Self::Add(keys) | Self::Set(keys) => settings.extend(keys),
            Self::Rotate(_) if settings.contains_key("previous_secret") => {
                return Err((409, "two secrets are valid already; end the older one with `dunlin apps rotate ID --finish`".into()));
            }
            Self::Rotate(secret) => {
                let previous = settings.insert("secret".into(), secret);
                settings.insert("previous_secret".into(), previous.into());
            }
            Self::Finish => drop(settings.remove("previous_secret")),
            Self::Remove => return Ok(None),
        }
        settings.retain(|_, value| !value.is_null());
        Ok(Some(settings))
    }

    /// The secret that this change creates. It is shown only in the answer to the change.
    pub fn new_secret(&self) -> Option<&Value> {
        match self {
            Self::Add(settings) => settings.get("secret"),
            Self::Rotate(secret) => Some(secret),
            _ => None,
        }
    }

    /// The change for the list of events, such as "added".
    pub fn done(&self) -> &'static str {
        match self {
            Self::Add(_) => "added",
            Self::Set(_) => "changed",
            Self::Rotate(_) => "replaced the secret of",
            Self::Finish => "ended the previous secret of",
            Self::Remove => "removed",
        }
    }
}
