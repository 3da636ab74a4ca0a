//! Tests of console bars.
