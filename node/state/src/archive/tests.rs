//! Tests of archives in object storages that don't behave like Amazon's usually does.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::{BufMut, Bytes};
use object_store::{
    ClientOptions,
    aws::AmazonS3Builder,
    client::{HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpResponseBody, HttpService},
    path::Path,
};
use parking_lot::Mutex;
use quorus_proto::log;
use tonic::codegen::http::Response;

use super::{files::encode_json, *};
use crate::{codec::encode_named, formats::Format, store::key::Family};

/// A bucket in memory, in place of the HTTP client. Each request takes 10 ms. It can't delete many files at once.
#[derive(Clone, Debug, Default)]
struct Bucket(Arc<Mutex<Content>>);

#[derive(Debug, Default)]
struct Content {
    files: BTreeMap<String, Bytes>,
    /// True if a write replaces a file in spite of `If-None-Match`, as in MinIO 2024.02.
    ignores_conditions: bool,
    /// True if a write without a checksum is refused, as with Object Lock.
    needs_checksums: bool,
    /// How many of the next writes are answered with 409, and not carried out.
    conflicts: usize,
}

impl Content {
    fn answer(&mut self, request: &HttpRequest, body: Bytes) -> (u16, Bytes) {
        let name = request.uri().path().trim_start_matches("/bucket").trim_start_matches('/').to_owned();
        let has = |header: &str| request.headers().contains_key(header);
        let status = match request.method().as_str() {
            "PUT" if self.conflicts > 0 => {
                self.conflicts -= 1;
                409
            }
            "PUT" if self.needs_checksums && !has("x-amz-checksum-sha256") => 400,
            "PUT" if has("if-none-match") && !self.ignores_conditions && self.files.contains_key(&name) => 412,
            "PUT" => {
                self.files.insert(name, body);
                200
            }
            "DELETE" => {
                self.files.remove(&name);
                204
            }
            "GET" if name.is_empty() => return (200, self.list(request.uri().query().unwrap())),
            "GET" => return self.files.get(&name).map_or((404, Bytes::new()), |content| (200, content.clone())),
            _ => 400,
        };
        (status, Bytes::new())
    }

    fn list(&self, query: &str) -> Bytes {
        let prefix = query.split('&').find_map(|pair| pair.strip_prefix("prefix=")).unwrap_or_default().replace("%2F", "/");
        let entry = |name: &String| {
            format!("<Contents><Key>{name}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>")
        };
        let entries: Vec<String> = self.files.keys().filter(|name| name.starts_with(&prefix)).map(entry).collect();
        format!("<ListBucketResult>{}</ListBucketResult>", entries.concat()).into()
    }
}

#[tonic::async_trait]
impl HttpService for Bucket {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let body = std::mem::replace(request.body_mut(), Bytes::new().into());
        let body = HttpResponseBody::new(body).bytes().await?;
        tokio::time::sleep(Duration::from_millis(10)).await;
        let (status, body) = self.0.lock().answer(&request, body);
        let response = Response::builder().status(status).header("etag", "\"1\"").header("content-length", body.len());
        Ok(response.body(body.into()).unwrap())
    }
}

impl HttpConnector for Bucket {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

fn open(content: Content) -> (Bucket, Archive) {
    let bucket = Bucket(Arc::new(Mutex::new(content)));
    let builder = AmazonS3Builder::new().with_access_key_id("id").with_secret_access_key("secret").with_http_connector(bucket.clone());
    let store = quorus_storage::s3::build(builder, "bucket").unwrap();
    (bucket, Archive::new(Arc::new(store), Path::from("prefix"), "s3://bucket/prefix"))
}

fn ignoring() -> Archive {
    open(Content { ignores_conditions: true, ..Content::default() }).1
}

fn cluster(id: &str) -> ClusterFile {
    ClusterFile { cluster_id: id.to_owned(), format: 3, shards: 1, began: 1 }
}

/// Writes a copy of group 0 that has only the row of the cluster.
async fn write_copy(archive: &Archive, cluster_id: &str, index: u64, mark: Mark) {
    let value = encode_named(&log::Cluster { cluster_id: cluster_id.to_owned(), ..log::Cluster::default() }, Format::V3);
    let mut rows: Vec<u8> = Vec::new();
    rows.put_u32(1);
    rows.put_u32(u32::try_from(value.len()).unwrap());
    rows.put_u8(Family::Cluster as u8);
    rows.put_slice(&value);
    let done = CopyFile { term: 1, index, mark, time_ms: 1, parts: vec![PartFile::of(&rows)], rows_sha256: String::new() };
    let copy = CopyName { index, mark, shard_count: 1 };
    archive.create(&copy.part(0, 0), rows.into()).await.unwrap();
    archive.create(&copy.done(0), encode_json(&done)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_write_that_meets_a_conflict_is_repeated_or_fails() {
    let (bucket, archive) = open(Content { conflicts: 1, ..Content::default() });
    assert!(archive.create("a", Bytes::from_static(b"first")).await.unwrap());
    assert_eq!(archive.read("a").await.unwrap(), "first");
    assert!(archive.create("a", Bytes::from_static(b"first")).await.unwrap(), "the file has this content");
    assert!(!archive.create("a", Bytes::from_static(b"second")).await.unwrap());
    bucket.0.lock().conflicts = usize::MAX;
    assert!(matches!(archive.create("b", Bytes::new()).await, Err(ArchiveError::Store { action: "write", .. })));
}

#[tokio::test(start_paused = true)]
async fn a_storage_may_need_checksums_and_lack_bulk_deletes() {
    let (bucket, archive) = open(Content { needs_checksums: true, ..Content::default() });
    archive.try_out(7).await.unwrap();
    assert!(bucket.0.lock().files.is_empty());
}

#[tokio::test(start_paused = true)]
async fn one_of_two_clusters_gets_a_place_although_conditions_are_ignored() {
    for ids in [["a", "b"], ["b", "a"]] {
        for delay in (0..100).step_by(5) {
            let archive = ignoring();
            let later = async {
                tokio::time::sleep(Duration::from_millis(delay)).await;
                archive.begin(cluster(ids[1])).await
            };
            let (first, second) = tokio::join!(archive.begin(cluster(ids[0])), later);
            let got_it = |(id, result): (&str, Result<ClusterFile, ArchiveError>)| match result {
                Ok(owner) => (owner.cluster_id == id).then_some(owner),
                Err(ArchiveError::Claimed { .. }) => None,
                Err(error) => panic!("{error}"),
            };
            let owners: Vec<ClusterFile> = ids.into_iter().zip([first, second]).filter_map(got_it).collect();
            assert_eq!(owners, [archive.cluster().await.unwrap().unwrap()], "{ids:?} with {delay} ms between them");
            assert_eq!(archive.list("", None).await.unwrap(), ["cluster.json"], "no claim is left");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_claim_that_was_left_stops_only_other_clusters() {
    let archive = ignoring();
    archive.create("claims/b-0", Bytes::new()).await.unwrap();
    let error = archive.begin(cluster("a")).await.unwrap_err().to_string();
    assert!(error.contains("claims/b-0"), "{error}");
    assert_eq!(archive.begin(cluster("b")).await.unwrap(), cluster("b"));
    assert_eq!(archive.list("", None).await.unwrap(), ["cluster.json"]);
}

#[tokio::test(start_paused = true)]
async fn a_claim_that_was_left_an_hour_ago_stops_nobody() {
    let archive = ignoring();
    archive.create("claims/a-0", Bytes::new()).await.unwrap();
    let later = ClusterFile { began: 3_600_000, ..cluster("b") };
    assert_eq!(archive.begin(later.clone()).await.unwrap(), later);
    assert_eq!(archive.list("", None).await.unwrap(), ["cluster.json"]);
}

#[tokio::test(start_paused = true)]
async fn one_copy_of_another_cluster_is_found_between_the_own_ones() {
    // Among few copies it is in order. Among many, it is too late for its index.
    for (own, mark) in [(30, 155), (100, 555)] {
        let archive = ignoring();
        for number in 1..=own {
            write_copy(&archive, "a", number * 10, number * 10).await;
        }
        archive.check_unmixed(&cluster("a")).await.unwrap();
        write_copy(&archive, "b", 155, mark).await;
        assert!(matches!(archive.check_unmixed(&cluster("a")).await, Err(ArchiveError::Mixed { .. })), "{own} copies");
    }
}

#[tokio::test(start_paused = true)]
async fn files_of_another_cluster_are_found() {
    let archive = ignoring();
    write_copy(&archive, "a", 20, 100).await;
    assert!(matches!(archive.begin(cluster("b")).await, Err(ArchiveError::Mixed { .. })), "only cluster.json was deleted");
    assert_eq!(archive.begin(cluster("a")).await.unwrap(), cluster("a"));
    archive.check_unmixed(&cluster("a")).await.unwrap();
    write_copy(&archive, "b", 10, 200).await;
    write_copy(&archive, "b", 30, 300).await;
    for (owner, expected) in [("a", "b"), ("b", "a")] {
        let error = archive.check_unmixed(&cluster(owner)).await.unwrap_err();
        assert!(matches!(&error, ArchiveError::Mixed { other, .. } if other == expected), "{error}");
    }
    archive.delete(&CopyName { index: 20, mark: 100, shard_count: 1 }.part(0, 0)).await.unwrap();
    archive.check_unmixed(&cluster("b")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_first_restore_stays_recorded_although_conditions_are_ignored() {
    let archive = ignoring();
    let by = |id: &str| SupersededFile { by: id.to_owned(), time_ms: 1 };
    assert!(archive.supersede(&by("a")).await.unwrap());
    assert!(!archive.supersede(&by("b")).await.unwrap());
    assert_eq!(archive.superseded().await.unwrap(), Some(by("a")));
}
