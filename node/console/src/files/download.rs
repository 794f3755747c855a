//! Delivers a file of a step, part by part.
//!
//! Invariant: the last part is sent only if the hash of all parts is right. Otherwise the answer ends before its
//! `Content-Length`, and browsers discard it.

use axum::{
    body::{Body, Bytes},
    http::header,
    response::{IntoResponse, Response},
};
use data_encoding::HEXLOWER;
use futures::{StreamExt as _, stream};
use quorus_proto::v1;
use sha2::{Digest, Sha256};
use tonic::Status;

use crate::{answer::Refusal, calls::Calls, params::Params, visitor::Visitor};

/// If a browser ever shows a file as a document, this gives it another origin than the console's, and no scripts.
const POLICY: &str = "default-src 'none'; sandbox; frame-ancestors 'none'";

/// Reads a file from its beginning, and verifies it at its end.
pub(super) struct Reader {
    api: Calls,
    request: v1::GetFileRequest,
    expected: String,
    hash: Sha256,
    /// The size of the file, from the first part on.
    size: Option<u64>,
}

impl Reader {
    /// `address` has the run as `id` and `uid`, and the `url` and the `sha256` of the file.
    pub(super) fn new(api: &Calls, address: &Params) -> Self {
        let [run_id, run_uid, url, expected] = ["id", "uid", "url", "sha256"].map(|name| address.get(name).to_owned());
        let request = v1::GetFileRequest { namespace: address.namespace().to_owned(), run_id, run_uid, url, ..Default::default() };
        Self { api: api.clone(), request, expected, hash: Sha256::new(), size: None }
    }

    fn has_ended(&self) -> bool {
        self.size.is_some_and(|size| self.request.offset >= size)
    }

    /// The next part. With 0 for `max_bytes`, it is as large as the API allows.
    pub(super) async fn next(&mut self, max_bytes: u32) -> Result<v1::GetFileResponse, Status> {
        let part = self.api.files().get_file(v1::GetFileRequest { max_bytes, ..self.request.clone() }).await?.into_inner();
        self.request.offset += part.data.len() as u64;
        self.hash.update(&part.data);
        let has_changed = *self.size.get_or_insert(part.size) != part.size || (part.data.is_empty() && !self.has_ended());
        if has_changed || (self.has_ended() && !HEXLOWER.encode(&self.hash.clone().finalize()).eq_ignore_ascii_case(&self.expected)) {
            return Err(Status::failed_precondition("the storage has other bytes than the step has stored: their SHA-256 differs"));
        }
        Ok(part)
    }
}

/// Responds with a file as an attachment. With the parameter `inline`, a picture gets its media type instead.
pub(crate) async fn download(visitor: Visitor, params: Params) -> Result<Response, Refusal> {
    let mut reader = Reader::new(&visitor.api, &params);
    let first = reader.next(0).await?;
    let picture = picture_type(&first.data).filter(|_| !params.get("inline").is_empty());
    let name = file_name(params.get("url").rsplit('/').next().unwrap_or_default());
    let headers = [
        (header::CONTENT_TYPE, picture.unwrap_or("application/octet-stream").to_owned()),
        (header::CONTENT_DISPOSITION, format!("{}; {name}", if picture.is_some() { "inline" } else { "attachment" })),
        (header::CONTENT_LENGTH, first.size.to_string()),
        (header::CONTENT_SECURITY_POLICY, POLICY.to_owned()),
        (header::HeaderName::from_static("cross-origin-resource-policy"), "same-origin".to_owned()),
    ];
    let rest = stream::try_unfold(reader, next_part);
    Ok((headers, Body::from_stream(stream::iter([Ok(first.data)]).chain(rest))).into_response())
}

async fn next_part(mut reader: Reader) -> Result<Option<(Bytes, Reader)>, Status> {
    if reader.has_ended() {
        return Ok(None);
    }
    let part = reader.next(0).await?;
    Ok(Some((part.data, reader)))
}

/// The media type of a picture that begins with these bytes. SVG is left out, because it can have scripts.
pub(super) fn picture_type(first: &[u8]) -> Option<&'static str> {
    match first {
        [0x89, b'P', b'N', b'G', b'\r', b'\n', 0x1a, b'\n', ..] => Some("image/png"),
        [0xff, 0xd8, 0xff, ..] => Some("image/jpeg"),
        [b'G', b'I', b'F', b'8', b'7' | b'9', b'a', ..] => Some("image/gif"),
        [b'R', b'I', b'F', b'F', _, _, _, _, b'W', b'E', b'B', b'P', ..] => Some("image/webp"),
        _ => None,
    }
}

/// The name in a `Content-Disposition`. Characters that could hide its ending, such as direction marks, are replaced.
fn file_name(name: &str) -> String {
    let name = name.replace(|character: char| !character.is_alphanumeric() && !"._-+,=@()".contains(character), "_");
    let ascii = name.replace(|character: char| !character.is_ascii(), "_");
    format!("filename=\"{ascii}\"; filename*=UTF-8''{}", form_urlencoded::byte_serialize(name.as_bytes()).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_keeps_its_letters_and_nothing_that_misleads() {
        assert_eq!(file_name("ü \"\u{202e}.txt"), "filename=\"____.txt\"; filename*=UTF-8''%C3%BC___.txt");
    }
}
