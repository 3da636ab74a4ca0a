//! Hides secrets in the paths of URLs. For many receivers, the path is the only credential.
//!
//! A path is shown as long as its segments look like words, such as `/api/v1/pusher-events`.
//! Everything from the first other segment on is `***`, because a short code often follows
//! an account number.

/// The longest segment that is shown.
const SEGMENT_BYTES_MAX: usize = 20;
/// The longest word that is shown: `notifications`.
const WORD_BYTES_MAX: usize = 13;
/// Words that are a secret, or come before one.
const TELLING: [&str; 4] = ["secret", "token", "key", "pass"];

/// Splits a path into the part that may be shown and the part that may be a secret.
pub fn split(path: &str) -> (&str, &str) {
    let segments = path.split_inclusive('/');
    let plain = segments.take_while(|segment| is_plain(segment.trim_end_matches('/')));
    path.split_at(plain.map(str::len).sum())
}

/// A path with `***` in place of what may be a secret.
pub fn path(path: &str) -> String {
    match split(path) {
        (shown, "") => shown.to_owned(),
        (shown, _) => format!("{shown}***"),
    }
}

/// A URL for operators, with `***` in place of its user, its query, and what may be a secret in the
/// path of an HTTP address.
pub fn url(url: &str) -> String {
    let end = url.find(['?', '#']).unwrap_or(url.len());
    let query = if url[end..].starts_with('?') {
        "?***"
    } else {
        ""
    };
    let Some((scheme, rest)) = url[..end].split_once("://") else {
        return "***".into();
    };
    let (authority, whole_path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let (user, host) = (authority.rsplit_once('@')).map_or(("", authority), |it| ("***@", it.1));
    let path = match scheme {
        "http" | "https" => path(whole_path),
        _ => whole_path.to_owned(),
    };
    format!("{scheme}://{user}{host}{path}{query}")
}

fn is_plain(segment: &str) -> bool {
    let is_word = |word: &str| {
        let number = word.strip_prefix('v').unwrap_or(word);
        (word.len() <= WORD_BYTES_MAX && word.bytes().all(|byte| byte.is_ascii_lowercase()))
            || (number.len() <= 2 && number.bytes().all(|byte| byte.is_ascii_digit()))
    };
    segment.len() <= SEGMENT_BYTES_MAX
        && segment.split(['-', '_', '.']).all(is_word)
        && !TELLING.iter().any(|word| segment.contains(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_shown_without_its_secrets() {
        for (whole, shown) in [
            (
                "https://a/.well-known/jwks.json",
                "https://a/.well-known/jwks.json",
            ),
            (
                "https://u:p@a:8/in/Zq81?t=/@#f",
                "https://***@a:8/in/***?***",
            ),
            ("http://[::1]#x?y", "http://[::1]"),
            ("mysql://u:p@a/Shop", "mysql://***@a/Shop"),
            ("u:p@a", "***"),
        ] {
            assert_eq!(url(whole), shown);
        }
    }

    #[test]
    fn words_are_shown_and_everything_after_a_code_is_masked() {
        for plain in [
            "",
            "/",
            "/hooks/",
            "/api/v1/pusher-events/7",
            "/web_hook.php",
        ] {
            assert_eq!(path(plain), plain);
        }
        for (secret, shown) in [
            ("/services/T01/B02/abc", "/services/***"),
            ("/hooks/catch/123456/bxkqwe/", "/hooks/catch/***"),
            ("/0b7c6f0e-52c1-4c58-9d0a-7a1f3e9b2c44", "/***"),
            ("/in/hunter2", "/in/***"),
            ("/in/qhzkvbnwpxlrtmsd", "/in/***"),
            ("/in/correct-horse-battery-staple", "/in/***"),
            ("/token/abc", "/***"),
            ("/in/%C3%A4", "/in/***"),
        ] {
            assert_eq!(path(secret), shown);
        }
    }
}
