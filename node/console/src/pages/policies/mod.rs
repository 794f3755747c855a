//! The page of policies, with their overrides and denials. The parameter `policy` chooses one to show in detail.
//!
//! Each read of the audit log is an entry of that log, so the page is not updated automatically.

mod denials;
mod overrides;

use axum::{http::StatusCode, response::Response};
use maud::{Html, html};
use quorus_node_base::clock::{Clock as _, SystemClock};
use quorus_proto::v1::{self, PolicyMode, PolicyPoint, PolicyStatus};
use quorus_text as text;
use quorus_views::report::Period;

use self::denials::{Denial, Denials};
pub(crate) use self::overrides::change;
use super::across;
use crate::{
    answer::{Page, Refusal},
    offer::{self, command_line},
    params::Params,
    parts::{Tone, badge, heading, icon, pairs, plain, result, table, web_link, when, with_code},
    visitor::Visitor,
};

/// The largest number of denials that are listed.
const DENIALS_SHOWN: usize = 50;
/// The values of the parameter `since` that the page offers.
const TIMES: [(&str, &str); 3] = [("1d", "24 hours"), (SINCE, "7 days"), ("30d", "30 days")];
const SINCE: &str = "7d";

/// All that the page shows.
#[derive(Debug, Default)]
struct View {
    params: Params,
    policies: Vec<PolicyStatus>,
    /// The number of policies that did not fit into the answer.
    left_out: u32,
    denials: Denials,
    /// Why the visitor can't override policies.
    why_not: Option<String>,
}

pub(crate) async fn page(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let period = Period::of(since(&params), None, SystemClock.now().0, "").map_err(|why| Refusal::new(StatusCode::BAD_REQUEST, why))?;
    let listed =
        visitor.api.policies().list_policies(v1::ListPoliciesRequest { name: params.get("policy").to_owned() }).await?.into_inner();
    let (denials, why_not) =
        tokio::join!(denials::read(&visitor.api, params.namespace(), period), offer::why_not(&visitor, &params, "OverridePolicy"));
    let view = View { params, policies: listed.policies, left_out: listed.left_out, denials, why_not };
    let page = match view.policies.first().filter(|_| !view.params.get("policy").is_empty()) {
        Some(status) => Page::new(format!("Policy {}", metadata(status).name), view.detail(status)).under("Policies"),
        None => Page::new("Policies", view.all()),
    };
    Ok(visitor.show(&view.params, page))
}

fn since(params: &Params) -> &str {
    Some(params.get("since")).filter(|since| !since.is_empty()).unwrap_or(SINCE)
}

fn metadata(status: &PolicyStatus) -> v1::Metadata {
    status.policy.as_ref().and_then(|policy| policy.metadata.clone()).unwrap_or_default()
}

fn spec(status: &PolicyStatus) -> v1::PolicySpec {
    status.policy.as_ref().and_then(|policy| policy.spec.clone()).unwrap_or_default()
}

/// The mode of a policy, and what follows from a violation.
fn mode(spec: &v1::PolicySpec) -> (Html, &'static str) {
    let (tone, follows) = match spec.mode() {
        PolicyMode::Enforce => (Tone::Good, "is denied"),
        PolicyMode::Warn => (Tone::Unsure, "is recorded, and the caller gets a warning"),
        PolicyMode::DryRun | PolicyMode::Unspecified => (Tone::Pending, "is only recorded"),
    };
    (badge(tone, &text::policy_mode(spec).replace('_', " ")), follows)
}

fn judged(at: PolicyPoint) -> &'static str {
    match at {
        PolicyPoint::Apply => "each new version",
        PolicyPoint::Start => "each start",
        PolicyPoint::Step | PolicyPoint::Unspecified => "each step",
    }
}

fn condition(text: &str) -> Html {
    html! { @if !text.is_empty() { code class="condition" { (text) } } }
}

impl View {
    fn link(&self, policy: &str) -> Html {
        html! { a href=(self.params.elsewhere().with("policy", policy).with("since", self.params.get("since")).link("policies")) { (policy) } }
    }

    fn all(&self) -> Html {
        let row = |status: &PolicyStatus| {
            let (metadata, spec) = (metadata(status), spec(status));
            let denied = self.denials.found.iter().filter(|denial| denial.policy == metadata.name).count();
            vec![
                html! { (self.link(&metadata.name)) @if !metadata.description.is_empty() { div class="quiet" { (metadata.description) } } },
                mode(&spec).0,
                html! { (judged(spec.at())) @if !spec.r#match.is_empty() { " for which " (condition(&text::brief(&spec.r#match, 120))) } },
                condition(&text::brief(&spec.require, 120)),
                plain(&metadata.owner),
                html! {
                    @if denied > 0 { (badge(Tone::Bad, &text::plural(denied, "denied step"))) " " }
                    @if !status.overrides.is_empty() { (badge(Tone::Unsure, &text::plural(status.overrides.len(), "override"))) " " }
                    @if !spec.except.is_empty() { span class="quiet" { (text::plural(spec.except.len(), "exception")) } }
                },
            ]
        };
        let rows: Vec<_> = self.policies.iter().map(row).collect();
        let new =
            html! { a class="button" href=(self.params.elsewhere().with("example", "policy").link("try")) { (icon("plus")) "New policy" } };
        html! {
            div class="policies" {
                (heading("Policies", &new))
                (self.unconfirmed())
                @if rows.is_empty() {
                    p class="empty" { "There are no policies. A policy is a rule for all workflows, such as \"images are pinned\"." }
                } @else {
                    (table("Policies", &["Policy", "Mode", "Judges", "Requires", "Owner", "State"], &rows))
                }
                @if self.left_out > 0 { p class="unsure" { (self.left_out) " more did not fit into the answer of the node." } }
                (overrides::in_force(self, &self.policies))
                @if !rows.is_empty() || !self.denials.found.is_empty() { (self.denials(|_| true)) }
            }
        }
    }

    fn detail(&self, status: &PolicyStatus) -> Html {
        let (metadata, spec) = (metadata(status), spec(status));
        let (mode, follows) = mode(&spec);
        let rule = vec![
            ("Judges", plain(judged(spec.at()))),
            ("Applies to", if spec.r#match.is_empty() { plain("everything") } else { condition(&spec.r#match) }),
            ("Requires", condition(&spec.require)),
            ("A violation", plain(follows)),
            ("Message", plain(&spec.message)),
        ];
        let by = status.changed_by.as_ref().map_or("", |by| &by.subject);
        let about = vec![
            ("Description", plain(&metadata.description)),
            ("Owner", plain(&metadata.owner)),
            ("Runbook", web_link(&metadata.runbook)),
            ("Changed", html! { (when(status.changed_at.as_ref())) " by " (by) ", revision " (status.revision) }),
        ];
        let exceptions: Vec<_> = spec.except.iter().map(|one| vec![condition(&one.when), plain(&one.until), plain(&one.reason)]).collect();
        let check =
            format!("quorus policies check {}{}", text::shell_word(&metadata.name), offer::in_namespace(&across::of_row(&self.params, "")));
        // The audit log does not name the policy, so each denial at the same point may be from this one.
        let may_be_own = |denial: &Denial| denial.policy == metadata.name || (denial.policy.is_empty() && denial.at == spec.at());
        html! {
            div class="policies" {
                div class="heading" {
                    h1 { (metadata.name) }
                    (mode)
                    div class="actions" {
                        a class="button" href=(self.params.elsewhere().with("policy", &metadata.name).link("try")) { "Edit" }
                        (overrides::of_policy(self, status))
                    }
                }
                (self.unconfirmed())
                div class="columns" {
                    section class="card" { h2 { "Rule" } (pairs("The rule", rule)) }
                    section class="card" {
                        h2 { "About" }
                        (pairs("The policy", about))
                        p class="quiet" { "To see what it would deny in past runs and workflows:" }
                        (command_line(&check, &[]))
                    }
                }
                @if !exceptions.is_empty() { h2 { "Exceptions" } (table("Exceptions", &["When", "Until", "Reason"], &exceptions)) }
                (overrides::in_force(self, std::slice::from_ref(status)))
                (self.denials(may_be_own))
            }
        }
    }

    /// Warns that the last change may not be in force everywhere.
    fn unconfirmed(&self) -> Html {
        let shards: Vec<_> = self.params.get("unconfirmed").split(',').filter(|shard| shard.parse::<u32>().is_ok()).collect();
        let why = html! { "The leaders of these shards had not confirmed it, and may not know it yet: " (shards.join(", ")) };
        html! { @if !shards.is_empty() { (result(Tone::Unsure, "The change is recorded", &[why])) } }
    }

    fn denials(&self, is_shown: impl Fn(&Denial) -> bool) -> Html {
        let found: Vec<_> = self.denials.found.iter().filter(|denial| is_shown(denial)).collect();
        let rows: Vec<_> = found.iter().take(DENIALS_SHOWN).map(|denial| self.denial(denial)).collect();
        let runs = self.params.elsewhere().with("filter", &format!("error={}", quorus_engine::failure_type::POLICY_DENIED));
        html! {
            section id="denials" {
                div class="titled" {
                    h2 { "Denials in " (across::place(&self.params)) }
                    div class="actions" {
                        @for (time, words) in TIMES {
                            a class="chip" href=(self.params.with("since", time).with("unconfirmed", "").link("policies"))
                                aria-current=[(time == since(&self.params)).then_some("true")] { (words) }
                        }
                    }
                }
                @if rows.is_empty() {
                    p class="empty" { "No denial was found in this time." }
                } @else {
                    (table("Denials", &["Denied", "Workflow", "Policy", "Why", "Asked by", "When", "Change"], &rows))
                }
                @if found.len() > rows.len() {
                    p class="quiet" { (found.len() - rows.len()) " older ones are not listed. " a href=(runs.link("runs")) { "All denied runs" } }
                }
                @for gap in &self.denials.gaps { p class="unsure" { (with_code(gap)) } }
                p class="quiet" { "Steps are listed while their denial is the failure of their run. Starts and workflows come from the audit log." }
            }
        }
    }

    fn denial(&self, denial: &Denial) -> Vec<Html> {
        let own = across::of_row(&self.params, &denial.namespace);
        let run = own.to_run(&denial.run_id, &denial.run_uid).with("step", &denial.step).link("run");
        vec![
            match denial.at {
                PolicyPoint::Apply => plain("a new version"),
                PolicyPoint::Start => plain("a start"),
                PolicyPoint::Step | PolicyPoint::Unspecified => {
                    html! { a href=(run) { (denial.run_id) } @if !denial.step.is_empty() { span class="quiet" { " at " } code { (denial.step) } } }
                }
            },
            html! { (across::tag(&self.params, &own)) (denial.workflow) },
            if denial.policy.is_empty() {
                html! { span class="quiet" { "not recorded" } }
            } else {
                self.link(&denial.policy)
            },
            plain(&text::brief(&denial.message, 200)),
            plain(&denial.by),
            when(Some(&denial.time)),
            overrides::of_denial(self, denial),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view() -> View {
        let spec = v1::PolicySpec { at: PolicyPoint::Step.into(), require: "a < b".into(), ..v1::PolicySpec::default() };
        let metadata = v1::Metadata { name: "pinned".into(), runbook: "javascript:alert(1)".into(), ..v1::Metadata::default() };
        let made = v1::PolicyOverride { namespace: "default".into(), run_id: "r-1".into(), ..v1::PolicyOverride::default() };
        let policy = Some(v1::Policy { metadata: Some(metadata), spec: Some(spec), ..v1::Policy::default() });
        let step =
            |run: &str, policy: &str| Denial { at: PolicyPoint::Step, policy: policy.into(), run_id: run.into(), ..Denial::default() };
        let start = Denial { at: PolicyPoint::Start, ..Denial::default() };
        View {
            policies: vec![PolicyStatus { policy, overrides: vec![made], ..PolicyStatus::default() }],
            denials: Denials { found: vec![step("r-1", "pinned"), step("r 2", "pinned"), step("r-3", "other"), start], gaps: Vec::new() },
            ..View::default()
        }
    }

    #[test]
    fn a_denial_can_be_overridden_unless_an_override_covers_it() {
        let text = view().all().into_string();
        for part in ["dry run", "a &lt; b", "2 denied steps", "override pinned --run r-1 --end", "override pinned --run 'r 2'", "a start"] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        assert_eq!((text.matches(r#"data-offer="override""#).count(), text.matches("</svg>overridden").count()), (1, 1), "{text}");
        let text = View { why_not: Some("Read-only.".into()), ..view() }.all().into_string();
        assert!(text.contains("override pinned --run 'r 2'") && !text.contains("<form"), "{text}");
    }

    #[test]
    fn a_policy_has_only_the_denials_that_may_be_its_own() {
        let view = view();
        let text = view.detail(&view.policies[0]).into_string();
        assert!(
            text.contains("r 2") && !text.contains("r-3") && !text.contains("a start") && !text.contains("href=\"javascript"),
            "{text}"
        );
    }
}
