//! Opens the connections of an HTTP client. With a proxy, a request for `http://` is sent to the
//! proxy, and one for `https://` through a tunnel (`CONNECT`).

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::Empty;
use hyper::Uri;
use hyper::client::conn::http1;
use hyper::header::{HOST, PROXY_AUTHORIZATION};
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tower_service::Service;

use super::proxy::{Proxies, Proxy, is_tls, port};
use super::refusal_of_proxy;
use crate::outgoing::Tls;

type Error = Box<dyn std::error::Error + Send + Sync>;

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// The connector for hyper's client.
#[derive(Debug, Clone)]
pub struct Connector {
    tcp: HttpConnector,
    tls: Tls,
    proxy_tls: Tls,
    proxies: Arc<Proxies>,
}

/// An open connection.
pub struct Link {
    stream: Box<dyn Stream>,
    /// Whether a proxy reads the requests, which then have the whole URL.
    is_forwarded: bool,
}

impl Connector {
    /// `tls` applies to the servers. A proxy is verified with the authorities of the process.
    pub fn new(proxies: Arc<Proxies>, tls: Tls) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let proxy_tls = Tls::default();
        Self {
            tcp,
            tls,
            proxy_tls,
            proxies,
        }
    }

    async fn open(self, url: Uri) -> Result<TokioIo<Link>, Error> {
        let proxy = self.proxies.to(&url)?;
        let first = proxy.map_or(&url, |proxy| &proxy.address);
        let tcp = self.tcp.clone().call(first.clone()).await?.into_inner();
        let tls = proxy.map_or(&self.tls, |_| &self.proxy_tls);
        let mut link = secure(tls, first, Link::new(tcp)).await?;
        if let Some(proxy) = proxy.filter(|_| is_tls(&url)) {
            let tunnel = tunnel(link, proxy, &url).await?;
            link = secure(&self.tls, &url, tunnel).await?;
        }
        link.is_forwarded = proxy.is_some() && !is_tls(&url);
        Ok(TokioIo::new(link))
    }
}

/// Starts TLS if the URL asks for it.
async fn secure(tls: &Tls, url: &Uri, link: Link) -> io::Result<Link> {
    if !is_tls(url) {
        return Ok(link);
    }
    let host = url.host().unwrap_or_default();
    Ok(Link::new(tls.connect(host, link).await?))
}

/// Asks a proxy for a tunnel. The one of hyper-util would not report the status of a refusal.
async fn tunnel(link: Link, proxy: &Proxy, url: &Uri) -> Result<Link, Error> {
    let place = format!("{}:{}", url.host().unwrap_or_default(), port(url));
    let mut request = hyper::Request::connect(&place).header(HOST, &place);
    if let Some(credentials) = &proxy.credentials {
        request = request.header(PROXY_AUTHORIZATION, credentials);
    }
    let request = request.body(Empty::<Bytes>::new())?;
    let mut builder = http1::Builder::new();
    builder.title_case_headers(true);
    let (mut sender, connection) = builder.handshake(TokioIo::new(link)).await?;
    // The connection ends with the upgrade, or when `sender` and the answer are dropped.
    let asking = async move {
        let answer = sender.send_request(request).await?;
        if !answer.status().is_success() {
            return Err(Error::from(refusal_of_proxy(answer.status())));
        }
        Ok(hyper::upgrade::on(answer).await?)
    };
    let (upgraded, _) = tokio::join!(asking, connection.with_upgrades());
    Ok(Link::new(TokioIo::new(upgraded?)))
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Link>;
    type Error = Error;
    type Future = BoxFuture<'static, Result<Self::Response, Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.tcp.poll_ready(context).map_err(Error::from)
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        Box::pin(self.clone().open(url))
    }
}

impl Link {
    fn new(stream: impl Stream + 'static) -> Self {
        Self {
            stream: Box::new(stream),
            is_forwarded: false,
        }
    }
}

impl std::fmt::Debug for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Link").finish_non_exhaustive()
    }
}

impl Connection for Link {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_forwarded)
    }
}

impl AsyncRead for Link {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Link {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
