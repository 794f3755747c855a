use serde_json::json;

use super::Syntax;
use crate::tests::builtin::{gate_query, http_url};

/// Compares URLs: the template, the value of `input.v`, and the result. `input.base` is `https://h/api`.
fn check(table: &[(&str, &str, &str)]) {
    for (template, value, expected) in table {
        assert_eq!(rendered(Syntax::Url, template, value).as_deref(), Ok(*expected), "{template} with {value:?}");
    }
}

fn rendered(syntax: Syntax, template: &str, value: &str) -> Result<String, String> {
    let input = json!({"v": value, "base": "https://h/api"});
    match syntax {
        Syntax::Url => http_url(template, input),
        Syntax::PromQl => gate_query(template, input),
    }
}

#[test]
fn a_parameter_arrives_as_it_was() {
    check(&[
        ("https://h/?who=${input.v}&n=1", "R&D", "https://h/?who=R%26D&n=1"),
        ("${input.base}?who=${input.v}", "a+b c#ü=\n", "https://h/api?who=a%2Bb%20c%23%C3%BC%3D%0A"),
        ("https://h/?who=${input.v}", "50%25", "https://h/?who=50%2525"),
        ("https://h/?q=is:${input.v}", "&admin=1", "https://h/?q=is:%26admin%3D1"),
        ("https://h/?filter[${input.v}]=1", "a&b=", "https://h/?filter[a%26b%3D]=1"),
        ("${input.base + '?a=1'}&b=${input.v}", "x&y", "https://h/api?a=1&b=x%26y"),
        ("https://h/?back=${input.base}/${input.v}", "..", "https://h/?back=https%3A%2F%2Fh%2Fapi/.."),
    ]);
}

#[test]
fn a_value_can_not_end_the_path() {
    check(&[
        ("https://h/b/${input.v}/lock", "fix#12", "https://h/b/fix%2312/lock"),
        ("https://h/b/${input.v}", "?all=1", "https://h/b/%3Fall=1"),
        ("https://h/b/user-${input.v}", "?all=1", "https://h/b/user-%3Fall=1"),
        ("${input.base}${input.v}/lock", "/a?b", "https://h/api/a%3Fb/lock"),
        ("https://h/b/${input.v}", "..\\a\tb 100% ", "https://h/b/..%5Ca%09b%20100%25%20"),
        ("https://h/b/${input.v}", "v1.2\n", "https://h/b/v1.2"),
        ("https://h/b/../${input.v}", "a..b/.c", "https://h/b/../a..b/.c"),
    ]);
}

#[test]
fn a_value_that_leads_to_another_path_or_host_is_refused() {
    let table = [
        ("https://h/b/${input.v}/lock", "../users/7", "another path"),
        ("https://h/b/${input.v}/lock", ".", "another path"),
        ("https://h/b/${input.v}?a=1", "a/%2E%2e", "another path"),
        ("https://h/b/${input.v}", "..;/x", "another path"),
        ("https://h/b/${input.v}", "..\n", "another path"),
        ("https://h/b/${input.v}${input.v}/x", ".", "another path"),
        ("${input.base}${input.v}", "/../x?a=1", "another path"),
        ("https://${input.v}.example.org/", "other.test/", "another host"),
        ("https://example.org:${input.v}/", "1@other.test", "another host"),
    ];
    for (template, value, why) in table {
        let error = rendered(Syntax::Url, template, value).unwrap_err();
        assert!(error.starts_with("`input.v`: ") && error.contains(why), "{template} with {value:?}: {error}");
    }
}

#[test]
fn larger_parts_of_an_address_stay_as_they_are() {
    check(&[
        ("${input.v}", "https://h/a/../b?c=d%20e&f#g", "https://h/a/../b?c=d%20e&f#g"),
        ("${input.v}/x", "https://me:pw@h:8/a", "https://me:pw@h:8/a/x"),
        ("https://${input.v}/x", "h:8/a", "https://h:8/a/x"),
        ("https://${input.v}.example.org/", "eu-1", "https://eu-1.example.org/"),
        ("https://me:${input.v}@h/", "/p@ss#", "https://me:%2Fp%40ss%23@h/"),
        ("${input.base}/${input.v}/raw", "a/b:c@d/group%2Fproject", "https://h/api/a/b:c@d/group%2Fproject/raw"),
        ("${input.base}${input.v}", "/jobs/7?a=1&b=%20", "https://h/api/jobs/7?a=1&b=%20"),
        ("https://h${input.v}", "/jobs/7?a=1", "https://h/jobs/7?a=1"),
        ("https://h/items${input.v}", "?a=1&b=2", "https://h/items?a=1&b=2"),
        ("https://h/?${input.v}&n=1", "a=1+2&b=%20#", "https://h/?a=1+2&b=%20%23&n=1"),
        ("https://h/?n=1&${input.v}", "a=1&b=2", "https://h/?n=1&a=1&b=2"),
    ]);
}

#[test]
fn what_the_expression_encodes_or_adds_is_kept() {
    check(&[
        ("https://h/?q=${url.encode(input.v)}", "R&D 1%", "https://h/?q=R%26D%201%25"),
        ("https://h/?q=${url.decode(input.v)}", "R%26D", "https://h/?q=R%26D"),
        ("https://h/${url.encode(input.v)}/x", "../a%2F", "https://h/..%2Fa%252F/x"),
        ("https://h/?q=${input.v + '%20b'}", "a&", "https://h/?q=a%26%20b"),
        ("https://h/?a=1${input.v == '' ? '' : '&b=' + input.v}", "2", "https://h/?a=1&b=2"),
        ("https://h/${'items?page=' + input.v}", "2", "https://h/items?page=2"),
    ]);
}

#[test]
fn a_value_stays_within_its_quotes_in_promql() {
    let table = [
        (r#"up{job="${input.v}"}"#, r#"a"} or vector(0) #"#, r#"up{job="a\"} or vector(0) #"}"#),
        (r#"up{job=~"${input.v}"}"#, r#"a\\.b\"'"#, r#"up{job=~"a\\.b\"'"}"#),
        (r"up{job='${input.v}'}", r"it's\", r"up{job='it\'s\\'}"),
        ("# it's\nup{${input.v}}", r#"job="a'""#, "# it's\nup{job=\"a'\"}"),
    ];
    for (template, value, expected) in table {
        assert_eq!(rendered(Syntax::PromQl, template, value).as_deref(), Ok(expected));
    }
    assert!(rendered(Syntax::PromQl, "up{job=`${input.v}`}", "a`b").unwrap_err().contains("backticks"));
}
