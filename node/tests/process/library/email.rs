//! Tests `quorus/email` with the SMTP server aiosmtpd.

use std::{fs, process::Command};

use quorus_proto::v1::RunStatus;
use serde_json::{Value, json};

use super::{ODD, PASSWORD, SECRET, Site, certificate, server, with};
use crate::harness::reserved_port;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs curl, smtp"]
async fn an_email_arrives_as_it_was_written_and_only_at_its_recipients() {
    let dir = tempfile::tempdir().unwrap();
    let (port, plain_port, mailbox) = (reserved_port(), reserved_port(), dir.path().join("mailbox"));
    let pems = certificate(dir.path());
    // Only the Python of the system has Debian's packages.
    let mut command = Command::new("/usr/bin/python3");
    command.args(["-c", include_str!("smtp.py"), &port.to_string(), &plain_port.to_string()]).args(&pems).arg(PASSWORD).arg(&mailbox);
    let _server = server(&mut command, port).await;
    let site = Site::start(&[("CURL_CA_BUNDLE", &pems[0])]).await;
    let received = || fs::read_to_string(&mailbox).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect::<Vec<Value>>();

    let to = ["-o'neil@example.org", "$HOME+`id`@example.org"];
    let mail = json!({"server": format!("smtp://127.0.0.1:{port}"), "user": "ann", "password": SECRET,
        "from": "-ann@example.org", "to": to, "subject": "Done", "text": ""});
    let long = "é".repeat(20_000) + "\n";
    let cases = [(ODD, ODD), ("--help $(echo a) \"b\"", &long), (" =?UTF-8?B?YQ==?= ", ".\n"), (" a ", "\n"), ("", "")];
    for (subject, text) in cases {
        site.output("email", &with(&mail, &json!({"subject": subject, "text": text}))).await;
        let last = received().pop().unwrap();
        assert_eq!((&last["from"], &last["to"]), (&mail["from"], &mail["to"]));
        assert_eq!(
            (&last["headers"]["Subject"], &last["text"]),
            (&json!(subject.lines().collect::<Vec<_>>().join(" ")), &json!(text.replace('\n', "\r\n")))
        );
        assert_eq!(last["headers"]["To"], to.join(", "));
        assert_eq!(last["headers"].as_object().unwrap().len(), 8, "{last}");
    }

    let plain = with(&mail, &json!({"server": format!("smtp://127.0.0.1:{plain_port}"), "user": "", "password": ""}));
    site.fails("email", &plain, "STARTTLS").await;
    site.fails("email", &with(&mail, &json!({"password": "wrong\nversion\n"})), r#"ExitCode "MailLogin""#).await;
    site.fails("email", &with(&mail, &json!({"to": ["a@example.org\nBcc: b@example.org"]})), "to[0]").await;
    assert_eq!(received().len(), cases.len());
    site.output("email", &with(&plain, &json!({"tls": false}))).await;
    assert_eq!(received().len(), cases.len() + 1);

    // The recipients, the failure, and who gets the mail.
    for (to, failure, reached) in [
        (json!(["a@b.test", "gone@b.test", "c@b.test"]), Some("MailPartlySent"), json!([["a@b.test", "c@b.test"]])),
        (json!(["gone@b.test"]), Some("MailRefused"), json!([])),
        (json!(["a@b.test", "busy@b.test"]), None, json!([["a@b.test", "busy@b.test"]])),
    ] {
        let (before, status) = (received().len(), if failure.is_some() { RunStatus::Failed } else { RunStatus::Succeeded });
        let told = super::told(&site.retried("email", &with(&mail, &json!({"to": to})), status).await);
        assert!(failure.is_none_or(|kind| told.contains(kind) && told.contains("gone@b.test (550 no")), "{told}");
        assert_eq!(received()[before..].iter().map(|mail| mail["to"].clone()).collect::<Value>(), reached);
    }
}
