use super::*;
use futures::channel::{mpsc, oneshot};
use futures::{SinkExt, StreamExt};
use tokio::task::{JoinHandle, yield_now};

fn spawn<T: Send + 'static>(bundle: &Bundle, work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(bundle.member(work.boxed()))
}

/// Fails if something takes longer than anything here does.
async fn in_time<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), work).await.expect("it hangs")
}

/// For a member that has just begun: waits until another task than its own polls it.
async fn on_the_runner() -> tokio::task::Id {
    let own = tokio::task::id();
    while tokio::task::id() == own {
        yield_now().await;
    }
    tokio::task::id()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn nothing_is_lost_in_a_chain_of_members_while_the_bundle_spreads_and_comes_back() {
    for length in [2, 3 * MOST_READY] {
        let bundle = Bundle::new();
        let (mut first, mut last) = mpsc::channel::<u32>(1);
        for _ in 0..length {
            let (onward, next) = mpsc::channel(1);
            spawn(&bundle, std::mem::replace(&mut last, next).map(Ok).forward(onward));
        }
        for round in 0..3 {
            in_time(spawn(&bundle, on_the_runner())).await.unwrap();
            let numbers = 1_000 * round..1_000 * (round + 1);
            let send = async {
                for number in numbers.clone() {
                    first.send(number).await.unwrap();
                    if number % 1_000 == 500 {
                        bundle.spread();
                    }
                }
            };
            let ((), came) = in_time(async { tokio::join!(send, last.by_ref().take(1_000).collect::<Vec<_>>()) }).await;
            assert!(came.into_iter().eq(numbers));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_task_polls_all_members_until_it_has_too_much_to_do() {
    let bundle = Bundle::new();
    let runner = in_time(spawn(&bundle, on_the_runner())).await.unwrap();
    let busy = spawn(&bundle, async move {
        let own = tokio::task::id();
        assert_eq!(on_the_runner().await, runner);
        while tokio::task::id() != own {
            let begun = Instant::now();
            while begun.elapsed() <= MOST_BUSY {}
            yield_now().await;
        }
    });
    in_time(busy).await.unwrap();
}

/// Without a runner, so that nothing else spreads it.
#[test]
fn a_bundle_spreads_when_many_members_are_ready() {
    let shared = Arc::new(Shared::default());
    let bundle = Bundle(Some(Arc::clone(&shared)));
    let mut members = Vec::new();
    for _ in 0..=MOST_READY {
        assert!(!shared.is_spread.load(Ordering::Relaxed));
        let (wake, woken) = oneshot::channel();
        let mut member = bundle.member(woken.boxed());
        assert_eq!(member.as_mut().now_or_never(), None);
        wake.send(()).unwrap();
        members.push(member);
    }
    assert!(shared.is_spread.load(Ordering::Relaxed) && shared.next().is_none());
    assert!(members.into_iter().all(|member| member.now_or_never() == Some(Ok(()))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn others_go_on_while_a_member_that_has_said_so_keeps_its_thread() {
    let bundle = Bundle::new();
    let ((waits, is_waiting), (wake, woken)) = (oneshot::channel(), oneshot::channel());
    let (answer, answered) = std::sync::mpsc::channel();
    spawn(&bundle, async move {
        waits.send(()).unwrap();
        woken.await.unwrap();
        answer.send(()).unwrap();
    });
    is_waiting.await.unwrap();
    let keeper = spawn(&bundle.clone(), async move {
        on_the_runner().await;
        wake.send(()).unwrap();
        bundle.spread();
        answered.recv_timeout(Duration::from_secs(60))
    });
    assert_eq!(keeper.await.unwrap(), Ok(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panic_ends_only_the_task_of_its_member() {
    let bundle = Bundle::new();
    let failing = spawn(&bundle, on_the_runner().map(|_| panic!("on purpose")));
    assert!(in_time(failing).await.unwrap_err().is_panic());
    in_time(spawn(&bundle, on_the_runner())).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn work_ends_with_its_task_and_the_runner_with_the_bundle() {
    let bundle = Bundle::new();
    let (mut held, mut alive) = mpsc::channel(1);
    let inner = bundle.clone();
    let task = spawn(&bundle, async move {
        held.send(inner.has_threads()).await.unwrap();
        std::future::pending::<()>().await;
    });
    assert_eq!(in_time(alive.next()).await, Some(true));
    task.abort();
    assert_eq!(in_time(alive.next()).await, None);
    drop((bundle, alive));
    in_time(async {
        while Handle::current().metrics().num_alive_tasks() > 0 {
            yield_now().await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_runtime_of_one_thread_gets_no_runner() {
    let bundle = Bundle::new();
    assert_eq!((bundle.has_threads(), Handle::current().metrics().num_alive_tasks()), (false, 0));
    assert_eq!(spawn(&bundle, async { 7 }).await.unwrap(), 7);
}
