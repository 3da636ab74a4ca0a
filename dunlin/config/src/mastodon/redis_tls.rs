//! The settings of TLS for Redis, in the spellings of common clients. A wish for TLS is
//! followed or refused, never ignored.

use std::path::PathBuf;

use runtime::outgoing::{Authorities, ClientCertificate, Tls, Verification};

/// What the settings for one kind of server say about TLS.
#[derive(Clone, Default)]
pub(super) struct TlsSettings {
    /// `None`: no setting switches TLS on or off.
    pub(super) is_on: Option<bool>,
    skips_chain: bool,
    skips_name: bool,
    authority: Option<PathBuf>,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
    /// Settings that speak of TLS and are not understood.
    unknown: Vec<String>,
}

impl TlsSettings {
    /// Returns whether the setting is about TLS. `shown` is its name in messages.
    pub(super) fn take(&mut self, name: &str, value: &str, shown: &str) -> Result<bool, String> {
        let (name, word) = (normalize(name), normalize(value));
        let switch = match word.as_str() {
            "" | "1" | "true" | "yes" | "on" | "enable" | "enabled" | "require" | "required"
            | "certrequired" | "verifyfull" | "verifyidentity" | "peer" => Some(true),
            "0" | "false" | "no" | "off" | "disable" | "disabled" | "none" | "certnone" => {
                Some(false)
            }
            _ => None,
        };
        let unclear = || format!("{shown}: expected true or false");
        let rest = name.replace("tls", "").replace("ssl", "");
        let names_tls = rest != name;
        let wants_tls = match rest.as_str() {
            "" | "use" | "enable" | "enabled" | "mode" if !names_tls => return Ok(false),
            "" | "use" | "enable" | "enabled" | "mode" | "secure" | "scheme" => {
                self.skips_chain |= ["noverify", "skipverify", "insecure"].contains(&word.as_str());
                self.skips_name |= word == "verifyca";
                let is_on = match word.as_str() {
                    "noverify" | "skipverify" | "insecure" | "verifyca" | "rediss" | "tls"
                    | "ssl" => true,
                    "redis" | "tcp" => false,
                    _ => switch.ok_or_else(unclear)?,
                };
                self.is_on.get_or_insert(false);
                is_on
            }
            "rejectunauthorized" | "certreqs" | "verify" | "verifymode" | "verifypeer" => {
                self.skips_chain = !switch.ok_or_else(unclear)?;
                !self.skips_chain
            }
            "insecure" | "skipverify" | "insecureskipverify" => {
                self.skips_chain = switch.ok_or_else(unclear)?;
                false
            }
            "ca" | "cacert" | "cacerts" | "cafile" | "rootcert" => {
                self.authority = Some(value.into());
                true
            }
            "cert" | "certfile" => {
                self.certificate = Some(value.into());
                true
            }
            "key" | "keyfile" if names_tls => {
                self.key = Some(value.into());
                true
            }
            _ if switch != Some(false) && (names_tls || name.contains("cert")) => {
                self.unknown.push(shown.into());
                false
            }
            _ => return Ok(false),
        };
        if wants_tls {
            self.is_on = Some(true);
        }
        Ok(true)
    }

    /// Takes from the settings of the other kind of server what these leave open.
    pub(super) fn or(self, other: &Self) -> Self {
        let other = other.clone();
        Self {
            is_on: self.is_on.or(other.is_on),
            skips_chain: self.skips_chain || other.skips_chain,
            skips_name: self.skips_name || other.skips_name,
            authority: self.authority.or(other.authority),
            certificate: self.certificate.or(other.certificate),
            key: self.key.or(other.key),
            unknown: self.unknown,
        }
    }

    pub(super) fn tls(self, warnings: &mut Vec<String>) -> Result<Option<Tls>, String> {
        if self.is_on != Some(true) {
            if let Some(name) = self.unknown.first().filter(|_| self.is_on.is_none()) {
                return Err(format!(
                    "{name} is not known, and seems to ask for TLS; use rediss:// or REDIS_TLS=true, or set REDIS_TLS=false"
                ));
            }
            if self.skips_chain {
                warnings.push("a setting about the certificate of Redis has no effect, because the connection has no TLS".into());
            }
        }
        warnings.extend(
            self.unknown
                .iter()
                .map(|name| format!("{name} has no effect")),
        );
        if self.is_on != Some(true) {
            return Ok(None);
        }
        let authorities = self
            .authority
            .map_or(Authorities::Process, Authorities::Also);
        let verification = if self.skips_chain {
            warnings.push("the certificate of Redis is not verified, as its settings ask".into());
            Verification::None
        } else if self.skips_name {
            Verification::Chain(authorities)
        } else {
            Verification::Full(authorities)
        };
        let certificate = match (self.certificate, self.key) {
            (None, None) => None,
            (None, Some(_)) => return Err("the key for TLS to Redis needs its certificate".into()),
            (Some(certificate), key) => Some(ClientCertificate {
                key: key.unwrap_or_else(|| certificate.clone()),
                certificate,
            }),
        };
        // Not the path: it may be the content of a key, given by mistake.
        let tls = Tls::new(verification, certificate).map_err(|error| {
            format!(
                "the file of the {} for Redis cannot be used: {}",
                error.what, error.reason
            )
        })?;
        Ok(Some(tls.for_mastodon()))
    }
}

/// Makes `tls[rejectUnauthorized]` and `TLS_REJECT_UNAUTHORIZED` equal.
fn normalize(text: &str) -> String {
    text.to_lowercase()
        .replace(|letter: char| !letter.is_alphanumeric(), "")
}
