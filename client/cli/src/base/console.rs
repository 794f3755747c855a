//! Tells where the web console shows a run.

use std::time::Duration;

use quorus_sdk::{Client, v1};

use super::{Format, Globals};
use crate::output::{escape, term};

/// The address is only a help, so it must not hold a command up.
const PATIENCE: Duration = Duration::from_secs(2);

/// Writes the address of a run to stderr, if the output is for people and the node has a console.
pub(crate) async fn tell(client: &Client, globals: &Globals, run: &v1::Run) {
    if globals.quiet || globals.output != Format::Table {
        return;
    }
    if let Ok(Ok(answer)) = tokio::time::timeout(PATIENCE, client.list_nodes()).await
        && !answer.console_url.is_empty()
    {
        let pairs = [("id", &run.run_id), ("namespace", &run.namespace), ("uid", &run.run_uid)];
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
        term::remark(globals, &escape::first_line(&format!("in a browser: {}run?{query}", answer.console_url)));
    }
}
