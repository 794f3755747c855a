//! Tests the page of a run in a real browser.
