//! Tests the timeline and the page of a workflow in a real browser.
