//! Reads answers of the query API of Prometheus
//! (<https://prometheus.io/docs/prometheus/latest/querying/api/>).
//!
//! | answer | what it means |
//! |---|---|
//! | 2xx with data | a value, or none; `warnings` say that the data is partial |
//! | 400 | the query is wrong, and repeating it can't help |
//! | 422 | the query can't be executed on the data that is there now, for example because two series match where one should |
//! | 503 | the query timed out or was aborted |
//! | another | it comes from a proxy in front of Prometheus |

use quorus_node_base::net::charset;
use serde::Deserialize;
use serde_json::Value;

use super::query::{QueryAnswer, QueryError};
use crate::executors::{answer::Reading, outgoing::Answer};

/// How many characters of an error or a warning are kept.
const MESSAGE_MAX: usize = 300;

#[derive(Debug, Default, Deserialize)]
struct Document {
    status: Option<String>,
    data: Option<Data>,
    error: Option<String>,
    warnings: Option<Vec<String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Data {
    result_type: String,
    result: Value,
}

/// Reads a number from an answer: a scalar, or a vector with one element. `mask` hides secrets. It is called before a text
/// is cut, because it would not recognise a part of a secret.
pub(super) fn read(answer: &Answer, mask: impl Fn(&str) -> String) -> Result<QueryAnswer, QueryError> {
    let json = answer.bytes().and_then(|bytes| charset::json(&answer.content_type(), bytes));
    let document: Option<Document> = json.ok().and_then(|json| serde_json::from_value(json).ok());
    let document = match document {
        Some(document) if (200..300).contains(&answer.status) && document.status.as_deref() == Some("success") => document,
        document => {
            let error = document.and_then(|document| document.error).filter(|error| !error.is_empty());
            let why = error.unwrap_or_else(|| said(answer));
            let why = format!("Prometheus answered {}: {}", answer.status, shortened(&mask(&why)));
            return Err(if answer.status == 400 { QueryError::wrong(why) } else { QueryError::Retryable(why) });
        }
    };
    let Data { result_type, result } = document.data.unwrap_or_default();
    let value = match result_type.as_str() {
        "scalar" => sample(&result).map(Some)?,
        "vector" => match result.as_array().map(Vec::as_slice) {
            Some([]) => None,
            Some([series]) if series.get("value").is_none() && series.get("histogram").is_some() => {
                let why = "the query gives a native histogram; a gate needs a number: take one out of it, for example with histogram_quantile(), \
                           histogram_avg() or histogram_count()";
                return Err(QueryError::wrong(why));
            }
            Some([series]) => sample(&series["value"]).map(Some)?,
            Some(several) => {
                let why = format!("the query gives {} series; a gate needs one: aggregate them, for example with sum()", several.len());
                return Err(QueryError::Retryable(why));
            }
            None => return Err(unreadable()),
        },
        "" => return Err(unreadable()),
        other => {
            let why = format!("the query gives a {other:?}; a gate needs a scalar or a vector with one element");
            return Err(QueryError::wrong(why));
        }
    };
    let warnings = document.warnings.iter().flatten().map(|warning| shortened(&mask(warning))).collect();
    Ok(QueryAnswer { value, warnings })
}

/// Reads a sample `[time, "value"]`. The value may be `NaN`, `+Inf` or `-Inf`.
fn sample(pair: &Value) -> Result<f64, QueryError> {
    let text = pair.get(1).and_then(Value::as_str).ok_or_else(unreadable)?;
    text.parse().map_err(|_| QueryError::Retryable(format!("Prometheus' value {text:?} is not a number")))
}

/// The body of an answer that has no error of Prometheus, for people.
fn said(answer: &Answer) -> String {
    match answer.read_body(Reading::Announced).map(|body| body.value) {
        Ok(Value::Null) => String::new(),
        Ok(Value::String(text)) => text,
        Ok(value) => value.to_string(),
        Err(why) => format!("the body {why}"),
    }
}

fn unreadable() -> QueryError {
    QueryError::Retryable("Prometheus' answer can't be read".to_owned())
}

fn shortened(text: &str) -> String {
    let text = text.trim();
    match text.char_indices().nth(MESSAGE_MAX) {
        Some((end, _)) => format!("{} [{} more bytes]", &text[..end], text.len() - end),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use reqwest::header::HeaderMap;
    use serde_json::json;

    use super::*;

    fn answered(status: u16, body: &str) -> Result<QueryAnswer, QueryError> {
        read(&Answer { status, headers: HeaderMap::new(), body: Ok(body.to_owned().into()), of_result: false }, |text| {
            text.replace("s3cret", "***")
        })
    }

    fn value(body: &str) -> Option<f64> {
        answered(200, body).unwrap().value
    }

    /// Returns the error message, and whether the error is final.
    fn refusal(status: u16, body: &str) -> (String, bool) {
        match answered(status, body).unwrap_err() {
            QueryError::Retryable(why) => (why, false),
            QueryError::Final(fault) => (fault.failure().message.clone(), true),
        }
    }

    fn vector(result: &str) -> String {
        format!(r#"{{"status":"success","data":{{"resultType":"vector","result":[{result}]}}}}"#)
    }

    #[test]
    fn recorded_answers_of_prometheus_are_read() {
        let series = |value: &str| format!(r#"{{"metric":{{"job":"api"}},"value":[1732490000.781,"{value}"]}}"#);
        assert_eq!(value(&vector(&series("0.0125"))), Some(0.0125));
        assert_eq!(value(&vector(&series("+Inf"))), Some(f64::INFINITY));
        assert!(value(&vector(&series("NaN"))).unwrap().is_nan());
        assert_eq!(value(&vector("")), None);
        assert_eq!(value(&format!("\u{feff}{}", vector(&series("2")))), Some(2.0));
        assert_eq!(value(r#"{"status":"success","data":{"resultType":"scalar","result":[1732490000.781,"42"]}}"#), Some(42.0));
        let (why, for_good) = refusal(200, &vector(&format!("{0},{0}", series("1"))));
        assert!(why.contains("2 series") && !for_good, "the next deployment may end that: {why}");
        let (why, for_good) = refusal(200, r#"{"status":"success","data":{"resultType":"matrix","result":[]}}"#);
        assert!(why.contains("\"matrix\"") && for_good, "{why}");
        for unreadable in ["", "{}", "[]", r#"{"status":"success"}"#, r#"{"status":"success","data":{"resultType":"vector"}}"#] {
            assert!(!refusal(200, unreadable).1, "{unreadable}");
        }
    }

    #[test]
    fn a_native_histogram_is_refused_with_what_helps() {
        let histogram = r#"{"metric":{},"histogram":[1732490000.781,{"count":"3","sum":"0.6","buckets":[[0,"0.125","0.25","3"]]}]}"#;
        let (why, for_good) = refusal(200, &vector(histogram));
        assert!(why.contains("native histogram") && why.contains("histogram_quantile()") && for_good, "{why}");
    }

    #[test]
    fn each_status_means_what_prometheus_documents() {
        let error = |kind: &str, text: &str| json!({"status": "error", "errorType": kind, "error": text}).to_string();
        let syntax = "invalid parameter \"query\": 1:5: parse error: unclosed left parenthesis";
        assert_eq!(refusal(400, &error("bad_data", syntax)), (format!("Prometheus answered 400: {syntax}"), true));
        let matching = "found duplicate series for the match group {} on the right hand-side of the operation";
        assert_eq!(refusal(422, &error("execution", matching)), (format!("Prometheus answered 422: {matching}"), false));
        assert_eq!(refusal(503, &error("timeout", "query timed out")), ("Prometheus answered 503: query timed out".to_owned(), false));
        assert_eq!(refusal(502, "bad gateway\n"), ("Prometheus answered 502: bad gateway".to_owned(), false));
        let long = refusal(500, &"x".repeat(1000)).0;
        assert_eq!(long, format!("Prometheus answered 500: {} [700 more bytes]", "x".repeat(MESSAGE_MAX)));
    }

    #[test]
    fn no_part_of_a_secret_stays_where_a_text_is_cut() {
        let why = refusal(401, &format!("{}s3cret and more", "x".repeat(MESSAGE_MAX - 3))).0;
        assert!(why.ends_with("x*** [9 more bytes]"), "{why}");
    }

    #[test]
    fn warnings_are_told_with_the_value() {
        let body = r#"{"status":"success","data":{"resultType":"scalar","result":[1.5,"1"]},"warnings":["store a is down"],"infos":["metric might not be a counter"]}"#;
        assert_eq!(answered(200, body).unwrap(), QueryAnswer { value: Some(1.0), warnings: vec!["store a is down".to_owned()] });
    }
}
