//! The connector and the acceptor for hyper, and for what builds on it, such as tonic and axum.

use std::{
    error::Error,
    fmt,
    io::{self, ErrorKind},
    pin::Pin,
    task::{Context, Poll},
};

use hyper::{
    Request, Response, Uri,
    body::{Body, Incoming},
};
use hyper_util::{
    client::legacy::connect::{Connected, Connection},
    rt::{TokioExecutor, TokioIo},
    server::conn::auto::Builder,
    service::TowerToHyperService,
};
use sim_engine::platform::tcp::sockets::Sockets;
use tower_service::Service as TowerService;

use super::{
    interface::{Env, Service},
    stream::{Listener, Stream},
};

/// The port of a URI that names none.
const DEFAULT_PORT: u16 = 80;

type BoxError = Box<dyn Error + Send + Sync>;

/// A connector for hyper's client and tonic's `Endpoint`. The URI `http://n2:8080` names port 8080 of node 2, and
/// `http://broker2` port 80 of the node with that [name](crate::Role). It needs the cargo feature `hyper`.
#[derive(Clone)]
pub struct Connector(Sockets);

impl<S: Service> Env<S> {
    /// Returns a connector that opens streams from this node. It needs the cargo feature `hyper`.
    pub fn connector(&self) -> Connector {
        Connector(self.sockets.clone())
    }
}

impl TowerService<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let sockets = self.0.clone();
        Box::pin(async move {
            let host = uri.host().unwrap_or_default();
            let by_number = host.strip_prefix(['n', 'N']).and_then(|number| number.parse().ok());
            let by_name = || sockets.lock().site.topology.resolve(host).map(|nodes| *nodes.start());
            let peer = by_number.map_or_else(by_name, Ok).map_err(|error| {
                io::Error::new(ErrorKind::InvalidInput, format!("{uri} names no node: {error}"))
            })?;

            let port = uri.port_u16().unwrap_or(DEFAULT_PORT);
            Ok(TokioIo::new(Stream::connect(sockets, peer, port).await?))
        })
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").finish_non_exhaustive()
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl Listener {
    /// Serves HTTP/1 and HTTP/2 with a tower service, such as a tonic server or an axum router, until the node crashes.
    /// Responses have no `Date` header, which would come from the real clock. It needs the cargo feature `hyper`.
    pub async fn serve_http<T, B>(mut self, service: T)
    where
        T: TowerService<Request<Incoming>, Response = Response<B>> + Clone + Send + 'static,
        T::Future: Send,
        T::Error: Into<BoxError>,
        B: Body + Send + 'static,
        B::Data: Send,
        B::Error: Into<BoxError>,
    {
        let mut builder = Builder::new(TokioExecutor::new());
        builder.http1().auto_date_header(false);
        builder.http2().auto_date_header(false);

        while let Ok(stream) = self.accept().await {
            let service = TowerToHyperService::new(service.clone());
            let connection = builder.serve_connection(TokioIo::new(stream), service).into_owned();
            // A connection that fails concerns only its client.
            tokio::spawn(async { drop(connection.await) });
        }
    }
}
