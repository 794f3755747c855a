//! Puts the values of secrets into a receiver, and posts a message to it.

use std::time::Duration;

use bytes::Bytes;
use quorus_engine::{UrlPart, UrlValue, build_url};
use quorus_language::secrets_in;
use quorus_node_base::net::http_url;
use quorus_node_leader::actors::secret_places;
use quorus_node_service::ServiceContext;
use quorus_node_state::system::{SecretBook, SystemStore};
use quorus_node_workers::executors::{NotTaken, OperatorClient};
use quorus_proto::v1::{NotifierReceiver, Task, notifier_receiver::Receiver};
use quorus_secrets::{Resolved, Secrets, marker};
use reqwest::{
    Url,
    header::{HeaderMap, HeaderName, HeaderValue},
};

use super::{
    format::{self, Post},
    message::Message,
};

/// A longer error text of a receiver is cut, in characters.
const ANSWER_MAX: usize = 300;
/// HTTP statuses that refuse this one message. The receiver may still accept others.
const OF_MESSAGE: [u16; 3] = [400, 413, 422];

/// Sends messages from this node.
#[derive(Clone)]
pub struct Sender {
    client: OperatorClient,
    secrets: Secrets,
    system: SystemStore,
}

/// Why a message was not sent. The text contains no secrets.
#[derive(Debug, thiserror::Error)]
#[error("{why}")]
pub struct NotSent {
    why: String,
    /// True if other messages to this receiver would fail, too.
    pub for_all: bool,
    /// The pause that the receiver asks for.
    pub retry_after: Option<Duration>,
}

impl NotSent {
    /// Creates an error that affects all messages to the receiver.
    pub fn for_all(why: impl Into<String>) -> Self {
        Self { why: why.into(), for_all: true, retry_after: None }
    }
}

impl Sender {
    /// Creates a sender of messages.
    pub fn new(context: &ServiceContext) -> Self {
        Self { client: OperatorClient::new(context.outside.clone()), secrets: context.secrets.clone(), system: context.system.clone() }
    }

    /// Sends a message to a receiver.
    pub async fn send(&self, receiver: &NotifierReceiver, message: &Message) -> Result<(), NotSent> {
        let Some(mut receiver) = receiver.receiver.clone() else {
            return Err(NotSent::for_all("this version does not know the kind of the receiver"));
        };
        let rules = self.system.secrets();
        let address = format::url(&mut receiver).clone();
        let names = marked(&mut receiver).map_err(NotSent::for_all)?;
        let resolved = self.resolve(&rules, names.clone()).await?;
        format::texts(&mut receiver).into_iter().for_each(|text| *text = resolved.put_into_text(text));
        *format::url(&mut receiver) = with_secrets(&address, |name| resolved.put_into_text(&marker(name))).map_err(NotSent::for_all)?;
        let Post { url, headers, body } = format::post(&receiver, message);
        let url = http_url::parse(&url).map_err(|why| NotSent::for_all(format!("its address {why}")))?;
        if let Some(name) = names.iter().find(|name| !is_allowed(&rules, name, &url)) {
            return Err(NotSent::for_all(format!("secret `{name}` may not be sent to `{}`", http_url::host(&url))));
        }
        let headers = headers.iter().map(|(name, value)| header(name, value)).collect::<Result<HeaderMap, _>>()?;
        let answer = self.client.post(url, headers, Bytes::from(body.to_string())).await.map_err(|error| refused(&error, &resolved))?;
        format::accepted(&receiver, &answer).map_err(NotSent::for_all)
    }

    async fn resolve(&self, rules: &SecretBook, secrets: Vec<String>) -> Result<Resolved, NotSent> {
        let secret_places = secret_places(rules, &secrets, false);
        let wanted = Task { secrets, secret_places, ..Task::default() };
        self.secrets.resolve(&wanted).await.map_err(|error| NotSent::for_all(error.to_string()))
    }
}

/// Replaces the references to secrets in the texts of a receiver by markers, and returns the names of the secrets.
fn marked(receiver: &mut Receiver) -> Result<Vec<String>, String> {
    let mut names = Vec::new();
    for text in format::texts(receiver) {
        let found = secrets_in(text)?;
        // From the last to the first, so that the remaining byte ranges stay correct.
        let found: Vec<_> = found.into_iter().rev().map(|(place, name)| (place, name.to_owned())).collect();
        for (place, name) in found {
            text.replace_range(place, &marker(&name));
            names.push(name);
        }
    }
    Ok(names)
}

/// Puts secrets into an address, by the rules for values in the URLs of steps. Secrets are often copied from a URL, so
/// their escapes are not encoded again.
fn with_secrets(address: &str, value_of: impl Fn(&str) -> String) -> Result<String, String> {
    let found = secrets_in(address)?;
    let values: Vec<String> = found.iter().map(|(_, name)| value_of(name)).collect();
    let (mut parts, mut done) = (Vec::new(), 0);
    for ((place, _), text) in found.iter().zip(&values) {
        parts.extend((done < place.start).then(|| UrlPart::Written(&address[done..place.start])));
        parts.push(UrlPart::Value(UrlValue { text, is_encoded: true, adds_parameters: false }));
        done = place.end;
    }
    parts.push(UrlPart::Written(&address[done..]));
    build_url(&parts).map_err(|fault| format!("a secret can't stand in its address: {}", fault.why))
}

/// True if the rule of a secret allows sending it to the host of this URL.
fn is_allowed(rules: &SecretBook, name: &str, url: &Url) -> bool {
    let hosts = rules.get(name).and_then(|rules| rules.secret.spec.as_ref()).map_or(&[][..], |spec| spec.hosts.as_slice());
    hosts.is_empty() || hosts.iter().any(|host| http_url::named_host(host) == http_url::host(url))
}

fn header(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), NotSent> {
    let parsed = HeaderName::from_bytes(name.as_bytes()).ok().zip(HeaderValue::from_str(value).ok());
    let (name, mut value) = parsed.ok_or_else(|| NotSent::for_all(format!("header {name:?} is not a valid HTTP header")))?;
    value.set_sensitive(true);
    Ok((name, value))
}

fn refused(error: &NotTaken, resolved: &Resolved) -> NotSent {
    let (body, for_all) = match error {
        NotTaken::Unanswered(_) => (&[][..], true),
        NotTaken::Refused { status, body, .. } => (&**body, !OF_MESSAGE.contains(status)),
    };
    // A secret that is cut would not be recognised, so it is masked first.
    let mut said = resolved.mask_text(&String::from_utf8_lossy(body)).into_owned();
    if let Some((end, _)) = said.char_indices().nth(ANSWER_MAX) {
        said = format!("{} [{} more bytes]", &said[..end], said.len() - end);
    }
    let why = if said.trim().is_empty() { error.to_string() } else { format!("{error}: {}", said.trim()) };
    let retry_after = error.retry_after();
    NotSent { why: resolved.mask_text(&why).into_owned(), for_all: for_all || retry_after.is_some(), retry_after }
}

#[cfg(test)]
mod tests {
    use quorus_node_state::system::SecretRules;
    use quorus_proto::v1::{HttpReceiver, Secret, SecretSpec};

    use super::*;

    #[test]
    fn secrets_are_replaced_by_markers_that_a_message_can_not_bring_in() {
        let url = "https://hooks.example/${secrets.path}?a=${secrets.a}".to_owned();
        let headers = [("authorization".to_owned(), "Bearer ${secrets.token}".to_owned())].into();
        let mut receiver = Receiver::Http(HttpReceiver { url, headers });
        assert_eq!(marked(&mut receiver).unwrap(), ["a", "path", "token"]);
        let Receiver::Http(HttpReceiver { url, headers }) = receiver else { panic!("it stays an HTTP receiver") };
        assert_eq!(url, format!("https://hooks.example/{}?a={}", marker("path"), marker("a")));
        assert_eq!(headers["authorization"], format!("Bearer {}", marker("token")));
    }

    #[test]
    fn a_secret_does_not_change_the_address_around_it() {
        let table = [
            ("https://h/?key=${secrets.a}&n=1", "a+b&c%2F", "https://h/?key=a%2Bb%26c%2F&n=1"),
            ("https://h/${secrets.a}/x", "T0/B#0", "https://h/T0/B%230/x"),
            ("${secrets.a}", "https://h/a?b=c&d", "https://h/a?b=c&d"),
            ("", "", ""),
        ];
        for (address, value, expected) in table {
            assert_eq!(with_secrets(address, |_| value.to_owned()).unwrap(), expected);
        }
    }

    #[test]
    fn a_secret_goes_only_to_the_hosts_of_its_rule() {
        let spec = SecretSpec { hosts: vec!["Hooks.example".to_owned()], ..SecretSpec::default() };
        let secret = Secret { spec: Some(spec), ..Secret::default() };
        let rules: SecretBook = [("a".to_owned(), SecretRules { secret, ..SecretRules::default() })].into();
        let allowed = |name: &str, url: &str| is_allowed(&rules, name, &http_url::parse(url).unwrap());
        assert!(allowed("a", "https://hooks.example/x") && allowed("other", "https://evil.example/"));
        assert!(!allowed("a", "https://evil.example/hooks.example"));
    }
}
