//! Opens connections.

use std::{error::Error as StdError, io, sync::Arc, time::Duration};

use hyper::Uri;
use hyper_util::{client::legacy::connect::HttpConnector, rt::TokioIo};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tower::ServiceExt as _;

/// Any error.
pub type BoxError = Box<dyn StdError + Send + Sync>;

/// Why a server was not trusted; `None` if a call has failed for another reason.
pub fn distrust(error: &(dyn StdError + 'static)) -> Option<String> {
    let mut next = Some(error);
    while let Some(error) = next {
        // An `io::Error` names the source of the error inside of it, not that error.
        let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        let found = error.downcast_ref::<rustls::Error>().or_else(|| inner?.downcast_ref::<rustls::Error>());
        if let Some(found) = found
            && matches!(found, rustls::Error::General(_) | rustls::Error::InvalidCertificate(_))
        {
            return Some(found.to_string());
        }
        next = error.source();
    }
    None
}

/// A stream of bytes in both directions.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// A connection, encrypted or not, for a gRPC channel.
pub type Stream = TokioIo<Box<dyn Io>>;

/// Opens a connection to the host of a URI. It is encrypted if the scheme is `https`. `within` is the time
/// limit for the TCP connection; the caller limits the handshake.
///
/// # Errors
/// If the host does not answer, or is not who it should be.
pub async fn connect(uri: Uri, tls: Arc<ClientConfig>, within: Option<Duration>) -> Result<Stream, BoxError> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(within);
    let stream = tcp.oneshot(uri.clone()).await?.into_inner();
    if uri.scheme_str() == Some("https") {
        return encrypt(&uri, tls, stream).await;
    }
    let stream: Box<dyn Io> = Box::new(stream);
    Ok(TokioIo::new(stream))
}

/// Makes the handshake on a connection to the host of a URI.
///
/// # Errors
/// If the host does not answer, or is not who it should be.
pub async fn encrypt(uri: &Uri, tls: Arc<ClientConfig>, stream: impl Io + 'static) -> Result<Stream, BoxError> {
    let host = uri.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']').to_owned();
    let stream: Box<dyn Io> = Box::new(TlsConnector::from(tls).connect(ServerName::try_from(host)?, stream).await?);
    Ok(TokioIo::new(stream))
}
