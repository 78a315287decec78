//! A connection that fails as soon as something has happened.

use quoin_identity::Link;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

trait Io: AsyncRead + AsyncWrite + Send {}

impl<T: AsyncRead + AsyncWrite + Send> Io for T {}

/// A connection, with something that only its owner knows about it.
pub struct Ending<T> {
    io: Pin<Box<dyn Io>>,
    /// `None` once it has ended.
    end: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    pub(crate) about: T,
}

impl<T> Ending<T> {
    pub(crate) fn new(link: Link, end: impl Future<Output = ()> + Send + 'static, about: T) -> Self {
        let io: Pin<Box<dyn Io>> = match link {
            Link::Plain(stream) => Box::pin(stream),
            Link::Tls(stream) => Box::into_pin(stream),
        };
        Self { io, end: Some(Box::pin(end)), about }
    }

    fn io(&mut self, context: &mut Context<'_>) -> io::Result<Pin<&mut (dyn Io + 'static)>> {
        self.end.take_if(|end| end.as_mut().poll(context).is_ready());
        match self.end {
            Some(_) => Ok(self.io.as_mut()),
            None => Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the connection was given up")),
        }
    }
}

impl<T: Unpin> AsyncRead for Ending<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.io(context)?.poll_read(context, buffer)
    }
}

impl<T: Unpin> AsyncWrite for Ending<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.io(context)?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.io(context)?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io(context)?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io(context)?.poll_shutdown(context)
    }
}
