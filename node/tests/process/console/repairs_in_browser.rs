//! Tests the repairs in a real browser.
