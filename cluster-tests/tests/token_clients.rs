//! Tests of token clients.
