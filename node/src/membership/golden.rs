//! The bytes that say to which node or server a data directory belongs.

use crate::golden::check;

#[test]
fn identities_keep_their_bytes() {
    check::<super::identity::Identity>("identity");
    check::<super::single::Origin>("origin");
}
