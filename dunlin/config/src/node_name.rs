//! The names that a node can have. Its certificate contains the name as a DNS label.

use proto::id::NodeId;

/// The longest label of a DNS name.
const LABEL_BYTES_MAX: usize = 63;

/// A name that no certificate can have.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0:?} is not a valid node name for a certificate: use up to 63 of the characters A-Z a-z 0-9 _ -, without - at the start or end, and not `ca`"
)]
pub struct InvalidName(pub String);

/// Checks that a node of this name can have a certificate.
pub fn check(name: &NodeId) -> Result<(), InvalidName> {
    let text = name.as_str();
    let fits = text.len() <= LABEL_BYTES_MAX
        && !text.starts_with('-')
        && !text.ends_with('-')
        && !text.eq_ignore_ascii_case("ca");
    fits.then_some(())
        .ok_or_else(|| InvalidName(text.to_owned()))
}
