//! The values of `admin_hosts`.

use std::str::FromStr;

use serde::Serialize;

/// A host name in lower case, without a port and a final dot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct HostName(String);

impl FromStr for HostName {
    type Err = &'static str;

    /// Also reads a `Host` header. Its port does not matter for DNS rebinding.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let name = match text.rsplit_once(':') {
            Some((name, port)) if port.parse::<u16>().is_ok() => name,
            _ => text,
        };
        let name = name.strip_suffix('.').unwrap_or(name);
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        let is_label = |label: &str| !label.is_empty() && label.bytes().all(is_allowed);
        if !name.split('.').all(is_label) {
            return Err(
                "expected a host name in ASCII, such as ops.example.com, without a scheme, a path or a wildcard",
            );
        }
        Ok(Self(name.to_ascii_lowercase()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn case_port_and_final_dot_do_not_matter() {
        for text in ["ops.example", "OPS.Example:8443", "ops.example.:80"] {
            assert_eq!(text.parse(), Ok(HostName("ops.example".into())), "{text}");
        }
    }

    #[test]
    fn patterns_that_cannot_match_are_refused() {
        for text in [
            "",
            "*",
            "*.example",
            ".example",
            "https://a.example",
            "a.example/b",
            "a.example:x",
            "zoë.example",
        ] {
            assert!(text.parse::<HostName>().is_err(), "{text}");
        }
    }
}
