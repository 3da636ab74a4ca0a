//! Tests of centrifuge.
