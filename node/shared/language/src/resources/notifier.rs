//! Checks the fields of a notifier. The command line does so before it sends a notifier, and a node
//! before it stores one.

use std::ops::Range;

use quorus_proto::v1::{
    HttpReceiver, Notifier, NotifierEvent, NotifierGrouping, PagerDutyReceiver, SlackReceiver, notifier_receiver::Receiver,
};
use quorus_rules::{is_name, violation};

use crate::resources::run_match::compile_match;

/// The variables that the condition in `match` can use.
pub const NOTIFIER_ROOTS: &[&str] = &["run"];

/// Returns all mistakes in a notifier, each as the name of the field and what is wrong with it.
pub fn notifier_problems(notifier: &Notifier) -> Vec<(String, String)> {
    let mut problems = Vec::new();
    let mut must = |ok: bool, field: &str, what: &str| problems.extend(violation(ok, field, what));
    let metadata = notifier.metadata.clone().unwrap_or_default();
    must(is_name(&metadata.name), "metadata.name", "must have 1 to 200 letters, digits, `.`, `_`, `-` or `:`");
    must(
        metadata.namespace.is_empty(),
        "metadata.namespace",
        "must be empty: a notifier belongs to the whole cluster; `match` can check `run.namespace`",
    );
    let spec = notifier.spec.clone().unwrap_or_default();
    must(!spec.on.is_empty(), "spec.on", "is required: which events should be reported? For example `[failed, needs_attention]`");
    for (index, event) in spec.on.iter().enumerate() {
        let is_known = NotifierEvent::try_from(*event).is_ok_and(|event| event != NotifierEvent::Unspecified);
        must(is_known, &format!("spec.on[{index}]"), "is not one that this version knows");
    }
    if !spec.r#match.is_empty()
        && let Err(problem) = compile_match(&spec.r#match)
    {
        must(false, "spec.match", &problem);
    }
    must(!spec.to.is_empty(), "spec.to", "is required: who gets the messages?");
    for (index, receiver) in spec.to.iter().enumerate() {
        let path = format!("spec.to[{index}]");
        match &receiver.receiver {
            Some(receiver) => problems_of_receiver(&path, receiver, &mut must),
            None => must(false, &path, "must have exactly one of `pagerduty`, `slack` and `http`"),
        }
    }
    must(spec.link.is_empty() || is_url(&spec.link), "spec.link", NO_URL);
    must(NotifierGrouping::try_from(spec.group_by).is_ok(), "spec.group_by", "is not one that this version knows");
    problems
}

const NO_URL: &str = "must begin with https:// or http://";

fn problems_of_receiver(path: &str, receiver: &Receiver, must: &mut impl FnMut(bool, &str, &str)) {
    let mut check_text = |field: &str, text: &str| {
        if let Err(why) = secrets_in(text) {
            must(false, &format!("{path}.{field}"), &why);
        }
    };
    match receiver {
        Receiver::Pagerduty(PagerDutyReceiver { key, url }) => {
            check_text("pagerduty.key", key);
            check_text("pagerduty.url", url);
            must(is_secret(key), &format!("{path}.pagerduty.key"), NO_SECRET);
            must(url.is_empty() || is_url(url), &format!("{path}.pagerduty.url"), NO_URL);
        }
        Receiver::Slack(SlackReceiver { url, channel, token }) => {
            check_text("slack.url", url);
            check_text("slack.channel", channel);
            check_text("slack.token", token);
            let is_webhook = channel.is_empty() && token.is_empty();
            must(
                !is_webhook || !url.is_empty(),
                &format!("{path}.slack"),
                "needs the `url` of an incoming webhook, or `channel` and `token`",
            );
            must(url.is_empty() || is_url(url), &format!("{path}.slack.url"), NO_URL);
            must(is_webhook || !channel.is_empty(), &format!("{path}.slack.channel"), "is required beside `token`");
            must(is_webhook || is_secret(token), &format!("{path}.slack.token"), NO_SECRET);
        }
        Receiver::Http(HttpReceiver { url, headers }) => {
            check_text("http.url", url);
            headers.iter().for_each(|(name, value)| check_text(&format!("http.headers.{name}"), value));
            must(is_url(url), &format!("{path}.http.url"), NO_URL);
        }
    }
}

const NO_SECRET: &str = "must be a secret, as `${secrets.NAME}`: everybody who may list notifiers can read this field";

/// True if the text is a single reference to a secret.
fn is_secret(text: &str) -> bool {
    secrets_in(text).is_ok_and(|found| matches!(found.as_slice(), [(range, _)] if range.len() == text.len()))
}

/// True if the text can be a URL. If it begins with a secret, this is only known when the secret is read.
fn is_url(text: &str) -> bool {
    ["https://", "http://", "${"].iter().any(|begin| text.starts_with(begin))
}

/// Finds references to secrets in a text, such as `${secrets.NAME}`. Returns their byte ranges and names.
///
/// # Errors
/// Returns what is wrong with the text.
pub fn secrets_in(text: &str) -> Result<Vec<(Range<usize>, &str)>, String> {
    let mut found = Vec::new();
    let mut at = 0;
    while let Some(begin) = text[at..].find("${").map(|begin| at + begin) {
        let Some(length) = text[begin..].find('}') else { return Err("has `${` without `}`".to_owned()) };
        let source = text[begin + 2..begin + length].trim();
        let is_word = |name: &&str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-'));
        let Some(name) = source.strip_prefix("secrets.").filter(is_word) else {
            return Err(format!("has `{source}` in braces, but only secrets are allowed there, as `${{secrets.NAME}}`"));
        };
        at = begin + length + 1;
        found.push((begin..at, name));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mistakes(spec: &str) -> Vec<String> {
        let text = format!("api_version: quorus/v1\nkind: Notifier\nmetadata: {{name: payments}}\nspec: {spec}\n");
        let notifier: Notifier = crate::read_resource(&text, "n.yaml", "Notifier").unwrap();
        notifier_problems(&notifier).into_iter().map(|(field, _)| field).collect()
    }

    #[test]
    fn a_notifier_needs_events_and_valid_receivers() {
        let good = "{on: [failed, late], match: \"run.labels.team == 'payments'\", to: [{pagerduty: {key: '${secrets.pd}'}}, \
                    {slack: {channel: '#payments', token: '${secrets.slack}'}}, {slack: {url: '${secrets.webhook}'}}, \
                    {http: {url: 'https://hooks.example.org/${secrets.path}', headers: {authorization: 'Bearer ${secrets.token}'}}}]}";
        assert_eq!(mistakes(good), [""; 0]);
        assert_eq!(mistakes("{}"), ["spec.on", "spec.to"]);
        assert_eq!(mistakes("{on: [failed], match: 'steps.a', to: [{}]}"), ["spec.match", "spec.to[0]"]);
        assert_eq!(mistakes("{on: [failed], match: \"run.namspace == 'shop'\", to: [{slack: {url: '${secrets.a}'}}]}"), ["spec.match"]);
        let to = |receiver: &str| mistakes(&format!("{{on: [failed], to: [{receiver}]}}"));
        assert_eq!(to("{pagerduty: {key: R0UT1NG}}"), ["spec.to[0].pagerduty.key"]);
        assert_eq!(to("{slack: {}}"), ["spec.to[0].slack"]);
        assert_eq!(to("{slack: {channel: '#a'}}"), ["spec.to[0].slack.token"]);
        assert_eq!(
            to("{http: {url: 'hooks.example.org', headers: {a: '${input.b}'}}}"),
            ["spec.to[0].http.headers.a", "spec.to[0].http.url"]
        );
    }

    #[test]
    fn secrets_are_found_with_their_positions() {
        assert_eq!(secrets_in("Bearer ${secrets.a} ${ secrets.b-2 }"), Ok(vec![(7..19, "a"), (20..36, "b-2")]));
        assert_eq!(secrets_in("none"), Ok(Vec::new()));
        for text in ["${secrets.a", "${secrets.}", "${input.a}", "${secrets.a.b}"] {
            assert!(secrets_in(text).is_err(), "{text}");
        }
    }
}
