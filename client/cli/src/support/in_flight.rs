//! A queue of pending results that completes them in submission order while other work runs. Only the front of the queue
//! is polled, so an entry needs no task and no allocation of its own.

use std::{
    collections::VecDeque,
    future::poll_fn,
    ops::ControlFlow,
    pin::{Pin, pin},
    task::{Context, Poll},
};

/// Futures in submission order, each with a tag that is passed to the callback together with its output.
#[derive(Debug)]
pub(crate) struct InFlight<Tag, Outcome> {
    queue: VecDeque<(Tag, Outcome)>,
}

impl<Tag, Outcome: Future + Unpin> InFlight<Tag, Outcome> {
    /// Creates an empty queue.
    pub(crate) fn new() -> Self {
        Self { queue: VecDeque::new() }
    }

    /// Appends a future.
    pub(crate) fn push(&mut self, tag: Tag, outcome: Outcome) {
        self.queue.push_back((tag, outcome));
    }

    /// Completes ready futures from the front. The first pending future registers the caller's waker.
    pub(crate) fn poll_complete(
        &mut self,
        context: &mut Context<'_>,
        mut on_done: impl FnMut(Tag, Outcome::Output),
    ) -> Poll<()> {
        while let Some((_, outcome)) = self.queue.front_mut() {
            let Poll::Ready(output) = Pin::new(outcome).poll(context) else { return Poll::Pending };
            if let Some((tag, _)) = self.queue.pop_front() {
                on_done(tag, output);
            }
        }
        Poll::Ready(())
    }

    /// Runs `work`, and completes futures from the front while it is pending.
    pub(crate) async fn drive<Work: Future>(
        &mut self,
        work: Work,
        mut on_done: impl FnMut(Tag, Outcome::Output),
    ) -> Work::Output {
        let mut work = pin!(work);
        poll_fn(|context| {
            let done = work.as_mut().poll(context);
            if done.is_pending() {
                // The result is irrelevant here, because `work` has registered the waker.
                let _ = self.poll_complete(context, &mut on_done);
            }
            done
        })
        .await
    }

    /// Like [`drive`](Self::drive), but abandons `work` as soon as the callback returns `Break`.
    pub(crate) async fn drive_until_break<Work: Future>(
        &mut self,
        work: Work,
        mut on_done: impl FnMut(Tag, Outcome::Output) -> ControlFlow<()>,
    ) -> ControlFlow<(), Work::Output> {
        let mut work = pin!(work);
        poll_fn(|context| {
            if let Poll::Ready(output) = work.as_mut().poll(context) {
                return Poll::Ready(ControlFlow::Continue(output));
            }
            let mut flow = ControlFlow::Continue(());
            let _ = self.poll_complete(context, |tag, output| {
                if on_done(tag, output).is_break() {
                    flow = ControlFlow::Break(());
                }
            });
            if flow.is_break() { Poll::Ready(ControlFlow::Break(())) } else { Poll::Pending }
        })
        .await
    }

    /// Completes the ready futures at the front without waiting.
    pub(crate) async fn complete_ready(&mut self, mut on_done: impl FnMut(Tag, Outcome::Output)) {
        poll_fn(|context| {
            let _ = self.poll_complete(context, &mut on_done);
            Poll::Ready(())
        })
        .await;
    }

    /// Waits until at most `count` are in flight.
    pub(crate) async fn complete_down_to(
        &mut self,
        count: usize,
        mut on_done: impl FnMut(Tag, Outcome::Output),
    ) {
        poll_fn(|context| match self.poll_complete(context, &mut on_done) {
            Poll::Pending if self.queue.len() > count => Poll::Pending,
            _ => Poll::Ready(()),
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn futures_complete_in_order_while_work_runs() {
        let mut in_flight = InFlight::new();
        let (first, outcome) = oneshot::channel();
        in_flight.push(1, outcome);
        let (second, outcome) = oneshot::channel();
        in_flight.push(2, outcome);
        let mut seen = Vec::new();
        second.send("b").unwrap();
        in_flight.complete_ready(|tag, output| seen.push((tag, output.unwrap()))).await;
        assert_eq!(seen, [], "the second waits for the first");
        let work = async {
            tokio::task::yield_now().await;
            first.send("a").unwrap();
            tokio::task::yield_now().await;
            7
        };
        assert_eq!(in_flight.drive(work, |tag, output| seen.push((tag, output.unwrap()))).await, 7);
        assert_eq!(seen, [(1, "a"), (2, "b")]);
        assert_eq!(in_flight.queue.len(), 0);
    }

    #[tokio::test]
    async fn break_from_the_callback_abandons_the_work() {
        let mut in_flight = InFlight::new();
        let (sender, outcome) = oneshot::channel();
        in_flight.push((), outcome);
        sender.send("bad").unwrap();
        let abandoned = in_flight.drive_until_break(std::future::pending::<()>(), |(), output| {
            if output == Ok("bad") { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        assert_eq!(abandoned.await, ControlFlow::Break(()));
        let done = in_flight.drive_until_break(async { 7 }, |(), _| ControlFlow::Break(()));
        assert_eq!(done.await, ControlFlow::Continue(7));
    }

    #[tokio::test]
    async fn settle_down_to_waits_until_the_count_is_reached() {
        let mut in_flight = InFlight::new();
        let mut senders = Vec::new();
        for tag in 0..3 {
            let (sender, outcome) = oneshot::channel();
            in_flight.push(tag, outcome);
            senders.push(sender);
        }
        in_flight.complete_down_to(3, |_, _: Result<(), _>| panic!("nothing is ready")).await;
        for sender in senders.drain(..2) {
            sender.send(()).unwrap();
        }
        let mut count = 0;
        in_flight.complete_down_to(1, |_, _| count += 1).await;
        assert_eq!((count, in_flight.queue.len()), (2, 1));
        drop(senders);
        in_flight.complete_down_to(0, |tag, output| assert!(tag == 2 && output.is_err())).await;
        assert_eq!(in_flight.queue.len(), 0);
    }
}
