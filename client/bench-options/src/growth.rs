//! The options of `quorus bench growth`, which measures one load while something grows.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use serde::{Deserialize, Serialize};

use crate::at_least_one;

/// The options of `growth`.
#[derive(Args, Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Growth {
    /// What grows [default: each of them, one after another]
    #[arg(value_enum, value_name = "WHAT")]
    pub curves: Vec<Curve>,
    /// Points of `parked`: runs that wait for a signal
    #[arg(long, value_delimiter = ',', value_name = "LIST", default_value = "0,10000,100000")]
    pub parked: Vec<usize>,
    /// Points of `history`: tasks that a run executes in a `repeat`, up to 10000
    #[arg(long, value_delimiter = ',', value_name = "LIST", default_value = "10,100,1000,10000", value_parser = steps)]
    pub history: Vec<usize>,
    /// Points of `steps`: steps of a plan, one after another, up to 10000
    #[arg(long, value_delimiter = ',', value_name = "LIST", default_value = "10,100,1000,10000", value_parser = steps)]
    pub steps: Vec<usize>,
    /// Points of `shards`: shards of the cluster
    #[arg(long, value_delimiter = ',', value_name = "LIST", default_value = "1,4,16,64,128", value_parser = at_least_one)]
    pub shards: Vec<usize>,
    /// Points of `payload`: random bytes that each step hands to the next one, up to 1 MiB
    #[arg(long, value_delimiter = ',', value_name = "LIST", default_value = "16,1024,16384,131072", value_parser = payload)]
    pub payload: Vec<usize>,
    /// What kind of JSON value a payload is
    #[arg(long, value_enum, default_value_t)]
    #[serde(default)]
    pub shape: Shape,
    /// Tasks of a measurement, about; each client does at least one run
    #[arg(long, default_value_t = 20_000, value_parser = at_least_one)]
    pub tasks: usize,
    /// Clients, each with one run at a time
    #[arg(long, value_name = "CLIENTS", default_value_t = 8, value_parser = at_least_one)]
    pub concurrency: usize,
    /// Measurements of each point; the curves are medians
    #[arg(long, default_value_t = 3, value_parser = at_least_one)]
    pub rounds: usize,
    /// Draw the curves into this folder, as growth-WHAT.svg
    #[arg(long, value_name = "DIR")]
    pub plots: Option<PathBuf>,
}

/// The quantity that grows along a curve.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Curve {
    /// Runs that wait for a signal
    Parked,
    /// The history of a run
    History,
    /// Steps of a plan
    Steps,
    /// Shards of the cluster
    Shards,
    /// The payload that each step passes to the next one
    Payload,
}

/// The kind of JSON value that steps hand on.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Shape {
    /// One text
    #[default]
    Text,
    /// An object with a list of small objects
    Object,
}

impl Growth {
    /// The curves to measure, in order. All of them if the command line names none.
    pub fn wanted(&self) -> &[Curve] {
        if self.curves.is_empty() { Curve::value_variants() } else { &self.curves }
    }
}

fn steps(text: &str) -> Result<usize, String> {
    crate::within(text, 1, 10_000, "a run has 1 to 10000 of them")
}

pub(crate) fn payload(text: &str) -> Result<usize, String> {
    crate::within(text, 2, 1 << 20, "expected 2 to 1048576 bytes")
}
