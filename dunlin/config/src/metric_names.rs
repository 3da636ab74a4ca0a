//! The values of `metrics_names`.

use serde::Serialize;

/// A server whose names can be served.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Names {
    Soketi,
    Sockudo,
    Mastodon,
}

impl std::str::FromStr for Names {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.to_ascii_lowercase().as_str() {
            "soketi" => Ok(Self::Soketi),
            "sockudo" => Ok(Self::Sockudo),
            "mastodon" => Ok(Self::Mastodon),
            _ => Err("expected soketi or sockudo"),
        }
    }
}
