//! Identifies the sender and the subject of the request that a task handles. Records of who did what read it
//! here, so that the functions in between need no argument for it.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;
use tokio::task::futures::TaskLocalFuture;

use crate::caller::Caller;

tokio::task_local! {
    static CALL: Arc<Call>;
}

/// A call that this node answers.
#[derive(Debug, Default)]
pub struct Call {
    address: Option<SocketAddr>,
    forwarded: AtomicBool,
    is_written: AtomicBool,
    caller: OnceLock<Arc<Caller>>,
    told: Mutex<Told>,
}

/// The principal and other claims in the message of a request. They are not verified.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Told {
    /// The name of the sender, as the request states it.
    pub subject: String,
    /// The issuer that is said to know the sender.
    pub issuer: String,
    /// The reason for the request.
    pub reason: String,
    /// Names and ids that the request is about, by the name of their field.
    pub object: BTreeMap<&'static str, String>,
}

/// Who sent a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sender {
    /// The name of the person or program.
    pub subject: String,
    /// The issuer of the credential that proves the name.
    pub issuer: String,
    /// The id of the credential that was shown.
    pub credential: String,
    /// True if the name is only claimed, without proof.
    pub claimed: bool,
    /// The address of the sender; `None` if a node forwarded the request without it.
    pub address: Option<SocketAddr>,
}

impl Call {
    /// Creates a call that came over a connection with this address at the other end.
    pub fn from(address: Option<SocketAddr>) -> Self {
        Self { address, ..Self::default() }
    }

    /// The address of the other end of the connection.
    pub fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Records that another node forwarded the request.
    pub fn set_forwarded(&self) {
        self.forwarded.store(true, Ordering::Relaxed);
    }

    /// True if another node forwarded the request.
    pub fn is_forwarded(&self) -> bool {
        self.forwarded.load(Ordering::Relaxed)
    }

    /// Records that the call is in the audit log. Returns false if it was before.
    pub(crate) fn set_written(&self) -> bool {
        !self.is_written.swap(true, Ordering::Relaxed)
    }

    /// Records the sender of the request, after a check of the credential.
    pub fn sent_by(&self, caller: Arc<Caller>) {
        self.caller.set(caller).ok();
    }

    /// Changes the recorded claims of the request, such as its sender and subject.
    pub fn tell(&self, change: impl FnOnce(&mut Told)) {
        change(&mut self.told.lock());
    }

    /// The claims in the message, as far as it was read.
    pub fn told(&self) -> Told {
        self.told.lock().clone()
    }

    /// Who sent the request: the verified caller, or else the principal in the message.
    pub fn sender(&self) -> Sender {
        if let Some(caller) = self.caller.get().filter(|caller| !caller.subject.is_empty()) {
            return Sender::checked(caller);
        }
        let told = self.told.lock();
        Sender {
            subject: told.subject.clone(),
            issuer: told.issuer.clone(),
            credential: String::new(),
            claimed: !told.subject.is_empty(),
            address: self.caller.get().and_then(|caller| caller.address).or(self.address.filter(|_| !self.is_forwarded())),
        }
    }
}

impl Sender {
    /// A sender that a node has checked.
    pub fn checked(caller: &Caller) -> Self {
        Self {
            subject: caller.subject.clone(),
            issuer: caller.issuer.clone(),
            credential: caller.credential.clone(),
            claimed: false,
            address: caller.address,
        }
    }
}

/// Runs a future that answers a call.
pub fn answering<F: Future>(call: Arc<Call>, answer: F) -> TaskLocalFuture<Arc<Call>, F> {
    CALL.scope(call, answer)
}

/// The call that this task handles; `None` if the node acts on its own.
pub fn current() -> Option<Arc<Call>> {
    CALL.try_with(Arc::clone).ok()
}

/// Records what the current call is about, if its message does not say it.
pub fn is_about(namespace: &str, name: &str) {
    if let Some(call) = current() {
        call.tell(|told| {
            told.object.insert("namespace", namespace.to_owned());
            told.object.insert("name", name.to_owned());
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_checked_sender_counts_more_than_a_claimed_one() {
        let call = Arc::new(Call::default());
        call.tell(|told| told.subject = "root".to_owned());
        let claimed = answering(call.clone(), async { current().unwrap().sender() }).await;
        assert_eq!((claimed.subject.as_str(), claimed.claimed), ("root", true));
        call.sent_by(Arc::new(Caller { subject: "ada".to_owned(), issuer: "key".to_owned(), ..Caller::default() }));
        assert_eq!((call.sender().subject.as_str(), call.sender().claimed), ("ada", false));
        assert!(current().is_none(), "the call has ended");
    }
}
