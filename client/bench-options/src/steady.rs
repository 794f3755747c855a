//! The options of `quorus bench steady`, which holds one load while the cluster removes old runs.

use std::path::PathBuf;

use clap::Args;
use serde::{Deserialize, Serialize};

use crate::{Shape, at_least_one, growth::payload, work::steps};

/// The options of `steady`.
#[derive(Args, Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Steady {
    /// How many periods the load lasts. If the number of stored runs still grows then, it lasts up to three times as long
    #[arg(long, default_value_t = 10, value_parser = periods)]
    pub periods: usize,
    /// The length of a period. Each one is a line of the result
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = seconds)]
    pub period: usize,
    /// How long the cluster keeps an ended run of the load
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = seconds)]
    pub retention: usize,
    /// Clients, each with one run at a time
    #[arg(long, value_name = "CLIENTS", default_value_t = 256, value_parser = at_least_one)]
    pub concurrency: usize,
    /// Tasks of each run
    #[arg(long, default_value_t = 10, value_parser = steps)]
    pub steps: usize,
    /// Random bytes that each step hands to the next one, up to 1 MiB
    #[arg(long, value_name = "BYTES", default_value_t = 1024, value_parser = payload)]
    pub payload: usize,
    /// What kind of JSON value that is
    #[arg(long, value_enum, default_value_t)]
    pub shape: Shape,
    /// Draw the periods into this SVG file
    #[arg(long, value_name = "FILE")]
    pub plot: Option<PathBuf>,
}

fn periods(text: &str) -> Result<usize, String> {
    crate::within(text, 2, 10_000, "expected 2 to 10000 periods")
}

fn seconds(text: &str) -> Result<usize, String> {
    crate::within(text, 1, 86_400, "expected 1 to 86400 seconds")
}
