//! Converts an artifact with `git`. Unlike `quorus/git-checkout`, its folder has `.git`, as in Argo.

use serde_json::{Map, Value, json};

use super::Object;
use crate::argo::{Refusal, document::At, pod::plain, scope::Scope, template::number, text::Text};

/// Gives Git the login. The value of a Secret may end with a line break.
const LOGIN: &str = r#"!f() { printf '%s\n' "username=$(printf %s "$GIT_USER")" "password=$(printf %s "$GIT_PASSWORD")"; }; f"#;

pub(super) fn clone_of(git: &At<'_>, scope: &Scope<'_>) -> Result<Object, Refusal> {
    git.only("repo revision depth singleBranch branch fetch disableSubmodules usernameSecret passwordSecret insecureIgnoreHostKey")?;
    let (mut env, mut object) = (Map::new(), Object::default());
    let mut variable = |name: &str, at: &At<'_>| scope.text(at).map(|text| drop(env.insert(name.to_owned(), text.written())));
    variable("REPOSITORY", &git.need("repo")?)?;
    let depth = git.get("depth").map(|depth| number(scope, &depth)).transpose()?.filter(|depth| *depth > 0);
    let depth = depth.map(|depth| format!(" --depth {depth}")).unwrap_or_default();
    object.notes.extend(git.get("insecureIgnoreHostKey").map(|_| "`insecureIgnoreHostKey` is left out: it counts only with a key for SSH"));
    let (branches, names) = if git.is_true("singleBranch") {
        variable("BRANCH", &git.need("branch")?)?;
        (r#"--single-branch --branch "$BRANCH""#, "$BRANCH")
    } else {
        object.notes.extend(git.get("branch").map(|_| "`branch` is left out: Argo reads it only with `singleBranch`"));
        ("--no-single-branch", "*")
    };
    let mut lines =
        vec![format!(r#"git clone --quiet{depth} {branches} -- "$REPOSITORY" "$QUORUS_OUT/file""#), r#"cd "$QUORUS_OUT/file""#.to_owned()];
    // Argo also fetches the tags of other branches.
    lines.extend(git.is_true("singleBranch").then(|| format!("git fetch --quiet --tags{depth} origin")));
    for (number, refs) in git.list("fetch").iter().enumerate() {
        variable(&format!("FETCH_{number}"), refs)?;
        lines.push(format!(r#"git fetch --quiet --update-head-ok{depth} -- origin "$FETCH_{number}""#));
    }
    if let Some(revision) = git.get("revision") {
        variable("REVISION", &revision)?;
        lines.extend([
            r#"if [ -n "$REVISION" ]; then"#.to_owned(),
            format!(r#"  git fetch --quiet --update-head-ok origin "refs/heads/{names}:refs/heads/{names}""#),
            r#"  commit=$(git rev-parse --verify --quiet --end-of-options "$REVISION^{commit}") || { echo "error: there is no revision $REVISION" >&2; exit 1; }"#.to_owned(),
            r#"  git checkout --quiet --detach "$commit""#.to_owned(),
            "fi".to_owned(),
        ]);
    }
    lines.extend((!git.is_true("disableSubmodules")).then(|| "git submodule --quiet update --init --recursive".to_owned()));
    for (field, name) in [("usernameSecret", "GIT_USER"), ("passwordSecret", "GIT_PASSWORD")] {
        object.env.extend(git.get(field).map(|key| json!({"name": name, "valueFrom": {"secretKeyRef": plain(&key, scope)}})));
    }
    let login = [("GIT_CONFIG_COUNT", "1"), ("GIT_CONFIG_KEY_0", "credential.helper"), ("GIT_CONFIG_VALUE_0", LOGIN)];
    env.extend(login.into_iter().filter(|_| !object.env.is_empty()).map(|(name, value)| (name.to_owned(), value.into())));
    let command = Text::literal(lines.join("\n") + "\n").written();
    let with = [("command", command), ("stop_on_error", true.into()), ("env", Value::Object(env)), ("files", json!({"out": ["file"]}))];
    Ok(Object { with: with.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(), ..object })
}
