//! What the parameters of a database URL ask for. Each driver has its own spelling for TLS, and
//! ignores the others, so a copied URL would silently lose its protection. Here, a parameter
//! about TLS is followed or refused. Any other unknown one is reported, and goes no further.
//! Messages never contain a value.
//!
//! Two questions are answered apart: whether TLS is used, and what is verified. Where parameters
//! disagree, the strictest wins. A stated verification wins over one that is only a driver's
//! default, so `ssl=true&sslmode=no-verify` verifies nothing.

mod spellings;
#[cfg(test)]
mod tests;

use spellings::{ParameterEffect, wishes};

/// The kind of server, and the meaning of `sslmode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// PostgreSQL as in libpq: TLS if the server offers it, and `require` verifies nothing.
    Libpq,
    /// PostgreSQL as in node-postgres: no TLS by default, and `require` verifies everything.
    Node,
    /// MySQL and MariaDB, whose modes are like those of libpq.
    MySql,
}

/// Whether TLS is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsMode {
    Off,
    IfOffered,
    Required,
}

/// What is verified of the server's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    Nothing,
    Chain,
    Full,
}

/// How a connection is protected. Each file is a path, or the PEM text itself, so it may be secret.
#[derive(Clone)]
pub struct Encryption {
    pub need: TlsMode,
    pub check: Check,
    pub authority: Option<String>,
    /// The client's certificate and its key.
    pub identity: Option<(String, String)>,
    /// The name that the certificate must have, if it is not that of the host.
    pub server_name: Option<String>,
}

impl std::fmt::Debug for Encryption {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} {:?}", self.need, self.check)
    }
}

/// The meaning of all parameters.
pub struct Decision {
    pub encryption: Encryption,
    /// The parameters that the driver understands. It gets no others.
    pub passed: Vec<(String, String)>,
    pub warnings: Vec<String>,
}

impl std::fmt::Debug for Decision {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} {:?}", self.encryption, self.warnings)
    }
}

/// Returns the value of an environment variable, unless it is empty.
pub type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The sum of the wishes.
#[derive(Default)]
struct Wanted {
    need: Option<TlsMode>,
    stated: Option<Check>,
    is_full_by_default: bool,
    is_by_authority: bool,
    has_mode: bool,
    authority: Option<String>,
    certificate: Option<String>,
    key: Option<String>,
    server_name: Option<String>,
    warnings: Vec<String>,
}

/// Decides on the parameters of a URL, and on libpq's variables.
///
/// # Errors
/// The name of a parameter about TLS that cannot be followed, and what to write instead.
pub fn decide(
    dialect: Dialect,
    parameters: &[(String, String)],
    variables: Variables<'_>,
) -> Result<Decision, String> {
    let find = |wanted: &str| parameters.iter().find(|(name, _)| name == wanted);
    let is_like_libpq = find("uselibpqcompat").is_some_and(|(_, value)| value == "true");
    let meaning = match dialect {
        Dialect::Node if is_like_libpq => Dialect::Libpq,
        _ => dialect,
    };
    let (passed, own): (Vec<_>, Vec<_>) = parameters
        .iter()
        .cloned()
        .partition(|(name, _)| is_for_driver(dialect, name));
    let mut wanted = Wanted::default();
    for (name, value) in &own {
        wanted.add(meaning, &shown(name, value), name, value)?;
    }
    // In Prisma's URLs, `sslcert` names the authority.
    if find("sslaccept").is_some() && wanted.key.is_none() {
        wanted.authority = wanted.authority.take().or(wanted.certificate.take());
    }
    let has_files = wanted.authority.is_some() || wanted.certificate.is_some();
    if dialect != Dialect::MySql {
        wanted.add_variables(dialect, has_files, variables)?;
    }
    wanted.finish(dialect, has_files, passed)
}

fn is_for_driver(dialect: Dialect, name: &str) -> bool {
    match name {
        "statement-cache-capacity" => true,
        "charset" | "collation" | "socket" | "timezone" | "time-zone" => dialect == Dialect::MySql,
        "host" | "hostaddr" | "port" | "dbname" | "user" | "password" | "application_name"
        | "options" => dialect != Dialect::MySql,
        _ => dialect != Dialect::MySql && name.starts_with("options["),
    }
}

/// The name for messages. An odd one may be the rest of a password with `?` or `&`.
fn shown(name: &str, value: &str) -> String {
    let is_usual = |letter: char| letter.is_ascii_alphanumeric() || "_-.[]".contains(letter);
    if name.len() <= 40 && name.chars().all(is_usual) && !value.is_empty() {
        format!("the parameter {name}")
    } else {
        "a parameter that is not NAME=VALUE".into()
    }
}

impl Wanted {
    fn add(&mut self, meaning: Dialect, what: &str, name: &str, value: &str) -> Result<(), String> {
        for wish in wishes(meaning, name, value).map_err(|why| format!("{what}: {why}"))? {
            match wish {
                ParameterEffect::Mode => self.has_mode = true,
                ParameterEffect::Use(need) => self.need = self.need.max(Some(need)),
                ParameterEffect::Stated(check) => self.stated = self.stated.max(Some(check)),
                ParameterEffect::FullByDefault => self.is_full_by_default = true,
                ParameterEffect::ByAuthority => self.is_by_authority = true,
                ParameterEffect::Authority(file) => self.authority = Some(file),
                ParameterEffect::Certificate(file) => self.certificate = Some(file),
                ParameterEffect::Key(file) => self.key = Some(file),
                ParameterEffect::ServerName(name) => self.server_name = Some(name),
                ParameterEffect::Warn(text) => self.warnings.push(format!("{what} {text}")),
            }
        }
        Ok(())
    }

    /// Variables count where the URL says nothing. Their files do not turn TLS on.
    fn add_variables(
        &mut self,
        dialect: Dialect,
        has_files: bool,
        variables: Variables<'_>,
    ) -> Result<(), String> {
        let is_silent = |wanted: &Self| wanted.need.is_none() && !has_files;
        let mut add = |name: &str, meaning, parameter, applies: &dyn Fn(&Self) -> bool| {
            let value = variables(name).filter(|_| applies(self));
            // To node-postgres, `allow` means no TLS only in the variable.
            let value = value.map(|value| value.replace("allow", "disable"));
            value.map_or(Ok(()), |value| self.add(meaning, name, parameter, &value))
        };
        let lacks_mode = |wanted: &Self| !wanted.has_mode;
        if dialect == Dialect::Node {
            add("PGSSLMODE", Dialect::Node, "sslmode", &is_silent)?;
            // Beside a URL, only Rails reads it, and passes it to libpq.
            add("DB_SSLMODE", Dialect::Libpq, "sslmode", &is_silent)?;
        } else {
            add("PGSSLMODE", dialect, "sslmode", &lacks_mode)?;
        }
        add("PGREQUIRESSL", dialect, "requiressl", &lacks_mode)?;
        let requires_binding = variables("PGCHANNELBINDING").is_some_and(|text| text == "require");
        add("PGCHANNELBINDING", dialect, "channel_binding", &|_| {
            requires_binding
        })?;
        for (name, file) in [
            ("PGSSLROOTCERT", &mut self.authority),
            ("PGSSLCERT", &mut self.certificate),
            ("PGSSLKEY", &mut self.key),
        ] {
            *file = file.take().or_else(|| variables(name));
        }
        Ok(())
    }

    fn finish(
        mut self,
        dialect: Dialect,
        has_files: bool,
        passed: Vec<(String, String)>,
    ) -> Result<Decision, String> {
        let is_node = dialect == Dialect::Node;
        let need = self.need.unwrap_or(match (has_files, is_node) {
            (true, _) => TlsMode::Required,
            (false, true) => TlsMode::Off,
            (false, false) => TlsMode::IfOffered,
        });
        // Anybody gets a certificate from a public authority, so only its name proves something.
        let by_authority = match self.authority.as_deref() {
            Some("system") => Check::Full,
            Some(_) => Check::Chain,
            None => Check::Nothing,
        };
        let default = if (is_node || self.is_full_by_default) && !self.is_by_authority {
            Check::Full
        } else {
            by_authority
        };
        let check = match need {
            TlsMode::Required => self.stated.unwrap_or(default),
            _ => Check::Nothing,
        };
        if has_files && self.authority.is_some() && check == Check::Nothing {
            let text = "the authority in the URL is not used, because the mode verifies nothing";
            self.warnings.push(text.into());
        }
        let identity = match (self.certificate, self.key) {
            _ if need == TlsMode::Off => None,
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            _ => {
                return Err("a client certificate needs both sslcert and sslkey; the \
                                authority of the server is sslrootcert"
                    .into());
            }
        };
        Ok(Decision {
            encryption: Encryption {
                need,
                check,
                authority: self.authority.filter(|file| file != "system"),
                identity,
                server_name: self.server_name,
            },
            passed,
            warnings: self.warnings,
        })
    }
}
