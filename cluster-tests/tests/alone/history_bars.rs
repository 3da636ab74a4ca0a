//! Tests of history bars.
