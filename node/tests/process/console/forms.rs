//! Tests of two forms of the web console: the login, and the start of a run.

use std::collections::BTreeMap;

use quorus_proto::v1;
use reqwest::{RequestBuilder, Response, StatusCode, header};

use crate::{harness::*, security::logins};

/// A workflow whose runs wait for an approval.
pub const FAILOVER: &str = "api_version: quorus/v1
kind: Workflow
metadata: {name: failover, description: Moves the traffic to another region., labels: {team: platform}}
spec:
  input_schema:
    type: object
    required: [region, replicas]
    properties:
      region: {enum: [eu-west, us-east], title: Region to leave, description: Its traffic goes to the other one.}
      replicas: {type: integer, minimum: 1, title: Replicas, description: So many more take over.}
      dry_run: {type: boolean, title: Only say what would be done}
      tell: {type: array, items: {type: string}, title: People to tell}
  steps:
    - {id: check, set: \"${input.region}\"}
    - {id: drain, needs: [check], set: drained}
    - {id: promote, needs: [check], set: \"<script>alert(1)</script>\"}
    - {id: confirm, needs: [drain, promote], signal: {name: confirm}}
  output: \"${steps.promote.output}\"
";

/// A browser that keeps cookies.
#[derive(Clone)]
pub struct Browser {
    http: reqwest::Client,
    origin: String,
    cookies: BTreeMap<String, String>,
}

impl Browser {
    pub fn new(origin: String) -> Self {
        // The node's certificate does not contain the address, so the client can't verify it.
        let builder = quorus_node_base::net::http_client::builder().no_proxy().tls_danger_accept_invalid_certs(true);
        let http = builder.redirect(reqwest::redirect::Policy::none()).build().unwrap();
        Self { http, origin, cookies: BTreeMap::new() }
    }

    async fn send(&mut self, request: RequestBuilder) -> Response {
        let sent: Vec<_> = self.cookies.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let answer = request.header(header::COOKIE, sent.join("; ")).send().await.unwrap();
        for cookie in answer.headers().get_all(header::SET_COOKIE) {
            let text = cookie.to_str().unwrap();
            let (name, value) = text.split(';').next().unwrap().split_once('=').unwrap();
            if text.contains("Max-Age=0") {
                self.cookies.remove(name);
            } else {
                self.cookies.insert(name.to_owned(), value.to_owned());
            }
        }
        answer
    }

    /// Follows a link from a page of the console.
    pub async fn get(&mut self, page: &str) -> Response {
        let request = self.http.get(format!("{}/ui/{page}", self.origin)).header("sec-fetch-site", "same-origin");
        self.send(request.header(header::REFERER, format!("{}/ui/runs", self.origin))).await
    }

    /// Sends a form. `site` is the value of the header `Sec-Fetch-Site`.
    async fn post(&mut self, page: &str, site: &'static str, form: &str) -> Response {
        let request = self.http.post(format!("{}/ui/{page}", self.origin)).header("sec-fetch-site", site);
        self.send(request.body(form.to_owned())).await
    }
}

/// The address to which a response redirects.
pub fn leads_to(answer: &Response) -> &str {
    assert_eq!(answer.status(), StatusCode::SEE_OTHER);
    answer.headers()[header::LOCATION].to_str().unwrap()
}

/// A secure node whose console allows changes, with a run that waits.
pub async fn secure() -> Cluster {
    let (mut cluster, _) = Cluster::start_secure(1).await;
    cluster.set("QUORUS_CONSOLE", "write");
    assert!(cluster.stop(1));
    cluster.restart(1);
    cluster.ready().await;
    let client = cluster.secure_client();
    apply(&client, FAILOVER).await;
    begin(&client, "r").await;
    cluster
}

/// Starts a run of [`FAILOVER`].
pub async fn begin(client: &quorus_sdk::Client, run_id: &str) {
    let input = Some(v1::Payload { data: r#"{"region": "eu-west", "replicas": 2}"#.into(), encoding: "json".into() });
    let request = v1::StartRunRequest { workflow: "failover".into(), run_id: run_id.into(), input, ..Default::default() };
    client.start_run(request).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_opens_the_console_until_it_is_revoked() {
    let cluster = secure().await;
    let admin = cluster.local_admin();
    let id = "00000000000000c2";
    let operator = key(&admin, id, |key| key.roles = vec!["operator".into()]).await;
    cluster.knows(&operator).await;
    let mut browser = Browser::new(format!("https://{}", cluster.http_address(1)));

    let stranger = browser.get("run?id=r&tab=data").await;
    assert_eq!(stranger.status(), StatusCode::UNAUTHORIZED);
    let text = stranger.text().await.unwrap();
    assert!(text.contains(r#"name="next" value="run?id=r&amp;tab=data""#) && !text.contains("terminate"), "{text}");
    let cancel = "change=cancel&reason=a+test";
    assert_eq!(browser.post("run?id=r", "same-origin", cancel).await.status(), StatusCode::UNAUTHORIZED);

    let wrong = browser.post("login", "same-origin", "key=quorus_00000000000000c2_wrong&next=runs").await;
    assert_eq!(wrong.status(), StatusCode::UNAUTHORIZED);
    assert!(wrong.text().await.unwrap().contains("this cluster does not know the key"));
    let right = format!("key=+{operator}&next=run%3Fid%3Dr%26tab%3Ddata");
    assert_eq!(browser.post("login", "same-site", &right).await.status(), StatusCode::FORBIDDEN, "a page of another site has sent it");
    assert!(browser.cookies.is_empty());
    assert_eq!(leads_to(&browser.post("login", "same-origin", &right).await), "run?id=r&tab=data");

    let page = browser.get("run?id=r").await.text().await.unwrap();
    assert!(page.contains("terminate") && page.contains("key:program") && page.contains("Log out"), "{page}");
    assert_eq!(browser.post("run?id=r", "same-site", cancel).await.status(), StatusCode::FORBIDDEN);
    let known = browser.cookies.clone();
    assert_eq!(leads_to(&browser.post("login", "same-origin", "change=log_out").await), "./");
    assert!(browser.cookies.is_empty(), "{:?}", browser.cookies);

    browser.cookies = known;
    assert_eq!(browser.get("run?id=r").await.status(), StatusCode::OK);
    admin.revoke_credential(v1::RevokeCredentialRequest { credential: id.into(), ..Default::default() }).await.unwrap();
    eventually("the revoked key opens nothing", || {
        let mut browser = browser.clone();
        async move { (browser.get("run?id=r").await.status() == StatusCode::UNAUTHORIZED).then_some(()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs oidc"]
async fn people_log_in_at_a_real_issuer() {
    let folder = tempfile::tempdir().unwrap();
    let port = reserved_port();
    let _server = logins::serve(port, &folder.path().join("keys.json"), 0).await;
    let cluster = secure().await;
    logins::accept(&cluster.local_admin(), port, "quorus-cli").await;
    let mut browser = Browser::new(format!("https://{}", cluster.http_address(1)));
    eventually("the node knows the issuer", || async {
        let page = browser.http.get(format!("{}/ui/", browser.origin)).send().await.unwrap();
        page.text().await.unwrap().contains("Log in at corp").then_some(())
    })
    .await;

    let away = browser.get("login?issuer=corp&next=run%3Fid%3Dr").await;
    let back = logins::browse(leads_to(&away), "ada").await;
    let back = back.as_str().strip_prefix(&format!("{}/ui/", browser.origin)).unwrap().to_owned();
    assert_eq!(leads_to(&browser.get(&back).await), "run?id=r");
    let page = browser.get("run?id=r").await;
    assert_eq!(page.status(), StatusCode::OK);
    assert!(page.text().await.unwrap().contains("corp:ada@example.org"));

    // The page's script sends this request before the token expires. The issuer has added Ada to another group since
    // the login.
    let first = browser.cookies.clone();
    assert_eq!(browser.post("login", "same-origin", "change=renew").await.status(), StatusCode::NO_CONTENT);
    assert_ne!(browser.cookies["quorus-1"], first["quorus-1"]);
    assert!(browser.cookies["quorus-until"] > first["quorus-until"], "{:?}", browser.cookies);
    assert_eq!(browser.get("run?id=r").await.status(), StatusCode::OK);

    // The code from the issuer works only once, and only in the browser that began the login.
    browser.cookies.clear();
    let stolen = browser.get(&back).await;
    assert_eq!(stolen.status(), StatusCode::UNAUTHORIZED);
    assert!(browser.cookies.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_form_starts_one_run_and_loses_nothing() {
    let cluster = Cluster::start_with(1, &[("QUORUS_CONSOLE", "write")]).await;
    let client = cluster.client();
    apply(&client, FAILOVER).await;
    let mut browser = Browser::new(format!("http://{}", cluster.http_address(1)));
    let form = browser.get("start?workflow=failover&input.region=us-east").await.text().await.unwrap();
    assert!(form.contains(r#"value="us-east" selected"#), "{form}");
    let request = |page: &str| page.split(r#"name="request" value=""#).nth(1).unwrap().split('"').next().unwrap().to_owned();
    let fields = |request: &str, replicas: u32| format!("request={request}&input.region=us-east&input.replicas={replicas}&run_id=");

    let wrong = browser.post("start?workflow=failover", "same-origin", &fields(&request(&form), 0)).await;
    assert_eq!(wrong.status(), StatusCode::BAD_REQUEST);
    let wrong = wrong.text().await.unwrap();
    assert!(
        wrong.contains("minimum of 1") && wrong.contains(r#"value="us-east" selected"#) && request(&wrong) == request(&form),
        "{wrong}"
    );

    // The form is sent twice, as after a double click.
    let right = fields(&request(&form), 2);
    let first = browser.post("start?workflow=failover", "same-origin", &right).await;
    let second = browser.post("start?workflow=failover", "same-origin", &right).await;
    assert_eq!(leads_to(&first), leads_to(&second));
    assert_eq!(browser.get(leads_to(&first)).await.status(), StatusCode::OK);

    // The visitor returns to the form and sends it with another value.
    let other = browser.post("start?workflow=failover", "same-origin", &fields(&request(&form), 3)).await;
    assert_eq!(other.status(), StatusCode::CONFLICT);
    let other = request(&other.text().await.unwrap());
    let third = browser.post("start?workflow=failover", "same-origin", &fields(&other, 3)).await;
    assert_ne!(leads_to(&third), leads_to(&first));
}
