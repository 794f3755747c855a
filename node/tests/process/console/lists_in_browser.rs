//! Tests the list of runs in a real browser.
