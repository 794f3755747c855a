//! Decides which node makes the cluster, if all nodes have the same settings: `init`, and all of them in `join`.
//!
//! A node with an empty data folder joins as soon as a listed node has a cluster. Only the first of the list may make one,
//! and only if every other one confirms that it is empty. Silence is no confirmation. So a node that has lost its folder
//! waits while the others are down or cut off.
//!
//! Invariants:
//! - A node confirms only until it learns of a cluster. It writes to its folder before it asks to join, so it does not
//!   confirm after a restart either.
//! - The first node needs two rounds of confirmations from the same processes. So all nodes were empty at one moment.
//! - In a secure cluster, only a node that has the secret for joining can confirm.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use quorus_node_base::{
    causes,
    clock::Clock,
    connection::Listen,
    observe::Check,
    trust::{JoinToken, Trust},
};
use quorus_node_request::wire::errors;
use quorus_proto::peer::{
    ConfirmEmptyRequest, ConfirmEmptyResponse, ProbeRequest,
    founding_service_client::FoundingServiceClient,
    founding_service_server::{FoundingService, FoundingServiceServer},
    node_service_client::NodeServiceClient,
};
use quorus_raft::Peers;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, body::Body, service::Routes, transport::Server};

/// Pause between two rounds of questions.
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// How long a node may take to answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// Pause between two log lines that say what the node waits for.
const MENTION_EVERY: Duration = Duration::from_secs(5);
/// How long open calls may take after the server was told to stop.
const STOP_WITHIN: Duration = Duration::from_millis(500);

/// What a node with an empty data folder does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It makes the cluster.
    Founder,
    /// It joins the cluster of the others.
    Member,
}

/// The dependencies for finding the [`Role`] of a node.
pub struct Founding<'a> {
    /// The addresses of all nodes, this one included.
    pub nodes: &'a [String],
    /// The address of this node.
    pub advertise: &'a str,
    /// Lets this node into a cluster that has certificates.
    pub token: Option<&'a JoinToken>,
    /// The certificates of this node.
    pub trust: &'a Trust,
    /// Opens connections to other nodes.
    pub peers: &'a Peers,
    /// The source of unique ids.
    pub clock: &'a dyn Clock,
}

/// What is known of another node after one round.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Answer {
    HasCluster,
    /// The process with this id has confirmed that it is empty.
    Empty(String),
    /// The node may have a cluster. The text says why that is not known.
    Unknown(String),
}

impl Founding<'_> {
    /// Waits until the role of this node is known, and confirms meanwhile that it is empty. The data folder must be empty.
    ///
    /// # Errors
    /// If the socket can't be used.
    pub async fn role(&self, listener: &dyn Listen, ready: &Check) -> std::io::Result<Role> {
        let stop = CancellationToken::new();
        let _guard = stop.clone().drop_guard();
        let service = FoundingServiceServer::new(self.confirmer(stop.clone()));
        let later = || async { errors::no_leader(0).into_http::<Body>() };
        let routes = Routes::new(service).into_axum_router().fallback(later);
        let router = Server::builder().add_routes(routes.into());
        let mut server =
            quorus_tasks::short("founding", router.serve_with_incoming_shutdown(listener.incoming()?, stop.clone().cancelled_owned()));

        self.trust.joins(self.token.filter(|_| !self.trust.is_certified()).map(|token| token.root));
        let role = self.ask_until_known(ready).await;
        self.trust.joins(None);
        stop.cancel();
        if timeout(STOP_WITHIN, &mut server).await.is_err() {
            server.abort();
        }
        Ok(role)
    }

    fn confirmer(&self, ended: CancellationToken) -> Confirmer {
        let process = format!("{:032x}", self.clock.unique());
        let answer = ConfirmEmptyResponse { address: self.advertise.to_owned(), nodes: self.nodes.to_vec(), process, proof: Bytes::new() };
        Confirmer { answer, token: self.token.cloned(), ended }
    }

    fn first(&self) -> &str {
        self.nodes.first().map_or("", String::as_str)
    }

    async fn ask_until_known(&self, ready: &Check) -> Role {
        let others: Vec<&str> = self.nodes.iter().map(String::as_str).filter(|address| *address != self.advertise).collect();
        let is_first = self.first() == self.advertise;
        let (mut before, mut mentioned) = (Vec::new(), None::<Instant>);
        loop {
            let answers = join_all(others.iter().map(|address| self.ask(address, is_first))).await;
            if let Some(role) = decide(is_first, &before, &answers) {
                return role;
            }
            let unknown = others.iter().zip(&answers).filter_map(|(address, answer)| match answer {
                Answer::Unknown(why) => Some(format!("{address}: {why}")),
                Answer::HasCluster | Answer::Empty(_) => None,
            });
            let unknown = unknown.collect::<Vec<_>>().join("; ");
            if !unknown.is_empty() {
                let reason = if is_first {
                    format!("a node with a cluster to join, or for all nodes to confirm that they have none ({unknown})")
                } else {
                    format!("a node with a cluster to join. {} makes one once all nodes have started ({unknown})", self.first())
                };
                if mentioned.is_none_or(|at| at.elapsed() >= MENTION_EVERY) {
                    tracing::info!("waits for {reason}");
                    mentioned = Some(Instant::now());
                }
                ready.wait_for(reason);
                tokio::time::sleep(ASK_AGAIN).await;
            }
            before = answers;
        }
    }

    /// Each question has a new connection, so a host name is resolved again.
    async fn ask(&self, address: &str, is_first: bool) -> Answer {
        let probed = self.has_cluster(address).await;
        match probed {
            Ok(true) => Answer::HasCluster,
            Ok(false) => Answer::Unknown("it is about to make a cluster".to_owned()),
            // The probe of an empty node fails, so its error counts only if the node does not confirm.
            Err(why) => match self.confirmation(address).await {
                Some(Ok(process)) if is_first => Answer::Empty(process),
                Some(Ok(_)) => Answer::Unknown("it has none".to_owned()),
                Some(Err(mismatch)) => Answer::Unknown(mismatch),
                None => Answer::Unknown(why),
            },
        }
    }

    async fn has_cluster(&self, address: &str) -> Result<bool, String> {
        let channel = self.peers.channel_to(&self.trust.uri(address)).ok_or_else(|| "it is no address".to_owned())?;
        let mut client = NodeServiceClient::new(channel);
        let answer = timeout(ANSWER_WITHIN, client.probe(ProbeRequest::default())).await;
        match answer {
            Ok(Ok(answer)) => Ok(!answer.into_inner().cluster_id.is_empty()),
            Ok(Err(status)) => Err(match quorus_tls::distrust(&status) {
                Some(reason) => format!("it has another root than the credentials of this node: {reason}"),
                None => causes::of_call(&status),
            }),
            Err(_) => Err("no answer".to_owned()),
        }
    }

    /// The process that is empty at an address, or why its confirmation does not count. `None` if there is no confirmation.
    async fn confirmation(&self, address: &str) -> Option<Result<String, String>> {
        let mut client = FoundingServiceClient::new(self.peers.channel_to(&format!("http://{address}"))?);
        let challenge = format!("{:032x}", self.clock.unique());
        let asked = client.confirm_empty(ConfirmEmptyRequest { challenge: challenge.clone() });
        let answer = timeout(ANSWER_WITHIN, asked).await.ok()?.ok()?.into_inner();
        Some(checked(answer, address, self.nodes, self.token, &challenge))
    }
}

/// The role of a node, from the answers of all others in the last two rounds. `None` if it has to ask again.
fn decide(is_first: bool, before: &[Answer], now: &[Answer]) -> Option<Role> {
    if now.contains(&Answer::HasCluster) {
        return Some(Role::Member);
    }
    let all_are_empty = now.iter().all(|answer| matches!(answer, Answer::Empty(_)));
    (is_first && all_are_empty && before == now).then_some(Role::Founder)
}

/// The process that has sent a confirmation, or why it does not count for the node at `address`.
fn checked(
    answer: ConfirmEmptyResponse,
    address: &str,
    nodes: &[String],
    token: Option<&JoinToken>,
    challenge: &str,
) -> Result<String, String> {
    // Each challenge is used once, so the time of the comparison tells nothing of use.
    if answer.proof != proof(&answer, token, challenge) {
        return Err("it has other credentials than this node".to_owned());
    }
    if answer.address != address {
        return Err(format!("{} answers there", answer.address));
    }
    if answer.nodes != nodes {
        return Err(format!("it has another list in --join, or another order: {}", answer.nodes.join(",")));
    }
    Ok(answer.process)
}

fn proof(answer: &ConfirmEmptyResponse, token: Option<&JoinToken>, challenge: &str) -> Bytes {
    let texts = [challenge, answer.address.as_str(), answer.process.as_str()].into_iter().chain(answer.nodes.iter().map(String::as_str));
    token.map(|token| token.prove(texts)).unwrap_or_default()
}

/// Confirms that this node is empty, until `ended` is cancelled.
struct Confirmer {
    answer: ConfirmEmptyResponse,
    token: Option<JoinToken>,
    ended: CancellationToken,
}

#[tonic::async_trait]
impl FoundingService for Confirmer {
    async fn confirm_empty(&self, request: Request<ConfirmEmptyRequest>) -> Result<Response<ConfirmEmptyResponse>, Status> {
        // A connection can outlive its server.
        if self.ended.is_cancelled() {
            return Err(errors::no_leader(0));
        }
        let proof = proof(&self.answer, self.token.as_ref(), &request.get_ref().challenge);
        Ok(Response::new(ConfirmEmptyResponse { proof, ..self.answer.clone() }))
    }
}

#[cfg(test)]
mod tests {
    use quorus_tls::KeyHash;

    use super::*;

    fn empty(process: &str) -> Answer {
        Answer::Empty(process.to_owned())
    }

    #[test]
    fn only_the_first_node_founds_and_only_after_two_rounds_with_the_same_empty_processes() {
        let all = [empty("a"), empty("b")];
        assert_eq!(decide(true, &all, &all), Some(Role::Founder));
        assert_eq!(decide(false, &all, &all), None);
        assert_eq!(decide(true, &[], &all), None);
        assert_eq!(decide(true, &all, &[empty("a"), empty("c")]), None, "it may have had a cluster between the rounds");
        let silent = [empty("a"), Answer::Unknown("no answer".to_owned())];
        assert_eq!(decide(true, &silent, &silent), None);
        assert_eq!(decide(true, &all, &[empty("a"), Answer::HasCluster]), Some(Role::Member));
        assert_eq!(decide(true, &[], &[]), Some(Role::Founder), "it is the only node");
    }

    #[test]
    fn a_confirmation_counts_only_from_the_asked_node_with_the_same_list_and_secret() {
        let nodes = ["a:1", "b:1"].map(str::to_owned);
        let (token, other) = (JoinToken::new(KeyHash([7; 32])), JoinToken::new(KeyHash([7; 32])));
        let answer = |nodes: &[String], token: Option<&JoinToken>| {
            let answer = ConfirmEmptyResponse { address: "b:1".into(), nodes: nodes.to_vec(), process: "p".into(), proof: Bytes::new() };
            ConfirmEmptyResponse { proof: proof(&answer, token, "now"), ..answer }
        };
        let right = answer(&nodes, Some(&token));
        assert_eq!(checked(right.clone(), "b:1", &nodes, Some(&token), "now").as_deref(), Ok("p"));
        assert_eq!(checked(answer(&nodes, None), "b:1", &nodes, None, "now").as_deref(), Ok("p"));
        assert!(checked(right.clone(), "b:1", &nodes, Some(&token), "later").is_err(), "an old answer");
        assert!(checked(right.clone(), "c:1", &nodes, Some(&token), "now").is_err(), "the name leads to another node");
        assert!(checked(right, "b:1", &nodes, None, "now").is_err(), "it wants a secure cluster");
        let reversed = ["b:1", "a:1"].map(str::to_owned);
        for wrong in [answer(&nodes, Some(&other)), answer(&nodes, None), answer(&reversed, Some(&token))] {
            assert!(checked(wrong, "b:1", &nodes, Some(&token), "now").is_err());
        }
    }
}
