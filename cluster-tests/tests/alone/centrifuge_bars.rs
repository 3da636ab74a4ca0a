//! Tests of centrifuge bars.
