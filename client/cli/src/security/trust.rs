//! `quorus trust`: shows which nodes have a certificate, and replaces their intermediate CA and its root.

use clap::Subcommand;
use quorus_engine::BUILTIN_QUEUE;
use quorus_sdk::{
    Client,
    v1::{
        CreateJoinTokenRequest, DropRootRequest, DropRootResponse, GetTrustResponse, ListWorkersRequest, RotateIssuerRequest, Security,
        SetSecurityRequest,
    },
};

use crate::{
    base::{Failure, Globals, args::duration, client},
    cluster::nodes,
    output::{
        render,
        table::{facts, table},
        term,
        text::time,
    },
};

const ROTATE_EXAMPLES: &str = "\
Examples:
  quorus trust rotate                     # another intermediate CA, below the same root
  quorus trust rotate --root              # another root, too: give clients and workers the output of `quorus trust roots`
  quorus trust rotate --finish --yes      # when all of them have it";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show how connections are protected, and which nodes have a certificate
    #[command(after_help = "Example:\n  quorus trust status")]
    Status,
    /// Print the certificates of the roots, for --ca-file of clients and workers
    #[command(after_help = "Example:\n  quorus trust roots > new.pem && mv new.pem ca.pem")]
    Roots,
    /// Replace the intermediate CA, which signs the nodes' certificates. Needs the key of the root on the node that answers
    #[command(after_help = ROTATE_EXAMPLES)]
    Rotate(RotateArgs),
    /// Remove a node whose keys were stolen, then replace the intermediate CA
    #[command(after_help = "Example:\n  quorus trust revoke 3 --reason 'its disk was sold'")]
    Revoke {
        /// Number of the node
        #[arg(value_name = "NODE")]
        node: u64,
        /// The reason, which others can read
        #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
        reason: String,
    },
}

/// Arguments of `quorus trust rotate`.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct RotateArgs {
    /// Also replace the root, which clients and workers trust. Both roots count until --finish
    #[arg(long)]
    root: bool,
    /// The key of the present root is lost. Without --yes, only print the new root, which clients and workers need before
    #[arg(long, requires = "root", group = "breaks")]
    lost_key: bool,
    /// Drop the old root. Without --yes, only show which workers are connected
    #[arg(long, conflicts_with = "root", group = "breaks")]
    finish: bool,
    /// All clients and workers have the new root
    #[arg(long, requires = "breaks")]
    yes: bool,
}

/// Arguments of `quorus nodes token`.
#[derive(Debug, clap::Args)]
pub(crate) struct TokenArgs {
    /// How long the token counts, at most a day
    #[arg(long = "for", default_value = "1h", value_name = "DURATION", value_parser = duration)]
    valid_for: std::time::Duration,
    /// How many nodes can join with it
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=99))]
    uses: u32,
}

/// The value of `quorus cluster set security`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Mode {
    /// Connections need not be encrypted
    Open,
    /// Connections need not be encrypted, but every node can
    Mixed,
    /// All connections are encrypted
    Secure,
}

pub(crate) async fn run(command: Command, globals: &Globals) -> Result<(), Failure> {
    let client = client::connect(globals)?;
    match command {
        Command::Status => {
            let status = client.trust().await?;
            term::print_as(globals, || render::value(&status), || tables(&status))
        }
        Command::Roots => {
            let status = client.trust().await?;
            term::print_as(globals, || render::value(&status), || needed_roots(&status))
        }
        Command::Revoke { node, reason } => revoke(&client, node, reason, globals).await,
        Command::Rotate(args) if args.finish => finish(&client, args, globals).await,
        Command::Rotate(args) if args.lost_key => replace_lost_root(&client, args, globals).await,
        Command::Rotate(args) => {
            let answer = client.rotate_issuer(RotateIssuerRequest { root: args.root, ..Default::default() }).await?;
            if args.root {
                let next =
                    "both roots count: give clients and workers the output of `quorus trust roots`, then `quorus trust rotate --finish`";
                term::remark(globals, next);
            }
            let text = || format!("intermediate CA {} signs once every node trusts it; see `quorus trust status`\n", answer.issuer);
            term::print_as(globals, || render::value(&answer), text)
        }
    }
}

/// Takes a node out. The issuer comes second, because every node gets the key of the new one.
async fn revoke(client: &Client, node: u64, reason: String, globals: &Globals) -> Result<(), Failure> {
    nodes::take_out(node, reason, globals).await?;
    let next = match client.rotate_issuer(RotateIssuerRequest::default()).await {
        Ok(answer) => format!("intermediate CA {} replaces the one whose key node {node} has; see `quorus trust status`", answer.issuer),
        Err(error) if error.reason() == "NO_ISSUER" => {
            "the cluster has no intermediate CA of its own, so there is none to replace".to_owned()
        }
        Err(error) => {
            let hint =
                format!("node {node} is refused, but it has the key of the intermediate CA: run `quorus trust rotate` as soon as possible");
            return Err(Failure::from(error).hint(hint));
        }
    };
    term::remark(globals, &next);
    Ok(())
}

/// Replaces a root whose key is lost. Nothing leads from the new root to the old one, so all clients need the new one before.
async fn replace_lost_root(client: &Client, args: RotateArgs, globals: &Globals) -> Result<(), Failure> {
    let request = RotateIssuerRequest { root: true, lost_key: true, confirmed: args.yes, principal: None };
    let answer = client.rotate_issuer(request).await?;
    let next = match (answer.node_id, args.yes) {
        (0, _) | (_, true) => "the nodes use the new root: see `quorus trust status`, then `quorus trust rotate --finish`".to_owned(),
        (node, false) => format!(
            "nothing has changed yet. Add this certificate to the CA files of all clients and workers, and restart the workers. \
             Then repeat the command with --yes, and with the --endpoints of node {node} alone, which has the key"
        ),
    };
    term::remark(globals, &next);
    term::print_as(globals, || render::value(&answer), || answer.root_certificate.clone())
}

/// Drops the old root. The cluster can't see which root a client knows, so the person has to say that all have the new one.
async fn finish(client: &Client, args: RotateArgs, globals: &Globals) -> Result<(), Failure> {
    let answer = if args.yes {
        Some(client.drop_root(DropRootRequest::default()).await?)
    } else {
        (client.trust().await?.roots.len() == 1).then(DropRootResponse::default)
    };
    if let Some(answer) = answer {
        let text = if answer.changed { "only the new root counts now\n" } else { "only one root counts, so there is none to drop\n" };
        return term::print_as(globals, || render::value(&answer), || text.to_owned());
    }
    let mut answer = client.list_workers(ListWorkersRequest::default()).await?;
    answer.workers.retain(|worker| !worker.queues.iter().any(|queue| queue == BUILTIN_QUEUE));
    let rows = || answer.workers.iter().map(|worker| [worker.name.clone(), worker.queues.join(", ")]);
    term::print_as(globals, || render::value(&answer), || table(["WORKER", "QUEUES"], rows()))?;
    let message = "nothing has changed: clients, and these workers, can't connect any more if they know only the old root";
    Err(Failure::error(message).hint("give them the output of `quorus trust roots`, restart them, then add --yes"))
}

pub(crate) async fn token(args: TokenArgs, globals: &Globals) -> Result<(), Failure> {
    let request = CreateJoinTokenRequest { valid_for: args.valid_for.try_into().ok(), uses: args.uses, principal: None };
    let answer = client::connect(globals)?.create_join_token(request).await?;
    term::remark(globals, &format!("counts until {}; give it to the new node with --token-file", time(answer.expires_at.as_ref())));
    term::print_as(globals, || render::value(&answer), || format!("{}\n", answer.token))
}

pub(crate) async fn set_security(mode: Mode, globals: &Globals) -> Result<(), Failure> {
    let security = match mode {
        Mode::Open => Security::Open,
        Mode::Mixed => Security::Mixed,
        Mode::Secure => Security::Secure,
    };
    let request = SetSecurityRequest { security: security.into(), principal: None };
    let answer = client::connect(globals)?.set_security(request).await?;
    let before = if answer.changed { "now" } else { "as before" };
    term::print_as(globals, || render::value(&answer), || format!("the cluster is {} {before}\n", word(security)))
}

fn word(security: Security) -> &'static str {
    match security {
        Security::Open => "open",
        Security::Mixed => "mixed",
        Security::Secure => "secure",
        Security::Unspecified => "unknown",
    }
}

fn tables(status: &GetTrustResponse) -> String {
    let issuers: Vec<_> = status.issuers.iter().map(u32::to_string).collect();
    let mut rows = vec![
        ("Security", word(status.security()).to_owned()),
        ("Intermediate CAs", issuers.join(", ")),
        ("Hash of the root's key", status.root_key_hash.clone()),
    ];
    // Without the key of the old root, nodes can only prove that they belong to the new one.
    if let [newest, _, ..] = &status.roots[..]
        && newest.key_hash != status.root_key_hash
    {
        rows.push(("Hash of the new root's key", newest.key_hash.clone()));
    }
    rows.extend(awaited(status).map(|awaited| ("Waits for", awaited)));
    let head = facts(rows);
    let rows = status.nodes.iter().map(|node| {
        let issuer = match (node.certified, node.issuer) {
            (false, _) => "none".to_owned(),
            (true, 0) => "from a file".to_owned(),
            (true, issuer) => format!("intermediate CA {issuer}"),
        };
        let root = if node.root == 0 { String::new() } else { node.root.to_string() };
        [node.node_id.to_string(), issuer, root, time(node.valid_until.as_ref())]
    });
    format!("{head}\n{}", table(["NODE", "CERTIFICATE", "ROOT", "VALID UNTIL"], rows))
}

/// The roots above the certificates of the nodes, in PEM. The old one is left out once no node has a certificate of it.
fn needed_roots(status: &GetTrustResponse) -> String {
    let newest = status.roots.first().map_or(0, |root| root.number);
    let needs_old = status.issuers.iter().any(|issuer| *issuer < newest);
    status.roots.iter().take(if needs_old { 2 } else { 1 }).map(|root| root.certificate.as_str()).collect()
}

/// What the replacement of an issuer or root waits for; `None` if none is replaced.
fn awaited(status: &GetTrustResponse) -> Option<String> {
    let newest = status.issuers.iter().max().filter(|_| status.issuers.len() > 1);
    if let Some(newest) = newest {
        let late = status.nodes.iter().filter(|node| node.certified && node.issuer != *newest);
        let late: Vec<_> = late.map(|node| node.node_id.to_string()).collect();
        return Some(format!("certificates of intermediate CA {newest} on these nodes: {}", late.join(", ")));
    }
    (status.roots.len() > 1).then(|| "`quorus trust rotate --finish`, once clients and workers have the new root".to_owned())
}

#[cfg(test)]
mod tests {
    use quorus_sdk::v1::{NodeCertificate, TrustedRoot};

    use super::*;

    #[test]
    fn nodes_without_a_certificate_are_seen() {
        let node = |node_id, certified, issuer| NodeCertificate { node_id, certified, issuer, ..Default::default() };
        let nodes = vec![node(1, true, 2), node(2, true, 0), node(3, false, 0)];
        let text = tables(&GetTrustResponse { security: Security::Mixed.into(), issuers: vec![1, 2], nodes, ..Default::default() });
        for part in ["mixed", "1, 2", "intermediate CA 2", "from a file", "none"] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }

    #[test]
    fn status_says_what_a_replacement_waits_for() {
        let node = |node_id, issuer| NodeCertificate { node_id, certified: true, issuer, ..Default::default() };
        let mut status = GetTrustResponse { issuers: vec![1, 2], nodes: vec![node(7, 1), node(8, 2)], ..Default::default() };
        let root = |number, name: &str| TrustedRoot { number, certificate: name.to_owned(), ..Default::default() };
        status.roots = vec![root(2, "new "), root(1, "old ")];
        assert_eq!(needed_roots(&status), "new old ");
        assert_eq!(awaited(&status).unwrap(), "certificates of intermediate CA 2 on these nodes: 7");
        (status.issuers, status.nodes) = (vec![2], vec![node(7, 2), node(8, 2)]);
        assert!(awaited(&status).unwrap().contains("--finish"));
        assert_eq!(needed_roots(&status), "new ");
        status.roots.pop();
        assert_eq!(awaited(&status), None);
    }
}
