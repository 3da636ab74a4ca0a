//! Tests of history clients.
