//! The responses of `/admin/apps`.

use apps_core::edit::Settings;
use apps_core::problem::Problem;
use proto::id::AppId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The apps of all sources.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Apps {
    pub apps: Vec<ListedApp>,
    pub problems: Vec<Problem>,
}

/// An app and its source. The other members are the keys of `[[apps]]` in docs/reference/config.md,
/// with masked secrets.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ListedApp {
    pub id: String,
    pub key: String,
    /// Masked.
    pub secret: String,
    pub enabled: bool,
    pub source: String,
    /// The source whose app has the same id or key, and is served instead.
    pub overridden_by: Option<String>,
    #[serde(flatten)]
    pub settings: Settings,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct AppChange {
    pub id: AppId,
    /// `None` after a removal.
    pub key: Option<String>,
    /// Another source defines the app and takes precedence.
    pub overridden: bool,
    /// The new secret. No other response shows it.
    #[schemars(with = "Option<String>")]
    pub secret: Option<serde_json::Value>,
}
