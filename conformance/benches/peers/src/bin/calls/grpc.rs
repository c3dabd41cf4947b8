//! A tonic echo with TLS. Its messages are plain bytes, so it pays nothing for protobuf.

use std::convert::Infallible;
use std::future::{Ready, ready};

use anyhow::Result;
use bytes::{Buf, BufMut, Bytes};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::{self, uri::PathAndQuery};
use tonic::server::UnaryService;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Identity, Server, ServerTlsConfig};
use tonic::{Request, Response, Status};

const HOST: &str = "localhost";

/// The codec, and the handler.
#[derive(Clone, Copy)]
struct Echo;

impl Encoder for Echo {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(message);
        Ok(())
    }
}

impl Decoder for Echo {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        let len = buffer.remaining();
        Ok(Some(buffer.copy_to_bytes(len)))
    }
}

impl Codec for Echo {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl UnaryService<Bytes> for Echo {
    type Response = Bytes;
    type Future = Ready<Result<Response<Bytes>, Status>>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        ready(Ok(Response::new(request.into_inner())))
    }
}

#[derive(Clone)]
pub(crate) struct Client(tonic::client::Grpc<Channel>);

impl Client {
    pub(crate) async fn call(&self, payload: Bytes) -> Result<Bytes> {
        let mut client = self.0.clone();
        client.ready().await?;
        let path = PathAndQuery::from_static("/bench.Echo/Call");
        let response = client.unary(Request::new(payload), path, Echo).await?;
        Ok(response.into_inner())
    }
}

/// Starts a server on loopback, and connects to it.
pub(crate) async fn start() -> Result<Client> {
    let certified = rcgen::generate_simple_self_signed([HOST.into()])?;
    let certificate = certified.cert.pem();
    let identity = Identity::from_pem(&certificate, certified.signing_key.serialize_pem());
    let listener = TcpIncoming::bind("127.0.0.1:0".parse()?)?.with_nodelay(Some(true));
    let url = format!("https://{}", listener.local_addr()?);
    let service = tower::service_fn(|request: http::Request<tonic::body::Body>| async {
        Ok::<_, Infallible>(tonic::server::Grpc::new(Echo).unary(Echo, request).await)
    });
    let server = Server::builder().tls_config(ServerTlsConfig::new().identity(identity))?;
    tokio::spawn(server.serve_with_incoming(service, listener));

    let tls = ClientTlsConfig::new()
        .domain_name(HOST)
        .ca_certificate(Certificate::from_pem(certificate));
    let channel = Channel::from_shared(url)?
        .tls_config(tls)?
        .connect()
        .await?;
    Ok(Client(tonic::client::Grpc::new(channel)))
}
