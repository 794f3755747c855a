//! Tests of the web console.

mod browser;
mod charts_in_browser;
mod compare_in_browser;
mod files_in_browser;
mod forms;
mod frame_in_browser;
mod graph_in_browser;
mod in_browser;
mod lists_in_browser;
mod overview_in_browser;
mod pages;
mod pages_in_browser;
mod repairs;
mod repairs_in_browser;
mod run_in_browser;
mod showcase;
mod vault;
