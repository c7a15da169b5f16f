//! Tasks that hand events to each other stay on one thread while one is enough.
//!
//! tokio wakes another thread whenever two tasks are ready. At a moderate load that costs more than it gains. So one task of the runtime, the
//! runner, polls all members of a bundle. When it has too much to do, the bundle spreads for a while: each member is then polled by its own task.

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::task::coop::has_budget_remaining;

/// A bundle spreads when more members than this wait for the runner, as when an event goes to many.
const MOST_READY: usize = 16;
/// It also spreads when the runner has been busy for so long. Each idle millisecond takes [`REST`] off that count.
const MOST_BUSY: Duration = Duration::from_millis(2);
const REST: u32 = 3;
/// How long it stays spread. Under a load that lasts, one thread is tried for a small part of the time.
const SPREAD: Duration = Duration::from_millis(50);

/// Bits of a member's state.
const WOKEN: u8 = 1;
const POLLED: u8 = 2;

/// Tasks that stay on one thread while one is enough. The default leaves each task to the runtime.
#[derive(Clone, Default)]
pub struct Bundle(Option<Arc<Shared>>);

#[derive(Default)]
struct Shared {
    /// Changes only while the queue is locked.
    is_spread: AtomicBool,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    ready: VecDeque<Weak<Member>>,
    /// Only while it waits: a task that is woken while it runs goes to another thread.
    runner: Option<Waker>,
}

struct Member {
    bundle: Arc<Shared>,
    state: AtomicU8,
    work: Mutex<Option<BoxFuture<'static, ()>>>,
    own_task: AtomicWaker,
}

/// Drops a member's work, as soon as no other thread polls it.
struct Leaving(Arc<Member>);

impl Bundle {
    /// For the current runtime. If that has only one thread, there is nothing to bundle.
    pub fn new() -> Bundle {
        let has_threads = || Handle::try_current().is_ok_and(|runtime| runtime.metrics().num_workers() > 1);
        if cfg!(enroute_small) || !has_threads() {
            return Bundle(None);
        }
        let shared = Arc::default();
        tokio::spawn(run_members(Arc::downgrade(&shared)));
        Bundle(Some(shared))
    }

    /// Whether the runtime has several threads.
    pub fn has_threads(&self) -> bool {
        self.shared().is_some()
    }

    /// For a member that is going to keep its thread: the others get another one, and the bundle spreads for a while.
    pub fn spread(&self) {
        if let Some(shared) = self.shared() {
            shared.spread(lock(&shared.queue));
            // tokio keeps the task that was woken last for this thread. An empty one takes that place.
            drop(tokio::spawn(async {}));
        }
    }

    /// Makes some work a member. What this gives is to be awaited by the member's own task; dropping it drops the work.
    pub fn member<T: Send + 'static>(&self, work: BoxFuture<'static, T>) -> BoxFuture<'static, T> {
        let Some(bundle) = self.shared().cloned() else { return work };
        // A panic goes to the member's own task, too.
        let (work, mut result) = work.remote_handle();
        let (state, work) = (AtomicU8::new(WOKEN), Mutex::new(Some(work.boxed())));
        let member = Leaving(Arc::new(Member { bundle, state, work, own_task: AtomicWaker::new() }));
        Box::pin(poll_fn(move |context| {
            let Leaving(member) = &member;
            member.own_task.register(context.waker());
            member.poll();
            result.poll_unpin(context)
        }))
    }

    fn shared(&self) -> Option<&Arc<Shared>> {
        // The compiler then leaves all else out.
        self.0.as_ref().filter(|_| !cfg!(enroute_small))
    }
}

impl std::fmt::Debug for Bundle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Bundle").finish_non_exhaustive()
    }
}

/// The runner. It ends with its bundle.
async fn run_members(bundle: Weak<Shared>) {
    let (mut busy, mut ended) = (Duration::ZERO, Instant::now());
    while let Some(shared) = poll_fn(|context| poll_due(&bundle, context)).await {
        let begun = Instant::now();
        busy = busy.saturating_sub(REST * (begun - ended));
        ended = begun;
        while let Some(member) = shared.next() {
            member.upgrade().inspect(|member| member.poll());
            ended = Instant::now();
            if busy + (ended - begun) > MOST_BUSY {
                shared.spread(lock(&shared.queue));
            } else if !has_budget_remaining() {
                tokio::task::yield_now().await;
            }
        }
        busy += ended - begun;
        if shared.is_spread.load(Ordering::Relaxed) {
            tokio::time::sleep(SPREAD).await; // sleep: how long the bundle stays spread
            let _queue = lock(&shared.queue);
            shared.is_spread.store(false, Ordering::Relaxed);
            busy = Duration::ZERO;
        }
    }
}

/// Waits until the runner has something to do. None if the bundle is gone.
fn poll_due(bundle: &Weak<Shared>, context: &Context<'_>) -> Poll<Option<Arc<Shared>>> {
    let Some(shared) = bundle.upgrade() else { return Poll::Ready(None) };
    let mut queue = lock(&shared.queue);
    if queue.ready.is_empty() && !shared.is_spread.load(Ordering::Relaxed) {
        queue.runner = Some(context.waker().clone());
        return Poll::Pending;
    }
    drop(queue);
    Poll::Ready(Some(shared))
}

impl Shared {
    fn next(&self) -> Option<Weak<Member>> {
        lock(&self.queue).ready.pop_front()
    }

    fn spread(&self, mut queue: MutexGuard<'_, Queue>) {
        self.is_spread.store(true, Ordering::Relaxed);
        let Queue { ready, runner } = std::mem::take(&mut *queue);
        drop(queue);
        runner.into_iter().for_each(Waker::wake);
        ready.iter().filter_map(Weak::upgrade).for_each(|member| member.own_task.wake());
    }

    /// Has a member polled, by the runner or by its own task.
    fn schedule(&self, member: &Arc<Member>) {
        // The threads of a bundle that is spread do not wait for each other here.
        let is_bundled = || !self.is_spread.load(Ordering::Relaxed);
        let Some(mut queue) = is_bundled().then(|| lock(&self.queue)).filter(|_| is_bundled()) else {
            return member.own_task.wake();
        };
        queue.ready.push_back(Arc::downgrade(member));
        if queue.ready.len() > MOST_READY {
            return self.spread(queue);
        }
        let runner = queue.runner.take();
        drop(queue);
        runner.into_iter().for_each(Waker::wake);
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        lock(&self.queue).runner.take().into_iter().for_each(Waker::wake);
    }
}

impl Member {
    /// Polls the work if it was woken, unless another thread does.
    fn poll(self: &Arc<Self>) {
        if self.state.compare_exchange(WOKEN, POLLED, Ordering::AcqRel, Ordering::Acquire).is_err() {
            return;
        }
        let waker = Waker::from(Arc::clone(self));
        lock(&self.work).take_if(|work| work.poll_unpin(&mut Context::from_waker(&waker)).is_ready());
        if self.state.fetch_and(!POLLED, Ordering::AcqRel) & WOKEN != 0 {
            self.bundle.schedule(self);
        }
    }
}

impl Wake for Member {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // Otherwise it is scheduled already, or will be when its poll is over.
        if self.state.fetch_or(WOKEN, Ordering::AcqRel) == 0 {
            self.bundle.schedule(self);
        }
    }
}

impl Drop for Leaving {
    fn drop(&mut self) {
        let work = lock(&self.0.work).take();
        drop(work);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
