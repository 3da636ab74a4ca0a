//! The public key of an issuer, in the forms in which providers show it.

use base64::prelude::{BASE64_STANDARD, Engine};
use proto::app::issuer::Key;
use x509_parser::oid_registry::{OID_EC_P256, OID_NIST_EC_P384, OID_SIG_ED25519};
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate};
use x509_parser::public_key::{PublicKey, RSAPublicKey};

const EXPECTED: &str =
    "expected a public key or a certificate in PEM, for RSA, P-256, P-384 or Ed25519";

/// Reads a public key or a certificate: PEM, also in one line with `\n`, or only its base64.
///
/// # Errors
/// The message for the operator.
pub fn public_key(text: &str) -> Result<Key, String> {
    if text.contains("PRIVATE KEY") {
        return Err("this is a private key; use the output of `openssl pkey -pubout`".into());
    }
    if text.contains("\"kty\"") {
        return Err(
            "this is a JSON Web Key; use its address as jwks_url, or convert it to PEM".into(),
        );
    }
    // In a chain of certificates, the first has the key.
    if text.contains("PUBLIC KEY") && text.matches("-----BEGIN").count() > 1 {
        return Err("expected one key, but there are several; a key set needs jwks_url".into());
    }
    let block = text.split_once("-----BEGIN").map(|(_, block)| block);
    let body = block.and_then(|block| block.split("-----").nth(1));
    let body = body.unwrap_or(text).trim().trim_matches(['"', '\'']);
    let body = body
        .replace("\\n", "")
        .replace("\\r", "")
        .replace("\\/", "/");
    let body: String = body.split_whitespace().collect();
    let der = BASE64_STANDARD.decode(body).map_err(|_| EXPECTED)?;
    if let Ok((_, info)) = SubjectPublicKeyInfo::from_der(&der) {
        of_info(&info)
    } else if let Ok((_, certificate)) = X509Certificate::from_der(&der) {
        of_info(certificate.public_key())
    } else {
        let (_, rsa) = RSAPublicKey::from_der(&der).map_err(|_| EXPECTED)?;
        Key::rsa(rsa.modulus, rsa.exponent)
    }
}

fn of_info(info: &SubjectPublicKeyInfo<'_>) -> Result<Key, String> {
    let bytes = info.subject_public_key.data.to_vec();
    let parameters = info.algorithm.parameters.as_ref();
    let curve = parameters.and_then(|parameters| parameters.as_oid().ok());
    match (info.parsed(), bytes.len()) {
        (Ok(PublicKey::RSA(rsa)), _) => Key::rsa(rsa.modulus, rsa.exponent),
        (_, 65) if curve == Some(OID_EC_P256) => Ok(Key::P256(bytes)),
        (_, 97) if curve == Some(OID_NIST_EC_P384) => Ok(Key::P384(bytes)),
        (_, 32) if info.algorithm.algorithm == OID_SIG_ED25519 => Ok(Key::Ed25519(bytes)),
        _ => Err(EXPECTED.into()),
    }
}
