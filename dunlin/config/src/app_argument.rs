//! The credentials of an app as a flag or a variable: `ID:KEY:SECRET`.

use std::str::FromStr;

use proto::app::Secret;
use proto::id::AppId;
use serde::Serialize;

use super::values;
use crate::app::MaskedSecret;
use crate::exit::{Exit, Failure};

/// The credentials of an app.
#[derive(Debug, Clone)]
pub struct AppArgument {
    pub id: String,
    pub key: String,
    pub secret: Secret,
}

/// The unparsed text of a flag. clap repeats a value that it cannot parse in its
/// error message, and this one contains a secret. So clap accepts any text, and
/// parsing comes later.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct AppText(MaskedSecret);

impl FromStr for AppText {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self(MaskedSecret(Secret::new(text))))
    }
}

impl AppText {
    /// Reads one app. The error does not contain the text.
    pub fn parse(&self) -> Result<AppArgument, Failure> {
        app(values::clean(self.0.expose()))
    }

    /// Whether there is white space around the app.
    pub fn is_padded(&self) -> bool {
        let text = self.0.expose();
        text.trim() != text
    }

    /// Reads several apps, separated by commas or line ends.
    pub(crate) fn parse_all(&self) -> Result<Vec<AppArgument>, Failure> {
        let parts = self.0.expose().split([',', '\n', '\r']).map(values::trim);
        let parts = parts.filter(|part| !part.is_empty());
        parts
            .flat_map(|part| {
                // A space can be a part of a secret. It separates apps only if each
                // part is an app.
                let words: Vec<&str> = part.split_whitespace().collect();
                let all_apps = words.iter().all(|word| word.matches(':').count() >= 2);
                if all_apps { words } else { vec![part] }
            })
            .map(app)
            .collect()
    }
}

/// Reads the id of an app, also from `ID:KEY:SECRET`, so that one value of `--app` serves all commands.
pub fn id(text: &str) -> Result<AppId, <AppId as FromStr>::Err> {
    text.split_once(':').map_or(text, |(id, _)| id).parse()
}

fn app(text: &str) -> Result<AppArgument, Failure> {
    let mut parts = text.splitn(3, ':').map(str::trim);
    match (parts.next(), parts.next(), parts.next()) {
        (Some(id), Some(key), Some(secret)) if ![id, key, secret].contains(&"") => Ok(AppArgument {
            id: id.into(),
            key: key.into(),
            secret: Secret::new(secret),
        }),
        _ => Err(Exit::Usage.because(
            "--app (or DUNLIN_APP, DUNLIN_APPS): expected ID:KEY:SECRET with no empty part; \
             commas and line ends separate several apps, so an app whose secret contains a comma must be in the configuration file",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::AppText;

    #[test]
    fn apps_have_commas_or_white_space_between_them() {
        for (text, secrets) in [
            ("a:b:c", &["c"][..]),
            ("a:b:c\n", &["c"]),
            ("a:b:c,d:e:f", &["c", "f"]),
            (" a:b:c ,\r\n d:e:f,\n", &["c", "f"]),
            ("a:b:c\nd:e:f\n", &["c", "f"]),
            ("a:b:c d:e:f:g", &["c", "f:g"]),
            ("a:b:with a space", &["with a space"]),
        ] {
            let apps = text.parse::<AppText>().unwrap().parse_all().unwrap();
            let read: Vec<&str> = apps.iter().map(|app| app.secret.expose()).collect();
            assert_eq!(read, secrets, "{text:?}");
        }
        for text in ["a:b", "a:b:", "a::c", "a:b:c,x"] {
            let text: AppText = text.parse().unwrap();
            assert!(text.parse_all().is_err(), "{text:?}");
        }
    }
}
