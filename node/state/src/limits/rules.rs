//! Finds the limits that a task counts against.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorus_engine::{Formula, Payload, PlannedStep, PlannedTask, Role, RunInfo, called_hosts, foreseen_hosts};
use quorus_language::KeyTemplate;
use quorus_node_base::net::http_url;
use serde_json::Value;

use super::{LimitRef, LimitRefs, LimitSpec, LimitTarget};

/// All limits of the cluster, by name, by task type, by host and by condition.
#[derive(Clone, Debug, Default)]
pub struct LimitRules {
    limits: BTreeMap<String, (LimitSpec, KeyTemplate)>,
    counts_attempts: bool,
    strict: bool,
    by_type: BTreeMap<String, Vec<String>>,
    by_host: BTreeMap<String, Vec<String>>,
    by_match: Vec<(String, Arc<Formula>)>,
}

impl LimitRules {
    /// Creates the rules from all limits.
    pub fn new<'a>(limits: impl Iterator<Item = &'a LimitSpec>) -> Self {
        let mut rules = Self::default();
        for limit in limits {
            rules.counts_attempts |= limit.counts_attempts();
            match &limit.target {
                LimitTarget::Named => {}
                LimitTarget::TaskType(task_type) => rules.by_type.entry(task_type.clone()).or_default().push(limit.name.clone()),
                LimitTarget::Host(host) => rules.by_host.entry(http_url::named_host(host)).or_default().push(limit.name.clone()),
                LimitTarget::Match(source) => match quorus_language::compile_match(source) {
                    Ok(condition) => rules.by_match.push((limit.name.clone(), Arc::new(condition))),
                    // Nodes check a limit before they store it, so only a newer version can have stored this one.
                    Err(problem) => tracing::error!(limit = limit.name, problem, "`match` of a limit can't be read, so it selects no run"),
                },
            }
            // A key that can't be parsed is from a newer version, because this one refuses it when
            // a user defines the limit. Then all tasks share one limit.
            let key = KeyTemplate::parse(&limit.key).unwrap_or_default();
            rules.limits.insert(limit.name.clone(), (limit.clone(), key));
        }
        rules
    }

    /// Says whether the rules of the cluster are strict.
    #[must_use]
    pub fn with_strict_rules(self, strict: bool) -> Self {
        Self { strict, ..self }
    }

    /// Why a step of this namespace may not begin: it names a limit of other namespaces. `None` if it may.
    pub fn refusal(&self, step: &PlannedStep, namespace: &str) -> Option<String> {
        step.limits.iter().find_map(|name| self.get(name)?.refusal(namespace, self.strict))
    }

    /// True if the cluster has no limits.
    pub fn is_empty(&self) -> bool {
        self.limits.is_empty()
    }

    /// True if any limit has a budget of attempts.
    pub fn counts_attempts(&self) -> bool {
        self.counts_attempts
    }

    /// The limit with this name.
    pub fn get(&self, name: &str) -> Option<&LimitSpec> {
        self.limits.get(name).map(|(limit, _)| limit)
    }

    /// All limits, ordered by name.
    pub fn all(&self) -> impl Iterator<Item = &LimitSpec> {
        self.limits.values().map(|(limit, _)| limit)
    }

    /// True if limits may apply to a task, in some run. [`LimitRules::refs`] returns them.
    pub fn concern(&self, step: &PlannedStep, task: &PlannedTask) -> bool {
        self.concern_all_runs(step, task) || self.may_match(task)
    }

    /// True if limits may apply to a task of this run.
    pub fn concern_run(&self, step: &PlannedStep, task: &PlannedTask, info: &RunInfo) -> bool {
        self.concern_all_runs(step, task) || !self.matching(task, info).is_empty()
    }

    /// Built-in steps are never selected by `match`: they have no price, and a guard would hold the permit that the steps
    /// of its group wait for.
    fn may_match(&self, task: &PlannedTask) -> bool {
        !self.by_match.is_empty() && task.builtin.is_none()
    }

    /// The names of the limits whose `match` selects a task of this run. A condition that can't be evaluated does not
    /// hold, for example because the run lacks a label.
    fn matching(&self, task: &PlannedTask, info: &RunInfo) -> Vec<&String> {
        if !self.may_match(task) {
            return Vec::new();
        }
        let run = [quorus_language::matched_run(info)];
        self.by_match.iter().filter(|(_, condition)| condition.holds(&run).unwrap_or(false)).map(|(name, _)| name).collect()
    }

    fn concern_all_runs(&self, step: &PlannedStep, task: &PlannedTask) -> bool {
        !self.is_empty()
            && (step.limits.iter().any(|name| self.limits.contains_key(name))
                || self.by_type.contains_key(&task.task_type)
                || (task.builtin.is_some() && !self.by_host.is_empty()))
    }

    /// The limits that a task of a run counts against. A step may name a limit that does not exist,
    /// which has no effect.
    pub fn refs(&self, step: &PlannedStep, task: &PlannedTask, info: &RunInfo, input: Option<&Payload>) -> LimitRefs {
        self.refs_for_hosts(step, task, info, || hosts(input))
    }

    /// Like [`Self::refs`], with the hosts that the step calls.
    pub fn refs_for_hosts(
        &self,
        step: &PlannedStep,
        task: &PlannedTask,
        info: &RunInfo,
        hosts: impl FnOnce() -> BTreeSet<String>,
    ) -> LimitRefs {
        // A step that is refused must not take a permit, or count for a breaker.
        if !self.concern(step, task) || self.refusal(step, &info.namespace).is_some() {
            return LimitRefs::default();
        }
        let mut names = self.names(step, task, hosts);
        names.extend(self.matching(task, info));
        let known: Vec<_> =
            names.into_iter().filter_map(|name| self.limits.get(name)).filter(|(limit, _)| limit.is_for(&info.namespace)).collect();
        let mut budgets = known.iter().map(|(limit, _)| limit).filter(|limit| limit.budget.is_some()).peekable();
        let is_exempt = budgets.peek().is_some()
            && match step.role {
                Role::Compensation { .. } | Role::Undoing => true,
                // `match` selects these steps without naming them. They release machines and call for help.
                Role::Finally | Role::OnAttention => budgets.all(|limit| matches!(limit.target, LimitTarget::Match(_))),
                Role::Body | Role::Guard { .. } => false,
            };
        let limits = known.into_iter().map(|(limit, key)| LimitRef { limit: limit.name.clone(), key: key.render(info) });
        is_exempt.then(LimitRef::compensation_marker).into_iter().chain(limits).collect()
    }

    /// The names of the limits that will apply to a step, as far as they are known before it runs. Those with `match` depend
    /// on a run, and are left out. `hosts` are the step's hosts from [`hosts_by_step`].
    pub fn foreseen(&self, step: &PlannedStep, hosts: &BTreeMap<String, BTreeSet<String>>) -> Vec<String> {
        let Some(task) = step.kind.task() else { return step.limits.clone() };
        let names = self.names(step, task, || hosts.get(step.id.as_str()).cloned().unwrap_or_default());
        names.into_iter().cloned().collect()
    }

    fn names<'r>(&'r self, step: &'r PlannedStep, task: &PlannedTask, hosts: impl FnOnce() -> BTreeSet<String>) -> BTreeSet<&'r String> {
        let mut names: BTreeSet<_> = step.limits.iter().chain(self.by_type.get(&task.task_type).into_iter().flatten()).collect();
        if task.builtin.is_some() && !self.by_host.is_empty() {
            names.extend(hosts().iter().filter_map(|host| self.by_host.get(host)).flatten());
        }
        names
    }
}

/// The hosts that the steps of a definition call, by step id. Leaves out hosts that depend on an
/// expression, because they are only known when the step runs.
pub fn hosts_by_step(definition: &Value) -> BTreeMap<String, BTreeSet<String>> {
    let mut found = BTreeMap::new();
    visit(definition, &definition["spec"]["constants"], &mut found);
    found
}

fn visit(value: &Value, constants: &Value, found: &mut BTreeMap<String, BTreeSet<String>>) {
    let Value::Object(members) = value else {
        return value.as_array().into_iter().flatten().for_each(|element| visit(element, constants, found));
    };
    if let Some(id) = members.get("id").and_then(Value::as_str) {
        let guard = members.get("group").and_then(|group| group.get("guard"));
        for (id, calls) in
            [(id.to_owned(), Some(value)), (format!("{id}:compensate"), members.get("compensate")), (format!("{id}:guard"), guard)]
        {
            let hosts = ["http", "gate", "emit"]
                .iter()
                .filter_map(|kind| calls?.get(kind))
                .flat_map(|call| foreseen_hosts(call, constants))
                .collect();
            found.insert(id, hosts);
        }
    }
    members.iter().filter(|(name, _)| *name != "with").for_each(|(_, member)| visit(member, constants, found));
}

/// The hosts that a built-in step calls: the host of every `url` in its request. Leaves out URLs
/// that can't be parsed, because the step can't call them, either.
pub fn hosts(input: Option<&Payload>) -> BTreeSet<String> {
    let request = input.and_then(|input| serde_json::from_slice::<Value>(&input.data).ok());
    request.as_ref().map(called_hosts).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_found_wherever_a_request_has_a_url() {
        let request = serde_json::json!({
            "queries": {"body": {"http": {"url": "https://one.example:8080/x"}}, "b": {"prometheus": {"url": "http://user@[::1]:9090/"}}},
            "sinks": [{"http": "https://two.example?q"}],
            "body": {"url": "https://not.example"},
            "form": {"url": "https://not.example"},
            "query": {"url": "https://not.example"},
        });
        let found = hosts(Some(&Payload::json(&request)));
        assert_eq!(found.into_iter().collect::<Vec<_>>(), ["::1", "one.example", "two.example"]);
        assert!(hosts(None).is_empty());
    }

    #[test]
    fn the_host_that_counts_is_the_one_that_is_called() {
        for url in ["http:evil.test", "http://evil.test\\@good.test", "http://good.test:80@evil.test", "HTTP://Evil.Test./good.test"] {
            let called = quorus_node_base::net::http_url::parse(url).unwrap();
            assert_eq!(called.host_str().unwrap().trim_end_matches('.'), "evil.test");
            let found = hosts(Some(&Payload::json(&serde_json::json!({"url": url}))));
            assert_eq!(found.into_iter().collect::<Vec<_>>(), ["evil.test"], "{url}");
        }
        let site = serde_json::json!({"url": "https://shared.test", "headers": {"Host": "evil.test:443", "url": "http://not.test"}});
        assert_eq!(hosts(Some(&Payload::json(&site))).into_iter().collect::<Vec<_>>(), ["evil.test", "shared.test"]);
        let signal = serde_json::json!({"signal": {"run_id": "r", "input": {"url": "http://not.test"}}});
        assert!(hosts(Some(&Payload::json(&signal))).is_empty());
    }

    /// The limits of a step of a small saga, as `limit/key`, in a run with these labels.
    fn refs_of(rules: &LimitRules, step: &str, namespace: &str, labels: &[(&str, &str)]) -> Vec<String> {
        let text = "
api_version: quorus/v1
kind: Workflow
metadata: {name: train}
spec:
  steps:
    - {id: fit, task: {type: gpu}, compensate: {task: {type: cpu}}}
    - {id: tell, http: {url: 'https://chat.example.org'}}
  finally:
    - {id: release, task: {type: cpu}}
";
        let plan = quorus_language::load(text, "train.yaml").unwrap().plan;
        let planned = plan.planned(&step.into()).unwrap();
        let task = planned.kind.task().unwrap();
        let labels = labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let info = RunInfo { namespace: namespace.to_owned(), labels, ..RunInfo::default() };
        let refs = rules.refs(planned, task, &info, None);
        assert_eq!(rules.concern_run(planned, task, &info), !refs.is_empty(), "other tasks are leased without a queue");
        refs.iter().map(|limit| format!("{}/{}", limit.limit, limit.key)).collect()
    }

    fn budget_of(name: &str, target: LimitTarget) -> LimitSpec {
        let budget = quorus_engine::Budget { unit: "usd".to_owned(), limit: 5.0, per: quorus_engine::BudgetPer::Month, fail: false };
        LimitSpec { name: name.to_owned(), target, key: "${run.labels.team}".to_owned(), budget: Some(budget), ..LimitSpec::default() }
    }

    #[test]
    fn match_selects_the_tasks_of_runs_and_keys_them_by_a_label() {
        let rules = LimitRules::new([&budget_of("teams", LimitTarget::Match("run.namespace == 'ml'".to_owned()))].into_iter());
        assert_eq!(refs_of(&rules, "fit", "ml", &[("team", "a")]), ["teams/a"]);
        assert_eq!(refs_of(&rules, "fit", "ml", &[]), ["teams/"], "runs without the label share a budget");
        assert!(refs_of(&rules, "fit", "shop", &[("team", "a")]).is_empty());
        assert!(refs_of(&rules, "tell", "ml", &[("team", "a")]).is_empty());

        let rules = LimitRules::new([&budget_of("teams", LimitTarget::Match("run.labels.team == 'a'".to_owned()))].into_iter());
        assert_eq!(refs_of(&rules, "fit", "ml", &[("team", "a")]), ["teams/a"]);
        assert!(refs_of(&rules, "fit", "ml", &[]).is_empty(), "a condition without a value does not hold");
    }

    #[test]
    fn a_budget_with_match_stops_neither_compensations_nor_final_steps() {
        let teams = budget_of("teams", LimitTarget::Match("true".to_owned()));
        let rules = LimitRules::new([&teams].into_iter());
        for step in ["fit:compensate", "release"] {
            assert_eq!(refs_of(&rules, step, "ml", &[("team", "a")]), ["/undoing", "teams/a"], "{step}");
        }
        let rules = LimitRules::new([&budget_of("cpus", LimitTarget::TaskType("cpu".to_owned()))].into_iter());
        assert_eq!(refs_of(&rules, "release", "ml", &[("team", "a")]), ["cpus/a"], "a budget of its own type stops it");
    }

    #[test]
    fn a_limit_finds_its_host_however_either_is_written() {
        let limit = LimitSpec { name: "l".to_owned(), target: LimitTarget::Host("Registry.Test".to_owned()), ..LimitSpec::default() };
        let rules = LimitRules::new([&limit].into_iter());
        let host = http_url::host(&http_url::parse("https://REGISTRY.test./v2").unwrap());
        assert_eq!(rules.by_host[&host], ["l"]);
    }

    #[test]
    fn the_hosts_of_a_definition_are_known_unless_an_expression_makes_them() {
        let definition = serde_json::json!({"spec": {"steps": [
            {"id": "a", "http": {"url": "https://one.example/${input.x}"}, "compensate": {"http": {"url": "https://two.example"}}},
            {"id": "b", "group": {"guard": {"gate": {"prometheus": {"url": "http://three.example"}}}, "steps": [
                {"id": "d", "http": {"url": "https://${input.region}.one.example/"}},
                {"id": "e", "http": {"url": "https://one.example:${input.port}/${input.path}"}},
                {"id": "c", "http": {"url": "${input.url}"}, "with": {"id": "a", "http": {"url": "https://not.example"}}},
            ]}},
        ]}});
        let found = hosts_by_step(&definition);
        let of = |step: &str| found[step].iter().map(String::as_str).collect::<Vec<_>>();
        assert_eq!([of("a"), of("a:compensate"), of("b:guard")], [["one.example"], ["two.example"], ["three.example"]]);
        assert!(of("b").is_empty() && of("c").is_empty() && of("d").is_empty());
        assert_eq!(of("e"), ["one.example"]);
    }
}
