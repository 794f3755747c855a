//! Follows a change of the cluster that continues by itself, by asking for the status of the cluster again and again.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use quorus_sdk::{Client, Options, exit_code, v1::GetClusterStatusResponse};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};

use crate::{
    base::{Failure, Format, Globals, failure::INTERRUPTED},
    output::{escape, term, text::span},
};

/// Time between two questions for the status.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// After this time without progress the person is told the reason.
const STILL_AFTER: Duration = Duration::from_secs(60);

/// Waits for `change`, at most as long as `--timeout` allows. Ctrl-C ends the wait, but not the
/// change. `what` names the change, for example `the removal of node 2`.
pub(crate) async fn until<T>(globals: &Globals, what: &str, change: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    until_shown_by(globals, what, "quorus cluster status", change).await
}

/// Like [`until`], for a change that another command shows.
pub(crate) async fn until_shown_by<T>(
    globals: &Globals,
    what: &str,
    command: &str,
    change: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let hint = format!("see `{command}`");
    let timeout = globals.timeout.unwrap_or(Duration::MAX);
    let change = async { change.await.map_err(|failure| failure.of_wait(what, hint.as_str())) };
    tokio::select! {
        ended = tokio::time::timeout(timeout, change) => ended.unwrap_or_else(|_| {
            let message = format!("{what} has not ended after {}", span(timeout));
            Err(Failure::new(exit_code::TIMED_OUT, message).hint(hint.as_str()))
        }),
        _ = tokio::signal::ctrl_c() => {
            term::remark(globals, &format!("\ndetached; {what} continues. See `{command}`"));
            Err(Failure::silent(INTERRUPTED))
        }
    }
}

/// Asks for the status of the cluster, and shows how far a change is.
pub(crate) struct Wait {
    client: Client,
    cluster_id: String,
    polls: Interval,
    /// False if only the result is printed.
    shows: bool,
    /// The line that is rewritten. `None` if stderr is not a terminal.
    line: Option<ProgressBar>,
    progress: String,
    progress_since: Instant,
    obstacles: String,
}

impl Wait {
    /// `status` is a recent status of the cluster.
    pub(crate) fn new(client: &Client, globals: &Globals, status: &GetClusterStatusResponse) -> Self {
        let shows = globals.output == Format::Table && !globals.quiet;
        let line = (shows && term::stderr_is_terminal()).then(|| {
            let line = ProgressBar::new_spinner();
            line.set_style(ProgressStyle::with_template("{wide_msg}").unwrap_or_else(|_| ProgressStyle::default_spinner()));
            line
        });
        let mut polls = interval(POLL_INTERVAL);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            client: with_all_nodes(client, status),
            cluster_id: status.cluster_id.clone(),
            polls,
            shows,
            line,
            progress: String::new(),
            progress_since: Instant::now(),
            obstacles: String::new(),
        }
    }

    /// Returns the next status.
    pub(crate) async fn next(&mut self) -> Result<GetClusterStatusResponse, Failure> {
        loop {
            self.polls.tick().await;
            let status = self.client.cluster_status().await?;
            // A node that has just been started may not know its cluster yet.
            if status.cluster_id == self.cluster_id {
                return Ok(status);
            }
        }
    }

    /// Shows how far the change is. If this stays the same for a minute, also shows the obstacles.
    pub(crate) fn report(&mut self, progress: String, obstacles: impl FnOnce() -> String) {
        if !self.shows {
            return;
        }
        if progress != self.progress {
            match &self.line {
                Some(line) => line.set_message(escape::first_line(&progress)),
                None => term::note(&format!("{progress}\n")),
            }
            self.progress = progress;
            self.progress_since = Instant::now();
        } else if self.progress_since.elapsed() >= STILL_AFTER {
            self.progress_since = Instant::now();
            let obstacles = obstacles();
            if obstacles != self.obstacles {
                match &self.line {
                    Some(line) => line.println(escape::controls(obstacles.trim_end())),
                    None => term::note(&obstacles),
                }
                self.obstacles = obstacles;
            }
        }
    }
}

/// A client that also asks the other nodes of the cluster. The given endpoints may all belong to
/// the node that leaves, and its process ends.
fn with_all_nodes(client: &Client, status: &GetClusterStatusResponse) -> Client {
    let options = client.options().clone();
    // Nodes tell their addresses without a scheme.
    let scheme = if options.endpoints.iter().any(|endpoint| endpoint.trim().starts_with("https://")) { "https://" } else { "" };
    let known = status.nodes.iter().filter(|node| node.reachable).map(|node| format!("{scheme}{}", node.address));
    let endpoints: Vec<String> = options.endpoints.iter().cloned().chain(known).collect();
    Client::new(Options { endpoints, ..options }).unwrap_or_else(|_| client.clone())
}
