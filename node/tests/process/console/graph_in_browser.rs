//! Tests the graph in a real browser.
