//! Canonical CBOR on libp2p's request-response streams: one message per direction, then end of stream.

use std::io;
use std::marker::PhantomData;

use cresset_protocol::codec;
use futures::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use libp2p::{StreamProtocol, request_response};
use minicbor::{Decode, Encode};

pub(crate) struct CborCodec<Req, Resp> {
    request_bytes_max: usize,
    response_bytes_max: usize,
    types: PhantomData<fn() -> (Req, Resp)>,
}

impl<Req, Resp> CborCodec<Req, Resp> {
    pub(crate) fn new(request_bytes_max: usize, response_bytes_max: usize) -> Self {
        Self { request_bytes_max, response_bytes_max, types: PhantomData }
    }
}

// Deriving `Clone` would require the message types to be `Clone`.
impl<Req, Resp> Clone for CborCodec<Req, Resp> {
    fn clone(&self) -> Self {
        Self::new(self.request_bytes_max, self.response_bytes_max)
    }
}

impl<Req, Resp> request_response::Codec for CborCodec<Req, Resp>
where
    Req: Encode<()> + for<'b> Decode<'b, ()> + Send + 'static,
    Resp: Encode<()> + for<'b> Decode<'b, ()> + Send + 'static,
{
    type Protocol = StreamProtocol;
    type Request = Req;
    type Response = Resp;

    async fn read_request<T: AsyncRead + Unpin + Send>(&mut self, _: &StreamProtocol, io: &mut T) -> io::Result<Req> {
        read_message(io, self.request_bytes_max).await
    }

    async fn read_response<T: AsyncRead + Unpin + Send>(&mut self, _: &StreamProtocol, io: &mut T) -> io::Result<Resp> {
        read_message(io, self.response_bytes_max).await
    }

    async fn write_request<T>(&mut self, _: &StreamProtocol, io: &mut T, request: Req) -> io::Result<()>
    where
        T: AsyncWrite + Unpin + Send,
    {
        write_and_close(io, codec::encode(&request), self.request_bytes_max).await
    }

    async fn write_response<T>(&mut self, _: &StreamProtocol, io: &mut T, response: Resp) -> io::Result<()>
    where
        T: AsyncWrite + Unpin + Send,
    {
        write_and_close(io, codec::encode(&response), self.response_bytes_max).await
    }
}

async fn read_message<T, M>(io: &mut T, bytes_max: usize) -> io::Result<M>
where
    T: AsyncRead + Unpin + Send,
    M: Encode<()> + for<'b> Decode<'b, ()>,
{
    let mut bytes = Vec::new();
    // Read one extra byte to detect an oversized message.
    io.take(bytes_max as u64 + 1).read_to_end(&mut bytes).await?;
    codec::decode(&bytes, bytes_max).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

async fn write_and_close<T: AsyncWrite + Unpin + Send>(io: &mut T, bytes: Vec<u8>, bytes_max: usize) -> io::Result<()> {
    if bytes.len() > bytes_max {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the message is larger than its limit"));
    }
    io.write_all(&bytes).await?;
    io.close().await
}
