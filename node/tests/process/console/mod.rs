//! Tests of the web console.

mod browser;
mod forms;
mod in_browser;
mod pages;
mod vault;
