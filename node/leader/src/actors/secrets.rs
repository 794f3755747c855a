//! Rules for secrets: which task may use which secret, and where the worker finds it. The leader
//! checks them each time it hands out a task, so they hold for workers of every version.

use quorus_engine::{Failure, HOST_OF_SECRET, Plan, RunInfo, StepId, StepState, failure_type};
use quorus_node_base::net::http_url::named_host;
use quorus_node_state::{limits::hosts, system::SecretBook};
use quorus_proto::v1::{SecretPlace, SecretSpec, secret_place::Place, secret_spec::Source};

fn spec<'b>(book: &'b SecretBook, name: &str) -> Option<&'b SecretSpec> {
    book.get(name)?.secret.spec.as_ref()
}

/// Returns the failure to record if a step may not use a secret that it names; `None` if it may use
/// all of them. The failure is not retryable, since another attempt would be refused, too. `is_secure` is the mode of the
/// cluster.
pub(crate) fn refusal(
    is_secure: bool,
    book: &SecretBook,
    plan: &Plan,
    info: &RunInfo,
    step: &StepId,
    state: &StepState,
) -> Option<Failure> {
    if book.is_empty() && !is_secure {
        return None;
    }
    let task = plan.planned(step)?.kind.task()?;
    let allows = |list: &[String], wanted: &str| list.is_empty() || list.iter().any(|one| one == wanted);
    let refused = |name: &String| {
        let spec = spec(book, name);
        // In a secure cluster, a secret needs a rule that names the namespaces. Without one, the workflows of
        // every namespace could use it.
        if is_secure && spec.is_none_or(|spec| spec.namespaces.is_empty()) {
            return Some(format!("secret `{name}` has no rule that names namespaces; write one, see `quorus secrets apply --help`"));
        }
        let spec = spec?;
        if !allows(&spec.namespaces, &info.namespace) {
            return Some(format!("secret `{name}` is not for runs of namespace `{}`", info.namespace));
        }
        if task.builtin.is_some() {
            let allowed: Vec<_> = spec.hosts.iter().map(|host| named_host(host)).collect();
            // Only the node that executes the step learns a host that is in a secret, so it checks that one.
            let host = hosts(state.input.as_ref()).into_iter().find(|host| !host.starts_with(HOST_OF_SECRET) && !allows(&allowed, host))?;
            return Some(format!("secret `{name}` is not for steps that call `{host}`"));
        }
        let queue = if state.queue.is_empty() { &task.queue } else { &state.queue };
        (!allows(&spec.queues, queue)).then(|| format!("secret `{name}` is not for tasks of queue `{queue}`"))
    };
    let message = task.secrets.names(state.input.as_ref()).iter().find_map(refused)?;
    Some(Failure {
        kind: failure_type::SECRET_UNAVAILABLE.to_owned(),
        message,
        non_retryable: true,
        nothing_done: true,
        ..Failure::default()
    })
}

/// Returns the place of each secret whose rule names one. A worker finds the other secrets by their names. A task that a node
/// executes also gets the `hosts` of each rule.
pub fn places(book: &SecretBook, names: &[String], is_builtin: bool) -> Vec<SecretPlace> {
    let place = |name: &String| {
        let spec = spec(book, name)?;
        let place = spec.source.clone().map(|source| match source {
            Source::Env(variable) => Place::Env(variable),
            Source::File(file) => Place::File(file),
            Source::Vault(entry) => Place::Vault(entry),
        });
        let hosts = if is_builtin { spec.hosts.clone() } else { Vec::new() };
        (place.is_some() || !hosts.is_empty()).then(|| SecretPlace { name: name.clone(), place, hosts })
    };
    if book.is_empty() { Vec::new() } else { names.iter().filter_map(place).collect() }
}

#[cfg(test)]
mod tests {
    use quorus_engine::{Definition, EmitDefinition, Kind, Payload, SinkDefinition, StepDefinition, TaskDefinition, plan};
    use quorus_node_state::system::SecretRules;
    use quorus_proto::v1::Secret;
    use serde_json::json;

    use super::*;

    fn book(spec: SecretSpec) -> SecretBook {
        let secret = Secret { spec: Some(spec), ..Secret::default() };
        [("token".to_owned(), SecretRules { secret, ..SecretRules::default() })].into()
    }

    #[test]
    fn a_secret_is_for_its_namespaces_queues_and_hosts() {
        let header = || [("authorization".to_owned(), "Bearer ${secrets.token}".to_owned())].into();
        let sink = SinkDefinition { http: "https://events.example/x".to_owned(), headers: header(), allow_private: false };
        let steps = vec![
            StepDefinition {
                id: "task".to_owned(),
                with: Some(json!("${secrets.token}")),
                kind: Some(Kind::Task(TaskDefinition { task_type: "t".to_owned(), queue: "spot".to_owned(), ..TaskDefinition::default() })),
                ..StepDefinition::default()
            },
            StepDefinition {
                id: "emit".to_owned(),
                kind: Some(Kind::Emit(EmitDefinition { event_type: "e".to_owned(), sinks: vec![sink], ..EmitDefinition::default() })),
                ..StepDefinition::default()
            },
        ];
        let plan = plan(&Definition { name: "w".to_owned(), steps, ..Definition::default() }).unwrap();
        let info = RunInfo { namespace: "payments".to_owned(), ..RunInfo::default() };
        let input = Some(Payload::json(&json!({"sinks": [{"http": "https://events.example/x"}]})));
        let state = StepState { input, ..StepState::default() };
        let said =
            |spec: SecretSpec, step: &str| refusal(false, &book(spec), &plan, &info, &step.into(), &state).map(|failure| failure.message);
        let list = |one: &str| vec![one.to_owned()];

        assert_eq!(said(SecretSpec::default(), "task"), None, "without any list everybody may");
        let namespaces = |one| SecretSpec { namespaces: list(one), ..SecretSpec::default() };
        assert_eq!(said(namespaces("payments"), "emit"), None);
        assert_eq!(said(namespaces("search"), "task").unwrap(), "secret `token` is not for runs of namespace `payments`");
        let queues = |one| SecretSpec { queues: list(one), ..SecretSpec::default() };
        assert_eq!(said(queues("spot"), "task"), None);
        assert_eq!(said(queues("other"), "task").unwrap(), "secret `token` is not for tasks of queue `spot`");
        let hosts = |one| SecretSpec { hosts: list(one), ..SecretSpec::default() };
        assert_eq!(said(hosts("events.example"), "emit"), None);
        assert_eq!(said(hosts("other.example"), "emit").unwrap(), "secret `token` is not for steps that call `events.example`");
        for evil in ["http:evil.test", "http://evil.test\\@events.example"] {
            let state = StepState { input: Some(Payload::json(&json!({"sinks": [{"http": evil}]}))), ..StepState::default() };
            let refused =
                refusal(false, &book(hosts("Events.example")), &plan, &info, &"emit".into(), &state).map(|failure| failure.message);
            assert_eq!(refused.as_deref(), Some("secret `token` is not for steps that call `evil.test`"), "{evil}");
        }
        assert_eq!(refusal(false, &SecretBook::new(), &plan, &info, &"task".into(), &state), None);

        let secure = |book: &SecretBook| refusal(true, book, &plan, &info, &"task".into(), &state);
        assert_eq!(secure(&book(namespaces("payments"))), None);
        for book in [SecretBook::new(), book(SecretSpec::default())] {
            assert!(secure(&book).unwrap().message.contains("has no rule that names namespaces"));
        }
    }
}
