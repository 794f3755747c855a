//! Tests that tools without the `.proto` files can find the API.

use crate::harness::*;

#[tokio::test(flavor = "multi_thread")]
async fn both_versions_of_reflection_list_the_services() {
    let cluster = Cluster::start(1).await;
    let channel = tonic::transport::Endpoint::from_shared(cluster.endpoint_of(1)).unwrap().connect().await.unwrap();
    macro_rules! services {
        ($version:ident) => {{
            use tonic_reflection::pb::$version as pb;
            let message_request = Some(pb::server_reflection_request::MessageRequest::ListServices(String::new()));
            let requests = tokio_stream::once(pb::ServerReflectionRequest { host: String::new(), message_request });
            let mut client = pb::server_reflection_client::ServerReflectionClient::new(channel.clone());
            let answer = client.server_reflection_info(requests).await.unwrap().into_inner().message().await.unwrap();
            format!("{answer:?}")
        }};
    }
    for listed in [services!(v1), services!(v1alpha)] {
        assert!(listed.contains("quorus.v1.RunService") && listed.contains("grpc.health.v1.Health"), "{listed}");
    }
}
