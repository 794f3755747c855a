//! `quorus namespaces`, and the option with which lists cover all namespaces.

use quorus_sdk::{Client, v1};

use super::{Failure, Globals, client};
use crate::output::{render, table, term};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List the namespaces that have runs, workflows, schedules or triggers, and that you may read
    #[command(visible_alias = "ls")]
    List,
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    let Command::List = command;
    let answer = client::connect(globals)?.list_namespaces(v1::ListNamespacesRequest {}).await?;
    term::remark_if_empty(globals, &answer.namespaces, "no namespace that you may read is in use; see `quorus apply -f FILE`");
    let rows = || table::table(["NAME"], answer.namespaces.iter().map(|namespace| [namespace.name.clone()]));
    term::print_as(globals, || render::value(&answer), rows)
}

/// The namespaces that are in use, as far as the person may read them.
pub(crate) async fn all(client: &Client) -> Result<Vec<String>, Failure> {
    let answer = client.list_namespaces(v1::ListNamespacesRequest {}).await?;
    Ok(answer.namespaces.into_iter().map(|namespace| namespace.name).collect())
}

/// The namespaces that a list is about.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(crate) struct Scope {
    /// Of all namespaces that you may read
    #[arg(long, short = 'A')]
    pub(crate) all_namespaces: bool,
}

impl Scope {
    pub(crate) async fn names(self, client: &Client) -> Result<Vec<String>, Failure> {
        if self.all_namespaces { all(client).await } else { Ok(vec![client.options().namespace.clone()]) }
    }

    /// Reads a list from each of the namespaces, up to `limit` entries in all. `page` gets a namespace, the token of a page and
    /// its size, and returns the entries and the next token.
    pub(crate) async fn list<T>(
        self,
        client: &Client,
        limit: usize,
        page: impl AsyncFn(String, String, u32) -> Result<(Vec<T>, String), quorus_sdk::Error>,
    ) -> Result<Listed<T>, Failure> {
        let mut listed = Listed { entries: Vec::new(), namespaces: Vec::new(), more: false };
        for namespace in self.names(client).await? {
            let mut token = String::new();
            loop {
                // One more than the limit shows whether there are more.
                let size = u32::try_from((limit - listed.entries.len()).saturating_add(1)).unwrap_or(u32::MAX).min(PAGE);
                let (entries, next) = page(namespace.clone(), token, size).await?;
                listed.entries.extend(entries);
                listed.more = listed.entries.len() > limit;
                listed.entries.truncate(limit);
                listed.namespaces.resize(listed.entries.len(), namespace.clone());
                if listed.more {
                    return Ok(listed);
                }
                if next.is_empty() {
                    break;
                }
                token = next;
            }
        }
        Ok(listed)
    }

    /// For a message about an empty list, such as `in namespace shop`.
    pub(crate) fn place(self, client: &Client) -> String {
        if self.all_namespaces {
            "in any namespace that you may read".to_owned()
        } else {
            format!("in namespace {}", client.options().namespace)
        }
    }

    /// For all namespaces, puts the namespace of each row in front of a table.
    pub(crate) fn table<'a>(self, text: String, namespaces: impl IntoIterator<Item = &'a String>) -> String {
        if self.all_namespaces { table::with_first_column(&text, "NAMESPACE", namespaces) } else { text }
    }
}

/// Size of a page. Nodes return no larger ones.
const PAGE: u32 = 1000;

/// A list over namespaces.
#[derive(Debug)]
pub(crate) struct Listed<T> {
    pub(crate) entries: Vec<T>,
    /// The namespace of each entry.
    pub(crate) namespaces: Vec<String>,
    /// True if there are more entries than the limit.
    pub(crate) more: bool,
}
