//! The meaning of one parameter, in the spellings of libpq, node-postgres, mysql2, Prisma, JDBC,
//! Go, Rails, PyMySQL and MariaDB. Case and separators do not count.

use serde_json::{Map, Value};

use super::Check::{Chain, Full, Nothing};
use super::{Check, Dialect, TlsMode};

/// A part of what a parameter means.
pub(super) enum ParameterEffect {
    /// It is `sslmode`, which replaces the variable.
    Mode,
    Use(TlsMode),
    Stated(Check),
    /// The drivers that have this spelling verify everything by default.
    FullByDefault,
    /// libpq's `require`, which verifies the chain only if an authority is named.
    ByAuthority,
    Authority(String),
    Certificate(String),
    Key(String),
    ServerName(String),
    /// The rest of a sentence that begins with the parameter.
    Warn(&'static str),
}

use ParameterEffect::{FullByDefault, Stated, Use, Warn};

const OFF: ParameterEffect = Use(TlsMode::Off);
const ON: ParameterEffect = Use(TlsMode::Required);
const IGNORED: ParameterEffect = Warn("has no effect in Dunlin, and is ignored");

const UNKNOWN: &str = "Dunlin cannot follow this setting of TLS; remove it, and use sslmode (disable, prefer, require, no-verify, verify-ca or verify-full), with PEM files as sslrootcert, sslcert and sslkey";
const MODES: &str = "expected disable, prefer, require, no-verify, verify-ca or verify-full";

/// An unknown name that contains one of these may ask for protection.
const SIGNS: [&str; 8] = [
    "ssl",
    "tls",
    "cert",
    "encrypt",
    "verif",
    "secur",
    "truststore",
    "keystore",
];

pub(super) fn wishes(
    dialect: Dialect,
    name: &str,
    value: &str,
) -> Result<Vec<ParameterEffect>, &'static str> {
    let (name, word) = (plain(name), plain(value));
    let is_on = || flag(&word).ok_or("expected true or false");
    let either = |yes, no| is_on().map(|is_on| if is_on { yes } else { no });
    let file = |wish: fn(String) -> ParameterEffect| {
        Vec::from_iter((!value.is_empty()).then(|| wish(value.to_owned())))
    };
    Ok(match name.as_str() {
        "sslmode" => {
            let mut all = mode(dialect, &word)?;
            all.push(ParameterEffect::Mode);
            all
        }
        "ssl" | "tls" if value.trim_start().starts_with('{') => object(dialect, value)?,
        "ssl" | "tls" | "encrypt" if flag(&word) == Some(true) => vec![ON, FullByDefault],
        "ssl" | "tls" | "encrypt" => mode(dialect, &word).map_err(|_| UNKNOWN)?,
        "usessl" => either(vec![ON], vec![OFF])?,
        "ssldisabled" | "skipssl" => either(vec![OFF], vec![ON])?,
        "requiressl" | "sslrequire" | "sslenforce" => either(vec![ON], vec![])?,
        "sslaccept" if word == "strict" => vec![ON, Stated(Full)],
        "sslaccept" if word == "acceptinvalidcerts" => vec![ON, Stated(Nothing)],
        "sslrejectunauthorized" => either(vec![ON, Stated(Full)], vec![ON, Stated(Nothing)])?,
        "rejectunauthorized" | "sslverify" | "sslverifyservercert" => {
            either(vec![ON, Stated(Full)], vec![Stated(Nothing)])?
        }
        "verifyservercertificate" | "sslverifycert" => {
            either(vec![ON, Stated(Chain)], vec![Stated(Nothing)])?
        }
        "sslverifyidentity" | "sslcheckhostname" => either(vec![ON, Stated(Full)], vec![])?,
        "trustservercertificate" => either(vec![Stated(Nothing)], vec![ON, Stated(Full)])?,
        "sslfactory" if word.ends_with("nonvalidatingfactory") => vec![ON, Stated(Nothing)],
        "sslrootcert" | "sslca" | "tlsca" | "serversslcert" => file(ParameterEffect::Authority),
        "sslcert" | "tlscert" => file(ParameterEffect::Certificate),
        "sslkey" | "tlskey" => file(ParameterEffect::Key),
        "tlssniservername" | "sslservername" => file(ParameterEffect::ServerName),
        // Dunlin speaks TLS 1.2 and 1.3.
        "sslminprotocolversion" | "sslminversion"
            if ["tlsv1", "tlsv11", "tlsv12"].contains(&&*word) =>
        {
            vec![]
        }
        "tlsversion" | "tlsversions" | "enabledtlsprotocols" if word.contains("tlsv12") => vec![ON],
        "sslnegotiation" if word == "direct" => vec![
            ON,
            Warn("only turns TLS on: Dunlin negotiates it in the usual way"),
        ],
        "channelbinding" if word == "require" => vec![
            ON,
            Stated(Full),
            Warn(
                "is replaced: Dunlin has no channel binding, and verifies the certificate and the name of the server instead",
            ),
        ],
        "gssencmode" if word == "require" => return Err("Dunlin has no GSSAPI; use sslmode"),
        "uselibpqcompat" => vec![],
        // An encrypted key is refused when it is read.
        "sslpassword" | "sslpassphrase" | "sslsni" | "sslcompression" | "sslnegotiation" => {
            vec![IGNORED]
        }
        _ if flag(&word) == Some(false) => vec![IGNORED],
        // After a wrong separator, a parameter is a part of the value before it.
        _ if has_sign(&name) || (value.contains('=') && has_sign(&word)) => return Err(UNKNOWN),
        _ => vec![IGNORED],
    })
}

fn mode(dialect: Dialect, word: &str) -> Result<Vec<ParameterEffect>, &'static str> {
    Ok(match word {
        "disable" | "disabled" | "none" | "false" | "0" | "off" | "no" => vec![OFF],
        "noverify" | "skipverify" | "trust" => vec![ON, Stated(Nothing)],
        "verifyfull" | "verifyidentity" => vec![ON, Stated(Full)],
        _ if dialect == Dialect::Node => vec![ON, FullByDefault],
        "allow" => vec![OFF],
        "prefer" | "preferred" => vec![Use(TlsMode::IfOffered)],
        "require" | "required" => vec![ON, ParameterEffect::ByAuthority],
        "verifyca" => vec![ON, Stated(Chain)],
        _ => return Err(MODES),
    })
}

/// The options of TLS in Node.js, as JSON.
fn object(dialect: Dialect, text: &str) -> Result<Vec<ParameterEffect>, &'static str> {
    let options: Map<String, Value> = serde_json::from_str(text)
        .map_err(|_| "expected JSON, such as {\"rejectUnauthorized\":true}")?;
    let mut all = vec![ON, FullByDefault];
    for (key, value) in options {
        let value = value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned);
        all.extend(wishes(dialect, &format!("ssl{key}"), &value)?);
    }
    Ok(all)
}

fn plain(text: &str) -> String {
    let letters = text.chars().filter(char::is_ascii_alphanumeric);
    letters.collect::<String>().to_ascii_lowercase()
}

/// A flag without a value is on.
fn flag(word: &str) -> Option<bool> {
    match word {
        "" | "1" | "true" | "yes" | "on" => Some(true),
        "0" | "false" | "no" | "off" => Some(false),
        _ => None,
    }
}

fn has_sign(text: &str) -> bool {
    SIGNS.iter().any(|sign| text.contains(sign))
}
