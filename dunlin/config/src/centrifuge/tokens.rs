//! The keys of Centrifuge tokens.

use proto::app::Secret;
use proto::app::centrifuge::TokenKeys;

use super::Invalid;
use crate::app::MaskedSecret;
use crate::issuer::{Audiences, OneOrSeveral, key_set, shared};
use crate::key::prelude::*;
use crate::webhook::SecretUrl;

table!(
    /// What verifies the tokens of Centrifuge clients. `[apps.centrifuge.subscription_tokens]` has the same keys.
    pub(crate) struct CentrifugeTokens {
        /// Secret for HS256, HS384 and HS512.
        #[key(Since(Two), Plain, default = None)]
        secret: Option<MaskedSecret>,
        /// A second secret that is valid while backends change to `secret`.
        #[key(Since(Two), Plain, default = None)]
        previous_secret: Option<MaskedSecret>,
        /// Public keys in PEM, for RS256, RS384, RS512, ES256, ES384 and EdDSA.
        #[key(Since(Two), Plain, default = Vec::new())]
        public_keys: Vec<String>,
        /// Address of a key set, instead of secrets and public keys.
        #[key(Since(Two), OptionalText, default = None)]
        jwks_url: Option<SecretUrl>,
        /// The value that `aud` must have or list, or a list of such values.
        #[key(Since(Two), OneOrSeveral, default = None)]
        audience: Option<Audiences>,
        /// The value that `iss` must have.
        #[key(Since(Two), OptionalText, default = None)]
        issuer: Option<String>,
        /// The claim with the id of the user; by default `sub`.
        #[key(Since(Two), OptionalText, default = None)]
        user_claim: Option<String>,
    }
);

impl CentrifugeTokens {
    pub(super) fn has(&self, secret: &Secret) -> bool {
        let mut own = self.secret.iter().chain(&self.previous_secret);
        own.any(|own| own.0 == *secret)
    }

    pub(super) fn keys(&self) -> Result<TokenKeys, Invalid> {
        let mut keys = Vec::new();
        for (key, secret) in [
            ("secret", &self.secret),
            ("previous_secret", &self.previous_secret),
        ] {
            let secret = secret
                .as_ref()
                .filter(|secret| !secret.0.expose().is_empty());
            keys.extend(
                secret
                    .map(shared)
                    .transpose()
                    .map_err(|why| (key.into(), why))?,
            );
        }
        for pem in &self.public_keys {
            let key = gateway::tokens::pem::public_key(pem);
            keys.push(key.map_err(|why| ("public_keys".into(), why))?);
        }
        if self.jwks_url.is_some() && !keys.is_empty() {
            let why = "set a key set, or secrets and public keys, not both";
            return Err(("jwks_url".into(), why.into()));
        }
        let url = self.jwks_url.as_ref().map(key_set).transpose();
        Ok(TokenKeys {
            keys,
            jwks_url: url.map_err(|why| ("jwks_url".into(), why))?,
            audiences: self.audience.iter().flat_map(Audiences::values).collect(),
            issuer: self.issuer.clone(),
            user_claim: self.user_claim.clone().unwrap_or_else(|| "sub".into()),
        })
    }
}
