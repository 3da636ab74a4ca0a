//! Tests of centrifuge tools.
