//! Overrides of policies: those in force, the dialogs that begin and end one, and their form.

use axum::response::{IntoResponse, Redirect, Response};
use maud::{Html, html};
use quorus_language::DEFAULT_NAMESPACE;
use quorus_proto::v1::{self, PolicyPoint, PolicyStatus};
use quorus_text::{override_scope, shell_word};
use tonic::Status;

use super::{View, denials::Denial, metadata, spec};
use crate::{
    answer::Refusal,
    offer::{self, Offer, Offers, Question},
    pages::across,
    params::Params,
    parts::{Tone, badge, plain, table, when},
    visitor::Form,
};

/// What an override covers. An empty name stands for all.
#[derive(Clone, Copy, Debug, Default)]
struct Scope<'a> {
    namespace: &'a str,
    workflow: &'a str,
    run_id: &'a str,
}

impl<'a> Scope<'a> {
    fn of(made: &'a v1::PolicyOverride) -> Self {
        Self { namespace: &made.namespace, workflow: &made.workflow, run_id: &made.run_id }
    }

    fn words(self) -> String {
        override_scope(self.namespace, self.workflow, self.run_id)
    }

    fn covers(self, other: Self) -> bool {
        let pairs = [(self.namespace, other.namespace), (self.workflow, other.workflow), (self.run_id, other.run_id)];
        pairs.iter().all(|(own, other)| own.is_empty() || own == other)
    }

    /// The changes that begin and end an override of a policy with this scope.
    fn offers(self, view: &View, policy: &str) -> Offers {
        let is_narrowed = !self.workflow.is_empty() || !self.run_id.is_empty();
        let namespace = if is_narrowed && self.namespace == DEFAULT_NAMESPACE { "" } else { self.namespace };
        let options = [("--run", self.run_id), ("--workflow", self.workflow), ("-n", namespace)];
        let options = options.iter().filter(|(_, name)| !name.is_empty()).map(|(option, name)| format!(" {option} {}", shell_word(name)));
        let command = format!("quorus policies override {}{}", shell_word(policy), options.collect::<String>());
        let fields = [("name", policy), ("within", self.namespace), ("workflow", self.workflow), ("run", self.run_id)];
        Offers {
            address: view.params.link("policies"),
            fields: fields.iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (*name, (*value).to_owned())).collect(),
            offers: offer::overrides(&command, &format!("policy {policy}"), "violations of the policy pass for this time", true),
            ..Offers::default()
        }
    }
}

/// Shows the one change with this name, as `adapt` changes it.
fn only(view: &View, mut offers: Offers, change: &str, adapt: impl Fn(Offer) -> Offer) -> Html {
    offers.offers = offers.offers.into_iter().filter(|offer| offer.change == change).map(adapt).collect();
    offers.show(view.why_not.as_deref())
}

/// The button that overrides a policy. Its dialog asks for the scope.
pub(super) fn of_policy(view: &View, status: &PolicyStatus) -> Html {
    let chosen = if view.params.is_all_namespaces() { "" } else { view.params.namespace() };
    let namespace = Question::text("within", "Only in the namespace", "-n").filled(chosen);
    only(view, Scope::default().offers(view, &metadata(status).name), "override", |mut offer| {
        if spec(status).at() != PolicyPoint::Apply {
            offer = offer.ask(Question::text("run", "Only for the run", "--run").hint("Its id. The run need not exist yet."));
        }
        offer
            .ask(Question::text("workflow", "Only for the workflow", "--workflow"))
            .ask(namespace.clone().hint("Without a run, a workflow and a namespace, the override is for the whole cluster."))
    })
}

/// The button that overrides a policy for the run of a denial, or a note that this was done.
pub(super) fn of_denial(view: &View, denial: &Denial) -> Html {
    let Some(status) = view.policies.iter().find(|status| metadata(status).name == denial.policy) else { return Html::default() };
    let own = across::of_row(&view.params, &denial.namespace);
    let scope = Scope { namespace: own.namespace(), workflow: &denial.workflow, run_id: &denial.run_id };
    if status.overrides.iter().any(|made| Scope::of(made).covers(scope)) {
        return badge(Tone::Unsure, "overridden");
    }
    let scope = Scope { workflow: "", ..scope };
    let effects = html! { p { "It covers only the " (scope.words()) ". Afterwards, retry the run." } };
    only(view, scope.offers(view, &denial.policy), "override", |offer| Offer { effects: effects.clone(), ..offer })
}

/// The overrides of some policies that are in force. Empty if there are none.
pub(super) fn in_force(view: &View, policies: &[PolicyStatus]) -> Html {
    let row = |status: &PolicyStatus, made: &v1::PolicyOverride| {
        let (name, scope) = (metadata(status).name, Scope::of(made));
        vec![
            view.link(&name),
            plain(&scope.words()),
            when(made.until.as_ref()),
            plain(made.by.as_ref().map_or("", |by| &by.subject)),
            plain(&made.reason),
            only(view, scope.offers(view, &name), "end", |offer| Offer {
                effects: html! { p { "It covers " (scope.words()) "." } },
                ..offer
            }),
        ]
    };
    let rows: Vec<_> = policies.iter().flat_map(|status| status.overrides.iter().map(move |made| row(status, made))).collect();
    html! {
        @if !rows.is_empty() {
            section id="overrides" {
                h2 { "Overrides in force" }
                (table("Overrides", &["Policy", "For", "Ends", "By", "Reason", "Change"], &rows))
            }
        }
    }
}

/// Begins or ends an override, and redirects to the page with the form.
pub(crate) async fn change(params: Params, form: Form) -> Result<Response, Refusal> {
    let unconfirmed = send(&form).await.map_err(|status| offer::refused(&status, &params.link("policies"), &form.fields))?;
    let shards: Vec<_> = unconfirmed.iter().map(u32::to_string).collect();
    Ok(Redirect::to(&params.with("unconfirmed", &shards.join(",")).link("policies")).into_response())
}

/// Returns the shards whose leaders have not confirmed the change.
async fn send(Form { visitor, fields }: &Form) -> Result<Vec<u32>, Status> {
    let field = |name: &str| fields.get(name).trim().to_owned();
    let request = v1::OverridePolicyRequest {
        name: field("name"),
        namespace: field("within"),
        workflow: field("workflow"),
        run_id: field("run"),
        lasts: offer::lasts(fields)?,
        reason: field("reason"),
        principal: offer::principal(),
    };
    Ok(visitor.api.policies().override_policy(request).await?.into_inner().unconfirmed_shards)
}
