//! What `quorusd dev` writes to the terminal: the logs of the nodes, messages, and the banner.

use std::{fmt::Write as _, io::Write as _};

use anstyle::{AnsiColor, Style};

use super::layout::Layout;

/// One colour per node, so that the lines of one node are easy to follow.
const COLORS: [AnsiColor; 6] =
    [AnsiColor::Cyan, AnsiColor::Green, AnsiColor::Yellow, AnsiColor::Magenta, AnsiColor::Blue, AnsiColor::BrightRed];

const BOLD: Style = Style::new().bold();

/// Writes a line of a node's log, after the number of the node.
pub(super) fn log_line(id: u16, line: &str) {
    let style = COLORS[usize::from(id - 1) % COLORS.len()].on_default();
    // Ignore errors: a closed terminal must not stop the nodes.
    let _ = writeln!(anstream::stderr().lock(), "{style}n{id} |{style:#} {line}");
}

/// Writes a message of `quorusd dev` itself.
pub(super) fn say(line: &str) {
    let _ = writeln!(anstream::stderr().lock(), "{BOLD}dev: {line}{BOLD:#}");
}

/// Writes the addresses of the nodes, and commands to try next.
pub(super) fn banner(layout: &Layout, pids: &[u32], worker_queues: &[String]) {
    let _ = write!(anstream::stdout().lock(), "{}", banner_text(layout, pids, worker_queues));
}

/// Writes the description of the cluster as one line, for the program that started this one.
pub(super) fn card(card: &serde_json::Value) {
    let _ = writeln!(std::io::stdout().lock(), "{card}");
}

fn banner_text(layout: &Layout, pids: &[u32], worker_queues: &[String]) -> String {
    let mut out = String::new();
    let nodes = layout.nodes.len();
    let _ = writeln!(out, "\n{BOLD}Quorus is ready: {nodes} node{}.{BOLD:#}\n", if nodes == 1 { "" } else { "s" });
    let _ = writeln!(out, "  {:5} {:16} {:16} {:8} DATA", "NODE", "GRPC", "HTTP", "PID");
    for (node, pid) in layout.nodes.iter().zip(pids) {
        // Convert the addresses to text first, because only text is padded.
        let (grpc, http) = (node.grpc.to_string(), node.http.to_string());
        let _ = writeln!(out, "  {:<5} {grpc:16} {http:16} {pid:<8} {}", node.id, node.data.display());
    }
    let _ = writeln!(out, "\n  export QUORUS_ENDPOINTS={}", layout.endpoints());
    if layout.secure {
        let _ = writeln!(out, "  export QUORUS_CA_FILE={}", layout.ca_file().display());
        let _ = write!(out, "{}", keys(layout));
    }
    let _ = writeln!(out);
    if let (false, Some(node)) = (layout.secure, layout.nodes.first()) {
        let _ = writeln!(out, "In a browser: http://{}/\n", node.http);
    }
    if !worker_queues.is_empty() {
        let _ = writeln!(out, "A worker executes the commands of these queues: {}\n", worker_queues.join(", "));
    }
    let _ = writeln!(out, "Next, in another terminal:");
    let _ = writeln!(out, "  quorus cluster status");
    let (key, name) = if layout.secure { ("QUORUS_KEY=$WORKER_KEY ", " --name worker-1") } else { ("", "") };
    if worker_queues.is_empty() {
        let _ = writeln!(out, "  {key}quorus worker exec{name} --queue default --concurrency 4");
    }
    let _ = writeln!(out, "  quorus start -f examples/hello.yaml --input '{{\"name\": \"world\"}}' --watch");
    if let (true, Some(pid)) = (nodes > 2, pids.first()) {
        let _ = writeln!(out, "  kill -9 {pid}   # node 1: the others continue");
    }
    let fate = if layout.temporary.is_some() { "deleted at the end; --data DIR keeps it" } else { "kept, and used again next time" };
    let _ = writeln!(out, "\nData and logs: {} ({fate}). Ctrl-C stops all nodes.\n", layout.root.display());
    out
}

/// Commands that make the first keys of a secure cluster: one for the person, and one for workers.
fn keys(layout: &Layout) -> String {
    let Some(first) = layout.nodes.first() else { return String::new() };
    format!(
        "  export QUORUS_KEY=$(quorusd trust admin --data-dir {})\n  \
         export QUORUS_KEY=$(quorus --endpoints https://{} auth keys create me --role owner --role cluster-admin --all-namespaces)\n  \
         export WORKER_KEY=$(quorus auth keys create worker --queue default)\n",
        first.data.display(),
        first.grpc,
    )
}
