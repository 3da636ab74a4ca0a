//! Tests of console page.
