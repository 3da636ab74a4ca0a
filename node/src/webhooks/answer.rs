//! What is kept of an answer that is not a success. It has no secret of the endpoint's URL,
//! although redirects and error pages repeat the URL.

use hyper::header::LOCATION;
use hyper::http::response::Parts;
use proto::webhook::{Response, masking};
use url::{Position, Url};

/// How much of the target of a redirect is kept.
const LOCATION_CHARACTERS: usize = 300;

pub(super) fn of_endpoint(url: &str, head: &Parts, body: &str) -> Response {
    let (status, url) = (head.status.as_u16(), Url::parse(url).ok());
    let location = head.headers.get(LOCATION).and_then(|location| {
        let location = String::from_utf8_lossy(location.as_bytes());
        url.as_ref()?.join(&location).ok()
    });
    let without_secrets = |text: &str| match &url {
        Some(url) => without_secrets(text, url),
        None => text.to_owned(),
    };
    match location.filter(|_| head.status.is_redirection()) {
        Some(to) => {
            let host = &to[Position::BeforeHost..Position::AfterPort];
            let path = masking::path(&without_secrets(to.path()));
            // A slash at the end is often the only difference.
            let slash = if to.path().ends_with('/') && !path.ends_with('/') {
                "/"
            } else {
                ""
            };
            let query = if to.query().is_some() { "?***" } else { "" };
            let to = format!("{}://{host}{path}{slash}{query}", to.scheme());
            let to: String = to.chars().take(LOCATION_CHARACTERS).collect();
            Response::redirect(status, &format!("{to}; set `url` to the final address"))
        }
        None => Response {
            status: Some(status),
            text: without_secrets(body),
        },
    }
}

fn without_secrets(text: &str, url: &Url) -> String {
    let path = masking::split(url.path()).1.trim_end_matches('/');
    let secrets = [('/', path), ('?', url.query().unwrap_or_default())];
    let secrets = secrets.into_iter().filter(|(_, secret)| !secret.is_empty());
    secrets.fold(text.to_owned(), |text, (before, secret)| {
        text.replace(&format!("{before}{secret}"), &format!("{before}***"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(status: u16, headers: &[(&str, &str)]) -> Parts {
        let mut answer = hyper::Response::builder().status(status);
        for (name, value) in headers {
            answer = answer.header(*name, *value);
        }
        answer.body(()).unwrap().into_parts().0
    }

    #[test]
    fn redirects_and_error_pages_are_kept_without_secrets() {
        let url = "http://a.example/in/S3CRET?t=QUERY";
        for (location, shown) in [
            ("/moved-here", "http://a.example/moved-here;"),
            ("S3CRET/", "http://a.example/in/***/;"),
            (
                "https://u:pw@b.example/in/S3CRET?t=QUERY#x",
                "https://b.example/in/***?***;",
            ),
        ] {
            let brief = of_endpoint(url, &head(308, &[("location", location)]), "body").brief();
            assert!(
                brief.starts_with("status 308") && brief.contains(shown),
                "{brief}"
            );
        }
        let page = of_endpoint(url, &head(404, &[]), "Cannot POST /in/S3CRET?t=QUERY");
        assert_eq!(page.text, "Cannot POST /in/***?***");
        assert_eq!(
            of_endpoint(url, &head(302, &[]), "body").brief(),
            "status 302"
        );
    }
}
