//! The service for the files of steps. A node that has the run checks the URL against it, and reads the storage.

use quorus_node_request::{
    admission::Admission,
    wire::{MESSAGE_BYTES_MAX, errors, errors::reason},
};
use quorus_node_service::{
    read_barrier,
    run_files::{Error, Part, RunFile},
    uid_of,
};
use quorus_proto::v1::{self, file_service_client::FileServiceClient, file_service_server::FileService};
use tonic::{Code, Request, Response, Status, transport::Channel};

use crate::{Api, Reply};

/// The largest part of a file in one answer, in bytes.
const PART_BYTES_MAX: u64 = 2 * 1024 * 1024;

fn client(channel: Channel) -> FileServiceClient<Channel> {
    FileServiceClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

#[quorus_macros::service]
impl FileService for Api {
    async fn get_file(&self, request: Request<v1::GetFileRequest>) -> Reply<v1::GetFileResponse> {
        let (request_context, message, _permit) = self.admit(request, Admission::read)?;
        let room = request_context.size_limit()?.half().bytes() as u64;
        let (shard, group) = self.context.shard_of(&message.namespace, &message.run_id)?;
        let Some(group) = group else {
            let ask = |channel, request| async { client(channel).get_file(request).await };
            return self.context.relay(shard, &request_context, &message, ask).await;
        };
        read_barrier(&group, &request_context).await?;
        let uid = uid_of(&self.context.store(shard), &message.namespace, &message.run_id, &message.run_uid)?;
        let file = RunFile::of(&message.url, &message.namespace, &uid.to_string()).map_err(refusal)?;
        let asked = if message.max_bytes == 0 { u64::MAX } else { message.max_bytes.into() };
        let read = self.context.files.read(file, message.offset, asked.min(room).min(PART_BYTES_MAX));
        let Part { data, size } = read.await.map_err(refusal)?;
        Ok(Response::new(v1::GetFileResponse { data, size }))
    }
}

fn refusal(error: Error) -> Status {
    match error {
        Error::NotFound(message) => errors::status(Code::NotFound, reason::FILE_NOT_FOUND, message),
        Error::NotReadable(message) => errors::status(Code::FailedPrecondition, reason::STORAGE_NOT_READABLE, message),
    }
}
