//! Passes an in-memory response to hyper as a few large frames.
//!
//! hyper flushes whenever it has buffered `max_buf_size` bytes, so it would write a cached page with one
//! system call per chunk or two. That size cannot be raised, because it also bounds the memory of a slow client.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use http_body::{Body, Frame, SizeHint};

/// hyper writes up to 64 slices at a time, and one of them is the response head.
const MAX_CHUNKS_PER_FRAME: usize = 63;

/// Merges the frames of a body of known length without copying them. Streams pass through frame by frame.
pub(super) struct VectoredBody<B>(pub B);

impl<B: Body<Data = Bytes> + Unpin> Body for VectoredBody<B> {
    type Data = Chunks;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Chunks>, B::Error>>> {
        let mut chunks = Chunks::default();
        loop {
            match Pin::new(&mut self.0).poll_frame(cx)? {
                // No response has trailers.
                Poll::Ready(Some(frame)) => chunks.push(frame.into_data().unwrap_or_default()),
                other if chunks.queue.is_empty() => return other.map(|_| None),
                _ => break,
            }
            let has_more = self.0.size_hint().exact().is_some_and(|remaining| remaining > 0);
            if !has_more || chunks.queue.len() == MAX_CHUNKS_PER_FRAME {
                break;
            }
        }
        Poll::Ready(Some(Ok(Frame::data(chunks))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

/// A sequence of non-empty buffers.
#[derive(Default)]
pub(crate) struct Chunks {
    queue: VecDeque<Bytes>,
    remaining: usize,
}

impl From<Bytes> for Chunks {
    fn from(chunk: Bytes) -> Self {
        let mut chunks = Self::default();
        chunks.push(chunk);
        chunks
    }
}

impl Chunks {
    fn push(&mut self, chunk: Bytes) {
        if !chunk.is_empty() {
            self.remaining += chunk.len();
            self.queue.push_back(chunk);
        }
    }
}

impl Buf for Chunks {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        self.queue.front().map_or(&[], |chunk| chunk)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        slices.iter_mut().zip(&self.queue).for_each(|(slice, chunk)| *slice = IoSlice::new(chunk));
        slices.len().min(self.queue.len())
    }

    fn advance(&mut self, mut count: usize) {
        self.remaining -= count;
        while let Some(chunk) = self.queue.front_mut() {
            if count < chunk.len() {
                return chunk.advance(count);
            }
            count -= chunk.len();
            self.queue.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures_util::stream;
    use http_body_util::BodyExt;
    use proptest::prelude::*;

    use super::*;

    /// A body of known length, like a cached page.
    struct InMemory(VecDeque<Bytes>);

    impl Body for InMemory {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            Poll::Ready(self.0.pop_front().map(|chunk| Ok(Frame::data(chunk))))
        }

        fn size_hint(&self) -> SizeHint {
            SizeHint::with_exact(self.0.iter().map(|chunk| chunk.len() as u64).sum())
        }
    }

    async fn frame_sizes(body: impl Body<Data = Bytes> + Unpin) -> Vec<usize> {
        let (mut body, mut sizes) = (VectoredBody(body), Vec::new());
        while let Some(Ok(frame)) = body.frame().await {
            sizes.push(frame.data_ref().unwrap().remaining());
        }
        sizes
    }

    #[tokio::test]
    async fn in_memory_chunks_are_merged_up_to_the_limit() {
        let body = InMemory(vec![Bytes::from("ab"); 100].into());
        assert_eq!(frame_sizes(body).await, [2 * 63, 2 * 37]);
    }

    #[tokio::test]
    async fn streams_are_not_read_ahead() {
        let chunks = ["a", "bc", "def"].map(Ok::<_, Infallible>);
        assert_eq!(frame_sizes(axum::body::Body::from_stream(stream::iter(chunks))).await, [1, 2, 3]);
    }

    proptest! {
        #[test]
        fn partial_writes_preserve_the_content(
            parts in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..9), 0..9),
            write_size in 1..20usize,
        ) {
            let mut chunks = Chunks::default();
            parts.iter().for_each(|part| chunks.push(part.clone().into()));
            let mut written = Vec::new();
            while chunks.has_remaining() {
                let mut slices = [IoSlice::new(&[]); 3];
                let count = chunks.chunks_vectored(&mut slices);
                prop_assert_eq!(chunks.chunk(), &*slices[0]);
                let before = written.len();
                written.extend(slices[..count].iter().flat_map(|slice| slice.iter().copied()).take(write_size));
                chunks.advance(written.len() - before);
            }
            prop_assert_eq!(written, parts.concat());
        }
    }
}
